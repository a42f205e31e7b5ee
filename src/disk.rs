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
//! - A batch is there whole or not at all.
//! - A reader finds bytes that have changed on the disk, and tells them apart from the end that a power cut takes.
//!
//! `protocol/disks.rs` decides what is written when. This module knows no rule of the cluster.

mod batch;
mod error;
mod file;
mod place;
mod room;
mod stopped;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use batch::{Batch, Entry};
pub(crate) use error::Error;
pub(crate) use place::Place;
pub(crate) use room::Limit;
pub(crate) use stopped::{find_stores, read_store};
pub(crate) use store::{Contents, Store};
