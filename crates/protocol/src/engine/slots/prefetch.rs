//! Group prefetching (Chen, Ailamaki, Gibbons and Mowry, 2004). Many concurrent cache misses cost
//! little more than one. The actors do not fit into the CPU cache, and a step waits for a chain of
//! loads: the bucket in the table, the slot, and what the slot points to. So before a batch of
//! steps we prefetch the first link of all chains, then the second, and so on. The loads for one
//! key do not depend on those for another, so the processor overlaps them.

use smallvec::SmallVec;

use super::slot::Slot;
use crate::cpu_cache;
use crate::engine::containers::table::{KeyedSlot, SlotTable};
use crate::types::KeyRef;

/// The prefetch batch size, in steps. With more, the memory of the first steps would be evicted
/// from the cache again.
pub const PREFETCHED: usize = 64;

/// Prefetches the memory that the next steps with these keys will need.
pub(super) fn prefetch_keys<'a>(table: &SlotTable<Slot>, keys: impl Iterator<Item = KeyRef<'a>>) {
    let mut buckets = SmallVec::<usize, PREFETCHED>::new();
    buckets.extend(keys.filter_map(|key| table.guess(key)));
    // The loads of a single key cannot overlap.
    if buckets.len() > 1 {
        prefetch(table, &buckets);
    }
}

/// Prefetches the slots in these buckets, and what they point to.
pub(super) fn prefetch(table: &SlotTable<Slot>, buckets: &[usize]) {
    let slots = prefetch_slots(table, buckets);
    for (_, slot) in &slots {
        if let Slot::Own(own) = slot {
            cpu_cache::prefetch(&**own);
        }
    }
    prefetch_data(&slots);
}

/// The same for a checkpoint, which needs only the versions and the states.
pub(super) fn prefetch_states(table: &SlotTable<Slot>, buckets: &[usize]) {
    let slots = prefetch_slots(table, buckets);
    for (_, slot) in &slots {
        if let Slot::Own(own) = slot {
            cpu_cache::prefetch(&own.ver);
            cpu_cache::prefetch(&own.data);
        }
    }
    prefetch_data(&slots);
}

/// Prefetches the slots in these buckets, and returns them.
#[inline(always)]
fn prefetch_slots<'a>(
    table: &'a SlotTable<Slot>,
    buckets: &[usize],
) -> SmallVec<&'a KeyedSlot<Slot>, PREFETCHED> {
    let slots = buckets.iter().filter_map(|at| table.content_at(*at));
    slots.inspect(|slot| cpu_cache::prefetch(*slot)).collect()
}

/// Prefetches the beginning of each snapshot.
#[inline(always)]
fn prefetch_data(slots: &[&KeyedSlot<Slot>]) {
    let firsts = slots.iter().filter_map(|(_, slot)| slot.data().first());
    firsts.for_each(cpu_cache::prefetch);
}

#[cfg(test)]
mod tests {
    use std::mem::offset_of;

    use super::super::slot::Own;

    #[test]
    fn an_owned_key_begins_with_a_line_and_so_does_the_first_request_that_waits_for_it() {
        // mimalloc has blocks of 448 and 512 bytes, and adds 7 for the alignment.
        assert_eq!((size_of::<Own>() + 7).next_multiple_of(64), 512);
        assert_eq!(offset_of!(Own, waiting), 2 * 64);
    }
}
