//! What a node process needs from the operating system: signals, job control, limits and systemd.
//!
//! | file | job |
//! | --- | --- |
//! | `signals.rs` | turns SIGINT, SIGTERM and SIGHUP into a graceful shutdown |
//! | `job.rs` | detects a background job, and ignored signals |
//! | `limits.rs` | checks the limits on open files and threads |
//! | `systemd.rs` | notifies systemd of readiness and status, and feeds its watchdog |
//! | `init.rs` | acts as the init process of a container |
//! | `allocator.rs` | configures the memory allocator |
//! | `executable.rs` | the path of this executable, for child processes |

pub(crate) mod allocator;
pub(crate) mod executable;
pub(crate) mod init;
pub(crate) mod job;
pub(crate) mod limits;
pub(crate) mod signals;
pub(crate) mod systemd;
