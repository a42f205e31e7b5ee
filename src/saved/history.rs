//! The exported form of a history. An actor has its recent events and its segments, and each
//! archived page is exported as an actor of its own.

use serde::{Deserialize, Serialize};

use crate::encoding;
use crate::protocol::blob::Blob;
use crate::protocol::history::{
    EVENT_BYTES_MAX, HistoryPage, PAGE_BYTES, Position, Retention, Segment, SegmentId, StoredEvent,
    StoredHistory,
};
use crate::protocol::types::Key;

/// The history of an exported actor or page.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedHistory {
    /// The position before the oldest event that is kept.
    pub floor: Position,
    /// The limits.
    pub retention: Retention,
    /// The archived events, oldest first.
    pub segments: Vec<SavedSegment>,
    /// The events after those.
    pub events: Vec<SavedEvent>,
}

/// A run of archived pages. The field names are those of an export line, and must not change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedSegment {
    /// The beginning of its pages' keys: 16 hexadecimal digits.
    id: String,
    /// The hash of the actor that its pages name, in the same form. None skips that check.
    #[serde(default)]
    actor: Option<String>,
    /// Whether its pages have the type `statekeeper.page`, and not `statekeeper.volatile_page`.
    on_disk: bool,
    /// The index of its first page. The key of a page is the `id`, a dot and the index.
    first_page: u64,
    /// The position of its last event.
    last: Position,
    /// The size of its events.
    bytes: u64,
    /// The time of its first event, in milliseconds since 1970.
    first_ms: u64,
    /// The time of its last event.
    last_ms: u64,
}

/// An event of a [`SavedHistory`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedEvent {
    /// Its position.
    pub position: Position,
    /// When it was emitted, in milliseconds since 1970.
    pub time_ms: u64,
    /// The [`EVENT_VERSION`](crate::History::EVENT_VERSION) of the release that emitted it.
    pub version: u32,
    /// The event, in MessagePack.
    pub value: Blob,
}

impl SavedHistory {
    pub(crate) fn of(history: &StoredHistory, actor: &Key) -> Result<Self, String> {
        let events = history.recent.iter().flat_map(HistoryPage::events);
        let segments = history.segments.chunk_by(|a, b| a.id == b.id);
        Ok(Self {
            floor: history.floor,
            retention: history.retention,
            segments: segments.map(|it| SavedSegment::of(it, actor)).collect(),
            events: events.map(SavedEvent::of).collect::<Result<_, String>>()?,
        })
    }

    /// The history for an import. An error is a text for the user.
    pub(crate) fn into_stored(self, actor: &Key) -> Result<StoredHistory, String> {
        let mut history = StoredHistory {
            floor: self.floor,
            end: self.floor,
            retention: self.retention,
            ..StoredHistory::default()
        };
        for segment in self.segments {
            let segment = segment.into_stored(history.end, actor)?;
            history.end = segment.last;
            history.segments.push(segment);
        }
        for saved in self
            .events
            .chunk_by(|a, b| a.position.page() == b.position.page())
        {
            let events: Vec<_> = saved
                .iter()
                .map(SavedEvent::stored)
                .collect::<Result<_, _>>()?;
            let (index, end) = (events[0].position.page(), history.end);
            let page = HistoryPage::new(index, end, &events);
            // Retention may have dropped the beginning of the first page.
            let is_next = index == end.page() + 1 || index == end.page() && end == history.floor;
            if !is_next || !page.events().eq(events) {
                return Err(format!(
                    "the events after {end} are not consecutive; keep each event, with its id"
                ));
            }
            history.end = page.end();
            history.recent.push(page);
        }
        // An export has no field for the tag. Only the events of a tagged history share their tags.
        let (end, tag) = (history.end, history.end.tag());
        let ends = history.segments.iter().map(|it| it.last);
        let mut others = ends
            .chain([self.floor])
            .chain(self.events.iter().map(|it| it.position))
            .filter(|it| ![Position::START, end].contains(it))
            .peekable();
        let is_shown = end.number() == 1 || others.peek().is_some();
        history.tag = (is_shown && others.all(|it| it.tag() == tag)).then_some(tag);
        Ok(history)
    }

    /// The segment and the index of each archived page.
    pub(crate) fn page_ids(&self) -> impl Iterator<Item = (SegmentId, u64)> {
        self.segments.iter().flat_map(|segment| {
            let id = SegmentId {
                nonce: u64::from_str_radix(&segment.id, 16).unwrap_or_default(),
                is_on_disk: segment.on_disk,
            };
            (segment.first_page..=segment.last.page()).map(move |index| (id, index))
        })
    }

    /// The keys of the archived pages.
    pub fn pages(&self) -> impl Iterator<Item = Key> {
        self.page_ids().map(|(segment, index)| segment.key(index))
    }

    /// The approximate size in bytes.
    pub(super) fn approx_bytes(&self) -> usize {
        let of_events = self.events.iter().map(|it| it.value.len() + 32);
        of_events.sum::<usize>() + 80 * (1 + self.segments.len())
    }
}

impl SavedSegment {
    /// Joins the parts of a split segment, since an export has each id only once.
    fn of(parts: &[Segment], actor: &Key) -> Self {
        let first = &parts[0];
        Self {
            actor: Some(hash_of(actor)),
            id: format!("{:016x}", first.id.nonce),
            on_disk: first.id.is_on_disk,
            first_page: first.first_page,
            last: parts[parts.len() - 1].last,
            bytes: parts.iter().fold(0, |sum, it| it.bytes.saturating_add(sum)),
            first_ms: first.first_ms,
            last_ms: parts.iter().fold(0, |latest, it| it.last_ms.max(latest)),
        }
    }

    /// The segment that follows this position. It is closed: the actor that the import replaces may
    /// be deleting later pages with its id.
    fn into_stored(self, before: Position, actor: &Key) -> Result<Segment, String> {
        // Two actors with one segment would delete each other's pages.
        if self.actor.is_some_and(|it| it != hash_of(actor)) {
            return Err("its archived pages belong to another actor; for a copy, remove `history` and `tables`; to rename an actor, rename it in the `state` of its pages too, and remove `actor` from its `segments`".to_owned());
        }
        let nonce = u64::from_str_radix(&self.id, 16)
            .ok()
            .filter(|_| self.id.len() == 16);
        let nonce = nonce.ok_or("the id of a segment must have 16 hexadecimal digits")?;
        let is_next = (before.page()..=before.page() + 1).contains(&self.first_page);
        if !is_next || self.first_page > self.last.page() || self.last.number() <= before.number() {
            return Err(format!("the segment {} does not follow {before}", self.id));
        }
        Ok(Segment {
            id: SegmentId {
                nonce,
                is_on_disk: self.on_disk,
            },
            first_page: self.first_page,
            last: self.last,
            bytes: self.bytes,
            first_ms: self.first_ms,
            last_ms: self.last_ms,
            is_closed: true,
        })
    }
}

impl SavedEvent {
    pub(crate) fn of(event: StoredEvent) -> Result<Self, String> {
        let (version, value) = encoding::split_state(&event.data)?;
        Ok(Self {
            position: event.position,
            time_ms: event.time_ms,
            version,
            value: event.data.slice(value),
        })
    }

    fn stored(&self) -> Result<StoredEvent, String> {
        let data =
            encoding::join_state(self.version, &self.value).map_err(|error| error.reason())?;
        // A conversion to JSON and back makes a 32-bit float longer.
        if data.len() > 2 * EVENT_BYTES_MAX - 2 * PAGE_BYTES {
            return Err(format!(
                "the event {} is longer than any event",
                self.position
            ));
        }
        Ok(StoredEvent {
            position: self.position,
            time_ms: self.time_ms,
            data,
        })
    }
}

fn hash_of(actor: &Key) -> String {
    format!("{:016x}", actor.hash())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    #[test]
    fn the_parts_of_a_split_segment_are_exported_as_one() {
        let segment = |nonce, first_page: u64| Segment {
            id: SegmentId {
                nonce,
                is_on_disk: true,
            },
            first_page,
            last: Position::START,
            bytes: 10,
            first_ms: first_page,
            last_ms: first_page + 4,
            is_closed: false,
        };
        let history = StoredHistory {
            segments: vec![segment(7, 1), segment(7, 6), segment(8, 11)],
            ..StoredHistory::default()
        };
        let saved = SavedHistory::of(&history, &Key::new(ActorKind(1), "a")).unwrap();
        let facts = |it: &SavedSegment| (it.first_page, it.bytes, it.first_ms, it.last_ms);
        let facts = Vec::from_iter(saved.segments.iter().map(facts));
        assert_eq!(facts, [(1, 20, 1, 10), (11, 10, 11, 15)]);
    }
}
