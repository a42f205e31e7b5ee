//! Many cache misses at once cost little more than one. There are more servers than a cache has room for, and a step waits for
//! one piece of memory after the other: the place in the table, the slot, what the slot points to. So before many steps we read
//! the memory that they will need. The reads for one key do not wait for those of another, and the processor does several at a
//! time: group prefetching (Chen, Ailamaki, Gibbons and Mowry, 2004), by plain loads.

use std::hint::black_box;
use std::mem::discriminant;

use smallvec::SmallVec;

use super::slot::Slot;
use crate::protocol::engine::store::table::{Content, Table};
use crate::protocol::types::KeyRef;

/// How many steps we prefetch for at once. With more, the memory of the first ones would leave the cache again.
pub const PREFETCHED: usize = 64;

/// Reads the memory that the next steps with these keys will need.
pub(super) fn prefetch_keys<'a>(table: &Table<Slot>, keys: impl Iterator<Item = KeyRef<'a>>) {
    let mut places = SmallVec::<[usize; PREFETCHED]>::new();
    places.extend(keys.filter_map(|key| table.guess(key)));
    prefetch(table, &places);
}

/// Reads a little of every cache line that the slots in these places have: first one line of each slot, then the next line of
/// each. The fewer instructions there are between two reads, the more reads the processor has under way.
pub(super) fn prefetch(table: &Table<Slot>, places: &[usize]) {
    for (_, slot) in &first_lines(table, places) {
        match slot {
            Slot::Rec(rec) => {
                black_box((rec.ver, rec.stamp, rec.data.first()));
            }
            Slot::Own(own) => {
                let keeper = own.keepers.first().map(|(_, acked)| *acked);
                black_box((own.ver, own.data.first(), keeper, own.running.is_empty()));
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

/// The same for a cut, which needs only the versions and the states.
pub(super) fn prefetch_states(table: &Table<Slot>, places: &[usize]) {
    for (_, slot) in &first_lines(table, places) {
        black_box((slot.version(), slot.data().first()));
    }
}

/// Reads the first cache line of the slots in these places, and returns them.
#[inline(always)]
fn first_lines<'a>(
    table: &'a Table<Slot>,
    places: &[usize],
) -> SmallVec<[&'a Content<Slot>; PREFETCHED]> {
    let mut slots = SmallVec::<[&Content<Slot>; PREFETCHED]>::new();
    slots.extend(places.iter().filter_map(|place| table.content_at(*place)));
    for (name, slot) in &slots {
        // Reads the variant without a branch, which the processor would mispredict half of the time.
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
