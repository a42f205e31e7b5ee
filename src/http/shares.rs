//! The concurrency limits of an API, of which no actor and no caller can take all.
//!
//! A caller gets another permit only while it has fewer than are free (a dynamic threshold:
//! Choudhury and Hahne, 1998). So one caller gets half of the limit, two that compete get a third
//! each, and a newcomer still finds a permit.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use hashbrown::HashTable;

use crate::Node;
use crate::util::sync::lock;

/// The default of `Http::rate_max`, in requests per second. No node reaches it, so it is no limit.
pub const RATE_MAX: u32 = 100_000_000;

/// By default, an API admits one request for so many bytes of the budget, and at least so many.
/// The budget is read once, at the start.
const BUDGET_PER_REQUEST: usize = 256 << 10;
const REQUESTS_MIN: usize = 1_024;

/// The same for streams. On a small node, the limit on connections comes first.
const BUDGET_PER_STREAM: usize = 80 << 10;
const STREAMS_MIN: usize = 22_000;

/// An actor may have this multiple of the free permits, so that one caller cannot take its share.
const ACTOR_FACTOR: usize = 3;

/// Over how many locks the counts of a limit are spread, so that requests rarely share one.
const STRIPES: usize = 64;

/// The limits that the application or its flags have set for an API.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ApiLimits {
    /// Requests per second.
    pub(crate) rate_max: Option<u32>,
    /// Concurrent requests.
    pub(crate) requests_max: Option<usize>,
    /// Concurrent streams.
    pub(crate) streams_max: Option<usize>,
}

impl ApiLimits {
    /// These limits, and `others` where these have none.
    pub(super) fn or(self, others: Self) -> Self {
        Self {
            rate_max: self.rate_max.or(others.rate_max),
            requests_max: self.requests_max.or(others.requests_max),
            streams_max: self.streams_max.or(others.streams_max),
        }
    }

    pub(super) fn requests(&self, node: &Node) -> SharedLimit {
        let by_budget = REQUESTS_MIN.max(node.budget_for_http() / BUDGET_PER_REQUEST);
        SharedLimit::new(self.requests_max.unwrap_or(by_budget))
    }

    pub(super) fn streams(&self, node: &Node) -> SharedLimit {
        let by_budget = STREAMS_MIN.max(node.budget_for_http() / BUDGET_PER_STREAM);
        SharedLimit::new(self.streams_max.unwrap_or(by_budget))
    }
}

/// An actor or a named caller, as a hash for which no client can choose a collision.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShareHolder(u64);

impl ShareHolder {
    pub(super) fn actor(kind: &str, key: &str) -> Self {
        Self::of((kind, key))
    }

    pub(crate) fn caller(name: &str) -> Self {
        Self::of(name)
    }

    fn of(value: impl Hash) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(HASHER.hash_one(value))
    }
}

/// How many permits each holder has. Only those with a permit have an entry.
#[derive(Debug, Default)]
pub(crate) struct ShareCounts(HashTable<(ShareHolder, usize)>);

impl ShareCounts {
    /// How many permits a holder has. A request without a holder has no share.
    pub(crate) fn of(&self, holder: Option<ShareHolder>) -> usize {
        let entry = holder.and_then(|holder| self.0.find(holder.0, |entry| entry.0 == holder));
        entry.map_or(0, |(_, count)| *count)
    }

    /// Counts a permit for each holder.
    pub(crate) fn add(&mut self, holders: &[Option<ShareHolder>]) {
        for &holder in holders.iter().flatten() {
            let entry = self
                .0
                .entry(holder.0, |entry| entry.0 == holder, |entry| entry.0.0);
            entry.or_insert((holder, 0)).into_mut().1 += 1;
        }
    }

    /// Takes one permit back from each holder.
    pub(crate) fn remove(&mut self, holders: &[Option<ShareHolder>]) {
        for &holder in holders.iter().flatten() {
            match self.0.find_entry(holder.0, |entry| entry.0 == holder) {
                Ok(mut entry) if entry.get().1 > 1 => entry.get_mut().1 -= 1,
                Ok(entry) => _ = entry.remove(),
                Err(_) => {}
            }
        }
    }
}

/// A limit on concurrent requests or streams. The total is exact. Requests that arrive at the same
/// moment may each get the last permit of a share.
#[derive(Clone)]
pub(super) struct SharedLimit(Arc<FreePermits>);

struct FreePermits {
    free: AtomicUsize,
    taken: [Mutex<ShareCounts>; STRIPES],
}

/// Counts against a limit, and against the shares of its holders, until it is dropped.
pub(super) struct SharePermit {
    limit: SharedLimit,
    holders: [Option<ShareHolder>; 2],
}

impl SharedLimit {
    pub(super) fn new(free: usize) -> Self {
        Self(Arc::new(FreePermits {
            free: free.into(),
            taken: std::array::from_fn(|_| Mutex::default()),
        }))
    }

    /// None if the limit is reached, or if the actor or the caller has its share.
    pub(super) fn try_acquire(
        &self,
        actor: Option<ShareHolder>,
        caller: Option<ShareHolder>,
    ) -> Option<SharePermit> {
        let held = |holder: Option<ShareHolder>| {
            holder.map_or(0, |holder| self.stripe(holder).of(Some(holder)))
        };
        let weight = held(caller).max(held(actor) / ACTOR_FACTOR);
        let take = |free: usize| (weight < free).then(|| free - 1);
        self.0.free.try_update(Relaxed, Relaxed, take).ok()?;
        let holders = [actor, caller];
        for holder in holders.into_iter().flatten() {
            self.stripe(holder).add(&[Some(holder)]);
        }
        let limit = self.clone();
        Some(SharePermit { limit, holders })
    }

    fn stripe(&self, holder: ShareHolder) -> MutexGuard<'_, ShareCounts> {
        // The table of a stripe uses the lowest and the highest bits.
        lock(&self.0.taken[(holder.0 >> 32) as usize % STRIPES])
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        for holder in self.holders.into_iter().flatten() {
            self.limit.stripe(holder).remove(&[Some(holder)]);
        }
        self.limit.0.free.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_gets_half_and_an_actor_three_quarters() {
        let limit = SharedLimit::new(16);
        let take_all = |key: Option<&str>, name: Option<&str>| {
            let actor = key.map(|key| ShareHolder::actor("room", key));
            let take = |_| limit.try_acquire(actor, name.map(ShareHolder::caller));
            Vec::from_iter((0..99).map_while(take))
        };
        let taken = [
            take_all(Some("a"), Some("ann")),
            take_all(Some("a"), Some("bob")),
            take_all(Some("b"), Some("ann")),
            take_all(Some("b"), Some("cat")),
            take_all(None, None),
        ];
        assert_eq!(taken.each_ref().map(Vec::len), [8, 4, 0, 2, 2]);
        drop(taken);
        assert!(limit.0.taken.iter().all(|stripe| lock(stripe).0.is_empty()));
        assert_eq!(take_all(None, None).len(), 16);
    }
}
