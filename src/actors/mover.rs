//! Looks at the active actors of one shard in turn, and picks those that move. A token bucket bounds the rate.

use std::sync::Arc;

use crate::protocol::balance::Affinity;
use crate::protocol::types::NodeId;
use crate::sync::lock;

use super::instance::Instance;
use super::servers::Servers;
use super::shared::Shared;

/// In so many ticks the scan passes all actors.
const SCAN_TICKS: usize = 50;

/// How many places a tick looks at while an operator waits.
const URGENT_PLACES: usize = 2_048;

/// How many bytes of states a shard moves in a tick, and what a small one counts. So a node moves 1,600 actors or 26 MB a second.
const TICK_BYTES: usize = 640 * 1024;
const MOVE_BYTES_MIN: usize = 16 * 1024;

/// The scan of one shard.
#[derive(Default)]
pub(super) struct Mover {
    next: usize,
    /// The bytes that the next ticks have yet to pay for.
    debt: usize,
    /// How often the scan has passed all actors. One that had to leave an actor behind does not count.
    pub(super) scans: u64,
    has_skipped: bool,
    /// How many actors have moved.
    pub(super) moves: u64,
    /// The actors whose requests are deferred, until they are idle.
    pub(super) draining: Vec<Arc<Instance>>,
}

impl Mover {
    /// Looks at the next actors. Returns those that should move, each with its target.
    pub(super) fn tick(
        &mut self,
        shared: &Shared,
        part: usize,
        servers: &mut Servers,
    ) -> Vec<(Arc<Instance>, NodeId)> {
        self.debt = self.debt.saturating_sub(TICK_BYTES);
        let urgency = lock(&shared.rebalancer).urgency();
        let (places, mut picked) = (servers.places(), Vec::new());
        let least = if urgency == Some(true) {
            URGENT_PLACES
        } else {
            1
        };
        let end = places.min(self.next + places.div_ceil(SCAN_TICKS).max(least));
        let mut candidates = Vec::new();
        servers.look_at(self.next..end, urgency, |instance, affinity| {
            // A closed actor is draining already.
            if affinity != Affinity::Here && instance.is_open() {
                candidates.push((Arc::clone(instance), affinity));
            }
        });
        let mut rebalancer = lock(&shared.rebalancer);
        for (instance, affinity) in candidates {
            if self.debt >= TICK_BYTES {
                self.has_skipped = true;
                break;
            }
            if let Some(to) = rebalancer.target(part as u16, instance.key.kind(), affinity) {
                self.debt += instance.bytes().max(MOVE_BYTES_MIN);
                picked.push((instance, to));
            }
        }
        self.next = end;
        if end == places {
            self.next = 0;
            self.scans += u64::from(!std::mem::take(&mut self.has_skipped));
        }
        picked
    }
}
