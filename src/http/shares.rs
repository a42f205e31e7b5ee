//! The concurrency limits of an API, of which no actor and no caller can take all.
//!
//! A caller gets another permit only while it has fewer than are free (a dynamic threshold:
//! Choudhury and Hahne, 1998). So one caller gets half of the limit, two that compete get a third
//! each, and a newcomer still finds a permit.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use crate::Node;

/// The default rate limit, in requests per second. `Http::rate_max` overrides it.
pub const RATE_MAX: u32 = 50_000;

/// By default, an API admits one request for so many bytes of the budget, and at least so many.
/// The budget is read once, at the start.
const BUDGET_PER_REQUEST: usize = 256 << 10;
const REQUESTS_MIN: usize = 1_024;

/// The same for streams. On a small node, the limit on connections comes first.
const BUDGET_PER_STREAM: usize = 80 << 10;
const STREAMS_MIN: usize = 22_000;

/// An actor may have this multiple of the free permits, so that one caller cannot take its share.
const ACTOR_FACTOR: usize = 3;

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

    pub(super) fn caller(name: &str) -> Self {
        Self::of(name)
    }

    fn of(value: impl Hash) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(HASHER.hash_one(value))
    }
}

/// How many permits each holder has. Only those with a permit have an entry.
#[derive(Debug, Default)]
pub(crate) struct ShareCounts(HashMap<ShareHolder, usize>);

impl ShareCounts {
    /// How many permits a holder has. A request without a holder has no share.
    pub(crate) fn of(&self, holder: Option<ShareHolder>) -> usize {
        holder
            .and_then(|holder| self.0.get(&holder).copied())
            .unwrap_or(0)
    }

    /// Counts a permit for each holder.
    pub(crate) fn add(&mut self, holders: &[Option<ShareHolder>]) {
        for holder in holders.iter().flatten() {
            *self.0.entry(*holder).or_default() += 1;
        }
    }

    /// Takes one permit back from each holder.
    pub(crate) fn remove(&mut self, holders: &[Option<ShareHolder>]) {
        for holder in holders.iter().flatten() {
            match self.0.entry(*holder) {
                Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
                _ => _ = self.0.remove(holder),
            }
        }
    }
}

/// A limit on concurrent requests or streams.
#[derive(Clone)]
pub(super) struct SharedLimit(Arc<Mutex<FreePermits>>);

struct FreePermits {
    free: usize,
    taken: ShareCounts,
}

/// Counts against a limit, and against the shares of its holders, until it is dropped.
pub(super) struct SharePermit {
    limit: SharedLimit,
    holders: [Option<ShareHolder>; 2],
}

impl SharedLimit {
    pub(super) fn new(free: usize) -> Self {
        let taken = ShareCounts::default();
        Self(Arc::new(Mutex::new(FreePermits { free, taken })))
    }

    /// None if the limit is reached, or if the actor or the caller has its share.
    pub(super) fn try_acquire(
        &self,
        actor: Option<ShareHolder>,
        caller: Option<ShareHolder>,
    ) -> Option<SharePermit> {
        let holders = [actor, caller];
        let mut permits = self.permits();
        let weight = permits
            .taken
            .of(caller)
            .max(permits.taken.of(actor) / ACTOR_FACTOR);
        if weight >= permits.free {
            return None;
        }
        permits.free -= 1;
        permits.taken.add(&holders);
        let limit = self.clone();
        Some(SharePermit { limit, holders })
    }

    fn permits(&self) -> MutexGuard<'_, FreePermits> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        let mut permits = self.limit.permits();
        permits.free += 1;
        permits.taken.remove(&self.holders);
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
        assert!(limit.permits().taken.0.is_empty());
        assert_eq!(take_all(None, None).len(), 16);
    }
}
