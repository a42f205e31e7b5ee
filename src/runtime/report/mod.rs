//! What the runtime reports: the cluster log, and the statistics behind vitals and alarms.
//!
//! | file | job |
//! | --- | --- |
//! | `cluster_log.rs` | one line for each membership or availability event |
//! | `config_log.rs` | the lines about the cluster config |
//! | `stats.rs` | statistics for the vitals, the alarms and `wait_safe` |
//! | `missing.rs` | tracks which members are missing |
//! | `imports.rs` | tracks whether an import runs, for its alarm |
//! | `backups.rs` | tracks the repositories of the cluster |
//! | `old_stores.rs` | names the stores from which older states may return |

pub(crate) mod backups;
pub(crate) mod cluster_log;
pub(crate) mod config_log;
pub(crate) mod imports;
pub(crate) mod missing;
pub(crate) mod old_stores;
pub(crate) mod stats;
