//! The history in an actor's backup, and its edits. The record of a page has the same form, with
//! just that page.
//!
//! Rule: **Retention** (events).
//!
//! A *segment* is a run of archived pages, and retention drops whole segments. One is closed at a
//! sixteenth of any limit, so an actor keeps little more than its limits, and has few segments.
//! Without segments, retention drops single events.
//!
//! After a limit was lowered, the oldest segment may be larger. Only its pages know where their
//! events begin, so the actor reads them from the last one on, and *splits* them off into segments
//! of the right size. These keep the id, and so the keys of the pages. The split changes no page,
//! and ends when the remainder is small enough, or is dropped.
//!
//! This file touches no other state.

use std::mem::take;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::orders::{PageOrder, PageRun, SegmentId};
use super::page::{HistoryPage, Position, StoredEvent};
use super::retention::{Retention, SEGMENTS_PER_LIMIT};
use crate::blob::Blob;
use crate::codec::{UnknownFields, is_default};
use crate::defect::{Defect, Planted};
use crate::sends::QueuedSend;
use crate::types::Key;

/// The largest serialized event, in bytes: 256 KiB.
pub const EVENT_BYTES_MAX: usize = 256 * 1024;

/// From this size on, a page is full. Each version of an actor copies its recent pages. The record
/// of a page of small events fits into an allocation of 8 KiB.
pub const PAGE_BYTES: usize = 7_680;

/// The name of the timer that enforces the age limit, and splits segments. No handler can use it,
/// since it has a control character.
pub const EXPIRY_TIMER: &str = "\u{1}history";

/// With this many segments, the last one keeps growing. Only changes of the limits lead to that.
const SEGMENTS_MAX: usize = 64;

/// How many pages one step of a split reads.
const SPLIT_AT_ONCE: u64 = 8;

/// The most bytes that a serialized segment takes, or a page without its events.
const ENTRY_BYTES: usize = 96;

/// A run of archived pages.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Segment {
    /// Its id.
    pub id: SegmentId,
    /// The index of its first page.
    pub first_page: u64,
    /// The position of its last event.
    pub last: Position,
    /// The size of its pages.
    pub bytes: u64,
    /// The time of its first event.
    pub first_ms: u64,
    /// The latest time of its events.
    pub last_ms: u64,
    /// Whether it takes no further page, since it was imported.
    pub is_closed: bool,
}

/// The history of one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct StoredHistory {
    /// The position before the oldest event that is kept.
    pub floor: Position,
    /// The position of the latest event.
    pub end: Position,
    /// The limits, as of the latest append.
    pub retention: Retention,
    /// The archived events, oldest first.
    pub segments: Vec<Segment>,
    /// The events after those.
    pub recent: Vec<HistoryPage>,
    /// The tag of the first event, which each later one inherits. None if release 0.2.17 or an
    /// earlier one began the history.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tag: Option<u32>,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

/// The end and the size of an archived page.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PageEnd {
    pub(crate) last: Position,
    pub(crate) bytes: u64,
}

/// An event that a handler has emitted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewEvent {
    /// A random number.
    pub nonce: u64,
    /// The event, as the layer above serializes it.
    pub data: Blob,
}

/// What a request does to the history of its actor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryEdit {
    /// Appends these events, and applies these limits.
    Append(Vec<NewEvent>, Retention),
    /// Splits these pages off the oldest segment, and drops what the limits allow. They are those
    /// of [`StoredHistory::pages_to_split`] that have a record.
    Trim(Vec<HistoryPage>),
    /// Replaces the history. A deletion replaces it with an empty one.
    Replace(StoredHistory),
}

/// What an edit depends on.
#[derive(Clone, Copy, Debug)]
pub struct EditContext<'a> {
    /// The type name and the key of the actor.
    pub actor: (&'a str, &'a str),
    /// Whether the actor is persisted.
    pub is_on_disk: bool,
    /// The actor's unsettled sends.
    pub outbox: &'a [QueuedSend],
    /// The Unix time in milliseconds.
    pub now_ms: u64,
    /// [`PAGE_BYTES`], except in checks.
    pub page_bytes: usize,
    /// The planted defect.
    pub planted: Planted,
}

impl StoredHistory {
    /// The history in the record of this page.
    pub fn of_page(page: HistoryPage) -> Self {
        Self {
            floor: page.before,
            end: page.end(),
            retention: Retention::UNLIMITED,
            recent: vec![page],
            ..Self::default()
        }
    }

    /// Applies an edit. Returns the sends that must be committed in the same version.
    pub fn edit(&mut self, edit: HistoryEdit, cx: EditContext<'_>) -> Vec<QueuedSend> {
        match edit {
            HistoryEdit::Append(events, retention) => {
                self.retention = retention;
                self.append(events, cx);
                let mut sends = self.trim(cx);
                sends.append(&mut self.archive(cx, |_| {}));
                sends
            }
            HistoryEdit::Trim(pages) => {
                self.split(pages, cx);
                self.trim(cx)
            }
            HistoryEdit::Replace(next) => self.replace(next, cx),
        }
    }

    /// When the next events are too old. Recent ones expire late, and so in batches.
    pub fn expiry_ms(&self) -> Option<u64> {
        let age_ms = self.retention.age_ms?;
        let oldest_ms = match self.segments.first() {
            Some(segment) => segment.last_ms,
            None => first_ms(self.recent.first()?).saturating_add(age_ms / SEGMENTS_PER_LIMIT),
        };
        Some(oldest_ms.saturating_add(age_ms))
    }

    /// The keys of the pages for the next step of a split. Empty if none is needed.
    pub fn pages_to_split(&self) -> Vec<Key> {
        let oldest = self.oversized().into_iter();
        let keys = oldest.flat_map(|it| it.last_pages().map(|index| it.id.key(index)));
        keys.collect()
    }

    /// The oldest segment, if it is too large for the limits and can be split.
    pub fn oversized(&self) -> Option<&Segment> {
        let oldest = self.segments.first()?;
        let size = (
            oldest.last.number.saturating_sub(self.floor.number),
            oldest.bytes,
        );
        let limits = self.retention.of_segment();
        let can_split = oldest.first_page < oldest.last.page && self.segments.len() < SEGMENTS_MAX;
        (can_split && limits.drops(oldest.first_ms, size, oldest.last_ms)).then_some(oldest)
    }

    /// The size of all events, also of the archived ones.
    pub fn bytes(&self) -> u64 {
        let archived = self.segments.iter().map(|it| it.bytes);
        archived.fold(self.recent_bytes() as u64, u64::saturating_add)
    }

    /// How many bytes the history takes in a backup, at most.
    pub fn weight(&self) -> usize {
        let entries = 1 + self.segments.len() + self.recent.len();
        entries * ENTRY_BYTES + self.recent_bytes() + self.later.len()
    }

    /// The tag that all events have. An event of release 0.2.17 has inherited none.
    pub(super) fn shared_tag(&self) -> Option<u32> {
        self.tag.filter(|tag| *tag == self.end.tag())
    }

    fn recent_bytes(&self) -> usize {
        self.recent.iter().map(HistoryPage::bytes).sum()
    }

    /// Adds events to the recent ones.
    pub(crate) fn append(&mut self, events: Vec<NewEvent>, cx: EditContext<'_>) {
        let span_ms = self.retention.of_segment().age_ms.unwrap_or(u64::MAX);
        let is_young = |page: &&HistoryPage| cx.now_ms.saturating_sub(first_ms(page)) < span_ms;
        let open = self.recent.last().filter(is_young);
        let mut free = open.map_or(0, |page| cx.page_bytes.saturating_sub(page.bytes()));
        let (mut before, mut appended) = (self.end, Vec::with_capacity(events.len()));
        self.tag = self.shared_tag();
        for NewEvent { nonce, data } in events {
            if free == 0 {
                (self.end.page, free) = (self.end.page + 1, cx.page_bytes);
            }
            self.end.number += 1;
            self.end.nonce = match cx.planted.has(Defect::PositionReused) {
                true => 0,
                false => nonce,
            };
            match self.tag {
                Some(tag) => self.end.set_tag(tag),
                None => self.tag = (self.end.number == 1).then_some(self.end.tag()),
            }
            let event = StoredEvent {
                position: self.end,
                time_ms: cx.now_ms,
                data,
            };
            free = free.saturating_sub(event.bytes());
            appended.push(event);
        }
        for events in appended.chunk_by(|a, b| a.position.page == b.position.page) {
            let last = events[events.len() - 1].position;
            match self.recent.last_mut().filter(|it| it.index == last.page) {
                Some(open) => open.extend(events),
                None => self
                    .recent
                    .push(HistoryPage::new(last.page, before, events)),
            }
            before = last;
        }
    }

    fn split(&mut self, mut pages: Vec<HistoryPage>, cx: EditContext<'_>) {
        let Some(oldest) = self.oversized() else {
            return;
        };
        let (wanted, limits) = (oldest.last_pages(), self.retention.of_segment());
        pages.extend(oldest.id.unsettled(cx.outbox));
        pages.retain(|it| wanted.contains(&it.index));
        pages.sort_by_key(|it| it.index);
        pages.dedup_by_key(|it| it.index);
        while let Some(page) = pages.pop().filter(|_| self.oversized().is_some()) {
            let oldest = &mut self.segments[0];
            let mut tail = Segment {
                first_page: page.index,
                bytes: page.bytes() as u64,
                first_ms: first_ms(&page),
                last_ms: last_ms(&page),
                ..oldest.clone()
            };
            if cx.planted.has(Defect::SplitRenamesPages) {
                tail.id.nonce += 1;
            }
            oldest.bytes = oldest.bytes.saturating_sub(tail.bytes);
            (oldest.last, oldest.last_ms) = (page.before, oldest.last_ms.min(tail.first_ms));
            let takes_it = |next: &&mut Segment| {
                let events = next.last.number.saturating_sub(page.before.number);
                let size = (events, next.bytes.saturating_add(tail.bytes));
                next.id == tail.id && !limits.drops(tail.first_ms, size, next.last_ms)
            };
            match self.segments.get_mut(1).filter(takes_it) {
                Some(next) => {
                    (next.first_page, next.first_ms) = (tail.first_page, tail.first_ms);
                    next.bytes += tail.bytes;
                    next.last_ms = next.last_ms.max(tail.last_ms);
                }
                None => self.segments.insert(1, tail),
            }
        }
    }

    /// Drops what the limits allow.
    fn trim(&mut self, cx: EditContext<'_>) -> Vec<QueuedSend> {
        let mut bytes = self.bytes();
        let (retention, end) = (self.retention, self.end);
        let mut drops = |last: Position, time_ms, its_bytes: u64| {
            bytes = bytes.saturating_sub(its_bytes);
            let left = (end.number.saturating_sub(last.number), bytes);
            retention.drops(time_ms, left, cx.now_ms)
        };
        let mut sends = Vec::new();
        while let Some(oldest) = self.segments.first() {
            if !drops(oldest.last, oldest.last_ms, oldest.bytes) {
                return sends;
            }
            self.floor = oldest.last;
            sends.append(&mut oldest.deletions(0..u64::MAX, cx));
            self.segments.remove(0);
        }
        let events = self.recent.iter().flat_map(HistoryPage::headers);
        let dropped = events.take_while(|(at, time_ms, bytes)| drops(*at, *time_ms, *bytes as u64));
        if let Some((floor, ..)) = dropped.last() {
            self.drop_recent(floor);
        }
        sends
    }

    /// Drops the events up to this number, as far as no archived page has later ones too. `pages`
    /// are all archived pages, the oldest first.
    pub(crate) fn truncate<'a>(
        &mut self,
        number: u64,
        pages: impl Iterator<Item = &'a PageEnd>,
        cx: EditContext<'_>,
    ) -> Vec<QueuedSend> {
        let mut dropped = pages.take_while(|it| it.last.number <= number).peekable();
        let mut sends = Vec::new();
        while let Some(oldest) = self.segments.first_mut() {
            let (mut first_kept, mut bytes) = (oldest.first_page, oldest.bytes);
            while let Some(page) = dropped.next_if(|it| it.last.page <= oldest.last.page) {
                self.floor = page.last;
                first_kept = page.last.page + 1;
                bytes = bytes.saturating_sub(page.bytes);
            }
            if first_kept > oldest.first_page {
                sends.append(&mut oldest.deletions(0..first_kept, cx));
            }
            if first_kept <= oldest.last.page {
                (oldest.first_page, oldest.bytes) = (first_kept, bytes);
                return sends;
            }
            self.segments.remove(0);
        }
        let events = self.recent.iter().flat_map(HistoryPage::headers);
        if let Some((floor, ..)) = events.take_while(|it| it.0.number <= number).last() {
            self.drop_recent(floor);
        }
        sends
    }

    fn drop_recent(&mut self, floor: Position) {
        let kept = self.recent.iter().filter_map(|it| it.after(floor.number));
        (self.floor, self.recent) = (floor, kept.collect());
    }

    /// Moves the pages that take no further event to the outbox, once the recent events fill one.
    pub(crate) fn archive(
        &mut self,
        cx: EditContext<'_>,
        mut on_page: impl FnMut(PageEnd),
    ) -> Vec<QueuedSend> {
        if self.recent_bytes() < cx.page_bytes {
            return Vec::new();
        }
        let open = self.recent.pop_if(|it| it.bytes() < cx.page_bytes);
        let closed = std::mem::replace(&mut self.recent, Vec::from_iter(open));
        let store = |page: HistoryPage| {
            let (last, bytes) = (page.end(), page.bytes() as u64);
            on_page(PageEnd { last, bytes });
            let key = self.add_to_segment(&page, last, cx).key(page.index);
            PageOrder::Store(cx.actor.0.into(), cx.actor.1.into(), page).send_to(key)
        };
        closed.into_iter().map(store).collect()
    }

    fn add_to_segment(
        &mut self,
        page: &HistoryPage,
        last: Position,
        cx: EditContext<'_>,
    ) -> SegmentId {
        let count = self.segments.len();
        let last_ms = last_ms(page);
        let before = count.checked_sub(2).map(|at| self.segments[at].last);
        let (before, limits) = (before.unwrap_or(self.floor), self.retention.of_segment());
        let takes_it = |it: &&mut Segment| {
            let events = last.number.saturating_sub(before.number);
            let size = (events, it.bytes.saturating_add(page.bytes() as u64));
            let is_full = limits.drops(it.first_ms, size, last_ms) && count < SEGMENTS_MAX;
            !is_full && !it.is_closed && it.id.is_on_disk == cx.is_on_disk
        };
        if let Some(open) = self.segments.last_mut().filter(takes_it) {
            open.bytes += page.bytes() as u64;
            (open.last, open.last_ms) = (last, open.last_ms.max(last_ms));
            return open.id;
        }
        // The append that archives this page has drawn the nonce of the latest event. So the id is
        // new, even if a version that was taken back has archived the same page.
        let id = SegmentId {
            nonce: self.end.nonce.wrapping_add(page.index),
            is_on_disk: cx.is_on_disk,
        };
        self.segments.push(Segment {
            id,
            first_page: page.index,
            last,
            bytes: page.bytes() as u64,
            first_ms: first_ms(page),
            last_ms,
            is_closed: false,
        });
        id
    }

    /// Deletes the pages that `next` does not have.
    fn replace(&mut self, next: Self, cx: EditContext<'_>) -> Vec<QueuedSend> {
        let replaced = take(&mut self.segments);
        *self = next;
        let delete = |old: &Segment| {
            let kept = self.segments.iter().map(Segment::pages);
            let around = old.id.around(kept);
            around.map(|range| old.deletions(range, cx)).concat()
        };
        replaced.iter().flat_map(delete).collect()
    }
}

impl Segment {
    /// Its id, and the indexes of its pages.
    pub fn pages(&self) -> PageRun {
        (self.id, self.first_page..self.last.page + 1)
    }

    /// The pages for the next step of a split. The first page stays.
    fn last_pages(&self) -> Range<u64> {
        let end = self.last.page + 1;
        end.saturating_sub(SPLIT_AT_ONCE).max(self.first_page + 1)..end
    }

    /// The sends that delete its pages in this range. A page that is still in the outbox gets its
    /// deletion from the actor itself, since only the sends of one pair keep their order.
    fn deletions(&self, range: Range<u64>, cx: EditContext<'_>) -> Vec<QueuedSend> {
        let is_ordered = !cx.planted.has(Defect::DeletionOvertakes);
        let unsettled = self.id.unsettled(cx.outbox).filter(|_| is_ordered);
        let pages = range.start.max(self.first_page)..range.end.min(self.last.page + 1);
        self.id.deletions(pages, unsettled.map(|it| it.index))
    }
}

fn last_ms(page: &HistoryPage) -> u64 {
    page.headers().map(|it| it.1).max().unwrap_or_default()
}

fn first_ms(page: &HistoryPage) -> u64 {
    page.headers().next().map_or(0, |it| it.1)
}
