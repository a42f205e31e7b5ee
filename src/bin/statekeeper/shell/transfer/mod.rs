//! The commands `export` and `import`, for backup and restore. The shell runs them itself, because
//! it has the file: it fetches actors from its node, or sends them, a page at a time. File I/O runs
//! on other threads, so that a slow file delays no signal. `--export-stores` needs no node.
//!
//! | file | job |
//! | --- | --- |
//! | `export.rs`, `import.rs` | the two commands |
//! | `stores.rs` | `--export-stores`, the offline export |
//! | `line.rs` | the format: one actor as one line of JSON |
//! | `marks.rs` | the start and end marks that reveal an incomplete export |
//! | `output.rs` | writes the lines with their marks |
//! | `orders.rs` | sends the requests to the node, with retries |
//! | `files.rs` | path expansion and blocking I/O |

mod export;
mod files;
mod import;
mod line;
mod marks;
mod orders;
mod output;
mod stores;

pub(crate) use export::export;
pub(crate) use import::import;
pub(crate) use stores::export_stores;
