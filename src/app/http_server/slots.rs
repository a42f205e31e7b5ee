//! The connection limit of the HTTP server.
//!
//! At the limit, the oldest evictable connection is closed. A connection that has authenticated, or
//! has become a WebSocket, is exempt from that. But the last eighth of the slots stays evictable.
//! So no client can exhaust the node's file descriptors, or lock out a load balancer's health
//! checks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The slots of one server.
pub(super) struct ConnectionSlots {
    permits: Arc<Semaphore>,
    /// How many slots stay free or evictable.
    reserve: usize,
    next: AtomicU64,
    /// The evictable connections, oldest first. Each has a sender that closes it.
    evictable: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

/// What an accepted connection gets.
pub(super) struct SlotGrant {
    /// The socket must hold this for as long as it is open.
    pub(super) permit: OwnedSemaphorePermit,
    pub(super) entry: EvictionEntry,
    /// Receives a value if the connection is evicted.
    pub(super) evicted: oneshot::Receiver<()>,
}

/// A connection's place among the evictable ones. It is removed on drop.
pub(super) struct EvictionEntry {
    slots: Arc<ConnectionSlots>,
    number: u64,
}

impl ConnectionSlots {
    /// That many slots, capped at half of the process's limit on open files.
    pub(super) fn new(wanted: usize) -> Arc<Self> {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        let most = (wanted.min(Semaphore::MAX_PERMITS) as u64).min(files / 2) as usize;
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(most)),
            reserve: most / 8,
            next: AtomicU64::new(0),
            evictable: Mutex::default(),
        })
    }

    /// Takes a slot, if necessary by evicting a connection. None if no connection is evictable.
    pub(super) async fn acquire(self: &Arc<Self>) -> Option<SlotGrant> {
        if self.permits.available_permits() == 0 {
            let (_, oldest) = self.evictable().pop_first()?;
            // If this fails, the connection is already closing.
            let _ = oldest.send(());
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let (number, (evict, evicted)) = (
            self.next.fetch_add(1, Ordering::Relaxed),
            oneshot::channel(),
        );
        self.evictable().insert(number, evict);
        let slots = Arc::clone(self);
        Some(SlotGrant {
            permit,
            entry: EvictionEntry { slots, number },
            evicted,
        })
    }

    fn evictable(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<()>>> {
        self.evictable
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl EvictionEntry {
    /// Exempts the connection from eviction, unless that would use up the reserve or it has been
    /// evicted already. Returns whether this call has exempted it.
    pub(super) fn exempt(&self) -> bool {
        let mut evictable = self.slots.evictable();
        let has_capacity =
            evictable.len() + self.slots.permits.available_permits() > self.slots.reserve;
        has_capacity && evictable.remove(&self.number).is_some()
    }
}

impl Drop for EvictionEntry {
    fn drop(&mut self) {
        self.slots.evictable().remove(&self.number);
    }
}
