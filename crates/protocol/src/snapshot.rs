//! The snapshot format: what the keepers store of an actor, namely its state, its timers, its
//! send state, its jobs, its history, its attempts, its tables, its dead letters, its later
//! replies and its dedup window.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::attempts::{AttemptLog, Evidence, MessageId};
use super::blob::{self, Blob, Raw, VALUE_BYTES_MAX};
use super::codec::{self, UnknownFields, is_default};
use super::dead_letters::{DeadLetters, StoredDeadLetter};
use super::dedup::{self, DEDUP_BYTES_MAX, DedupWindow};
use super::defect::Planted;
use super::history::{HistoryQuery, HistorySlice, StoredHistory};
use super::jobs::{JobTable, StoredJob};
use super::later_replies::{LaterTable, StoredLater};
use super::sends::SendState;
use super::tables::StoredTable;
use super::timer::StoredTimer;
use super::types::RequestId;
use crate::limit::LimitError;

/// The size limit of a backup: a state, the calls of its timers, a long reply, and the short
/// replies and ids of the dedup window. It is below the transport's frame limit.
pub const BACKUP_BYTES_MAX: usize = 3 * VALUE_BYTES_MAX + 3 * DEDUP_BYTES_MAX;

/// No MessagePack value begins with this byte. Before a state or an event, it marks that a schema
/// version follows, in four bytes. Without it, the version is 0.
pub const VERSIONED: u8 = 0xc1;

/// What the keepers store of an actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// The state. This must be the first field, for [`is_tombstone`] and [`due`].
    pub content: SnapshotContent<Blob>,
    /// The dedup window: the latest requests that the state includes, with their replies. Most of a
    /// large window stays unchanged, and a patch omits the common suffix.
    pub dedup: DedupWindow,
    /// The named timers, the next one first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub named_timers: Vec<StoredTimer>,
    /// The sends of the actor, and its high-water marks. They outlive the state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub send_state: Option<Box<SendState>>,
    /// The jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub jobs: JobTable,
    /// The history.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: Option<Box<StoredHistory>>,
    /// The attempts that have not ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attempts: AttemptLog,
    /// The tables that have rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tables: Vec<StoredTable>,
    /// The work that has failed. The dead letters of sends may outlive the state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dead_letters: DeadLetters,
    /// The replies that handlers have deferred. A given one may outlive the state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub later_replies: LaterTable,
    /// Unknown fields of later releases. They belong to the state, and are deleted with it.
    #[serde(default)]
    pub later: UnknownFields,
}

/// The state of an actor, as the layer above serializes it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum SnapshotContent<B> {
    /// No call has succeeded since the actor was created or deleted.
    #[default]
    Nothing,
    /// The state.
    State(B),
    /// The unnamed timer, and the state.
    Timed(StoredTimer, B),
}

impl<B> SnapshotContent<B> {
    /// The state, if there is one.
    pub fn state(&self) -> Option<&B> {
        match self {
            Self::Nothing => None,
            Self::State(state) | Self::Timed(_, state) => Some(state),
        }
    }
}

/// Whether a serialized [`Snapshot`] has no state, so that the next call creates the actor anew.
pub fn is_stateless(snapshot: &[u8]) -> bool {
    snapshot.first().is_none_or(|variant| *variant == 0)
}

/// Whether a serialized [`Snapshot`] is a tombstone: no state, sends, high-water marks or dead
/// letters.
pub fn is_tombstone(snapshot: &[u8]) -> bool {
    is_stateless(snapshot) && !has_sends_or_marks(snapshot) && dead_letter_count(snapshot) == 0
}

/// Whether a serialized [`Snapshot`] has a state, and besides that only a dedup window.
#[inline]
pub fn has_only_state(snapshot: &[u8]) -> bool {
    let [1, remaining @ ..] = snapshot else {
        return false;
    };
    let mut remaining = remaining;
    let skipped = codec::take_prefixed(&mut remaining).and_then(|_| dedup::skip(&mut remaining));
    skipped.is_some() && remaining.is_empty()
}

/// Whether the send state in a serialized [`Snapshot`] has sends or high-water marks.
#[inline]
pub fn has_sends_or_marks(snapshot: &[u8]) -> bool {
    peek_sends_and_jobs(snapshot).is_some_and(|(is_pending, _)| is_pending)
}

/// Whether an import has paused the actor of a serialized [`Snapshot`].
pub fn is_paused(snapshot: &[u8]) -> bool {
    let peek = || {
        let mut send_state = split_at_jobs(snapshot)?.0?;
        (0..2).try_for_each(|_| skip_list(&mut send_state))?;
        (0..3).try_for_each(|_| codec::take_varint(&mut send_state).map(drop))?;
        send_state.first()
    };
    peek() == Some(&1)
}

/// How many jobs a serialized [`Snapshot`] has.
pub fn job_count(snapshot: &[u8]) -> u64 {
    peek_sends_and_jobs(snapshot).map_or(0, |(_, jobs)| jobs)
}

/// How many dead letters a serialized [`Snapshot`] has.
pub fn dead_letter_count(snapshot: &[u8]) -> u64 {
    let peek = || codec::take_varint(&mut from_dead_letters(snapshot)?);
    peek().unwrap_or(0)
}

/// The serialized dead letters, and the fields after them. None if the snapshot ends before.
fn from_dead_letters(snapshot: &[u8]) -> Option<&[u8]> {
    let (_, mut remaining) = split_at_jobs(snapshot)?;
    skip_list(&mut remaining)?;
    take_option(&mut remaining)?;
    for _ in 0..codec::take_varint(&mut remaining)? {
        codec::take::<(MessageId, Evidence, u64)>(&mut remaining).ok()?;
    }
    skip_list(&mut remaining)?;
    Some(remaining)
}

/// Whether a serialized [`Snapshot`] has sends, high-water marks or jobs, which make progress
/// without a call.
#[inline]
pub fn needs_wake_ups(snapshot: &[u8]) -> bool {
    peek_sends_and_jobs(snapshot).is_some_and(|(is_pending, jobs)| is_pending || jobs > 0)
}

#[inline]
fn peek_sends_and_jobs(snapshot: &[u8]) -> Option<(bool, u64)> {
    let (send_state, mut remaining) = split_at_jobs(snapshot)?;
    let is_pending = send_state.is_some_and(|it| !it.starts_with(&[0, 0]));
    Some((is_pending, codec::take_varint(&mut remaining).unwrap_or(0)))
}

/// Answers a query about the history in a serialized [`Snapshot`], without copying the state. None
/// if the history is corrupt.
pub fn read_history(snapshot: &[u8], query: HistoryQuery) -> Option<HistorySlice> {
    let find = || {
        let (send_state, mut remaining) = split_at_jobs(snapshot)?;
        skip_list(&mut remaining)?;
        Some((send_state, take_option(&mut remaining)??))
    };
    let Some((send_state, history)) = find() else {
        return Some(HistorySlice::default());
    };
    let outbox = || {
        let send_state = send_state.and_then(|it| codec::read::<SendState>(it).ok());
        send_state.unwrap_or_default().outbox
    };
    let history: StoredHistory = codec::read(history).ok()?;
    Some(history.answer(query, outbox, Planted::NONE))
}

/// The serialized send state, and the fields after it. None if the snapshot ends before.
#[inline]
fn split_at_jobs(snapshot: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
    let [.., mut remaining] = split_at_window(snapshot)?;
    skip_list(&mut remaining)?;
    Some((take_option(&mut remaining)?, remaining))
}

/// The bytes before the dedup window of a serialized [`Snapshot`], the window, and the bytes after
/// it. None if they are no snapshot.
#[inline]
pub(crate) fn split_at_window(snapshot: &[u8]) -> Option<[&[u8]; 3]> {
    // The index of the variant is also the number of its fields.
    let (fields, mut remaining) = snapshot.split_first().filter(|it| *it.0 <= 2)?;
    for _ in 0..*fields {
        codec::take_prefixed(&mut remaining)?;
    }
    let (before, tail) = snapshot.split_at(snapshot.len() - remaining.len());
    dedup::skip(&mut remaining)?;
    Some([before, &tail[..tail.len() - remaining.len()], remaining])
}

/// The offset of the dedup window in a serialized [`Snapshot`], and the range of its entries.
pub(crate) fn locate_entries(snapshot: &[u8]) -> Option<(usize, Range<usize>)> {
    let [before, mut window, after] = split_at_window(snapshot)?;
    let entries = codec::take_prefixed(&mut window)?;
    let end = snapshot.len() - after.len() - window.len();
    Some((before.len(), end - entries.len()..end))
}

/// All stored replies in a serialized [`Snapshot`], also the old ones. Each comes with the id from
/// its client, or else from its node. A stub shows none.
pub fn replies(snapshot: &[u8]) -> impl Iterator<Item = (RequestId, &[u8])> {
    let (_, entries) = locate_entries(snapshot).unwrap_or_default();
    dedup::replies(&snapshot[entries])
}

/// The later replies in a serialized [`Snapshot`].
pub(crate) fn later_replies(snapshot: &[u8]) -> LaterTable {
    let peek = || {
        let mut remaining = from_dead_letters(snapshot)?;
        skip_list(&mut remaining)?;
        codec::take::<LaterTable>(&mut remaining).ok()
    };
    peek().unwrap_or_default()
}

/// The ids of the later replies in a serialized [`Snapshot`] that are given.
pub fn given_replies(snapshot: &[u8]) -> impl Iterator<Item = RequestId> {
    let replies = later_replies(snapshot).0.into_iter();
    replies.filter_map(|reply| reply.is_given.then(|| reply.main_id()))
}

/// Skips a list of structs.
#[inline]
fn skip_list(bytes: &mut &[u8]) -> Option<()> {
    (0..codec::take_varint(bytes)?).try_for_each(|_| codec::take_prefixed(bytes).map(drop))
}

/// Takes an optional struct off the front of `bytes`.
#[inline]
fn take_option<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match bytes.split_off_first()? {
        1 => codec::take_prefixed(bytes).map(Some),
        _ => Some(None),
    }
}

/// The state in a serialized [`Snapshot`].
pub fn state(snapshot: &[u8]) -> Option<&[u8]> {
    let (variant, mut remaining) = snapshot.split_first()?;
    match variant {
        1 => codec::take_prefixed(&mut remaining),
        2 => codec::take_prefixed(&mut remaining)
            .and_then(|_timer| codec::take_prefixed(&mut remaining)),
        _ => None,
    }
}

/// The schema version of the state in a serialized [`Snapshot`]. 0 if there is no state.
pub fn schema_version(snapshot: &[u8]) -> u32 {
    let version = state(snapshot).and_then(|it| it.strip_prefix(&[VERSIONED])?.first_chunk());
    version.map_or(0, |it| u32::from_le_bytes(*it))
}

/// The due time of the first timer in a serialized [`Snapshot`].
pub fn due(snapshot: &[u8]) -> Option<u64> {
    timer(snapshot).map(|(due, _)| due)
}

/// The due time and the requested delay of the first timer in a serialized [`Snapshot`].
#[inline]
pub fn timer(snapshot: &[u8]) -> Option<(u64, u64)> {
    let take = |bytes: &mut &[u8]| codec::read::<(u64, u64)>(codec::take_prefixed(bytes)?).ok();
    let (variant, mut remaining) = snapshot.split_first()?;
    let unnamed = match variant {
        1 => None,
        2 => Some(take(&mut remaining)?),
        _ => return None,
    };
    let named_timers = named_after(remaining).and_then(|mut named_timers| take(&mut named_timers));
    match (unnamed, named_timers) {
        (Some(one), Some(other)) => Some(Ord::min(one, other)),
        (one, other) => one.or(other),
    }
}

/// Skips a serialized state and dedup window. Returns the named timers, if there are any.
fn named_after(mut remaining: &[u8]) -> Option<&[u8]> {
    codec::take_prefixed(&mut remaining)?;
    dedup::skip(&mut remaining)?;
    (codec::take_varint(&mut remaining)? > 0).then_some(remaining)
}

/// A [`Snapshot`] that borrows its contents, for serialization.
#[derive(Debug, Serialize)]
pub struct SnapshotRef<'a> {
    /// As in [`Snapshot::content`].
    pub content: SnapshotContent<Raw<'a>>,
    /// As in [`Snapshot::dedup`].
    pub dedup: &'a DedupWindow,
    /// As in [`Snapshot::named_timers`].
    #[serde(skip_serializing_if = "is_default")]
    pub named_timers: &'a [&'a StoredTimer],
    /// As in [`Snapshot::send_state`].
    #[serde(skip_serializing_if = "is_default")]
    pub send_state: Option<&'a SendState>,
    /// As in [`Snapshot::jobs`].
    #[serde(skip_serializing_if = "is_default")]
    pub jobs: &'a [StoredJob],
    /// As in [`Snapshot::history`].
    #[serde(skip_serializing_if = "is_default")]
    pub history: Option<&'a StoredHistory>,
    /// As in [`Snapshot::attempts`].
    #[serde(skip_serializing_if = "is_default")]
    pub attempts: &'a [(MessageId, Evidence, u64)],
    /// As in [`Snapshot::tables`].
    #[serde(skip_serializing_if = "is_default")]
    pub tables: &'a [StoredTable],
    /// As in [`Snapshot::dead_letters`].
    #[serde(skip_serializing_if = "is_default")]
    pub dead_letters: &'a [StoredDeadLetter],
    /// As in [`Snapshot::later_replies`].
    #[serde(skip_serializing_if = "is_default")]
    pub later_replies: &'a [StoredLater],
    /// As in [`Snapshot::later`].
    #[serde(skip_serializing_if = "UnknownFields::is_empty")]
    pub later: &'a UnknownFields,
}

impl SnapshotRef<'_> {
    /// Serializes the snapshot, within [`BACKUP_BYTES_MAX`].
    pub fn encode(&self) -> Result<Blob, LimitError> {
        let of_state = self.content.state().map_or(0, |state| state.0.len());
        // The outbox of an actor with tables has their latest pages.
        let of_tables = match self.tables {
            [] => 0,
            tables => StoredTable::weight(tables) + self.send_state.map_or(0, SendState::weight),
        };
        blob::collect_about(
            of_state + of_tables + self.dedup.weight_with(0),
            BACKUP_BYTES_MAX,
            |to| {
                codec::write(self, to).expect("the codec supports all types of a snapshot");
                Ok(())
            },
        )
    }
}

impl Snapshot {
    /// Deserializes a snapshot.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        codec::read(bytes).map_err(|error| format!("it cannot be read: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::dedup::{DEDUP_WINDOW_LEN, Ids};
    use super::*;

    #[test]
    fn a_snapshot_has_a_limit() {
        let encode = |len| {
            let state = vec![7; len];
            let (content, dedup, later) = (
                SnapshotContent::State(Raw(&state)),
                &DedupWindow::default(),
                &UnknownFields::default(),
            );
            SnapshotRef {
                history: None,
                attempts: &[],
                tables: &[],
                dead_letters: &[],
                later_replies: &[],
                content,
                dedup,
                named_timers: &[],
                send_state: None,
                jobs: &[],
                later,
            }
            .encode()
        };
        assert!(matches!(
            encode(BACKUP_BYTES_MAX),
            Err(LimitError::TooLarge(_))
        ));
        assert!(encode(BACKUP_BYTES_MAX - 16).is_ok());
    }

    #[test]
    fn a_snapshot_survives_its_encoding() {
        let mut dedup = DedupWindow::default();
        let ids = Ids {
            once: Some(RequestId(7)),
            ..Ids::default()
        };
        dedup.remember(ids, b"reply", DEDUP_WINDOW_LEN);
        let (state, call) = (&b"state"[..], &b"call"[..]);
        let timer = StoredTimer::new(1 << 40, 7, call.into());
        for (content, is_empty, when) in [
            (SnapshotContent::Nothing, true, None),
            (SnapshotContent::State(Raw(state)), false, None),
            (
                SnapshotContent::Timed(timer, Raw(state)),
                false,
                Some(1 << 40),
            ),
        ] {
            let snapshot = SnapshotRef {
                history: None,
                attempts: &[],
                tables: &[],
                dead_letters: &[],
                later_replies: &[],
                content,
                dedup: &dedup,
                named_timers: &[],
                send_state: None,
                jobs: &[],
                later: &UnknownFields::default(),
            };
            let mut bytes = Vec::new();
            codec::write(&snapshot, &mut bytes).expect("it serializes");
            assert_eq!((is_tombstone(&bytes), due(&bytes)), (is_empty, when));
            assert_eq!(super::timer(&bytes), when.map(|due| (due, 7)));
            let read: Snapshot = codec::read(&bytes).expect("it is whole");
            assert_eq!(read.dedup, dedup);
            let read = read.content.state().map(|state| &**state);
            assert_eq!(read, (!is_empty).then_some(state));
        }
        assert_eq!((is_tombstone(&[]), due(&[]), due(&[2])), (true, None, None));
    }

    #[test]
    fn the_next_timer_is_found_behind_any_dedup_window() {
        let timer = |due| StoredTimer::new(due, due + 1, Blob::from(b"call"));
        let mut dedup = DedupWindow::default();
        for n in 0..300 {
            let state = Blob::from(vec![7; n as usize]);
            for (content, named_timers, next) in [
                (SnapshotContent::State(state.clone()), vec![], None),
                (
                    SnapshotContent::State(state.clone()),
                    vec![timer(500), timer(700)],
                    Some(500),
                ),
                (
                    SnapshotContent::Timed(timer(600), state.clone()),
                    vec![timer(500)],
                    Some(500),
                ),
                (
                    SnapshotContent::Timed(timer(400), state),
                    vec![timer(500)],
                    Some(400),
                ),
            ] {
                let snapshot = Snapshot {
                    history: None,
                    attempts: AttemptLog::default(),
                    tables: Vec::new(),
                    dead_letters: DeadLetters::default(),
                    later_replies: LaterTable::default(),
                    content,
                    dedup: dedup.clone(),
                    named_timers,
                    send_state: None,
                    jobs: JobTable::default(),
                    later: UnknownFields::default(),
                };
                let mut bytes = Vec::new();
                codec::write(&snapshot, &mut bytes).expect("it serializes");
                assert_eq!(super::timer(&bytes), next.map(|due| (due, due + 1)), "{n}");
            }
            let ids = Ids {
                once: (n % 2 == 0).then_some(RequestId(n << 64)),
                id: Some(RequestId(n)),
                ..Ids::default()
            };
            dedup.remember(ids, b"reply", 3);
            dedup.advance_clock(1 << 40);
        }
    }
}
