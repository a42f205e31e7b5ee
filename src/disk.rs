//! Keeps the records of a node in files.
//!
//! ```text
//!   memory ── changed records ──▶ write ──▶ file 7 │ file 8 │ file 9 ──▶ read: every record, oldest first
//!          ── all records, from time to time ──────────────▶ │        (then files 7 and 8 are deleted)
//! ```
//!
//! The memory is the index: a node that serves never reads its disk. So the [`Store`] only appends. Libraries for this job spend most
//! of their time on an order of the keys that nobody needs here: the best of them took twenty times the processor time.
//!
//! - After a power cut, everything up to the last [`sync`](Store::sync) is there, and perhaps the next batches.
//! - A batch is there whole or not at all, unless the disk damages it.
//! - A reader finds bytes that have changed on the disk, and tells them apart from the end that a power cut takes.
//! - Damage costs only the entries that it touches.
//!
//! `protocol/disks.rs` decides what is written when. This module knows no rule of the cluster.

mod batch;
mod dir;
mod error;
mod file;
mod layout;
mod newest;
mod place;
mod refusal;
mod restores;
mod room;
mod stopped;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use batch::{Batch, Entry};
pub(crate) use error::Error;
pub(crate) use layout::old_stores;
pub(crate) use place::Place;
pub(crate) use refusal::Refusal;
pub(crate) use restores::{store_of_old_name, unused_stores};
pub(crate) use room::Limit;
pub(crate) use stopped::{find_stores, id_of_store, read_store};
pub(crate) use store::{Contents, Damage, Store};

/// How an operator gets the records of stopped stores into a cluster.
pub(crate) const RESCUE: &str = "'statekeeper --export-stores DIR... > FILE' on the stopped or copied data directories of all nodes, then 'import FILE'";

/// Names these directories in a message.
pub(crate) fn listed(dirs: &[std::path::PathBuf]) -> String {
    let names = dirs.iter().map(|dir| dir.display().to_string());
    names.collect::<Vec<_>>().join(", ")
}
