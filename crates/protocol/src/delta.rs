//! Delta encoding (a binary diff): describes new bytes as ranges of the old bytes, plus the bytes
//! that only the new version has.
//!
//! ```text
//!   old   beginning │ a │ b │ c │ end
//!   new   beginning │ a │ x │ c │ end
//!
//!   new = old[..7] + "x" + old[8..9_000] + "yz" + old[9_001..]
//! ```
//! The common prefix and suffix cost nothing. The bytes between them are split at boundaries that
//! depend on the content (*content-defined chunking*), so an inserted byte shifts the later chunks
//! but does not change them. A delta therefore costs a few bytes for each changed place, however
//! far apart the places are.
//!
//! Chunking is slow, so two shortcuts come first. The state of a snapshot, the entries of its dedup
//! window and the rest are compared separately, since each call with an id shifts the entries. And
//! bytes with an unchanged middle are split there, since an append also changes a length in front.

use std::collections::BTreeMap;
use std::ops::Range;

use fastcdc::v2020::FastCDC;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::blob::Blob;
use super::{dedup, snapshot};

/// How many bytes are compared at a time, and how many within a block that differs.
const BLOCK: usize = 4_096;
const STEP: usize = 32;

/// From this size in bytes, the entries of a dedup window are compared separately.
const ENTRIES_BYTES_MIN: usize = 1_024;

/// How many bytes in the middle must be unchanged for a split. Similar rows rarely match so far.
const MIDDLE_BYTES: usize = 1_024;

/// The search for an unchanged middle allows a shift by this fraction of the bytes, as in a queue.
/// A wider search would take about as long as chunking.
const SHIFT_SHARE: usize = 64;

/// The minimum, average and maximum length of a chunk.
const CHUNK: (usize, usize, usize) = (64, 256, 1_024);

/// A piece of the new bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum DeltaPiece {
    /// A range of the old bytes.
    Old {
        /// The offset of the first byte.
        from: u64,
        /// The number of bytes.
        len: u64,
    },
    /// Literal new bytes.
    New(Blob),
}

/// The pieces of the new bytes, in order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Delta(pub Vec<DeltaPiece>);

impl Delta {
    /// The difference between two byte strings.
    pub fn between(old: &[u8], new: &[u8]) -> Self {
        Self::with_chunked_bytes(old, new).0
    }

    /// As [`between`](Self::between), and how many bytes had to be chunked for it.
    pub(crate) fn with_chunked_bytes(old: &[u8], new: &[u8]) -> (Self, usize) {
        let mut delta = DeltaBuilder::default();
        let both = snapshot::locate_entries(old).zip(snapshot::locate_entries(new));
        let Some(((old_window, mut kept), (window, entries))) = both else {
            delta.section(old, 0..old.len(), new);
            return delta.finish();
        };
        delta.section(old, 0..old_window, &new[..window]);
        if entries.len() >= ENTRIES_BYTES_MIN {
            kept.start += dedup::dropped_bytes(&old[kept.clone()], &new[entries.clone()]);
            delta.new.extend_from_slice(&new[window..entries.start]);
            delta.section(old, kept.clone(), &new[entries.clone()]);
            delta.section(old, kept.end..old.len(), &new[entries.end..]);
        } else {
            delta.section(old, old_window..old.len(), &new[window..]);
        }
        delta.finish()
    }

    /// Whether the delta saves enough to take the place of its result `new`.
    pub(crate) fn is_small_for(&self, new: &[u8]) -> bool {
        self.len() < new.len() / 2
    }

    /// The number of literal new bytes.
    pub(crate) fn len(&self) -> usize {
        let lens = self.0.iter().map(|piece| match piece {
            DeltaPiece::Old { .. } => 0,
            DeltaPiece::New(bytes) => bytes.len(),
        });
        lens.sum()
    }

    /// Reconstructs the new bytes. None if the delta does not fit `old`, or copies more bytes in
    /// total than `old` has. So a short delta cannot expand into a long string.
    pub(super) fn apply(&self, old: &[u8]) -> Option<Vec<u8>> {
        let mut new = Vec::with_capacity(old.len() + self.len());
        for bytes in self.slices(old) {
            new.extend_from_slice(bytes?);
        }
        Some(new)
    }

    /// Whether [`apply`](Self::apply) would make `new` from `old`.
    pub(crate) fn makes(&self, old: &[u8], new: &[u8]) -> bool {
        let rest = self
            .slices(old)
            .try_fold(new, |rest, bytes| rest.strip_prefix(bytes?));
        rest.is_some_and(<[u8]>::is_empty)
    }

    /// The bytes of each piece. None for a piece that does not fit `old`.
    fn slices<'a>(&'a self, old: &'a [u8]) -> impl Iterator<Item = Option<&'a [u8]>> {
        let mut left = old.len();
        self.0.iter().map(move |piece| match piece {
            DeltaPiece::Old { from, len } => {
                let (from, len) = (usize::try_from(*from).ok()?, usize::try_from(*len).ok()?);
                left = left.checked_sub(len)?;
                old.get(from..)?.get(..len)
            }
            DeltaPiece::New(bytes) => Some(&bytes[..]),
        })
    }
}

/// The offsets in `old` and in `new` of the middle of `new`, if that is unchanged and has about the
/// same distance from one of the ends.
fn common_middle(old: &[u8], new: &[u8]) -> Option<(usize, usize)> {
    let at = new.len().checked_sub(MIDDLE_BYTES)? / 2;
    let middle = &new[at..at + MIDDLE_BYTES];
    let expected = [at, (at + old.len()).saturating_sub(new.len())];
    let shifted = |shift| expected.map(|at| [at.saturating_sub(shift), at + shift]);
    let mut offsets = (0..=new.len() / SHIFT_SHARE).flat_map(shifted).flatten();
    // The first word rules out most offsets without a call.
    let is_middle =
        |bytes: &[u8]| bytes.first_chunk::<8>() == middle.first_chunk() && bytes == middle;
    let found = offsets.find(|&from| old.get(from..from + MIDDLE_BYTES).is_some_and(is_middle))?;
    Some((found, at))
}

/// The lengths of the common prefix and the common suffix of two byte strings.
fn common(old: &[u8], new: &[u8]) -> (usize, usize) {
    let mut start = common_prefix::<BLOCK>(old, new, 0);
    start = common_prefix::<STEP>(old, new, start);
    start = common_prefix::<1>(old, new, start);
    let (old, new) = (&old[start..], &new[start..]);
    let mut end = common_suffix::<BLOCK>(old, new, 0);
    end = common_suffix::<STEP>(old, new, end);
    (start, common_suffix::<1>(old, new, end))
}

/// Extends a common prefix of `known` bytes, by `N` bytes at a time.
fn common_prefix<const N: usize>(old: &[u8], new: &[u8], known: usize) -> usize {
    let old = old[known..].as_chunks::<N>().0.iter();
    let new = new[known..].as_chunks::<N>().0.iter();
    known + N * old.zip(new).take_while(|(old, new)| old == new).count()
}

/// Extends a common suffix of `known` bytes, by `N` bytes at a time.
fn common_suffix<const N: usize>(old: &[u8], new: &[u8], known: usize) -> usize {
    let old = old[..old.len() - known].as_rchunks::<N>().1.iter().rev();
    let new = new[..new.len() - known].as_rchunks::<N>().1.iter().rev();
    known + N * old.zip(new).take_while(|(old, new)| old == new).count()
}

/// A [`Delta`] under construction.
#[derive(Default)]
struct DeltaBuilder {
    done: Vec<DeltaPiece>,
    /// Literal bytes that follow the finished pieces.
    new: Vec<u8>,
    /// How many old bytes the delta references so far.
    taken: usize,
    chunked_bytes: usize,
}

impl DeltaBuilder {
    /// Appends `new`, as its difference from this range of `old`.
    fn section(&mut self, old: &[u8], range: Range<usize>, new: &[u8]) {
        let (start, end) = common(&old[range.clone()], new);
        let middle = range.start + start..range.end - end;
        self.take(old, range.start..middle.start);
        let new = &new[start..new.len() - end];
        if let Some((old_at, at)) = common_middle(&old[middle.clone()], new) {
            self.section(old, middle.start..middle.start + old_at, &new[..at]);
            self.section(old, middle.start + old_at..middle.end, &new[at..]);
        } else {
            self.chunks(old, middle.clone(), new);
        }
        self.take(old, middle.end..range.end);
    }

    /// References a range of old bytes, or copies it as a literal if the delta would reference more
    /// bytes than `old` has.
    fn take(&mut self, old: &[u8], range: Range<usize>) {
        let range = self.trim(old, range);
        if range.is_empty() {
            return;
        }
        if self.taken + range.len() > old.len() {
            return self.new.extend_from_slice(&old[range]);
        }
        self.taken += range.len();
        self.end_new();
        let (at, more) = (range.start as u64, range.len() as u64);
        match self.done.last_mut() {
            Some(DeltaPiece::Old { from, len }) if *from + *len == at => *len += more,
            _ => self.done.push(DeltaPiece::Old {
                from: at,
                len: more,
            }),
        }
    }

    /// Appends `new`, and references those of its chunks that also occur in this range of `old`.
    fn chunks(&mut self, old: &[u8], range: Range<usize>, new: &[u8]) {
        let (_, usual, _) = CHUNK;
        if range.len() <= usual || new.len() <= usual {
            return self.new.extend_from_slice(new);
        }
        self.chunked_bytes += range.len() + new.len();
        let chunks =
            split_chunks(&old[range.clone()]).map(|(at, chunk)| (xxh3_64(chunk), range.start + at));
        let known: BTreeMap<u64, usize> = chunks.collect();
        for (_, chunk) in split_chunks(new) {
            let is_it = |at: &usize| old[*at..].starts_with(chunk);
            let next = self.next().filter(is_it);
            match next.or_else(|| known.get(&xxh3_64(chunk)).copied().filter(is_it)) {
                Some(at) => self.take(old, at..at + chunk.len()),
                None => self.new.extend_from_slice(chunk),
            }
        }
    }

    /// Turns pending literal bytes into references where they match the start or the end of the gap
    /// before `range` in the old bytes. Returns the range that is left to reference.
    fn trim(&mut self, old: &[u8], range: Range<usize>) -> Range<usize> {
        let Some(from) = self.next().filter(|from| *from < range.start) else {
            return range;
        };
        let free = old.len().saturating_sub(self.taken + range.len());
        if free == 0 {
            return range;
        }
        let (start, end) = common(&old[from..range.start], &self.new);
        if start + end > free {
            return range;
        }
        let behind = self.new.split_off(start);
        self.new.clear();
        self.take(old, from..from + start);
        self.new = behind;
        self.new.truncate(self.new.len() - end);
        range.start - end..range.end
    }

    /// The offset after the last piece, if that piece references old bytes.
    fn next(&self) -> Option<usize> {
        match self.done.last() {
            Some(DeltaPiece::Old { from, len }) => Some((from + len) as usize),
            Some(DeltaPiece::New(_)) | None => None,
        }
    }

    fn end_new(&mut self) {
        if !self.new.is_empty() {
            self.done.push(DeltaPiece::New(self.new[..].into()));
            self.new.clear();
        }
    }

    fn finish(mut self) -> (Delta, usize) {
        self.end_new();
        (Delta(self.done), self.chunked_bytes)
    }
}

/// Splits bytes into content-defined chunks, each with its offset.
fn split_chunks(bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let (least, usual, greatest) = CHUNK;
    let chunks = FastCDC::new(bytes, least, usual, greatest);
    chunks.map(|chunk| (chunk.offset, &bytes[chunk.offset..][..chunk.length]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A text without repetitions.
    fn text(len: usize) -> Vec<u8> {
        let words = (0..).flat_map(|n: u32| xxh3_64(&n.to_le_bytes()).to_le_bytes());
        words.take(len).collect()
    }

    #[test]
    fn each_place_that_changed_costs_a_chunk() {
        let old = text(1_000_000);
        let mut new = old.clone();
        new[7] ^= 1;
        new.insert(500_000, b'x');
        new.drain(700_000..700_003);
        new.push(b'y');
        let delta = Delta::between(&old, &new);
        let (_, _, greatest) = CHUNK;
        assert!(delta.len() <= 4 * greatest, "{} bytes", delta.len());
        assert!(delta.0.len() <= 12, "{} pieces", delta.0.len());
        assert_eq!(delta.apply(&old), Some(new));
    }

    #[test]
    fn one_more_of_many_equal_rows_costs_a_chunk() {
        let old = [&text(300)[..], &b"row 0, ".repeat(100_000)].concat();
        let mut new = old.clone();
        new[1] ^= 1;
        new.splice(300..300, *b"row 1, ");
        new.push(b'x');
        let delta = Delta::between(&old, &new);
        assert!(delta.len() < 4_000, "{} bytes", delta.len());
        assert_eq!(delta.apply(&old), Some(new));
    }

    #[test]
    fn what_is_there_twice_is_taken_once() {
        let old = text(2_000_000);
        let (_, back) = old.split_at(1_000_000);
        let new = [back, &old, back].concat();
        let delta = Delta::between(&old, &new);
        assert!(
            delta.len() < back.len() * 2 + 9_000,
            "{} bytes",
            delta.len()
        );
        assert_eq!(delta.apply(&old), Some(new));
    }

    #[test]
    fn a_short_delta_cannot_make_a_long_string() {
        let old = text(10_000);
        let all = DeltaPiece::Old {
            from: 0,
            len: 10_000,
        };
        assert_eq!(Delta(vec![all.clone()]).apply(&old), Some(old.clone()));
        assert_eq!(Delta(vec![all.clone(), all]).apply(&old), None);
        let beyond = DeltaPiece::Old {
            from: u64::MAX,
            len: 1,
        };
        assert_eq!(Delta(vec![beyond]).apply(&old), None);
        let doubled = old.repeat(2);
        assert_eq!(Delta::between(&old, &doubled).apply(&old), Some(doubled));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_delta_makes_the_new_bytes_of_the_old_ones(
            len in 0..3 * BLOCK,
            edits in prop::collection::vec((any::<prop::sample::Index>(), 0..2_000_usize, 0..9_usize), 0..5),
        ) {
            let old = text(len);
            let mut new = old.clone();
            for (at, removed, added) in edits {
                let at = at.index(new.len() + 1);
                let end = (at + removed).min(new.len());
                new.splice(at..end, vec![7; added]);
            }
            let delta = Delta::between(&old, &new);
            prop_assert_eq!(delta.apply(&old), Some(new));
        }
    }
}
