//! The loaded tables of one node, and the limit on their memory.
//!
//! A handler takes the tables of its actor out of this cache, and puts them back when it ends in
//! any way. So they outlive a crash of the actor, and only one handler ever uses them. The cache
//! does not know whether they are current: see `protocol/src/tables/mod.rs`.
//!
//! A load reserves its memory first. That evicts the least recently used tables. If those in use
//! leave no capacity, the load waits. Small loads have a further share, so that large tables do not
//! delay them.
//!
//! A handler may wait for a load while it holds memory, or while its caller does. So other handlers
//! get only half of that share, and one such handler at a time may overdraw it. Waits that block
//! each other all the same end with their timeout.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::error::CallError;
use crate::protocol::types::Key;
use crate::util::discard::discard_boxed;
use crate::util::sync::lock;

/// The most bytes of keys and rows in all tables of one actor: 64 MiB. The limit is lower if a
/// member has a memory budget of less than 2 GiB: see [tables](crate::guide::tables#limits).
pub const TABLES_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A load up to this size is small: see [`TableLimits::small_loads`].
const SMALL_LOAD_BYTES: usize = 256 * 1024;

/// A load may exceed the capacity if other handlers use at most this fraction of it.
const ALONE_SHARE: usize = 8;

/// While the tables take more than their share, an unused one is evicted after this time.
const IDLE_MAX_IF_SHORT: Duration = Duration::from_secs(10);

/// From this size of its tables on, an actor is large: a move would cost a noticeable load.
const LARGE_BYTES: u64 = 1024 * 1024;

/// The cache of one node.
#[derive(Default)]
pub(crate) struct TableCache {
    state: Mutex<CacheState>,
    /// How many loads have begun.
    pub(crate) loads: AtomicU64,
}

/// The limits of a [`TableCache`], in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableLimits {
    /// The memory that unused tables may keep.
    pub(crate) share: usize,
    /// The memory of all loaded tables.
    pub(crate) capacity: usize,
    /// The memory that the tables of a single actor may take, even beyond the capacity.
    pub(crate) alone: usize,
    /// The memory that small loads may take beyond the capacity, until their handlers end.
    pub(crate) small_loads: usize,
    /// The size of the keys and rows of one actor.
    pub(crate) of_actor: u64,
}

/// Counts the memory of one actor's tables while they are out of the cache.
pub(crate) struct TableLease {
    cache: Arc<TableCache>,
    key: Key,
    bytes: usize,
    /// The further bytes that a load is about to take.
    reserved: usize,
    /// The bytes that it has taken from the share of small loads.
    small_bytes: usize,
    /// Whether it is the one lease that may exceed that share.
    overdraws: bool,
    /// Whether another handler waits for this one.
    pub(crate) is_nested: bool,
    /// See [`TableLimits::of_actor`].
    pub(crate) actor_bytes_max: u64,
}

#[derive(Default)]
struct CacheState {
    limits: TableLimits,
    idle: HashMap<Key, IdleTables>,
    /// The keys of `idle` by their last use.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    idle_bytes: usize,
    leased_bytes: usize,
    reserved_bytes: usize,
    /// The bytes that the leases have taken from the share of small loads.
    small_bytes: usize,
    is_overdrawn: bool,
    /// The size of the keys and rows of each large actor whose tables are loaded.
    large: HashMap<Key, u64>,
}

struct IdleTables {
    tables: Box<dyn Any + Send>,
    bytes: usize,
    last_use: u64,
    since: Instant,
}

impl Default for TableLimits {
    fn default() -> Self {
        Self {
            share: usize::MAX,
            capacity: usize::MAX,
            alone: usize::MAX,
            small_loads: usize::MAX,
            of_actor: TABLES_BYTES_MAX as u64,
        }
    }
}

impl TableCache {
    /// Takes the tables of an actor out, if any are loaded.
    pub(crate) fn take(self: Arc<Self>, key: &Key) -> (TableLease, Option<Box<dyn Any + Send>>) {
        let mut state = lock(&self.state);
        let idle = state.remove(key);
        let bytes = idle.as_ref().map_or(0, |idle| idle.bytes);
        state.leased_bytes += bytes;
        let actor_bytes_max = state.limits.of_actor;
        drop(state);
        let lease = TableLease {
            cache: self,
            key: key.clone(),
            bytes,
            reserved: 0,
            small_bytes: 0,
            overdraws: false,
            is_nested: false,
            actor_bytes_max,
        };
        (lease, idle.map(|idle| idle.tables))
    }

    /// Frees the tables of an actor that is deleted or replaced.
    pub(crate) fn forget(&self, key: &Key) {
        lock(&self.state).evict(key);
    }

    /// Applies new limits, and evicts the tables that have not been used for `idle_max`.
    pub(crate) fn tick(&self, limits: TableLimits, idle_max: Duration, now: Instant) {
        let mut state = lock(&self.state);
        state.limits = limits;
        while let Some((_, key)) = state.by_use.first_key_value() {
            let idle_time = now.saturating_duration_since(state.idle[key].since);
            let bytes = state.total_bytes();
            // A sole table that exceeds the capacity would be loaded again for each call.
            let must_go = idle_time >= idle_max
                || bytes > limits.share && idle_time >= IDLE_MAX_IF_SHORT
                || bytes > limits.capacity && state.idle.len() > 1;
            if !must_go {
                break;
            }
            let key = key.clone();
            state.evict(&key);
        }
    }

    /// The memory of the loaded tables.
    pub(crate) fn bytes(&self) -> usize {
        let state = lock(&self.state);
        state.idle_bytes + state.leased_bytes
    }

    /// Whether an actor has large tables here, which a move would have to load again.
    pub(crate) fn is_large(&self, key: &Key) -> bool {
        lock(&self.state).large.contains_key(key)
    }

    /// The large actor with the most bytes of keys and rows, those bytes, and their limit.
    pub(crate) fn largest(&self) -> Option<(Key, u64, u64)> {
        let state = lock(&self.state);
        let (key, bytes) = state.large.iter().max_by_key(|(_, bytes)| **bytes)?;
        Some((key.clone(), *bytes, state.limits.of_actor))
    }
}

impl CacheState {
    fn total_bytes(&self) -> usize {
        self.idle_bytes + self.leased_bytes + self.reserved_bytes
    }

    fn remove(&mut self, key: &Key) -> Option<IdleTables> {
        let idle = self.idle.remove(key)?;
        self.by_use.remove(&idle.last_use);
        self.idle_bytes -= idle.bytes;
        Some(idle)
    }

    fn evict(&mut self, key: &Key) {
        self.large.remove(key);
        if let Some(idle) = self.remove(key) {
            discard_boxed(idle.tables);
        }
    }
}

impl TableLease {
    /// Reserves memory for a load, and evicts unused tables for it.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] if other handlers use the memory now, and [`CallError::Full`] if
    /// the node does not have it.
    pub(crate) fn try_reserve(&mut self, bytes: usize) -> Result<(), CallError> {
        let mut state = lock(&self.cache.state);
        let TableLimits {
            capacity,
            alone,
            small_loads,
            ..
        } = state.limits;
        let own = self.bytes + self.reserved;
        let of_others = state.leased_bytes + state.reserved_bytes - own;
        let needed = (of_others + own).saturating_add(bytes);
        let fits = needed <= capacity || of_others <= capacity / ALONE_SHARE && needed <= alone;
        if !fits && bytes > SMALL_LOAD_BYTES {
            return Err(match needed - of_others > alone {
                true => CallError::Full,
                false => CallError::Overloaded,
            });
        }
        if !fits {
            let holds_memory = own > 0 || self.is_nested;
            let share = small_loads / if holds_memory { 1 } else { 2 };
            if state.small_bytes + bytes > share && !self.overdraws {
                if !holds_memory || state.is_overdrawn {
                    return Err(CallError::Overloaded);
                }
                state.is_overdrawn = true;
                self.overdraws = true;
            }
            self.small_bytes += bytes;
            state.small_bytes += bytes;
        }
        self.reserved += bytes;
        state.reserved_bytes += bytes;
        while state.total_bytes() > capacity
            && let Some((_, oldest)) = state.by_use.pop_first()
        {
            state.evict(&oldest);
        }
        Ok(())
    }

    /// Records the memory that the tables take now. Their growth uses up the reservation.
    pub(crate) fn set_bytes(&mut self, bytes: usize) {
        let mut state = lock(&self.cache.state);
        let used = bytes.saturating_sub(self.bytes).min(self.reserved);
        self.reserved -= used;
        state.reserved_bytes -= used;
        state.leased_bytes = state.leased_bytes + bytes - self.bytes;
        self.bytes = bytes;
    }

    /// Ends the lease. `tables` have these bytes in memory, and `counted_bytes` of keys and rows.
    pub(crate) fn put_back(
        &mut self,
        tables: Option<Box<dyn Any + Send>>,
        bytes: usize,
        counted_bytes: u64,
    ) {
        let mut state = lock(&self.cache.state);
        state.leased_bytes -= std::mem::take(&mut self.bytes);
        state.reserved_bytes -= std::mem::take(&mut self.reserved);
        state.small_bytes -= std::mem::take(&mut self.small_bytes);
        state.is_overdrawn &= !std::mem::take(&mut self.overdraws);
        // A handler of an earlier activation may have ended meanwhile.
        state.evict(&self.key);
        let Some(tables) = tables else {
            return;
        };
        state.uses += 1;
        let idle = IdleTables {
            tables,
            bytes,
            last_use: state.uses,
            since: Instant::now(),
        };
        state.by_use.insert(idle.last_use, self.key.clone());
        state.idle.insert(self.key.clone(), idle);
        state.idle_bytes += bytes;
        if counted_bytes >= LARGE_BYTES.min(self.actor_bytes_max / 2) {
            state.large.insert(self.key.clone(), counted_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    const MIB: usize = 1024 * 1024;
    const HOUR: Duration = Duration::from_secs(3_600);
    const LIMITS: TableLimits = TableLimits {
        share: 4 * MIB,
        capacity: 10 * MIB,
        alone: 20 * MIB,
        small_loads: 2 * MIB,
        of_actor: 64 * MIB as u64,
    };

    fn cache() -> Arc<TableCache> {
        let cache = Arc::new(TableCache::default());
        cache.tick(LIMITS, HOUR, Instant::now());
        cache
    }

    fn take(cache: &Arc<TableCache>, name: &str) -> (TableLease, bool) {
        let (lease, tables) = Arc::clone(cache).take(&Key::new(ActorKind(1), name));
        (lease, tables.is_some())
    }

    fn load(cache: &Arc<TableCache>, name: &str, bytes: usize) {
        let (mut lease, _) = take(cache, name);
        lease.try_reserve(bytes).expect("it fits");
        lease.put_back(Some(Box::new(())), bytes, bytes as u64);
    }

    #[test]
    fn a_load_evicts_the_least_recently_used_tables() {
        let cache = cache();
        for name in ["a", "b", "a", "c"] {
            load(&cache, name, 3 * MIB);
        }
        load(&cache, "d", 3 * MIB);
        assert_eq!(cache.bytes(), 9 * MIB);
        assert!(!cache.is_large(&Key::new(ActorKind(1), "b")));
        let are_loaded = ["a", "b", "c", "d"].map(|name| take(&cache, name).1);
        assert_eq!(are_loaded, [true, false, true, true]);
    }

    #[test]
    fn a_load_waits_for_the_tables_in_use_unless_it_is_small() {
        let cache = cache();
        let [(mut first, _), (mut second, _)] = ["a", "b"].map(|name| take(&cache, name));
        assert_eq!(first.try_reserve(21 * MIB), Err(CallError::Full));
        assert_eq!(first.try_reserve(15 * MIB), Ok(()));
        first.set_bytes(6 * MIB);
        assert_eq!(second.try_reserve(MIB), Err(CallError::Overloaded));
        assert_eq!(second.try_reserve(SMALL_LOAD_BYTES), Ok(()));
        first.put_back(None, 0, 0);
        assert_eq!(second.try_reserve(MIB), Ok(()));
    }

    #[test]
    fn small_loads_wait_beyond_their_share_and_holders_of_memory_go_first() {
        let cache = cache();
        let small_load = |lease: &mut TableLease| lease.try_reserve(SMALL_LOAD_BYTES).is_ok();
        let mut leases = Vec::from_iter((0..100).map(|number| take(&cache, &number.to_string()).0));
        let mut waiting = Vec::from_iter(leases.extract_if(.., |lease| !small_load(lease)));
        assert_eq!(leases.len() * SMALL_LOAD_BYTES, 11 * MIB);

        waiting[0].is_nested = true;
        assert!(small_load(&mut waiting[0]));
        let second_loads = Vec::from_iter(leases[..5].iter_mut().map(small_load));
        assert_eq!(second_loads, [true, true, true, true, false]);
        assert!(small_load(&mut leases[3]), "one handler can always end");
        leases[3].put_back(None, 0, 0);
        assert!(small_load(&mut leases[4]) && small_load(&mut leases[4]));

        for lease in leases.iter_mut().chain(&mut waiting) {
            lease.put_back(None, 0, 0);
        }
        let state = lock(&cache.state);
        assert_eq!((state.small_bytes, state.is_overdrawn), (0, false));
    }

    #[test]
    fn unused_tables_go_sooner_above_their_share() {
        let cache = cache();
        load(&cache, "a", 3 * MIB);
        load(&cache, "b", 3 * MIB);
        let bytes_after = |time| {
            cache.tick(LIMITS, HOUR, Instant::now() + time);
            cache.bytes() / MIB
        };
        assert_eq!([IDLE_MAX_IF_SHORT, HOUR].map(bytes_after), [3, 0]);
    }
}
