//! The connection limit of the HTTP server.
//!
//! At the limit, the oldest evictable connection is closed. A connection that has authenticated, or
//! has become a WebSocket, is exempt from that. But the last eighth of the slots stays evictable.
//! So no client can exhaust the node's file descriptors, or lock out a load balancer's health
//! checks. A named caller has only a share of the exemptions, so that other named callers still
//! get some. An anonymous client gets none.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::http::{ShareCounts, ShareHolder};

/// This fraction of the slots stays free or evictable.
const RESERVE_SHARE: usize = 8;

/// The slots of one server.
pub(super) struct ConnectionSlots {
    permits: Arc<Semaphore>,
    /// Half of the process's limit on open files.
    count_max: usize,
    table: Mutex<ConnectionTable>,
}

/// The connections by their numbers. Each has a sender that closes it.
#[derive(Default)]
struct ConnectionTable {
    slots: usize,
    last_number: u64,
    evictable: BTreeMap<u64, oneshot::Sender<()>>,
    /// Each counts for the caller of its latest response, since a load balancer reuses it.
    exempt: HashMap<u64, (Option<ShareHolder>, oneshot::Sender<()>)>,
    shares: ShareCounts,
}

/// What an accepted connection gets.
pub(super) struct SlotGrant {
    /// The socket must hold this for as long as it is open.
    pub(super) permit: OwnedSemaphorePermit,
    pub(super) entry: EvictionEntry,
    /// Receives a value if the connection is evicted.
    pub(super) evicted: oneshot::Receiver<()>,
}

/// A connection's place in the table. It is removed on drop.
pub(super) struct EvictionEntry {
    slots: Arc<ConnectionSlots>,
    number: AtomicU64,
}

impl ConnectionSlots {
    /// Creates a table without slots. [`resize`](Self::resize) adds them.
    pub(super) fn new() -> Arc<Self> {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(0)),
            count_max: (files / 2).min(Semaphore::MAX_PERMITS as u64) as usize,
            table: Mutex::default(),
        })
    }

    /// Changes the number of slots, as far as the limit on open files allows. It removes only free
    /// slots, and keeps the reserve.
    pub(super) fn resize(&self, wanted: usize) {
        let wanted = wanted.min(self.count_max);
        let mut table = self.table();
        if wanted >= table.slots {
            self.permits.add_permits(wanted - table.slots);
            table.slots = wanted;
        } else {
            let surplus = self.beyond_reserve(&table).min(table.slots - wanted);
            table.slots -= self.permits.forget_permits(surplus);
        }
    }

    /// How many slots are free or evictable, without the reserve.
    fn beyond_reserve(&self, table: &ConnectionTable) -> usize {
        let not_exempt = table.evictable.len() + self.permits.available_permits();
        not_exempt.saturating_sub(table.slots / RESERVE_SHARE)
    }

    /// Takes a slot, if necessary by evicting a connection. None if no connection is evictable.
    pub(super) async fn acquire(self: &Arc<Self>) -> Option<SlotGrant> {
        if self.permits.available_permits() == 0 {
            let (_, oldest) = self.table().evictable.pop_first()?;
            // If this fails, the connection is already closing.
            let _ = oldest.send(());
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let (evict, evicted) = oneshot::channel();
        let number = self.table().add_evictable(evict).into();
        let slots = Arc::clone(self);
        Some(SlotGrant {
            permit,
            entry: EvictionEntry { slots, number },
            evicted,
        })
    }

    fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectionTable {
    /// Adds the newest evictable connection, and returns its number.
    fn add_evictable(&mut self, evict: oneshot::Sender<()>) -> u64 {
        self.last_number += 1;
        self.evictable.insert(self.last_number, evict);
        self.last_number
    }

    fn remove_exempt(&mut self, number: u64) -> Option<oneshot::Sender<()>> {
        let (caller, evict) = self.exempt.remove(&number)?;
        self.shares.remove(&[caller]);
        Some(evict)
    }
}

impl EvictionEntry {
    /// Exempts the connection from eviction, unless that would use up the reserve or the share of
    /// its caller, or it has been evicted already. Returns whether it is exempt.
    pub(super) fn exempt(&self, caller: Option<ShareHolder>) -> bool {
        let mut table = self.slots.table();
        let mut number = self.number.load(Relaxed);
        if matches!(table.exempt.get(&number), Some((previous, _)) if *previous == caller) {
            return true;
        }
        if let Some(evict) = table.remove_exempt(number) {
            number = table.add_evictable(evict);
            self.number.store(number, Relaxed);
        }
        if table.shares.of(caller) < self.slots.beyond_reserve(&table)
            && let Some(evict) = table.evictable.remove(&number)
        {
            table.shares.add(&[caller]);
            table.exempt.insert(number, (caller, evict));
            return true;
        }
        false
    }
}

impl Drop for EvictionEntry {
    fn drop(&mut self) {
        let number = *self.number.get_mut();
        let mut table = self.slots.table();
        table.remove_exempt(number);
        table.evictable.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_lower_limit_closes_no_connection_and_keeps_the_reserve() {
        let slots = ConnectionSlots::new();
        slots.resize(16);
        let mut open = Vec::new();
        for _ in 0..10 {
            open.push(slots.acquire().await.expect("a slot"));
        }
        assert!(open.iter().all(|slot| slot.entry.exempt(None)));
        slots.resize(8);
        assert_eq!(slots.permits.available_permits(), 2);
        drop(open);
        slots.resize(8);
        assert_eq!(slots.permits.available_permits(), 8);
    }
}
