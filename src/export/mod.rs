//! The protocol between a shell and a node for `export` and `import`.
//!
//! ```text
//!   file ◀─ JSON ─▶ shell ── request ─▶ admin ──▶ node ── key scan: the backups of a key range
//!                         ◀─ reply ──── socket         └─ a request to each actor: take this state
//! ```
//! The shell has the file, and converts between MessagePack and JSON. So a node touches no path
//! that a shell names. A request travels as a line of text, like any command.
//!
//! Shells and nodes of adjacent releases are compatible: `tests/wire` pins these bytes.
//!
//! `saved.rs` has the exported form of an actor. Those of its parts are in `timer.rs`, `sends.rs`,
//! `job.rs`, `dead_letter.rs`, `history.rs` and `table.rs`. `stores.rs` has the offline export, and
//! `backup.rs` the requests of the `backup` commands.

pub mod backup;
mod dead_letter;
mod history;
mod job;
mod saved;
mod sends;
pub mod stores;
mod table;
mod timer;
mod type_names;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::protocol::codec;
use crate::protocol::snapshot::BACKUP_BYTES_MAX;

pub use crate::protocol::types::PAGE_TYPES;
pub use dead_letter::{SavedDeadLetter, SavedWork};
pub use history::{SavedEvent, SavedHistory, SavedSegment};
pub use job::SavedJob;
pub use saved::{FENCED, Saved, SavedContent, SavedState};
pub use sends::{SavedHighWaterMark, SavedSend, SavedSendState};
pub use table::SavedTable;
pub use timer::SavedTimer;
pub(crate) use type_names::{kind_of, name_of};

/// The first word of a line with a [`TransferRequest`].
pub const REQUEST_PREFIX: &str = "statekeeper:transfer";

/// A node's answer to `export` and `import`. A shell that receives it runs the command itself. So
/// an application that has its own commands of these names keeps them. This text must never change.
pub const FOR_THE_SHELL: &str = "error: this command needs a shell that can read and write its file; install a later release of the program statekeeper";

/// The error for a request or a reply of a later release. This text must never change.
pub const NOT_UNDERSTOOD: &str =
    "node and shell do not understand each other; run the same release on both sides";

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
        /// work](SavedContent::has_failed_work).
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
    /// Like `Import`, for actors [with failed work](SavedContent::has_failed_work). A node of
    /// 0.2.19 does not understand it, and so drops nothing.
    ImportFailedWork {
        /// As in `Import`.
        actors: Vec<Saved>,
        /// As in `Import`.
        replaces: bool,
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
    /// [`SavedContent::keeps_unreadable`] gets this.
    Unreadable {
        /// Whether it was replaced.
        existed: bool,
        /// Why the first such part is unreadable.
        reason: String,
    },
}

/// Serializes a request, a reply, or the content of an actor.
pub(crate) fn serialize(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::write(message, &mut bytes).expect("our own messages can be serialized");
    bytes
}

/// Encodes a request or a reply as one word of Base64.
pub fn encode(message: &impl Serialize) -> String {
    BASE64_STANDARD.encode(serialize(message))
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// A message for the user.
pub fn decode<T: DeserializeOwned>(word: &str) -> Result<T, String> {
    let bytes = BASE64_STANDARD.decode(word).ok();
    let message = bytes.and_then(|bytes| codec::read(&bytes).ok());
    message.ok_or_else(|| NOT_UNDERSTOOD.to_owned())
}

/// Decodes a request from any supported shell. One of 0.2.19 also sends an import in the retired
/// positions. Once that release is no peer, [`decode`] replaces this function.
pub(crate) fn decode_request(word: &str) -> Result<TransferRequest, String> {
    const IMPORT: u8 = 1;
    let mut bytes = BASE64_STANDARD.decode(word).unwrap_or_default();
    if let Some(position @ (2 | 4 | 5 | 10)) = bytes.first_mut() {
        *position = IMPORT;
    }
    codec::read(&bytes).map_err(|_| NOT_UNDERSTOOD.to_owned())
}
