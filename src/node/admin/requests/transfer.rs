//! The requests of a shell to a node for an export and an import.
//!
//! ```text
//!   file ◀─ JSON ─▶ shell ── request ─▶ admin ──▶ node ── key scan: the backups of a key range
//!                         ◀─ reply ──── socket         └─ a request to each actor: take this state
//! ```
//! The shell has the file, and converts between MessagePack and JSON. So a node touches no path
//! that a shell names.

use serde::{Deserialize, Serialize};

use super::backup;
use crate::protocol::codec;
use crate::protocol::snapshot::BACKUP_BYTES_MAX;
use crate::saved::{Saved, SavedState};

/// The maximum size of a state and the calls of its timers and sends together.
pub const CONTENT_BYTES_MAX: usize = BACKUP_BYTES_MAX;

/// The maximum number of actors in one [`TransferRequest::Import`].
pub const BATCH_ACTORS_MAX: usize = 1_000;

/// Stands among the missing nodes of an export for the actors whose copies are all damaged.
pub const LOST_ACTORS: &str = "the actors that no disk can read";

/// A request from a shell to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TransferRequest {
    /// Fetches the next page of actors: see [`export`](Self::export).
    Export {
        /// Where the last page ended. None for the first page.
        from: Option<ExportCursor>,
        /// All true. A node of 0.2.19 requires that. An earlier shell sends fewer flags, so it is
        /// not understood, and writes no file that lacks tables.
        flags: [bool; 6],
        /// True. A shell of 0.2.19 omits it, and gets no actor [with failed
        /// work](crate::saved::SavedContent::has_failed_work).
        #[serde(default, skip_serializing_if = "codec::is_default")]
        knows_failed_work: bool,
    },
    /// Imports these actors.
    Import {
        /// At most [`BATCH_ACTORS_MAX`].
        actors: Vec<Saved>,
        /// Whether they replace existing actors.
        replaces: bool,
    },
    /// Keeps the positions of the later variants.
    Retired2(RetiredRequest),
    /// Resumes the actors that an import has paused, and deletes the imported pages that no history
    /// has. The reply is [`TransferReply::Imported`].
    Resume {
        /// The type and the key of at most [`BATCH_ACTORS_MAX`] actors.
        actors: Vec<(String, String)>,
    },
    /// Keeps the positions of the later variants.
    Retired4(RetiredRequest),
    /// Keeps the positions of the later variants.
    Retired5(RetiredRequest),
    /// Asks for the current epoch, before an import. The reply is [`TransferReply::Synced`].
    Begin,
    /// Waits until all changes are durable, if the members have disks. It fails if a change may
    /// have been lost since this epoch. The reply is [`TransferReply::Synced`].
    Sync(u64),
    /// A request of a `backup` command.
    Backup(backup::BackupRequest),
    /// Asks which of these states are unreadable. It touches no actor, and needs no quorum.
    CheckStates(Vec<SavedState>),
    /// Keeps a later variant out of this position.
    Retired10(RetiredRequest),
    /// Like `Import`, for actors [with failed work](crate::saved::SavedContent::has_failed_work). A
    /// node of 0.2.19 does not understand it, and so drops nothing.
    ImportFailedWork {
        /// As in `Import`.
        actors: Vec<Saved>,
        /// As in `Import`.
        replaces: bool,
    },
    /// Like `Resume`, but an actor with timers, sends or jobs is held. Its outcome is
    /// [`Imported::Existed`].
    Hold {
        /// As in `Resume`.
        actors: Vec<(String, String)>,
    },
}

impl TransferRequest {
    /// The request for the page of an export that begins at this cursor.
    pub fn export(from: Option<ExportCursor>) -> Self {
        Self::Export {
            from,
            flags: [true; 6],
            knows_failed_work: true,
        }
    }

    /// The request that imports these actors.
    pub fn import(actors: Vec<Saved>, replaces: bool) -> Self {
        if actors.iter().any(|actor| actor.content.has_failed_work()) {
            Self::ImportFailedWork { actors, replaces }
        } else {
            Self::Import { actors, replaces }
        }
    }
}

/// The content of a request that this release never makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RetiredRequest {}

/// A node's reply to a [`TransferRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TransferReply {
    /// The actors of a range of keys.
    Exported {
        /// In no order.
        actors: Vec<Saved>,
        /// None after the last range.
        next: Option<ExportCursor>,
        /// The full names of the missing nodes. If there are any, the range may lack actors.
        #[serde(default, skip_serializing_if = "codec::is_default")]
        missing: Vec<String>,
    },
    /// The outcome for each actor, in the order of the request.
    Imported(Vec<Imported>),
    /// The cluster cannot answer at the moment, for this reason. A retry may succeed.
    Later(String),
    /// The epoch since which the cluster has lost nothing.
    Synced(u64),
    /// The reply to [`TransferRequest::Backup`].
    Backup(backup::BackupReply),
    /// For each checked state, why its type cannot read it. None also for a type without a host,
    /// and for a later schema version.
    CheckedStates(Vec<Option<String>>),
}

/// The pagination cursor of an export.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ExportCursor {
    pub(crate) cluster: u64,
    pub(crate) shard: u32,
    /// The lowest hash of the next range.
    pub(crate) from: u64,
    /// The id of the export in the node's pause of sends.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub(crate) pause: u64,
    /// Whether an actor of an earlier page uses sends.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub(crate) has_met_sends: bool,
}

/// The outcome of an import for one actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Imported {
    /// The actor did not exist, and was created.
    New,
    /// The actor existed. It was replaced if the request said so.
    Existed,
    /// As [`TransferReply::Later`].
    Later(String),
    /// No retry will succeed, for this reason. Nothing has changed.
    Refused(String),
    /// The actor was created or replaced, but a part of it is unreadable. Only a shell that has set
    /// `SavedContent::keeps_unreadable` gets this.
    Unreadable {
        /// Whether it was replaced.
        existed: bool,
        /// Why the first such part is unreadable.
        reason: String,
    },
}
