//! An exported actor, and how it is decoded from a backup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::call::Version;
use crate::encoding;
use crate::protocol::blob::Blob;
use crate::protocol::snapshot::{self, Snapshot};
use crate::protocol::types::{ActorKind, Key};

/// One exported actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Saved {
    /// The name of its type. If no member hosts the type, this is `#` and the hash of that name.
    pub server: String,
    /// Its key.
    pub key: String,
    /// The version that it had. An import ignores this.
    pub version: Version,
    /// Its state and timers.
    pub content: SavedContent,
}

/// The state and the timers of an exported actor. The ids of its requests are not exported.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedContent {
    /// The [`VERSION`](crate::GenServer::VERSION) of the release that wrote the state.
    pub state_version: u32,
    /// The state, in MessagePack.
    pub state: Blob,
    /// Sorted by due time.
    pub timers: Vec<SavedTimer>,
}

/// A timer of a [`SavedContent`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedTimer {
    /// Empty for the timer of `send_after`.
    pub name: String,
    /// The time when the timer fires next, in milliseconds since 1970.
    pub due_ms: u64,
    /// The interval of a repeating timer. 0 if it fires once.
    pub every_ms: u64,
    /// Its call, in MessagePack.
    pub call: Blob,
}

impl Saved {
    /// Decodes the backup of an actor that has a state. `types` has the names of the known types.
    pub(crate) fn of_backup(
        key: &Key,
        version: Version,
        backup: &[u8],
        types: &BTreeMap<ActorKind, &str>,
    ) -> Result<Self, String> {
        let server = match types.get(&key.kind()) {
            Some(name) => (*name).to_owned(),
            None => format!("#{:08x}", key.kind().0),
        };
        let content = SavedContent::of_backup(backup)
            .map_err(|reason| format!("the backup of {server} '{}' cannot be read: {reason}; export with the latest release", key.name()))?;
        Ok(Self {
            server,
            key: key.name().to_owned(),
            version,
            content,
        })
    }
}

impl SavedContent {
    /// Decodes the backup of an actor that has a state.
    pub(crate) fn of_backup(backup: &[u8]) -> Result<Self, String> {
        let Snapshot { content, named, .. } = Snapshot::decode(backup)?;
        let (unnamed, state) = match content {
            snapshot::SnapshotContent::Nothing => return Err("it has no state".to_owned()),
            snapshot::SnapshotContent::State(state) => (None, state),
            snapshot::SnapshotContent::Timed(timer, state) => (Some(timer), state),
        };
        let saved = |timer: snapshot::StoredTimer| SavedTimer {
            name: timer.name.to_string(),
            due_ms: timer.time(),
            every_ms: timer.every,
            call: timer.call,
        };
        let mut timers: Vec<SavedTimer> = named.into_iter().chain(unnamed).map(saved).collect();
        timers.sort_by_key(|timer| timer.due_ms);
        let (state_version, state) = encoding::split_state(&state)?;
        Ok(Self {
            state_version,
            state: state.into(),
            timers,
        })
    }

    /// The approximate size in bytes.
    pub fn approx_bytes(&self) -> usize {
        let of_timers = self
            .timers
            .iter()
            .map(|it| it.name.len() + it.call.len() + 32);
        self.state.len() + of_timers.sum::<usize>()
    }
}
