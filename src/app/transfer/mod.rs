//! Export and import, for backup and restore. They run where the file is: they fetch actors from a
//! node, or send them, a page at a time. The shell's commands and the functions of `Node` both use
//! this module. `--export-stores` needs no node.
//!
//! | file | job |
//! | --- | --- |
//! | `export.rs`, `import.rs` | the two directions, on any writer or reader |
//! | `stores.rs` | `--export-stores`, the offline export |
//! | `line.rs` | the format: one actor as one line of JSON |
//! | `job.rs` | the jobs in a line |
//! | `history.rs` | the events in a line |
//! | `mail.rs` | the sends and the marks of receivers in such a line |
//! | `split.rs` | finds the actors in a file that another tool may have reformatted |
//! | `marks.rs` | the start and end marks that reveal an incomplete export |
//! | `output.rs` | writes the lines with their marks |
//! | `client.rs` | sends the requests to the node, with retries |

mod client;
pub(crate) mod export;
mod history;
pub(crate) mod import;
mod job;
mod line;
mod mail;
pub(crate) mod marks;
mod output;
mod split;
pub(crate) mod stores;
