//! Which keys a client wants listed, and the answer. `census.rs` makes the list.

use serde::{Deserialize, Serialize};

use crate::protocol::growing::is_default;
use crate::protocol::types::Key;

/// Which keys of a server type a client wants. By default all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Selection {
    /// Their names begin with this.
    pub prefix: String,
    /// Their names are greater than this.
    pub after: String,
    /// Only so many are listed, those with the least names. All are counted.
    pub most: Option<u64>,
}

/// The keys of a range of hashes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The range ends before this hash. `u64::MAX`: nothing follows.
    pub to: u64,
    /// The keys.
    pub keys: Vec<Key>,
    /// How many keys of the range are selected. None from a node of 0.2.2, which knows no [`Selection`] and lists all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub count: Option<u64>,
}

impl Selection {
    pub(super) fn has(&self, name: &str) -> bool {
        name.starts_with(&self.prefix) && name > self.after.as_str()
    }

    /// The page of a range with these selected keys.
    pub(super) fn page(&self, to: u64, keys: Vec<Key>) -> Page {
        let count = Some(keys.len() as u64);
        self.join(Page::default(), Page { to, keys, count })
    }

    /// One page of two that have no key in common.
    pub(crate) fn join(&self, one: Page, other: Page) -> Page {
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
        Page {
            to: one.to.max(other.to),
            keys,
            count: Some(count),
        }
    }
}
