//! Sets up a node process with the operating system: its limits, systemd and its allocator.
//!
//! | file | job |
//! | --- | --- |
//! | `limits.rs` | checks the limits on open files and threads |
//! | `systemd.rs` | notifies systemd of readiness and status, and feeds its watchdog |
//! | `init.rs` | acts as the init process of a container |
//! | `allocator.rs` | configures the memory allocator |
//! | `executable.rs` | the path of this executable, for child processes |

pub(crate) mod allocator;
pub(crate) mod executable;
pub(crate) mod init;
pub(crate) mod limits;
pub(crate) mod systemd;
