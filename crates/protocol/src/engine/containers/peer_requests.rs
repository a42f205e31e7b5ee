//! A hash set of the requests that peers have forwarded. Equal sets have equal hashes, however they
//! were filled.

use std::fmt;
use std::hash::{Hash, Hasher};

use hashbrown::HashTable;

use crate::placement::mix;
use crate::types::NodeId;

/// The requests that peers forwarded, by token. The tokens are sequential, so we mix them for the
/// hash. Two peers may use the same token.
#[derive(Clone, Default)]
pub(crate) struct PeerRequests {
    entries: HashTable<(u64, NodeId)>,
}

impl PeerRequests {
    pub(crate) fn contains(&self, token: u64, from: &NodeId) -> bool {
        let is_it = |entry: &(u64, NodeId)| entry.0 == token && entry.1 == *from;
        self.entries.find(mix(token), is_it).is_some()
    }

    pub(crate) fn insert(&mut self, token: u64, from: &NodeId) {
        if !self.contains(token, from) {
            let entry = (token, from.clone());
            self.entries
                .insert_unique(mix(token), entry, |entry| mix(entry.0));
        }
    }

    pub(crate) fn remove(&mut self, token: u64, from: &NodeId) {
        let is_it = |entry: &(u64, NodeId)| entry.0 == token && entry.1 == *from;
        if let Ok(entry) = self.entries.find_entry(mix(token), is_it) {
            entry.remove();
        }
    }

    pub(crate) fn sorted(&self) -> Vec<&(u64, NodeId)> {
        let mut sorted: Vec<_> = self.entries.iter().collect();
        sorted.sort_unstable();
        sorted
    }
}

impl PartialEq for PeerRequests {
    fn eq(&self, other: &Self) -> bool {
        self.entries.len() == other.entries.len()
            && self
                .entries
                .iter()
                .all(|(token, from)| other.contains(*token, from))
    }
}

impl Eq for PeerRequests {}

impl Hash for PeerRequests {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sorted().hash(state);
    }
}

impl fmt::Debug for PeerRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.sorted()).finish()
    }
}
