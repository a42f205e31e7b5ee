//! The repository of restore points. All its functions block, and none asks a node.
//! A data file has export lines. A full point has all actors, and any other stores its difference
//! from a parent point.
//!
//! ```text
//!   REPO/
//!     repository.json                    its id and its retention
//!     5f0c2a9e41d7b683/                  a cluster
//!       20270103T140500.012Z-9c41e0b7/   a restore point
//!         actors-0.jsonl.gz              any number of data files
//!         index.jsonl.gz
//!         manifest.json
//! ```
//!
//! ```text
//!   actors ─▶ PointDraft ─▶ data files, index, then the manifest ─▶ PointReader ─▶ actors
//! ```
//! The files of a point never change, and only its manifest makes it exist. So commands need no
//! lock, and an interrupted one leaves only files that no point refers to.
//!
//! | file | job |
//! | --- | --- |
//! | `writer.rs` | admits a cluster, and keeps the catalog of a command that writes |
//! | `settings.rs` | the id and the retention of a repository |
//! | `draft.rs` | writes a point |
//! | `parent.rs` | chooses the level and the parent of a new point |
//! | `reader.rs` | reads and verifies points |
//! | `retention.rs` | decides which points expire |
//! | `deletion.rs` | deletes them |
//! | `choice.rs` | finds the point that a user means |
//! | `index.rs` | the keys of a point, in memory and in its index file |
//! | `pages.rs` | the pages that an actor needs |
//! | `lines.rs` | compressed files of lines, and the digest of a line |
//! | `downloads.rs` | reads files in batches, and checks their hashes |
//! | `handle.rs` | opens a repository, and lists it |
//! | `catalog.rs` | the points of one listing, and their chains |
//! | `manifest.rs` | the point manifest, and the names of the files |
//! | `backend.rs`, `directory.rs`, `rclone.rs` | where the files are |
//! | `scratch.rs` | the temporary files and the processes of rclone |

mod backend;
mod catalog;
mod choice;
mod deletion;
mod directory;
mod downloads;
mod draft;
mod handle;
mod index;
mod lines;
mod manifest;
mod pages;
mod parent;
mod rclone;
mod reader;
mod retention;
mod scratch;
mod settings;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use catalog::Catalog;
pub(crate) use choice::{ChosenPoint, NO_POINT, PointChoice};
pub(crate) use draft::{FinishedPoint, PointDraft};
pub(crate) use handle::Repository;
pub(crate) use index::{IndexEntry, PointIndex};
pub(crate) use manifest::{
    PointLevel, PointManifest, PointMark, format_time, parse_hex, time_of_id,
};
pub(crate) use reader::{PointReader, verify_all};
pub(crate) use retention::RetentionChange;
pub(crate) use scratch::end_transfers;
pub(crate) use writer::{Applicant, NotAdmitted, RepositoryWriter};
