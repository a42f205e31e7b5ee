//! The format of a patch in the log, and the composition of a record's patches during a replay.
//! `engine/slots/pending_patches.rs` has the rule.
//!
//! Applying each patch would copy the whole record for a change of a few bytes. So a
//! `PatchChain` is a *piece table*: it describes the latest version as ranges of the base and of
//! the patches' literal bytes. The record is copied once for many patches.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::blob::Raw;
use super::codec;
use super::delta::{Delta, DeltaPiece};
use super::types::{Epoch, Key};

/// Making or replaying a delta takes about as long as writing or reading so many bytes of a whole
/// record.
pub(crate) const DELTA_COST_BYTES: usize = 1_024;

/// A chain is applied when its literal bytes exceed this fraction of the record.
const LITERALS_SHARE: usize = 8;

/// The changes of a record since its previous entry in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogPatch<'a> {
    /// The generation and the version of the result.
    pub version: (Epoch, u64),
    /// The length of the result.
    pub record_len: usize,
    /// The checksum of the result. It detects damage, and decides nothing about a write.
    checksum: u64,
    /// A serialized list of [`Delta`]s, oldest first. Only a replay deserializes it.
    #[serde(borrow)]
    deltas: Raw<'a>,
}

impl<'a> LogPatch<'a> {
    /// The patch whose `deltas` end in the snapshot `result`. It serializes them into `buffer`.
    pub fn new(
        version: (Epoch, u64),
        deltas: &[Delta],
        result: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> Self {
        buffer.clear();
        codec::write(deltas, buffer).expect("the codec can serialize every delta");
        Self {
            version,
            record_len: result.len(),
            checksum: xxh3_64(result),
            deltas: Raw(buffer),
        }
    }

    /// The size of the serialized deltas.
    pub fn delta_bytes(&self) -> usize {
        self.deltas.0.len()
    }

    /// The time that a replay needs for the deltas, in bytes of whole records.
    pub fn replay_cost(&self) -> u64 {
        let mut list = self.deltas.0;
        let count = codec::take_varint(&mut list).unwrap_or(0);
        count.min(list.len() as u64) * DELTA_COST_BYTES as u64
    }
}

/// The composition of the patches that follow a base. It does not contain the base.
#[derive(Clone, Debug, Default)]
pub(crate) struct PatchChain {
    /// The generation and the version of the last patch.
    pub(crate) version: (Epoch, u64),
    checksum: u64,
    base_len: usize,
    literals: Vec<u8>,
    pieces: Vec<ChainPiece>,
}

/// A range of the result. It begins where the previous piece ends.
#[derive(Clone, Copy, Debug)]
struct ChainPiece {
    /// The end in the result.
    end: u32,
    /// The end in the source, which is the base followed by the literal bytes.
    source_end: u32,
}

impl PatchChain {
    /// A chain for a base of this length. [`push`](Self::push) must follow.
    pub(crate) fn new(base_len: usize) -> Self {
        let base = ChainPiece {
            end: base_len as u32,
            source_end: base_len as u32,
        };
        Self {
            base_len,
            pieces: vec![base],
            ..Self::default()
        }
    }

    /// Adds the next patch. After one that does not fit, [`apply`](Self::apply) fails.
    pub(crate) fn push(&mut self, patch: &LogPatch<'_>) {
        self.version = patch.version;
        self.checksum = patch.checksum;
        for delta in codec::read::<Vec<Delta>>(patch.deltas.0).unwrap_or_default() {
            self.pieces = self.compose(&delta).unwrap_or_default();
        }
    }

    /// Whether the chain should be applied now. Each delta visits all pieces, and applying copies
    /// all bytes, so the square root balances the two.
    pub(crate) fn is_long(&self) -> bool {
        self.pieces.len() > self.len().isqrt() || self.literals.len() > self.len() / LITERALS_SHARE
    }

    /// The result of the last patch. None if the base is wrong, or if a patch is missing.
    pub(crate) fn apply(&self, base: &[u8]) -> Option<Vec<u8>> {
        let mut result = Vec::with_capacity(self.len());
        for piece in &self.pieces {
            let len = piece.end as usize - result.len();
            let start = piece.source_end as usize - len;
            let source = match start.checked_sub(self.base_len) {
                Some(start) => self.literals.get(start..),
                None => base.get(start..),
            };
            result.extend_from_slice(source?.get(..len)?);
        }
        (xxh3_64(&result) == self.checksum).then_some(result)
    }

    /// About how much memory the chain takes, in a map that may be half empty.
    pub(crate) fn bytes(&self) -> usize {
        let of_pieces = self.pieces.capacity() * size_of::<ChainPiece>();
        2 * size_of::<(Key, Self)>() + of_pieces + self.literals.capacity()
    }

    fn len(&self) -> usize {
        self.pieces.last().map_or(0, |piece| piece.end as usize)
    }

    /// The pieces after one more delta. None if [`Delta::apply`] would refuse it.
    fn compose(&mut self, delta: &Delta) -> Option<Vec<ChainPiece>> {
        // No offset below exceeds this sum.
        u32::try_from(self.base_len + self.literals.len() + self.len() + delta.len()).ok()?;
        let mut composed = Vec::with_capacity(self.pieces.len() + delta.0.len());
        let mut end = 0;
        let mut old_bytes_left = self.len() as u64;
        for piece in &delta.0 {
            match *piece {
                DeltaPiece::New(ref bytes) => {
                    self.literals.extend_from_slice(bytes);
                    end += bytes.len() as u32;
                    let source_end = (self.base_len + self.literals.len()) as u32;
                    composed.push(ChainPiece { end, source_end });
                }
                DeltaPiece::Old { from, len } => {
                    old_bytes_left = old_bytes_left.checked_sub(len)?;
                    let to = u32::try_from(from.checked_add(len)?).ok()?;
                    self.copy_pieces(from as u32..to, end, &mut composed)?;
                    end += len as u32;
                }
            }
        }
        Some(composed)
    }

    /// Appends the pieces of `range`, moved to `start`. None if the range exceeds the result.
    fn copy_pieces(&self, range: Range<u32>, start: u32, to: &mut Vec<ChainPiece>) -> Option<()> {
        let last = self.pieces.partition_point(|piece| piece.end < range.end);
        let first = self.pieces[..last].partition_point(|piece| piece.end <= range.start);
        let moved = |piece: &ChainPiece| ChainPiece {
            end: start + (piece.end - range.start),
            ..*piece
        };
        to.extend(self.pieces[first..last].iter().map(moved));
        let last = self.pieces.get(last)?;
        to.push(moved(&ChainPiece {
            end: range.end,
            source_end: last.source_end - (last.end - range.end),
        }));
        Some(())
    }
}
