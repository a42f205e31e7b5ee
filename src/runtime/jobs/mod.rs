//! Runs the jobs of a node's active actors. `runtime/actor/jobs.rs` answers their requests, and
//! `protocol/src/jobs.rs` has the rules.
//!
//! | file | job |
//! | --- | --- |
//! | `list.rs` | checks a handler's jobs, and finds their types |
//! | `tasks.rs` | the table of a node's tasks |
//! | `permits.rs` | limits the jobs that run |
//! | `driver.rs` | one task: runs the attempts of its job |

mod driver;
pub(crate) mod list;
pub(crate) mod permits;
pub(crate) mod tasks;
