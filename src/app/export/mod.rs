//! Export and import. They run where the file is: they fetch actors from a node, or send them, a
//! page at a time. The shell's commands, the functions of `Node` and the `backup` commands use this
//! module. `--export-stores` needs no node.
//!
//! | file | job |
//! | --- | --- |
//! | `online.rs`, `import/` | the two directions, on any writer or reader |
//! | `stores.rs` | `--export-stores`, the offline export |
//! | `line.rs` | the format: one actor as one line of JSON |
//! | `timer.rs`, `job.rs`, `dead_letter.rs` | the timers, the jobs and the dead letters in a line |
//! | `history.rs` | the events and the tables in a line |
//! | `sends.rs` | the sends and the high-water marks in such a line |
//! | `forms.rs` | what JSON does not show of its values |
//! | `reader.rs` | reads an export in batches |
//! | `split.rs` | finds the actors in a file that another tool may have reformatted |
//! | `trailer.rs` | the header and the trailer, which reveal an incomplete export |
//! | `output.rs` | writes the lines with the header and the trailer |
//! | `pending.rs` | the temporary file of an export |
//! | `progress.rs` | reports the progress of a long command |
//! | `fetch.rs` | fetches chosen actors |
//! | `client.rs` | sends the requests to the node, with retries |

pub(crate) mod client;
mod dead_letter;
pub(crate) mod fetch;
mod forms;
mod history;
pub(crate) mod import;
mod job;
pub(crate) mod line;
pub(crate) mod online;
pub(crate) mod output;
pub(crate) mod pending;
pub(crate) mod progress;
mod reader;
mod sends;
mod split;
pub(crate) mod stores;
mod timer;
pub(crate) mod trailer;

/// A number of actors, for a message.
pub(crate) fn counted_actors(count: u64) -> String {
    format!("{count} actor{}", if count == 1 { "" } else { "s" })
}
