//! What the runtime reports: the cluster log, and the statistics behind vitals and alarms.

pub(crate) mod cluster_log;
pub(crate) mod config_log;
pub(crate) mod stats;
