//! The unrouted requests, which wait until this node owns their key or knows its owner. A key is
//! listed only while requests wait for it.

use std::collections::{BTreeMap, VecDeque};

use super::books::Pending;
use crate::protocol::types::Key;

/// The waiting requests, by key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Wanted {
    by_key: BTreeMap<Key, Want>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Want {
    pending: VecDeque<Pending>,
    /// The tick of the last claim.
    claimed_at: u64,
    /// The shard's count of passivations when the first of these requests arrived.
    passivations: u64,
}

impl Wanted {
    /// Queues a request behind the others for `key`. `passivations`: the shard's current count of
    /// passivations.
    pub(super) fn push(&mut self, key: &Key, pending: Pending, passivations: u64) {
        let want = self.by_key.entry(key.clone()).or_insert_with(|| Want {
            pending: VecDeque::new(),
            claimed_at: 0,
            passivations,
        });
        want.pending.push_back(pending);
    }

    /// How many requests wait for `key`. Usually no request waits for any key, and then we skip the
    /// search.
    pub(super) fn count(&self, key: &Key) -> usize {
        if self.by_key.is_empty() {
            return 0;
        }
        self.by_key.get(key).map_or(0, |want| want.pending.len())
    }

    /// The shard's count of passivations when the first waiting request for `key` arrived.
    pub(super) fn passivations(&self, key: &Key) -> Option<u64> {
        self.by_key.get(key).map(|want| want.passivations)
    }

    /// Treats the requests for `key` as if they had arrived when the shard's count of passivations
    /// was `passivations`.
    pub(super) fn renew(&mut self, key: &Key, passivations: u64) {
        if let Some(want) = self.by_key.get_mut(key) {
            want.passivations = passivations;
        }
    }

    /// Records that this node claims `key` now. Returns the [`passivations`](Self::passivations) for the claim;
    /// none if no request waits.
    pub(super) fn record_claim(&mut self, key: &Key, tick: u64) -> Option<u64> {
        let want = self.by_key.get_mut(key)?;
        want.claimed_at = tick;
        Some(want.passivations)
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.by_key.keys().cloned().collect()
    }

    /// The keys whose last claim is at least `age` ticks old.
    pub(super) fn due(&self, tick: u64, age: u64) -> Vec<Key> {
        let all = self.by_key.iter();
        let due = all.filter(|(_, want)| tick >= want.claimed_at + age);
        due.map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Pending> {
        self.by_key.values().flat_map(|want| &want.pending)
    }

    /// Removes and returns all requests for `key`, in order.
    pub(super) fn take(&mut self, key: &Key) -> VecDeque<Pending> {
        let want = self.by_key.remove(key);
        want.map(|want| want.pending).unwrap_or_default()
    }

    /// Passes the requests for `key` that match `is_meant` to `take`, in order. The others keep
    /// waiting.
    pub(super) fn take_if(
        &mut self,
        key: &Key,
        is_meant: impl Fn(&Pending) -> bool,
        mut take: impl FnMut(Pending),
    ) {
        let Some((key, mut want)) = self.by_key.remove_entry(key) else {
            return;
        };
        for pending in std::mem::take(&mut want.pending) {
            if is_meant(&pending) {
                take(pending);
            } else {
                want.pending.push_back(pending);
            }
        }
        if !want.pending.is_empty() {
            self.by_key.insert(key, want);
        }
    }

    /// Removes a request that its client has cancelled.
    pub(super) fn withdraw(&mut self, key: &Key, token: u64) -> Option<Pending> {
        let queue = &mut self.by_key.get_mut(key)?.pending;
        let at = queue.iter().position(|p| p.token() == Some(token))?;
        let pending = queue.remove(at);
        if queue.is_empty() {
            self.by_key.remove(key);
        }
        pending
    }
}
