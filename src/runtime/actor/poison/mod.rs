//! Finds and quarantines poison messages. The rule is in `protocol/src/attempts.rs`.
//!
//! | file | job |
//! | --- | --- |
//! | `probation.rs`, `attempt_context.rs` | runs a possible poison message as an attempt |
//! | `attempts.rs` | isolates the attempts of a node from each other |
//! | `crash_report.rs` | the crash report for a quarantined message |

pub(crate) mod attempt_context;
pub(crate) mod attempts;
pub(super) mod crash_report;
pub(crate) mod probation;
