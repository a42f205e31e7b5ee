//! Writes exports.
//!
//! | file | job |
//! | --- | --- |
//! | `online.rs` | fetches the actors from a node, a page at a time |
//! | `stores.rs` | `--export-stores`, which needs no node |
//! | `merge.rs` | merges the stores of stopped nodes for it |
//! | `output.rs` | writes the lines with the header and the trailer |
//! | `pending.rs` | the temporary file of an export |

mod merge;
pub(super) mod online;
pub(super) mod output;
pub(super) mod pending;
pub(crate) mod stores;
