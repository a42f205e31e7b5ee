//! What the binary needs from the operating system: signals, job control, limits and systemd.

pub(crate) mod allocator;
pub(crate) mod executable;
pub(crate) mod job;
pub(crate) mod limits;
pub(crate) mod signals;
pub(crate) mod systemd;
