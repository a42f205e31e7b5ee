//! The filter and the result pages of a key scan. `key_scan.rs` runs the scan.

use serde::{Deserialize, Serialize};

use crate::blob::Blob;
use crate::codec::is_default;
use crate::types::{Epoch, Key, NodeId, ViewId};

/// The most hashes that one key scan may name.
pub const FETCH_HASHES_MAX: usize = 4_096;

/// Which keys of an actor type a client wants. The default selects all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Selection {
    /// Selects the names that start with this prefix.
    pub prefix: String,
    /// Selects the names that are greater than this one.
    pub after: String,
    /// Lists only this many keys, those with the smallest names. All selected keys are counted.
    pub most: Option<u64>,
    /// Whether the client wants the backups of all actors, of any type, instead of keys.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: bool,
    /// Narrows a scan for backups.
    #[serde(default, skip_serializing_if = "is_default")]
    pub capture: Option<Capture>,
    /// Whether the client wants only the backups with dead letters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dead_letters: bool,
}

/// The data that a scan collects for a restore point: see `slots/changes.rs`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Capture {
    /// The versions of all available records, including tombstones.
    Versions,
    /// The backups of the keys with these hashes, which ascend.
    Hashes(Vec<u64>),
    /// The hashes that have changed since these cursors. None only starts the tracking.
    Changes(Option<Vec<ChangeCursor>>),
}

/// A position in the changes of one shard of one member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ChangeCursor {
    /// The member.
    pub member: NodeId,
    /// The view in which the cursor is valid.
    pub view: ViewId,
    /// The round of the first later change.
    pub round: u64,
}

/// The keys of a range of hashes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The range ends before this hash. `u64::MAX`: nothing follows.
    pub to: u64,
    /// The keys.
    pub keys: Vec<Key>,
    /// How many keys of the range are selected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub count: Option<u64>,
    /// The backups of the range. None if they are not wanted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: Option<Vec<ListedBackup>>,
    /// Whether unavailable keys may have been omitted. The scanning node sets this from its view,
    /// after it has joined the pages. The page of a member has false, which takes no bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_incomplete: bool,
    /// The answer to a [`Capture`], apart from its backups.
    #[serde(default, skip_serializing_if = "is_default")]
    pub capture: Option<Box<CapturePage>>,
}

/// The answer to a [`Capture`] for a range of hashes. The fields of other captures are empty.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct CapturePage {
    /// The versions of the range.
    pub versions: Vec<ListedVersion>,
    /// The requested hashes whose keys wait in an outage.
    pub unavailable: Vec<u64>,
    /// The changed hashes.
    pub changed: Vec<u64>,
    /// The new cursor of each member that has answered.
    pub cursors: Vec<ChangeCursor>,
    /// Whether an old cursor has lapsed, so that changes may be missing.
    pub has_lapsed: bool,
}

/// The version of a record, as the home of its key has it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ListedVersion {
    /// The key of the actor.
    pub key: Key,
    /// The generation of the record.
    pub gen_: Epoch,
    /// Its version.
    pub ver: u64,
    /// Whether the record is a tombstone.
    pub is_tombstone: bool,
}

/// The backup of an actor, as the home of its key has it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ListedBackup {
    /// The key of the actor.
    pub key: Key,
    /// The generation of the backup.
    pub gen_: Epoch,
    /// Its version.
    pub ver: u64,
    /// The serialized [`Snapshot`](crate::snapshot::Snapshot). It is
    /// [`DAMAGED`](crate::stub::DAMAGED) if no member can read it.
    pub data: Blob,
}

impl Page {
    /// The page with the backups of a range that ends before `to`.
    pub(super) fn of_backups(to: u64, backups: Vec<ListedBackup>) -> Self {
        Self {
            to,
            keys: Vec::new(),
            count: Some(backups.len() as u64),
            backups: Some(backups),
            is_incomplete: false,
            capture: None,
        }
    }

    /// Adds the answer to a [`Capture`].
    pub(super) fn with(self, capture: CapturePage) -> Self {
        let capture = Some(Box::new(capture));
        Self { capture, ..self }
    }

    /// A page of backups without those from the hash `to` on. Any other page stays as it is.
    pub(super) fn truncated(mut self, to: u64) -> Self {
        if let Some(backups) = &mut self.backups {
            backups.retain(|backup| backup.key.hash() < to);
            self.count = Some(backups.len() as u64);
        }
        if let Some(capture) = &mut self.capture {
            capture.versions.retain(|listed| listed.key.hash() < to);
            capture.unavailable.retain(|hash| *hash < to);
            capture.changed.retain(|hash| *hash < to);
        }
        Self { to, ..self }
    }

    /// About how many bytes its keys and backups have.
    pub(super) fn content_bytes(&self) -> usize {
        let of_backups = self
            .backups
            .iter()
            .flatten()
            .map(|it| size_of::<ListedBackup>() + it.data.len());
        let of_capture = self.capture.as_ref().map_or(0, |capture| {
            size_of_val(&capture.versions[..])
                + size_of_val(&capture.unavailable[..])
                + size_of_val(&capture.changed[..])
                + size_of_val(&capture.cursors[..])
        });
        self.keys.len() * size_of::<Key>() + of_backups.sum::<usize>() + of_capture
    }
}

impl Capture {
    /// Validates a capture that a peer or a command has sent.
    ///
    /// # Errors
    /// The part that is invalid.
    pub fn check(&self) -> Result<(), &'static str> {
        match self {
            Self::Hashes(hashes) if hashes.len() > FETCH_HASHES_MAX => Err("too many hashes"),
            Self::Hashes(hashes) if !hashes.is_sorted_by(|a, b| a < b) => Err("unsorted hashes"),
            Self::Versions | Self::Hashes(_) | Self::Changes(_) => Ok(()),
        }
    }
}

impl Selection {
    /// Selects the backups of all actors.
    pub fn backups() -> Self {
        Self {
            backups: true,
            ..Self::default()
        }
    }

    /// Selects the backups that have dead letters.
    pub fn dead_letters() -> Self {
        Self {
            dead_letters: true,
            ..Self::backups()
        }
    }

    /// Selects data for a restore point.
    pub fn of_capture(capture: Capture) -> Self {
        Self {
            capture: Some(capture),
            ..Self::backups()
        }
    }

    /// About how many bytes its names, hashes and cursors have.
    pub(super) fn content_bytes(&self) -> usize {
        let of_capture = match &self.capture {
            Some(Capture::Hashes(hashes)) => size_of_val(&hashes[..]),
            Some(Capture::Changes(Some(cursors))) => size_of_val(&cursors[..]),
            Some(Capture::Versions | Capture::Changes(None)) | None => 0,
        };
        self.prefix.len() + self.after.len() + of_capture
    }

    pub(super) fn has(&self, name: &str) -> bool {
        name.starts_with(&self.prefix) && name > self.after.as_str()
    }

    /// The page of a range with these selected keys.
    pub(super) fn page(&self, to: u64, keys: Vec<Key>) -> Page {
        let count = Some(keys.len() as u64);
        self.join(
            Page::default(),
            Page {
                to,
                keys,
                count,
                ..Page::default()
            },
        )
    }

    /// Merges two pages that have no key in common.
    pub fn join(&self, one: Page, other: Page) -> Page {
        let mut keys = other.keys;
        keys.extend(one.keys);
        let most = self.most.and_then(|most| usize::try_from(most).ok());
        if let Some(most) = most.filter(|most| *most < keys.len()) {
            keys.select_nth_unstable_by(most, |a, b| a.name().cmp(b.name()));
            keys.truncate(most);
        }
        let count = one
            .count
            .unwrap_or(0)
            .saturating_add(other.count.unwrap_or(0));
        let backups = one.backups.zip(other.backups).map(|(mut all, more)| {
            all.extend(more);
            all
        });
        let capture = one.capture.zip(other.capture).map(|(mut all, more)| {
            all.versions.extend(more.versions);
            all.unavailable.extend(more.unavailable);
            all.changed.extend(more.changed);
            all.cursors.extend(more.cursors);
            all.has_lapsed |= more.has_lapsed;
            all
        });
        Page {
            to: one.to.max(other.to),
            keys,
            count: Some(count),
            backups,
            is_incomplete: one.is_incomplete || other.is_incomplete,
            capture,
        }
    }
}
