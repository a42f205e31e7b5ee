//! The machine of a node: host names, its boot id, the registry in the data directory, file
//! permissions, and signals.
//!
//! | file | job |
//! | --- | --- |
//! | `names.rs` | parses and matches node names |
//! | `dns.rs` | resolves host names |
//! | `registry.rs` | this user's nodes on this machine, each with a locked file |
//! | `record.rs` | the format of that file |
//! | `boot.rs` | identifies the machine and its current boot |
//! | `secret_file.rs` | reads and creates cookie and token files |
//! | `permissions.rs` | checks who can access secrets and the data directory |
//! | `signals.rs` | turns SIGINT, SIGTERM and SIGHUP into a graceful shutdown |
//! | `job.rs` | detects a background job, and ignored signals |

pub(crate) mod boot;
pub(crate) mod dns;
#[cfg(feature = "app")]
pub(crate) mod job;
pub(crate) mod names;
pub(crate) mod permissions;
mod record;
pub(crate) mod registry;
pub(crate) mod secret_file;
#[cfg(feature = "app")]
pub(crate) mod signals;
