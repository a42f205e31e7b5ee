//! The connection limit of the HTTP server.
//!
//! At the limit, a new connection evicts the oldest one of the lowest [`EvictionRank`] that has an
//! eighth of the slots, or else of the rank that has most. So streams outlive idle connections, and
//! a new connection still has the time for its request.
//!
//! The last eighth of the slots is never exempt. So no client can exhaust the node's file
//! descriptors, or lock out a load balancer's health checks. A named caller has only a share of the
//! slots, and its further connections have the lowest rank.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::http::{Admitted, ShareCounts, ShareHolder};

/// This fraction of the slots stays free or evictable.
const RESERVE_SHARE: usize = 8;

/// While this many slots are free, a connection without a stream may count against the share of an
/// earlier caller. Behind a load balancer, each response would otherwise lock the table.
const AMPLE_SLOTS: usize = 256;

const EVICTABLE: [EvictionRank; 3] = [
    EvictionRank::Plain,
    EvictionRank::Named,
    EvictionRank::AnonymousStream,
];

/// The slots of one server.
pub(super) struct ConnectionSlots {
    permits: Arc<Semaphore>,
    /// Half of the process's limit on open files.
    count_max: usize,
    table: Mutex<ConnectionTable>,
}

/// The order of eviction. A connection is ranked again with each response, since a load balancer
/// reuses it for other clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EvictionRank {
    /// The connection is new, anonymous, or beyond the share of its caller.
    Plain,
    /// The connection has a named caller, and no stream.
    Named,
    AnonymousStream,
    /// The connection has presented the token, or is a WebSocket or the stream of a named caller.
    Exempt,
}

#[derive(Default)]
struct ConnectionTable {
    slots: usize,
    last_number: u64,
    /// The connections of each rank, by their numbers.
    ranks: [BTreeMap<u64, EvictionHandle>; 4],
    shares: ShareCounts,
}

struct EvictionHandle {
    evict: oneshot::Sender<()>,
    is_busy: Arc<AtomicBool>,
}

/// Where a connection is in the table, and against whose share it counts.
struct TablePlace {
    rank: EvictionRank,
    number: u64,
    caller: Option<ShareHolder>,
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
    /// Only the connection's task locks this, so most responses contend for no lock.
    place: Mutex<TablePlace>,
    /// Whether a request waits for its response.
    is_busy: Arc<AtomicBool>,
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
            let surplus = self
                .available_to(EvictionRank::Named, &table)
                .min(table.slots - wanted);
            table.slots -= self.permits.forget_permits(surplus);
        }
    }

    /// How many more slots a rank may take: those that are free or of another evictable rank,
    /// without the reserve.
    fn available_to(&self, rank: EvictionRank, table: &ConnectionTable) -> usize {
        let others = EVICTABLE.into_iter().filter(|other| *other != rank);
        let evictable: usize = others.map(|other| table.ranks[other as usize].len()).sum();
        (evictable + self.permits.available_permits()).saturating_sub(table.slots / RESERVE_SHARE)
    }

    /// Takes a slot, if necessary by evicting a connection. None if no connection is evictable.
    pub(super) async fn acquire(self: &Arc<Self>) -> Option<SlotGrant> {
        if self.permits.available_permits() == 0 {
            let victim = self.table().remove_victim()?;
            // If this fails, the connection is already closing.
            let _ = victim.evict.send(());
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let (evict, evicted) = oneshot::channel();
        let is_busy = Arc::default();
        let place = Mutex::new(self.table().add_plain(EvictionHandle {
            evict,
            is_busy: Arc::clone(&is_busy),
        }));
        let slots = Arc::clone(self);
        Some(SlotGrant {
            permit,
            entry: EvictionEntry {
                slots,
                place,
                is_busy,
            },
            evicted,
        })
    }

    fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectionTable {
    /// Adds a connection as the newest of the lowest rank.
    fn add_plain(&mut self, handle: EvictionHandle) -> TablePlace {
        let rank = EvictionRank::Plain;
        self.last_number += 1;
        self.ranks[rank as usize].insert(self.last_number, handle);
        TablePlace {
            rank,
            number: self.last_number,
            caller: None,
        }
    }

    /// Removes a connection, and releases its share. None if it has been evicted.
    fn remove(&mut self, place: &mut TablePlace) -> Option<EvictionHandle> {
        self.shares.remove(&[place.caller.take()]);
        self.ranks[place.rank as usize].remove(&place.number)
    }

    /// Removes the connection to evict. A named caller's request in progress is the last resort.
    fn remove_victim(&mut self) -> Option<EvictionHandle> {
        let candidates = EVICTABLE.into_iter().filter_map(|rank| {
            let connections = &self.ranks[rank as usize];
            let is_idle = |(_, handle): &(_, &EvictionHandle)| !handle.is_busy.load(Relaxed);
            let (number, _) = match rank {
                EvictionRank::Named => connections.iter().find(is_idle),
                // The caller of a first request is not known yet. The newer half needs its time.
                _ => connections
                    .iter()
                    .take(connections.len() / 2)
                    .find(is_idle)
                    .or(connections.first_key_value()),
            }?;
            let size = connections.len().min(self.slots / RESERVE_SHARE);
            Some((Reverse(size), rank as usize, *number))
        });
        match candidates.min() {
            Some((_, rank, number)) => self.ranks[rank].remove(&number),
            None => Some(self.ranks[EvictionRank::Named as usize].pop_first()?.1),
        }
    }
}

impl EvictionEntry {
    pub(super) fn begin_request(&self) {
        self.is_busy.store(true, Relaxed);
    }

    /// Ranks the connection by its response. An anonymous request takes no rank away that
    /// authentication has given, unless it opens a stream.
    pub(super) fn begin_response(&self, admitted: Option<Admitted>, is_stream: bool) {
        let had_stream = self.place().rank == EvictionRank::AnonymousStream;
        let caller = admitted.and_then(|admitted| admitted.caller);
        let rank = match admitted {
            Some(_) if caller.is_some() && !is_stream => Some(EvictionRank::Named),
            Some(_) => Some(EvictionRank::Exempt),
            None if is_stream => Some(EvictionRank::AnonymousStream),
            None => had_stream.then_some(EvictionRank::Plain),
        };
        if let Some(rank) = rank {
            self.move_to(rank, caller);
        }
        self.is_busy.store(false, Relaxed);
    }

    /// Tries to exempt the connection from eviction, and returns whether it is exempt.
    pub(super) fn exempt(&self) -> bool {
        self.move_to(EvictionRank::Exempt, None)
    }

    /// Gives the connection a rank, and returns whether it has it. It gets the lowest one instead
    /// if it would use up the reserve or the share of its caller.
    fn move_to(&self, rank: EvictionRank, caller: Option<ShareHolder>) -> bool {
        let mut place = self.place();
        let may_keep_caller =
            || rank == EvictionRank::Named && self.slots.permits.available_permits() >= AMPLE_SLOTS;
        if place.rank == rank && (place.caller == caller || may_keep_caller()) {
            return true;
        }
        let mut table = self.slots.table();
        if place.rank != EvictionRank::Plain
            && let Some(handle) = table.remove(&mut place)
        {
            *place = table.add_plain(handle);
        }
        if table.shares.of(caller) < self.slots.available_to(rank, &table)
            && let Some(handle) = table.remove(&mut place)
        {
            table.shares.add(&[caller]);
            table.ranks[rank as usize].insert(place.number, handle);
            place.rank = rank;
            place.caller = caller;
        }
        place.rank == rank
    }

    fn place(&self) -> MutexGuard<'_, TablePlace> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for EvictionEntry {
    fn drop(&mut self) {
        let mut place = self.place();
        self.slots.table().remove(&mut place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_follows_its_caller_for_a_stream_or_once_slots_are_scarce() {
        let slots = ConnectionSlots::new();
        slots.resize(AMPLE_SLOTS + 1);
        let reused = slots.acquire().await.expect("a slot");
        let [ann, bob] = ["ann", "bob"].map(|name| Some(ShareHolder::caller(name)));
        let shares_after = |caller, is_stream| {
            let admitted = Some(Admitted { caller });
            reused.entry.begin_response(admitted, is_stream);
            [ann, bob].map(|caller| slots.table().shares.of(caller))
        };
        assert_eq!(shares_after(ann, true), [1, 0]);
        assert_eq!(shares_after(bob, true), [0, 1]);
        assert_eq!(shares_after(ann, false), [1, 0]);
        assert_eq!(shares_after(bob, false), [1, 0]);
        let _other = slots.acquire().await.expect("a slot");
        assert_eq!(shares_after(bob, false), [0, 1]);
    }

    #[tokio::test]
    async fn a_lower_limit_closes_no_connection_and_keeps_the_reserve() {
        let slots = ConnectionSlots::new();
        slots.resize(16);
        let mut open = Vec::new();
        for _ in 0..10 {
            open.push(slots.acquire().await.expect("a slot"));
        }
        assert!(open.iter().all(|slot| slot.entry.exempt()));
        slots.resize(8);
        assert_eq!(slots.permits.available_permits(), 2);
        drop(open);
        slots.resize(8);
        assert_eq!(slots.permits.available_permits(), 8);
    }
}
