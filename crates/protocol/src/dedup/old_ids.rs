//! The client ids (idempotency keys) whose replies were evicted from the dedup window. They show
//! that a late attempt was already executed, for as long as clients retry.
//!
//! Rule: **Ids of clients** (retries).
//!
//! ```text
//!   new ids ──▶ open, at most 63 ──▶ closed batches, newest first ──▶ evicted, 1/8 at a time
//! ```
//! All of this is replicated to the keepers with each change of the state. So an id takes only 8
//! bytes, and most of these bytes stay in place at the end of the snapshot, where the patch of a
//! large snapshot omits them (`engine/replication/patch.rs`). Batches are closed and evicted
//! rarely, since that shifts the bytes behind them.
//!
//! *A duplicate renews its id* once half of its time or of its places are used up. So an id lasts
//! for as long as it is retried, as by a timer that waits for back pressure.
//!
//! *Time* comes from the nodes that own the actor. Their clocks may be skewed or jump, so only
//! elapsed time counts. A clock that is ahead shortens the retention of the current ids by its
//! offset, at most once. A clock that is behind lengthens it. Neither affects later ids, and the
//! number of ids is bounded whatever the clocks read.

use std::ops::Deref;

use serde::{Deserialize, Serialize, Serializer};

use super::super::blob::{Blob, Raw};
use super::super::codec;
use super::super::types::RequestId;

/// The time to live (TTL) of a client id: it is remembered at least this long. A user who reloads a
/// page, and a proxy that retries after a minute, are done by then. A tombstone is retained as
/// long, since it holds such ids.
pub const REMEMBERED_MS: u64 = 5 * 60 * 1_000;

/// This many client ids are remembered for the whole TTL, whatever else arrives: fifty calls a
/// second.
pub const REMEMBERED_IDS: usize = 15_000;

/// The size of a stored id in bytes.
const ID: usize = 8;

/// How many ids a batch has.
const BATCH: usize = 64;

/// The size of a batch in bytes: its closing time, the first halves of its ids, then the second
/// halves. So a search reads half of the bytes, and the CPU compares several ids at a time (SIMD).
const BATCH_BYTES: usize = 8 + BATCH * ID;

/// One in this many batches is evicted at once.
const SHARE: usize = 8;

/// The most batches. When one more is closed, the oldest ones are evicted, and [`REMEMBERED_IDS`]
/// ids are left.
const BATCHES_MAX: usize = REMEMBERED_IDS.div_ceil(BATCH) * SHARE / (SHARE - 1) + 1;

/// The client ids whose replies were evicted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Deserialize)]
#[serde(try_from = "SerializedOldIds")]
#[serde(bound = "Self: TryFrom<SerializedOldIds, Error = &'static str>")]
pub(super) struct OldIds<B = Vec<u8>> {
    /// The latest clock reading, in milliseconds. 0: none yet.
    last_reading: u64,
    /// The total elapsed time since the first reading, according to the clocks.
    age: u64,
    /// The latest ids, oldest first.
    open: B,
    /// Full batches, newest first.
    closed: B,
}

/// The serialized form of [`OldIds`], not validated yet. Like that of the dedup window, it never
/// gains a field.
#[derive(Deserialize)]
struct SerializedOldIds(u64, u64, Blob, Blob);

/// Skips a [`SerializedOldIds`] at the front of `bytes`. None if it is truncated.
pub(super) fn skip(bytes: &mut &[u8]) -> Option<()> {
    codec::take_varint(bytes)?;
    codec::take_varint(bytes)?;
    codec::take_prefixed(bytes)?;
    codec::take_prefixed(bytes).map(drop)
}

impl Serialize for OldIds {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (
            self.last_reading,
            self.age,
            Raw(&self.open),
            Raw(&self.closed),
        )
            .serialize(to)
    }
}

impl TryFrom<SerializedOldIds> for OldIds {
    type Error = &'static str;

    /// Accepts data from a peer if it has only complete ids and batches.
    fn try_from(
        SerializedOldIds(last_reading, age, open, closed): SerializedOldIds,
    ) -> Result<Self, &'static str> {
        if open.len() % ID != 0 || open.len() >= BATCH * ID || closed.len() % BATCH_BYTES != 0 {
            return Err("an old id is truncated");
        }
        Ok(Self {
            last_reading,
            age,
            open: open.to_vec(),
            closed: closed.to_vec(),
        })
    }
}

/// The highest bit of a stored id flags that its call failed.
const FAILED: u64 = 1 << 63;

/// The 63-bit fingerprint that is stored of an id. Client ids are hashes. Even at an actor with the
/// most ids, only one new call in 10^14 collides with another by chance.
fn fingerprint(id: RequestId) -> u64 {
    (id.0 ^ id.0 >> 64) as u64 & !FAILED
}

/// Searches a closed batch for a fingerprint, and returns it as stored, with its failure flag.
fn find(batch: &[u8], wanted: u64) -> Option<u64> {
    let (first, second) = batch.split_at(batch.len() / 2);
    let (first, second) = (first.as_chunks::<4>().0, second.as_chunks::<4>().0);
    let is_it = |half: &[u8; 4]| u32::from_le_bytes(*half) == wanted as u32;
    // No early exit, since there is usually no match.
    if !first.iter().fold(false, |found, half| found | is_it(half)) {
        return None;
    }
    let halves = first.iter().zip(second).filter(|(first, _)| is_it(first));
    let mut fingerprints = halves.map(|(first, second)| {
        u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*second)) << 32
    });
    fingerprints.find(|fingerprint| fingerprint & !FAILED == wanted)
}

impl<'a> OldIds<&'a [u8]> {
    /// Borrows the fields of a [`SerializedOldIds`].
    pub(super) fn borrowed(
        (last_reading, age, open, closed): (u64, u64, &'a [u8], &'a [u8]),
    ) -> Self {
        Self {
            last_reading,
            age,
            open,
            closed,
        }
    }
}

impl<B: Deref<Target = [u8]>> OldIds<B> {
    /// Whether the call with this id failed. None if the id is not stored.
    pub(super) fn has_failed(&self, id: RequestId) -> Option<bool> {
        let wanted = fingerprint(id);
        let mut open = self.open().map(|id| u64::from_le_bytes(*id));
        let in_open = open.find(|fingerprint| fingerprint & !FAILED == wanted);
        let mut batches = self.batches().map(|(_, ids)| ids);
        let found = in_open.or_else(|| batches.find_map(|ids| find(ids, wanted)));
        found.map(|fingerprint| fingerprint & FAILED != 0)
    }

    fn open(&self) -> impl Iterator<Item = &[u8; ID]> {
        self.open.as_chunks().0.iter()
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
    /// Whether this id is stored, and has used up half of its time or of its places at `now`.
    pub(super) fn is_aging(&self, id: RequestId, now: u64) -> bool {
        let idle_ms = match self.last_reading {
            0 => 0,
            last_reading => now.saturating_sub(last_reading),
        };
        let is_aged = |closed: u64| self.age.saturating_sub(closed) + idle_ms > REMEMBERED_MS / 2;
        if self.is_open(id) {
            return is_aged(self.age);
        }
        let mut batches = self.batches().enumerate();
        let found = batches.find(|(_, (_, ids))| find(ids, fingerprint(id)).is_some());
        found.is_some_and(|(newer, (closed, _))| {
            newer * BATCH > REMEMBERED_IDS / 2 || is_aged(closed)
        })
    }

    /// Whether this id is among the latest, which no batch has yet.
    pub(super) fn is_open(&self, id: RequestId) -> bool {
        self.open()
            .any(|open| u64::from_le_bytes(*open) & !FAILED == fingerprint(id))
    }

    /// Adds an id as the latest one.
    pub(super) fn push(&mut self, id: RequestId, has_failed: bool) {
        let failed = if has_failed { FAILED } else { 0 };
        self.open.extend((fingerprint(id) | failed).to_le_bytes());
        if self.open.len() == BATCH * ID {
            let mut batch = self.age.to_le_bytes().to_vec();
            for half in [0..ID / 2, ID / 2..ID] {
                batch.extend(self.open().flat_map(|id| &id[half.clone()]));
            }
            self.closed.splice(0..0, batch);
            self.open.clear();
            if self.closed.len() > BATCHES_MAX * BATCH_BYTES {
                let kept = BATCHES_MAX - BATCHES_MAX / SHARE;
                self.closed.truncate(kept * BATCH_BYTES);
            }
        }
    }

    /// Advances the clock to `now`, in milliseconds, and evicts ids that are older than
    /// [`REMEMBERED_MS`].
    pub(super) fn advance_clock(&mut self, now: u64) {
        if (1..=REMEMBERED_MS).contains(&self.last_reading.saturating_sub(now)) {
            // Another node's clock was ahead. Time resumes when this clock catches up.
            return;
        }
        let passed = match self.last_reading {
            0 => 0,
            last_reading => now.saturating_sub(last_reading),
        };
        self.last_reading = now;
        self.age = self.age.saturating_add(passed);
        if passed > REMEMBERED_MS {
            // All ids were added before the previous clock reading.
            (self.open, self.closed) = Default::default();
        }
        let is_over = |(closed, _): &(u64, &[u8])| self.age.saturating_sub(*closed) > REMEMBERED_MS;
        let over = self.batches().rev().take_while(is_over).count();
        let count = self.closed.len() / BATCH_BYTES;
        if over * SHARE >= count {
            self.closed.truncate((count - over) * BATCH_BYTES);
        }
        if self.is_empty() {
            // The clock is not advanced while there are no ids. Reset it, so that the next ids do
            // not seem as old as the last ones.
            *self = Self::default();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.closed.is_empty()
    }

    /// How many bytes the ids have.
    pub(super) fn weight(&self) -> usize {
        self.open.len() + self.closed.len()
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

    /// An actor that gets an id every `pause` milliseconds.
    fn called(ids: usize, pause: u64) -> OldIds {
        let mut old = <OldIds>::default();
        for n in 0..ids {
            old.advance_clock(BEGIN + n as u64 * pause);
            old.push(id(n), n % 3 == 0);
        }
        old
    }

    #[test]
    fn fifty_calls_a_second_are_remembered_for_the_whole_time() {
        let (count, pause) = (4 * REMEMBERED_IDS, 20);
        let old = called(count, pause);
        let in_time = usize::try_from(REMEMBERED_MS / pause).unwrap();
        for n in (count - in_time..count).step_by(101) {
            assert_eq!(old.has_failed(id(n)), Some(n % 3 == 0), "{n}");
        }
        assert_eq!(old.has_failed(id(0)), None);
    }

    #[test]
    fn however_many_come_the_memory_has_a_bound() {
        let most = BATCHES_MAX * BATCH_BYTES + BATCH * ID;
        assert!(most < 144 * 1024, "{most}");
        let mut old = <OldIds>::default();
        for n in 0..3 * REMEMBERED_IDS {
            old.push(id(n), false);
            assert!(old.weight() <= most);
            let oldest = (n + 1).saturating_sub(REMEMBERED_IDS);
            assert!(n % 997 > 0 || old.has_failed(id(oldest)).is_some());
        }
    }

    #[test]
    fn an_idle_actor_keeps_nothing() {
        for count in [1, 10 * BATCH] {
            let mut old = called(count, 1);
            let end = BEGIN + count as u64;
            old.advance_clock(end + REMEMBERED_MS - 1);
            assert!(old.has_failed(id(count - 1)).is_some());
            let mut moved = old.clone();
            moved.advance_clock(end + 2 * REMEMBERED_MS);
            assert!(moved.is_empty());
        }
    }

    #[test]
    fn ids_that_come_after_a_long_silence_are_as_new_as_any() {
        let mut old = called(3, 1);
        old.advance_clock(BEGIN + 2 * REMEMBERED_MS);
        assert!(old.is_empty());
        // The clock has not been advanced since.
        old.push(id(7), false);
        old.advance_clock(BEGIN + 5 * REMEMBERED_MS);
        assert!(old.has_failed(id(7)).is_some());
    }

    #[test]
    fn a_clock_that_was_wrong_for_once_has_no_effect_on_later_ids() {
        const CENTURY: u64 = 100 * 365 * 24 * 60 * 60 * 1_000;
        let mut old = called(3 * BATCH, 1);
        // The actor moves to a node whose clock is a century ahead, and back.
        old.advance_clock(BEGIN + CENTURY);
        assert!(old.is_empty());
        old.push(id(7), false);
        old.advance_clock(BEGIN + 1_000);
        assert!(old.has_failed(id(7)).is_some());
        old.advance_clock(BEGIN + REMEMBERED_MS);
        assert!(old.has_failed(id(7)).is_some());
        old.advance_clock(BEGIN + 3 * REMEMBERED_MS);
        assert!(old.is_empty());
    }

    #[test]
    fn truncated_ids_from_a_peer_are_refused() {
        let old = called(2 * BATCH + 3, 1);
        let read = |old: &OldIds| {
            let written = postcard::to_vec(old).expect("it is written");
            postcard::from_bytes::<OldIds>(&written)
        };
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
                old.advance_clock(now - behind);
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
