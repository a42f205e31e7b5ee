//! What the runtime reports: the cluster log, and the statistics behind vitals and alarms.
//!
//! | file | job |
//! | --- | --- |
//! | `cluster_log.rs` | one line for each membership or availability event |
//! | `config_log.rs` | the lines about the cluster config |
//! | `stats.rs` | statistics for the vitals, the alarms and `wait_safe` |
//! | `missing.rs` | tracks which members are missing |
//! | `imports.rs` | tracks whether an import runs, for its alarm |
//! | `restore_point.rs` | tracks the age of the latest restore point |
//! | `old_stores.rs` | names the stores from which older states may return |

pub(crate) mod cluster_log;
pub(crate) mod config_log;
pub(crate) mod imports;
pub(crate) mod missing;
pub(crate) mod old_stores;
pub(crate) mod restore_point;
pub(crate) mod stats;
