//! Starting, configuring, logging and stopping a node, as operators and service managers do it.

mod allocator;
mod broken_logs;
mod capacity;
mod cluster_log;
mod installed;
mod limits;
pub(crate) mod logging;
mod options;
mod panics;
mod services;
mod signals;
pub(crate) mod starting;
mod volumes;
mod without_proc;
