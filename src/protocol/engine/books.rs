//! The books of the requests that wait in a part.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};

use hashbrown::HashTable;

use super::super::blob::Blob;
use super::super::placement::mix;
use super::super::ring::Issuer;
use super::super::types::{NodeId, RequestId};
use super::slots::{Origin, Pending};

/// The most requests that are known to be refused. A copy comes some moments after the first one, so the latest are enough.
const REFUSED_MAX: usize = 1_024;

/// Counts the requests of a part that are not answered.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Books {
    /// How many there are, in `wanted`, `forwarded`, `running` and `waiting`.
    pub(super) pending: usize,
    /// Their bytes, and those of the replies in `waiting` and of the questions in `locating`.
    pub(super) held: usize,
    /// The requests that peers forwarded, so that we do not queue one again when a peer sends it again.
    peer_requests: PeerRequests,
    /// The requests of peers that were answered before their turn, in this epoch. Nothing else remembers them, and the peer may have
    /// sent a copy meanwhile.
    refused: BTreeMap<(u64, NodeId), Blob>,
    /// Issues the ids of the requests that we forward for clients of this node.
    pub(super) issuer: Issuer,
}

impl Books {
    pub(super) fn new(issuer: Issuer) -> Self {
        Self {
            pending: 0,
            held: 0,
            peer_requests: PeerRequests::default(),
            refused: BTreeMap::new(),
            issuer,
        }
    }

    /// Counts a request that is taken in.
    pub(super) fn add(&mut self, pending: &Pending) {
        self.pending += 1;
        self.held += pending.request.weight();
        self.note_origin(&pending.origin);
    }

    /// Counts off a request that is no longer here.
    pub(super) fn release(&mut self, pending: &Pending) {
        self.pending -= 1;
        self.held -= pending.request.weight();
        self.forget_origin(&pending.origin, pending.request.id);
    }

    /// Whether a peer forwarded this request, and it is not answered.
    pub(super) fn is_known(&self, origin: &Origin) -> bool {
        matches!(origin, Origin::Peer(from, token) if self.peer_requests.contains(*token, from))
    }

    /// Notes that a request was answered before its turn, so that no copy of it is carried out.
    pub(super) fn refuse(&mut self, origin: &Origin, reply: &Blob) {
        if let Origin::Peer(from, token) = origin {
            if self.refused.len() >= REFUSED_MAX {
                self.refused.pop_first();
            }
            self.refused.insert((*token, from.clone()), reply.clone());
        }
    }

    /// The answer to a request that was answered before its turn.
    pub(super) fn refusal_of(&self, origin: &Origin) -> Option<&Blob> {
        match origin {
            Origin::Peer(from, token) if !self.refused.is_empty() => {
                self.refused.get(&(*token, from.clone()))
            }
            Origin::Peer(..) | Origin::Local(_) => None,
        }
    }

    /// Forgets these requests: the copies of another epoch are void.
    pub(super) fn forget_refused(&mut self) {
        self.refused.clear();
    }

    pub(super) fn note_origin(&mut self, origin: &Origin) {
        if let Origin::Peer(from, token) = origin {
            self.peer_requests.insert(*token, from);
        }
    }

    /// Notes that `origin` no longer waits for the request with this id.
    pub(super) fn forget_origin(&mut self, origin: &Origin, id: Option<RequestId>) {
        match origin {
            Origin::Local(_) => {
                if let Some(id) = id {
                    self.issuer.close(id);
                }
            }
            Origin::Peer(from, token) => self.peer_requests.remove(*token, from),
        }
    }

    /// All requests that peers have forwarded.
    pub(super) fn peer_requests(&self) -> BTreeSet<(u64, NodeId)> {
        self.peer_requests.sorted().into_iter().cloned().collect()
    }
}

/// The requests that peers forwarded, by token. Peers count their tokens up, so we mix them for the hash. Two peers may use the
/// same token.
#[derive(Clone, Default)]
struct PeerRequests {
    entries: HashTable<(u64, NodeId)>,
}

impl PeerRequests {
    fn contains(&self, token: u64, from: &NodeId) -> bool {
        let is_it = |entry: &(u64, NodeId)| entry.0 == token && entry.1 == *from;
        self.entries.find(mix(token), is_it).is_some()
    }

    fn insert(&mut self, token: u64, from: &NodeId) {
        if !self.contains(token, from) {
            let entry = (token, from.clone());
            self.entries
                .insert_unique(mix(token), entry, |entry| mix(entry.0));
        }
    }

    fn remove(&mut self, token: u64, from: &NodeId) {
        let is_it = |entry: &(u64, NodeId)| entry.0 == token && entry.1 == *from;
        if let Ok(entry) = self.entries.find_entry(mix(token), is_it) {
            entry.remove();
        }
    }

    fn sorted(&self) -> Vec<&(u64, NodeId)> {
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
