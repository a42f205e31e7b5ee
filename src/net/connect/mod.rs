//! Opens connections: resolves names, dials, accepts, and relays through a third node.

pub(crate) mod accept;
pub(crate) mod dial;
pub(crate) mod path_monitor;
mod reach;
mod relay;
pub(crate) mod remote_shell;
pub(crate) mod resolve;
