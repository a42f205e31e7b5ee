//! Opens connections: resolves names, dials, accepts, and relays through a third node.
//!
//! | file | job |
//! | --- | --- |
//! | `resolve.rs` | from a node's name to an address |
//! | `reach.rs` | from a host to a TCP connection (Happy Eyeballs) |
//! | `dial.rs`, `accept.rs` | outbound and inbound connections |
//! | `relay.rs` | a connection through a third node |
//! | `path_monitor.rs` | fails a link over to a relay, and back |
//! | `remote_shell.rs` | proxies a shell's request to another node |

pub(crate) mod accept;
pub(crate) mod dial;
pub(crate) mod path_monitor;
mod reach;
mod relay;
pub(crate) mod remote_shell;
pub(crate) mod resolve;
