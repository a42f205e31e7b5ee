//! The filter and the result pages of a key scan. `key_scan.rs` runs the scan.

use serde::{Deserialize, Serialize};

use crate::blob::Blob;
use crate::codec::is_default;
use crate::types::{Epoch, Key};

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
        }
    }

    /// A page of backups without those from the hash `to` on. Any other page stays as it is.
    pub(super) fn truncated(self, to: u64) -> Self {
        match self.backups {
            Some(mut backups) => {
                backups.retain(|it| it.key.hash() < to);
                Self::of_backups(to, backups)
            }
            None => Self { to, ..self },
        }
    }

    /// About how many bytes its keys and backups have.
    pub(super) fn content_bytes(&self) -> usize {
        let of_backups = self
            .backups
            .iter()
            .flatten()
            .map(|it| size_of::<ListedBackup>() + it.data.len());
        self.keys.len() * size_of::<Key>() + of_backups.sum::<usize>()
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
        Page {
            to: one.to.max(other.to),
            keys,
            count: Some(count),
            backups,
            is_incomplete: one.is_incomplete || other.is_incomplete,
        }
    }
}
