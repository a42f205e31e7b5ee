//! The format of an export, and of the files of a restore point.
//!
//! | file | job |
//! | --- | --- |
//! | `line.rs` | one actor as one line of JSON |
//! | `timer.rs`, `job.rs`, `dead_letter.rs` | the timers, the jobs and the dead letters in a line |
//! | `history.rs` | the events and the tables in a line |
//! | `sends.rs` | the sends and the high-water marks in a line |
//! | `forms.rs` | what JSON does not show of its values |
//! | `trailer.rs` | the header and the trailer, which reveal an incomplete export |

mod dead_letter;
mod forms;
mod history;
mod job;
pub(super) mod line;
mod sends;
mod timer;
pub(super) mod trailer;
