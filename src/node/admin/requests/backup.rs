//! The requests with which the `backup` commands read and restore a cluster.
//!
//! Actors are addressed by the hashes of their keys. Keys can share a hash, so a reply about a hash
//! has all its actors.

use serde::{Deserialize, Serialize};

use crate::call::Version;
use crate::protocol::codec::is_default;
use crate::saved::{Saved, kind_of};

pub use crate::protocol::blob::Blob;
pub use crate::protocol::engine::FETCH_HASHES_MAX;
pub use crate::protocol::load::{RepositoryReport, RestoredData};
pub use crate::protocol::types::Key;
pub use crate::protocol::{SHARDS, shard_of_hash};

/// A request of a `backup` command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Asks for [`BackupReply::Cluster`]. A node that does not serve answers too.
    Describe,
    /// Lists the versions of a range of keys, without loading a state.
    Versions {
        /// Below [`SHARDS`].
        shard: u32,
        /// The lowest hash.
        from: u64,
    },
    /// Lists the hashes whose records have changed.
    Changes {
        /// Below [`SHARDS`].
        shard: u32,
        /// The lowest hash.
        from: u64,
        /// The cursor of an earlier reply. None starts the tracking, and lists nothing.
        since: Option<Blob>,
    },
    /// Fetches the actors with these hashes.
    Fetch {
        /// The shard of all the hashes.
        shard: u32,
        /// At most [`FETCH_HASHES_MAX`], in strictly ascending order.
        hashes: Vec<u64>,
        /// As in [`TransferRequest::Export`](super::transfer::TransferRequest::Export).
        #[serde(default, skip_serializing_if = "is_default")]
        knows_failed_work: bool,
    },
    /// Pauses all sends under this new, random id, and waits until all members have paused. The
    /// pause lapses unless it is renewed.
    Pause(u64),
    /// Renews a pause. The reply is [`BackupReply::Lapsed`] if it has been interrupted.
    Renew(u64),
    /// Ends a pause. The reply is [`BackupReply::Lapsed`] if it has been interrupted.
    Resume(u64),
    /// Reports a repository and its latest restore point without a mark, for metrics and alarms.
    Report {
        /// The cluster of the point. A node of another cluster ignores the report.
        cluster: u64,
        /// Its time, in milliseconds since 1970. 0 if the command knows of none.
        time_ms: u64,
        /// A command of 0.2.19 names none.
        #[serde(default, skip_serializing_if = "is_default")]
        repository: Option<RepositoryReport>,
    },
    /// Puts the cluster into restore mode, takes that over from any other command, and waits until
    /// it is ready for imports. The reply is [`BackupReply::Cluster`].
    BeginRestore {
        /// The random id of the command.
        command: u64,
        /// Whether the cluster then abandons the stores that it waits for.
        abandons: bool,
    },
    /// Waits until all changes are durable, and ends restore mode.
    EndRestore {
        /// The epoch in the reply to `BeginRestore`. The request fails if a change may have been
        /// lost since, or another command has taken over. None aborts the restore.
        since: Option<u64>,
        /// Whether to accept the reported losses.
        accepts_loss: bool,
    },
    /// Reports that a restore has imported all its actors.
    Restored {
        /// The cluster of the point, if that is another one, and the restore was whole.
        from_cluster: Option<u64>,
        /// Whether work is held.
        has_held_work: bool,
    },
    /// Stops tracking the repository with this location or id.
    Forget(String),
}

/// A node's reply to a [`BackupRequest`]. A `next` is the lowest hash that the reply does not
/// cover, and None if it covers all.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum BackupReply {
    /// The request has been carried out.
    Done,
    /// The cursor or the pause is no longer valid.
    Lapsed,
    /// The cluster of the node.
    Cluster(ClusterDescription),
    /// The versions of a range.
    Versions(VersionPage),
    /// The changed hashes of a range. The `cursor` of the first range continues the tracking.
    Changes {
        hashes: Vec<u64>,
        next: Option<u64>,
        cursor: Blob,
    },
    /// The requested actors. Any other actor with a covered hash does not exist, unless its hash is
    /// `unavailable`.
    Fetched {
        actors: Vec<Saved>,
        unavailable: Vec<u64>,
        next: Option<u64>,
    },
}

/// Why a request has no reply.
pub(crate) enum BackupFailure {
    /// A retry may succeed.
    Temporary(String),
    Permanent(String),
}

pub(crate) type BackupResult<T = BackupReply> = Result<T, BackupFailure>;

/// The identity of a cluster, and its losses.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterDescription {
    /// The id of the cluster, which is new whenever the cluster begins empty.
    pub cluster: u64,
    /// The epoch of the node's view.
    pub epoch: u64,
    /// Whether the node serves, or would outside restore mode.
    pub serves: bool,
    /// The last epoch in which the cluster continued after a possible loss.
    pub lost_at: u64,
    /// Whether all members have stores. If not, `lost_at` is only that of a reported loss.
    pub has_stores: bool,
    /// Whether a possible loss is reported, and not accepted.
    pub has_possible_loss: bool,
    /// The full names of the nodes whose stores the cluster, or some of its keys, wait for.
    pub missing: Vec<String>,
    /// The epoch in which restore mode began. None outside that mode.
    pub restoring_since: Option<u64>,
    /// The epoch in which a command has last taken that mode over. Earlier commands are fenced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_taken_at: u64,
    /// Whether all members can hold restored work. Only then does the node get
    /// [`BackupRequest::Restored`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub can_hold: bool,
    /// The origin of its restored actors.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restored: Option<RestoredData>,
    /// The place and the id of each repository that has had a point of this cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub repositories: Vec<(u64, u64)>,
}

impl ClusterDescription {
    /// Whether a restore has held work, and nobody has resumed it.
    pub fn has_held_work(&self) -> bool {
        self.restored.is_some_and(|restored| restored.has_held_work)
    }
}

/// The versions of the actors in a range of hashes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionPage {
    /// The actors, including tombstones.
    pub actors: Vec<ActorVersion>,
    /// As in [`BackupReply`].
    pub next: Option<u64>,
    /// Whether an absent actor may only be unavailable.
    pub is_incomplete: bool,
}

/// The key and the version of an actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActorVersion {
    /// As in [`Saved`].
    pub actor_type: String,
    /// Its key.
    pub key: String,
    /// The version of its record.
    pub version: Version,
    /// Whether the record is a tombstone, which an export omits.
    pub is_tombstone: bool,
}

/// The key of an actor. Both spellings of a type in [`Saved`] give the same key.
///
/// # Errors
/// Why no actor can have this name.
pub fn key_of(actor_type: &str, name: &str) -> Result<Key, String> {
    Key::check(name).map_err(|reason| reason.to_string())?;
    Ok(Key::new(kind_of(actor_type), name))
}
