//! The unrouted requests, which wait until this node owns their key or knows its owner. A key is
//! listed only while requests wait for it.

use std::collections::{BTreeMap, VecDeque};

use super::pending::PendingRequest;
use crate::engine::request::WorkClass;
use crate::types::Key;

/// The waiting requests, by key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Unrouted {
    by_key: BTreeMap<Key, UnroutedKey>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct UnroutedKey {
    pending: VecDeque<PendingRequest>,
    /// The tick of the last claim.
    claimed_at: u64,
    /// The shard's count of passivations when the first of these requests arrived.
    passivations: u64,
}

impl UnroutedKey {
    /// The most urgent class of the requests.
    fn class(&self) -> WorkClass {
        let classes = self.pending.iter().map(|pending| pending.request().class);
        classes
            .max_by_key(|class| class.urgency())
            .unwrap_or_default()
    }
}

impl Unrouted {
    /// Queues a request behind the others for `key`. `passivations`: the shard's current count of
    /// passivations.
    pub(crate) fn push(&mut self, key: &Key, pending: PendingRequest, passivations: u64) {
        let entry = self
            .by_key
            .entry(key.clone())
            .or_insert_with(|| UnroutedKey {
                pending: VecDeque::new(),
                claimed_at: 0,
                passivations,
            });
        entry.pending.push_back(pending);
    }

    /// How many requests wait for `key`. Usually no request waits for any key, and then we skip the
    /// search.
    pub(crate) fn count(&self, key: &Key) -> usize {
        if self.by_key.is_empty() {
            return 0;
        }
        self.by_key.get(key).map_or(0, |entry| entry.pending.len())
    }

    /// The shard's count of passivations when the first waiting request for `key` arrived.
    pub(crate) fn passivations(&self, key: &Key) -> Option<u64> {
        self.by_key.get(key).map(|entry| entry.passivations)
    }

    /// Treats the requests for `key` as if they had arrived when the shard's count of passivations
    /// was `passivations`.
    pub(crate) fn renew(&mut self, key: &Key, passivations: u64) {
        if let Some(entry) = self.by_key.get_mut(key) {
            debug_assert!(
                entry.passivations <= passivations,
                "the count of passivations never falls"
            );
            entry.passivations = passivations;
        }
    }

    /// Records that this node claims `key` now. Returns the [`passivations`](Self::passivations)
    /// and the class for the claim; none if no request waits.
    pub(crate) fn record_claim(&mut self, key: &Key, tick: u64) -> Option<(u64, WorkClass)> {
        let entry = self.by_key.get_mut(key)?;
        debug_assert!(
            !entry.pending.is_empty(),
            "a key is listed only while requests wait for it"
        );
        entry.claimed_at = tick;
        Some((entry.passivations, entry.class()))
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        self.by_key.keys().cloned().collect()
    }

    /// The keys whose last claim is as many ticks old as their class allows.
    pub(crate) fn due(&self, tick: u64, age: impl Fn(WorkClass) -> u64) -> Vec<Key> {
        let all = self.by_key.iter();
        let due = all.filter(|(_, entry)| tick >= entry.claimed_at + age(entry.class()));
        due.map(|(key, _)| key.clone()).collect()
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &PendingRequest> {
        self.by_key.values().flat_map(|entry| &entry.pending)
    }

    /// The requests for `key`, in order.
    pub(crate) fn of(&self, key: &Key) -> impl Iterator<Item = &PendingRequest> {
        let entry = self.by_key.get(key);
        entry.into_iter().flat_map(|entry| &entry.pending)
    }

    /// Removes and returns all requests for `key`, in order.
    pub(crate) fn take(&mut self, key: &Key) -> VecDeque<PendingRequest> {
        let entry = self.by_key.remove(key);
        entry.map(|entry| entry.pending).unwrap_or_default()
    }

    /// Passes the requests for `key` that match `is_meant` to `take`, in order. The others keep
    /// waiting.
    pub(crate) fn take_if(
        &mut self,
        key: &Key,
        is_meant: impl Fn(&PendingRequest) -> bool,
        mut take: impl FnMut(PendingRequest),
    ) {
        let Some((key, mut entry)) = self.by_key.remove_entry(key) else {
            return;
        };
        for pending in std::mem::take(&mut entry.pending) {
            if is_meant(&pending) {
                take(pending);
            } else {
                entry.pending.push_back(pending);
            }
        }
        if !entry.pending.is_empty() {
            self.by_key.insert(key, entry);
        }
    }

    /// Removes a request that its client has cancelled.
    pub(crate) fn withdraw(&mut self, key: &Key, token: u64) -> Option<PendingRequest> {
        let queue = &mut self.by_key.get_mut(key)?.pending;
        let at = queue.iter().position(|p| p.token() == Some(token))?;
        let pending = queue.remove(at);
        if queue.is_empty() {
            self.by_key.remove(key);
        }
        pending
    }
}
