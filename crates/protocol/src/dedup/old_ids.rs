//! The ids that callers have chosen (idempotency keys), after the eviction of their replies. They
//! show that a late attempt was already executed, for as long as clients retry.
//!
//! Rule: **Ids of clients** (retries).
//!
//! ```text
//!   new ids ──▶ open, at most 63 ──▶ closed batches, newest first ──▶ `applied_ids.rs`
//! ```
//! All of this is replicated to the keepers with each change of the state. So an id takes only 8
//! bytes, and most of these bytes stay in place at the end of the snapshot, where the patch of a
//! large snapshot omits them (`engine/replication/patch.rs`).
//!
//! *No id leaves for lack of space.* An actor that has [`REMEMBERED_IDS`] refuses new ones.
//!
//! *Time* passes only between calls, and one gap counts as at most a fifth of the window. So an
//! outage, or a clock that is ahead, costs an applied id no more than that. A clock that is behind
//! lengthens its retention. The id of a failure also leaves after a gap of a whole window. Other
//! ids leave only in batches, so the latest ones of a quiet actor stay.
//!
//! *A duplicate renews its id* once half of its time is used up. So an id lasts for as long as it
//! is retried, as by a timer that waits for back pressure.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::super::blob::Raw;
use super::super::codec;
use super::super::defect::Defect;
use super::super::types::RequestId;
use super::applied_ids::APPLIED_IDS;
use super::client_id::{FAILED, IdWindow, REMEMBERED_MS, has_failed_in, short_id};

/// An actor takes this many chosen ids within its window: 1,000 a second by default.
pub const REMEMBERED_IDS: usize = 300_000;

/// The fewest gaps between calls that can use up a window.
pub const GAPS_MIN: u32 = 5;

/// The size of a stored id in bytes.
const ID: usize = 8;

/// How many ids a batch has.
const BATCH: usize = 64;

/// The size of a batch in bytes: its closing time, the first halves of its ids, then the second
/// halves. So a search reads half of the bytes, and the CPU compares several ids at a time (SIMD).
const BATCH_BYTES: usize = 8 + BATCH * ID;

/// Expired batches leave when they are one in this many, since that shifts the bytes behind them.
const SHARE: usize = 8;

/// The most batches, apart from renewed ids. The oldest one may have mostly expired ids.
const BATCHES_MAX: usize = REMEMBERED_IDS.div_ceil(BATCH) + 2;

/// The most batches of release 0.2.19, which drops the oldest ones beyond that.
const PREVIOUS_BATCHES_MAX: usize = 269;

/// The chosen ids whose replies were evicted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct OldIds<B = Vec<u8>> {
    /// The latest clock reading, in milliseconds. 0: none yet.
    last_reading: u64,
    /// The sum of the gaps since the first reading.
    age: u64,
    /// The latest ids, oldest first.
    open: B,
    /// Full batches, newest first. A zero stands for an id that has left early.
    closed: B,
}

/// The serialized form of [`OldIds`], not validated yet.
#[derive(Serialize, Deserialize)]
pub(super) struct SerializedOldIds<'a>(u64, u64, #[serde(borrow)] Raw<'a>, Raw<'a>);

/// Skips a [`SerializedOldIds`] at the front of `bytes`. None if it is truncated.
pub(super) fn skip(bytes: &mut &[u8]) -> Option<()> {
    codec::take_varint(bytes)?;
    codec::take_varint(bytes)?;
    codec::take_prefixed(bytes)?;
    codec::take_prefixed(bytes).map(drop)
}

impl<'a, B: From<&'a [u8]>> TryFrom<SerializedOldIds<'a>> for OldIds<B> {
    type Error = &'static str;

    /// Accepts data from a peer if it has only complete ids and batches.
    fn try_from(
        SerializedOldIds(last_reading, age, Raw(open), Raw(closed)): SerializedOldIds<'a>,
    ) -> Result<Self, &'static str> {
        if open.len() % ID != 0 || open.len() >= BATCH * ID || closed.len() % BATCH_BYTES != 0 {
            return Err("an old id is truncated");
        }
        Ok(Self {
            last_reading,
            age,
            open: open.into(),
            closed: closed.into(),
        })
    }
}

/// The first halves and the second halves of the ids in a closed batch.
fn halves(batch: &[u8]) -> (&[[u8; 4]], &[[u8; 4]]) {
    batch.as_chunks().0.split_at(BATCH)
}

/// The short ids of a closed batch, oldest first.
fn short_ids(batch: &[u8]) -> impl DoubleEndedIterator<Item = u64> {
    let (first, second) = halves(batch);
    first.iter().zip(second).map(|(first, second)| {
        u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*second)) << 32
    })
}

/// Searches a closed batch for a short id, and returns it as stored, with its failure flag.
fn find(batch: &[u8], wanted: u64) -> Option<u64> {
    let is_it = |half: &[u8; 4]| u32::from_le_bytes(*half) == wanted as u32;
    // No early exit, since there is usually no match.
    if !halves(batch)
        .0
        .iter()
        .fold(false, |found, half| found | is_it(half))
    {
        return None;
    }
    short_ids(batch).find(|short_id| short_id & !FAILED == wanted)
}

fn is_applied(short_id: &u64) -> bool {
    (1..FAILED).contains(short_id)
}

impl<B: Deref<Target = [u8]>> OldIds<B> {
    /// Whether the call with this id failed. None if the id is not stored.
    pub(super) fn has_failed(&self, id: RequestId) -> Option<bool> {
        has_failed_in(&self.open, id).or_else(|| Some(self.find_closed(id)?.1 & FAILED != 0))
    }

    /// When the latest batch with this id was closed, and the id as stored.
    fn find_closed(&self, id: RequestId) -> Option<(u64, u64)> {
        let wanted = short_id(id, false);
        self.batches()
            .find_map(|(closed, ids)| Some((closed, find(ids, wanted)?)))
    }

    fn open(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.open
            .as_chunks()
            .0
            .iter()
            .map(|id| u64::from_le_bytes(*id))
    }

    /// The closed batches, the newest one first: when each was closed, and its ids.
    fn batches(&self) -> impl DoubleEndedIterator<Item = (u64, &[u8])> {
        let batches = self.closed.as_chunks::<BATCH_BYTES>().0;
        batches.iter().filter_map(|batch| {
            let (closed, ids) = batch.split_first_chunk()?;
            Some((u64::from_le_bytes(*closed), ids))
        })
    }
}

impl OldIds {
    /// Whether the call with this id failed, if the id is stored and has used up half of its time.
    pub(super) fn find_aging(&self, id: RequestId, window: IdWindow) -> Option<bool> {
        if has_failed_in(&self.open, id).is_some() {
            return None;
        }
        let (closed, stored) = self.find_closed(id)?;
        (self.age.saturating_sub(closed) > window.ms() / 2).then_some(stored & FAILED != 0)
    }

    /// Whether the actor must refuse a new chosen id.
    pub(super) fn is_full(&self) -> bool {
        self.closed.len() >= BATCHES_MAX * BATCH_BYTES
    }

    /// Adds an id as the latest one.
    pub(super) fn push(&mut self, id: RequestId, has_failed: bool) {
        self.open.extend(short_id(id, has_failed).to_le_bytes());
        if self.open.len() == BATCH * ID {
            let mut batch = self.age.to_le_bytes().to_vec();
            for half in [0..ID / 2, ID / 2..ID] {
                batch.extend(self.open.chunks(ID).flat_map(|id| &id[half.clone()]));
            }
            self.closed.splice(0..0, batch);
            self.open.clear();
        }
    }

    /// Drops the oldest ids as release 0.2.19 does, whose nodes do not say which ids they generate.
    pub(super) fn truncate_as_previous_release(&mut self) {
        if self.closed.len() > PREVIOUS_BATCHES_MAX * BATCH_BYTES {
            let kept = PREVIOUS_BATCHES_MAX - PREVIOUS_BATCHES_MAX / SHARE;
            self.closed.truncate(kept * BATCH_BYTES);
        }
    }

    /// The time since the latest call, by the wall clock.
    pub(super) fn gap_ms(&self, now_ms: u64) -> u64 {
        match self.last_reading {
            0 => 0,
            last_reading => now_ms.saturating_sub(last_reading),
        }
    }

    /// Drops the ids of failures, after a long gap.
    pub(super) fn drop_failures(&mut self) {
        for batch in self.closed.as_chunks_mut::<BATCH_BYTES>().0 {
            let (first, second) = batch[8..].as_chunks_mut::<4>().0.split_at_mut(BATCH);
            for (first, second) in first.iter_mut().zip(second) {
                if u64::from(u32::from_le_bytes(*second)) << 32 >= FAILED {
                    first.fill(0);
                    second.fill(0);
                }
            }
        }
        self.open = self
            .open()
            .filter(is_applied)
            .flat_map(u64::to_le_bytes)
            .collect();
        if self.is_empty() {
            *self = Self::default();
        }
    }

    /// Counts the gap before a call at this Unix time. Returns the latest of the ids that have
    /// expired and were applied, beginning with the newest.
    pub(super) fn advance_clock(&mut self, now_ms: u64, window: IdWindow) -> Vec<u64> {
        let mut applied = Vec::new();
        if (1..=REMEMBERED_MS).contains(&self.last_reading.saturating_sub(now_ms)) {
            // Another node's clock was ahead. Time resumes when this clock catches up.
            return applied;
        }
        let mut gap_ms = self.gap_ms(now_ms);
        if !window.planted.has(Defect::GapCountsInFull) {
            gap_ms = gap_ms.min(window.ms() / u64::from(GAPS_MIN));
        }
        self.last_reading = now_ms;
        self.age = self.age.saturating_add(gap_ms);
        let is_over = |(closed, _): &(u64, &[u8])| self.age.saturating_sub(*closed) > window.ms();
        let over = self.batches().rev().take_while(is_over).count();
        let count = self.closed.len() / BATCH_BYTES;
        if over > 0 && (over * SHARE >= count || self.is_full()) {
            let expired = self.batches().skip(count - over);
            let expired = expired.flat_map(|(_, ids)| short_ids(ids).rev());
            applied.extend(expired.filter(is_applied).take(APPLIED_IDS));
            self.closed.truncate((count - over) * BATCH_BYTES);
        }
        if self.is_empty() {
            // The clock is not advanced while there are no ids. Reset it, so that the next ids do
            // not seem as old as the last ones.
            *self = Self::default();
        }
        applied
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.closed.is_empty()
    }

    /// How many bytes the ids have.
    pub(super) fn weight(&self) -> usize {
        self.open.len() + self.closed.len()
    }

    pub(super) fn serialized(&self) -> SerializedOldIds<'_> {
        SerializedOldIds(
            self.last_reading,
            self.age,
            Raw(&self.open),
            Raw(&self.closed),
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The clock of one of the nodes when the tests begin.
    const BEGIN: u64 = 1_800_000_000_000;

    /// The clock skew between the nodes.
    const SKEW: u64 = 60_000;

    fn id(n: usize) -> RequestId {
        RequestId(n as u128 + 1)
    }

    impl OldIds {
        fn call_at(&mut self, now_ms: u64) {
            self.advance_clock(now_ms, IdWindow::default());
        }
    }

    /// An actor that gets an id every `pause` milliseconds.
    fn called(ids: usize, pause: u64) -> OldIds {
        let mut old = <OldIds>::default();
        for n in 0..ids {
            old.call_at(BEGIN + n as u64 * pause);
            assert!(!old.is_full(), "{n}");
            old.push(id(n), n % 3 == 0);
        }
        old
    }

    #[test]
    fn a_thousand_calls_a_second_are_remembered_for_the_whole_time() {
        let count = REMEMBERED_IDS + 5_000;
        let old = called(count, 1);
        for n in (count - REMEMBERED_IDS..count).step_by(10_001) {
            assert_eq!(old.has_failed(id(n)), Some(n % 3 == 0), "{n}");
        }
        assert_eq!(old.has_failed(id(0)), None);
    }

    #[test]
    fn a_full_actor_keeps_its_ids_and_takes_new_ones_when_those_expire() {
        let mut old = called(BATCHES_MAX * BATCH, 0);
        assert!(old.weight() < 2_500_000);
        for minute in 1..=5 {
            old.call_at(BEGIN + minute * 60_000);
            assert!(old.is_full() && old.has_failed(id(0)).is_some());
        }
        old.call_at(BEGIN + REMEMBERED_MS + 1);
        assert!(old.is_empty());
    }

    #[test]
    fn an_outage_or_a_step_of_the_clock_counts_as_a_minute() {
        const CENTURY: u64 = 100 * 365 * 24 * 60 * 60 * 1_000;
        let mut old = called(BATCH, 0);
        // The actor moves to a node whose clock is a century ahead, and back.
        for now_ms in [BEGIN + CENTURY, BEGIN] {
            old.call_at(now_ms);
        }
        for outage in 1..=4 {
            old.call_at(BEGIN + outage * 600_000);
            assert!(old.has_failed(id(1)).is_some());
        }
        old.call_at(BEGIN + 5 * 600_000);
        assert!(old.is_empty());
    }

    #[test]
    fn an_idle_period_drops_only_the_ids_of_failures() {
        for count in [10, BATCH + 10] {
            let mut old = called(count, 1);
            old.drop_failures();
            for n in 0..count {
                assert_eq!(old.has_failed(id(n)).is_some(), n % 3 != 0, "{n}");
            }
        }
    }

    #[test]
    fn truncated_ids_from_a_peer_are_refused() {
        let old = called(2 * BATCH + 3, 1);
        let read = |old: &OldIds| <OldIds>::try_from(old.serialized());
        assert_eq!(read(&old), Ok(old.clone()));
        for (open, closed) in [(1, 0), (0, 1), (0, ID)] {
            let mut truncated = old.clone();
            truncated.open.truncate(old.open.len() - open);
            truncated.closed.truncate(old.closed.len() - closed);
            assert!(read(&truncated).is_err());
        }
        let mut full = old.clone();
        full.open.resize(BATCH * ID, 0);
        assert!(read(&full).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        /// Holds for any pauses between the calls, and however often the actor moves between nodes
        /// with skewed clocks.
        #[test]
        fn an_id_is_known_until_its_time_is_over(
            calls in proptest::collection::vec((0..20_u32, 0..SKEW), 1..300),
        ) {
            let (mut old, mut now, mut given) = (<OldIds>::default(), BEGIN, Vec::new());
            for (n, (pause, behind)) in calls.into_iter().enumerate() {
                // From zero to a few minutes.
                now += (1 << pause) - 1;
                old.call_at(now - behind);
                old.push(id(n), false);
                given.push((n, now));
                given.retain(|(_, at)| now - at <= REMEMBERED_MS - SKEW);
                for (n, _) in &given {
                    prop_assert!(old.has_failed(id(*n)).is_some());
                }
            }
        }
    }
}
