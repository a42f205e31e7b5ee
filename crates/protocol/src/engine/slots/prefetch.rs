//! Group prefetching (Chen, Ailamaki, Gibbons and Mowry, 2004), with plain loads. Many concurrent
//! cache misses cost little more than one. The actors do not fit into the CPU cache, and a step
//! waits for a chain of loads: the bucket in the table, the slot, and what the slot points to. So
//! before a batch of steps we read the memory that they will need. The loads for one key do not
//! depend on those for another, so the processor overlaps them.

use std::hint::black_box;
use std::mem::discriminant;

use smallvec::SmallVec;

use super::slot::Slot;
use crate::engine::containers::table::{KeyedSlot, SlotTable};
use crate::types::KeyRef;

/// The prefetch batch size, in steps. With more, the memory of the first steps would be evicted
/// from the cache again.
pub const PREFETCHED: usize = 64;

/// Prefetches the memory that the next steps with these keys will need.
pub(super) fn prefetch_keys<'a>(table: &SlotTable<Slot>, keys: impl Iterator<Item = KeyRef<'a>>) {
    let mut buckets = SmallVec::<[usize; PREFETCHED]>::new();
    buckets.extend(keys.filter_map(|key| table.guess(key)));
    // The loads of a single key cannot overlap.
    if buckets.len() > 1 {
        prefetch(table, &buckets);
    }
}

/// Touches every cache line of the slots in these buckets: first one line of each slot, then the
/// next line of each. The fewer instructions there are between two loads, the more loads the
/// processor has in flight.
pub(super) fn prefetch(table: &SlotTable<Slot>, buckets: &[usize]) {
    for (_, slot) in &first_lines(table, buckets) {
        match slot {
            Slot::Rec(rec) => {
                black_box((rec.ver, rec.stamp, rec.data.first().copied()));
            }
            Slot::Own(own) => {
                let keeper = own.keepers.first().map(|(_, acked)| *acked);
                let byte = own.data.first().copied();
                black_box((own.ver, byte, keeper, own.running.is_empty()));
                if let Some(handled) = own.waiting.front() {
                    // The beginning of the request, and its second cache line.
                    let pending = handled.pending();
                    black_box((
                        pending.request().id.is_some(),
                        discriminant(pending.origin()),
                    ));
                    handled.reply().prefetch();
                }
            }
        }
    }
}

/// The same for a checkpoint, which needs only the versions and the states.
pub(super) fn prefetch_states(table: &SlotTable<Slot>, buckets: &[usize]) {
    for (_, slot) in &first_lines(table, buckets) {
        black_box((slot.version(), slot.data().first().copied()));
    }
}

/// Reads the first cache line of the slots in these buckets, and returns the slots.
#[inline(always)]
fn first_lines<'a>(
    table: &'a SlotTable<Slot>,
    buckets: &[usize],
) -> SmallVec<[&'a KeyedSlot<Slot>; PREFETCHED]> {
    let mut slots = SmallVec::<[&KeyedSlot<Slot>; PREFETCHED]>::new();
    slots.extend(
        buckets
            .iter()
            .filter_map(|bucket| table.content_at(*bucket)),
    );
    for (name, slot) in &slots {
        // Reads the variant without a branch, which the processor would mispredict half of the
        // time.
        black_box((name.kind(), discriminant(slot)));
    }
    slots
}

#[cfg(test)]
mod tests {
    use std::mem::offset_of;

    use super::super::slot::Own;

    #[test]
    fn an_owned_key_begins_with_a_line_and_so_does_the_first_request_that_waits_for_it() {
        // mimalloc has blocks of 384 and 448 bytes, and adds 7 for the alignment.
        assert_eq!((size_of::<Own>() + 7).next_multiple_of(64), 448);
        assert_eq!(offset_of!(Own, waiting), 2 * 64);
    }
}
