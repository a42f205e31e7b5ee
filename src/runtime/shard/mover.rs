//! Rebalancing in one shard: scans the active actors round-robin, and picks those to move. A token
//! bucket limits the rate.
//!
//! An actor with jobs moves only for balance. A move restarts those that run, so their actor moves
//! only after a whole scan has found no other to move. Unless an operator asks for the move, an
//! attempt first gets as much time to finish as in a graceful shutdown.

use std::ops::Range;
use std::sync::Arc;

use crate::protocol::balance::Affinity;
use crate::protocol::types::NodeId;
use crate::util::sync::lock;

use super::actors::ActiveActors;
use crate::runtime::actor::activation::Instance;
use crate::runtime::shared::Shared;

/// The scan covers all actors in this many ticks.
const SCAN_TICKS: usize = 50;

/// How many table buckets a tick scans while an operator is waiting, or in an evacuation.
const URGENT_BUCKETS: usize = 2_048;

/// The rate limit of moves: how many bytes of state a shard moves per tick, and the minimum charge
/// for a small state. So a node moves 1,600 actors or 26 MB a second.
const TICK_BYTES: usize = 640 * 1024;
const MOVE_BYTES_MIN: usize = 16 * 1024;

/// The scan of one shard.
#[derive(Default)]
pub(super) struct Mover {
    next: usize,
    /// The token bucket's debt: bytes that the next ticks must pay for.
    debt: usize,
    /// How many scans have covered all actors. A scan does not count if it had to skip an actor,
    /// or ends during a move.
    pub(crate) scans: u64,
    has_skipped: bool,
    /// The number of the operator's request, and the tick at which it began here.
    request: Option<(u64, u32)>,
    /// None unless actors must move, and one with jobs was skipped.
    jobs_skipped: Option<SkippedJobs>,
    /// How many actors have moved.
    pub(crate) moves: u64,
    /// How many moves have ended with their actor still here.
    pub(crate) aborts: u64,
    /// The actors whose requests are deferred, until they are idle.
    pub(super) draining: Vec<Arc<Instance>>,
}

/// For how long a shard has skipped its actors with jobs.
#[derive(Clone, Copy)]
struct SkippedJobs {
    /// The node's count of picked actors without jobs. Each further pick restarts the wait.
    picks: u64,
    /// How many scans have ended since.
    scans: u8,
}

impl Mover {
    /// Whether the rate limit allows another move now.
    pub(crate) fn has_tokens(&self) -> bool {
        self.debt < TICK_BYTES
    }

    /// Charges the rate limit for the move of an actor.
    pub(crate) fn charge(&mut self, instance: &Instance) {
        self.debt += instance.bytes().max(MOVE_BYTES_MIN);
    }

    /// The buckets, out of so many, that an evacuation scans in this tick.
    pub(crate) fn next_to_evacuate(&mut self, buckets: usize) -> Range<usize> {
        let start = if self.next < buckets { self.next } else { 0 };
        self.next = buckets.min(start + URGENT_BUCKETS);
        start..self.next
    }

    /// Pays a tick's share of the debt.
    pub(crate) fn refill(&mut self) {
        self.debt = self.debt.saturating_sub(TICK_BYTES);
    }

    /// Scans the next actors. Returns those that should move, each with its target.
    pub(crate) fn tick(
        &mut self,
        shared: &Shared,
        shard: usize,
        actors: &mut ActiveActors,
    ) -> Vec<(Arc<Instance>, NodeId)> {
        let (urgency, number) = {
            let rebalancer = lock(&shared.rebalancer);
            (rebalancer.urgency(), rebalancer.request_number())
        };
        let known = self.request.filter(|it| Some(it.0) == number);
        self.request = known.or(number.map(|it| (it, actors.ticks())));
        let (buckets, mut picked) = (actors.buckets(), Vec::new());
        let least = if urgency == Some(true) {
            URGENT_BUCKETS
        } else {
            1
        };
        let end = buckets.min(self.next + buckets.div_ceil(SCAN_TICKS).max(least));
        let mut candidates = Vec::new();
        let asked_at = self.request.map(|it| it.1);
        actors.scan(self.next..end, urgency, asked_at, |instance, affinity| {
            // A closed actor is draining already.
            if affinity != Affinity::Here && instance.is_open() {
                candidates.push((Arc::clone(instance), affinity));
            }
        });
        let mut rebalancer = lock(&shared.rebalancer);
        for (instance, mut affinity) in candidates {
            if shared.jobs().has(&instance.key) {
                affinity = Affinity::Anywhere;
            }
            let runs_jobs = shared.jobs().runs(&instance.key);
            if runs_jobs {
                let grace = rebalancer.job_grace;
                if urgency != Some(true) && shared.jobs().is_in_grace(&instance.key, grace) {
                    continue;
                }
                let picks = rebalancer.picked_without_jobs;
                let skipped = self.jobs_skipped.filter(|it| it.picks == picks);
                let skipped = skipped.unwrap_or(SkippedJobs { picks, scans: 0 });
                self.jobs_skipped = rebalancer.has_quota().then_some(skipped);
                // The scan in which it was skipped may have been nearly over.
                if skipped.scans < 2 {
                    self.has_skipped |= rebalancer.has_quota();
                    continue;
                }
            }
            if !self.has_tokens() {
                self.has_skipped = true;
                break;
            }
            if let Some(to) = rebalancer.target(shard as u16, instance.key.kind(), affinity) {
                self.charge(&instance);
                rebalancer.picked_without_jobs += u64::from(!runs_jobs);
                picked.push((instance, to));
            }
        }
        self.next = end;
        if end == buckets {
            self.next = 0;
            self.jobs_skipped.take_if(|_| !rebalancer.has_quota());
            if let Some(skipped) = &mut self.jobs_skipped {
                skipped.scans = skipped.scans.saturating_add(1);
            }
            let has_skipped = std::mem::take(&mut self.has_skipped);
            self.scans += u64::from(!has_skipped && self.draining.is_empty());
        }
        picked
    }
}
