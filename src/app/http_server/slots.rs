//! The connection limit of the HTTP server.
//!
//! At the limit, the oldest evictable connection is closed. A connection that has authenticated, or
//! has become a WebSocket, is exempt from that. But the last eighth of the slots stays evictable.
//! So no client can exhaust the node's file descriptors, or lock out a load balancer's health
//! checks. A named caller has only a share of the exemptions, so that the flood of one user closes
//! no connection of another.

use std::collections::{BTreeMap, HashMap};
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
    number: u64,
}

impl ConnectionSlots {
    /// No slots yet.
    pub(super) fn new() -> Arc<Self> {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(0)),
            count_max: (files / 2).min(Semaphore::MAX_PERMITS as u64) as usize,
            table: Mutex::default(),
        })
    }

    /// Adds slots up to that number, as far as the limit on open files allows.
    pub(super) fn grow_to(&self, wanted: usize) {
        let mut table = self.table();
        let added = wanted.min(self.count_max).saturating_sub(table.slots);
        table.slots += added;
        self.permits.add_permits(added);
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
        let mut table = self.table();
        table.last_number += 1;
        let number = table.last_number;
        table.evictable.insert(number, evict);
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
    fn make_evictable(&mut self, number: u64) {
        if let Some((caller, evict)) = self.exempt.remove(&number) {
            self.shares.remove(&[caller]);
            self.evictable.insert(number, evict);
        }
    }
}

impl EvictionEntry {
    /// Exempts the connection from eviction, unless that would use up the reserve or the share of
    /// its caller, or it has been evicted already. Returns whether it is exempt.
    pub(super) fn exempt(&self, caller: Option<ShareHolder>) -> bool {
        let mut table = self.slots.table();
        match table.exempt.get(&self.number) {
            Some((previous, _)) if *previous == caller => return true,
            _ => table.make_evictable(self.number),
        }
        let not_exempt = table.evictable.len() + self.slots.permits.available_permits();
        let free = not_exempt.saturating_sub(table.slots / RESERVE_SHARE);
        if table.shares.admits(&[caller], free)
            && let Some(evict) = table.evictable.remove(&self.number)
        {
            table.shares.add(&[caller]);
            table.exempt.insert(self.number, (caller, evict));
            return true;
        }
        false
    }
}

impl Drop for EvictionEntry {
    fn drop(&mut self) {
        let mut table = self.slots.table();
        table.make_evictable(self.number);
        table.evictable.remove(&self.number);
    }
}
