//! The storage engine: keeps the records of a node in an append-only log of checksummed files, with
//! compaction.
//!
//! ```text
//!   memory ── dirty records ──▶ write ──▶ file 7 │ file 8 │ file 9 ──▶ read, oldest first
//!          ── all records, in a compaction ───────────────▶ │   (then files 7 and 8 are deleted)
//! ```
//!
//! Memory is the index: a serving node reads its log only to verify it. So the [`Store`] only
//! appends. An offloaded snapshot is in a value file, and memory and the log have its stub.
//! Embedded key-value stores spend most of their time on keeping keys sorted, which is not needed
//! here: the best of them took twenty times the CPU time.
//!
//! - After a power loss, everything up to the last [`sync`](Store::sync) is there, and perhaps the
//!   next batches.
//! - A batch is atomic: it is there completely or not at all, unless the disk corrupts it.
//! - A reader detects corrupted bytes, and distinguishes them from the torn tail that a power loss
//!   leaves.
//! - Damage costs only the entries that it touches, and the patches that follow those.
//!
//! `protocol/src/durability/mod.rs` decides what is written when. This module has no cluster logic.
//!
//! | file | job |
//! | --- | --- |
//! | `store/` | the log: appends to its files, fsyncs and replaces them |
//! | `files.rs`, `read.rs` | lists the log files; scans them, and reports corruption |
//! | `log_index.rs` | reads the latest version of each record, without holding all states |
//! | `file.rs`, `batch.rs` | the format of a log file, and of its entries |
//! | `values.rs` | the value files: appends, reads and links them |
//! | `store_dir.rs`, `layout.rs` | finds and locks the directory `NAME.disk`, and what it contains |
//! | `newest.rs`, `refusal.rs` | marker files that reveal a missing log file, or a missing checkpoint |
//! | `restores.rs` | detects mistakes of a manual restore |
//! | `stopped.rs` | reads the stores of stopped nodes |
//! | `limit.rs` | the size limit, and when to compact |
//! | `dir.rs` | crash-safe file system operations |
//! | `error.rs` | the errors |

mod batch;
mod dir;
mod error;
mod file;
mod files;
mod layout;
mod limit;
mod log_index;
mod newest;
mod read;
mod refusal;
mod restores;
mod stopped;
mod store;
mod store_dir;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use batch::{StoreEntry, WriteBatch};
pub(crate) use dir::delete_durably;
#[cfg(feature = "app")]
pub(crate) use dir::sync_dir;
pub(crate) use error::Error;
pub(crate) use layout::{delete_store, old_stores, set_aside_stores};
pub(crate) use limit::Limit;
pub(crate) use log_index::{LogIndex, LogScan};
pub(crate) use read::{Contents, Damage};
pub(crate) use refusal::RefusedMarker;
pub(crate) use restores::{store_of_old_name, unused_stores};
pub(crate) use stopped::read_store;
#[cfg(any(feature = "app", test))]
pub(crate) use stopped::{find_stores, id_of_store};
pub(crate) use store::Store;
pub(crate) use store::scrub::{ScrubPass, Scrubbed};
pub(crate) use store_dir::StoreDir;
pub(crate) use values::{
    ValueCapacity, ValueWriter, extents, proves_damage, read_extent, read_value,
};

/// The advice for getting records that were set aside back into their cluster. Only the stores of
/// all nodes together show which actors were deleted.
pub(crate) fn rescue() -> String {
    export_and_import("the data directories of all nodes")
}

/// The same for the records of an earlier cluster. An export refuses a mix of two clusters.
pub(crate) fn rescue_from_earlier_cluster() -> String {
    export_and_import("the old stores of all nodes")
}

/// Such an export often lacks the store of some member, so the import must allow that.
fn export_and_import(dirs: &str) -> String {
    format!(
        "run '{} --export-stores DIR... > FILE' on {dirs}, or on copies while nodes run, and type 'cluster import FILE --allow-incomplete' in a node's shell (--remsh)",
        crate::util::advice::program()
    )
}

/// Formats directories for a message.
pub(crate) fn listed(dirs: &[std::path::PathBuf]) -> String {
    let names = dirs.iter().map(|dir| dir.display().to_string());
    names.collect::<Vec<_>>().join(", ")
}
