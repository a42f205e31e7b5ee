//! Tables: ordered maps of an actor. The rows are in the memory of the owner. What the cluster
//! stores is the *journal* of their edits, which is a private history: see `history/mod.rs`.
//!
//! ```text
//!   journal   floor │ ✗ ✗ a ✗ │ b ✗ c ✗ │ d ✗ e │ end ◀── the edits of a call
//!                         │     │                  ▲
//!                         └─────┴── cleaning ──────┘      ✗ is overwritten or removed
//! ```
//!
//! Rule: **Journal** (tables).
//!
//! - *Edits are atomic with their change*, since their entries are in the same version.
//! - *A loaded table equals the replay of its journal* (K1). Each version that changes a journal
//!   gives it a random *revision*, and so does each import. A loaded table knows the revision from
//!   which it began, and the one that its pending edits would make. Before its next use, the actor
//!   compares these with its backup: it keeps the edits, rolls them back, or loads again. So no
//!   path on which a call fails has to do anything, and a loaded table may outlive its activation.
//! - *The floor passes no live entry* (K2). It rises only to the oldest one, and in the version
//!   that has the copies of the earlier ones. A tombstone may be dropped like any dead entry, since
//!   the entries that it hides are older.
//! - *A gap is an error* (K3). Each page names the position before it. A load accepts only a chain
//!   from the floor to the end, with the stored number of rows. The pages cannot change meanwhile:
//!   the actor waits for its load, and only its own versions delete them.
//!
//! | file | job |
//! | --- | --- |
//! | `stored.rs` | a table in the backup of its actor, and where its pages are |
//! | `loaded.rs` | the live entries in memory: their replay, pending edits and rollback |
//! | `cleaning.rs` | the next version of a journal |
//!
//! An entry is opaque here. The layer above knows its key, and says which row it replaces.

mod cleaning;
mod loaded;
mod stored;
#[cfg(test)]
mod tests;

pub use cleaning::{COPIES_BYTES_MAX, TableCommit};
pub use loaded::{EditsOutcome, KeyChange, LoadedJournal, ReplayError, RowId};
pub use stored::{
    ENTRY_OVERHEAD_BYTES, JournalPage, ROW_BYTES_MAX, StoredTable, TABLE_PAGE_BYTES, TableSize,
};
