//! What a record answers to a reader of its history. The record may be an actor's or a page's. A
//! query changes nothing, and travels as a committed read.

use serde::{Deserialize, Serialize};

use super::orders::SegmentId;
use super::page::{HistoryPage, Position};
use super::stored::StoredHistory;
use crate::codec::is_default;
use crate::defect::{Defect, Planted};
use crate::sends::QueuedSend;

/// A reply ends with the page that brings it to this size.
const SLICE_BYTES: usize = 256 * 1024;

/// Which events a reader wants.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// The events after this number.
    After(u64),
    /// The page that has the event with this number.
    PageOf(u64),
    /// The recent pages.
    Recent,
}

/// The reply to a [`HistoryQuery`]. The default is that of a record without a history.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct HistorySlice {
    /// The position before the oldest event that is kept.
    pub floor: Position,
    /// The position of the latest event.
    pub end: Position,
    /// Consecutive events from the first wanted one, if the record has that.
    pub pages: Vec<HistoryPage>,
    /// Where the first wanted event is, if it is archived.
    pub archived: Option<ArchivedRun>,
    /// The tag that all events of the history have, if there is one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tag: Option<u32>,
}

/// Consecutive pages of one segment that have left the outbox.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ArchivedRun {
    /// The segment.
    pub id: SegmentId,
    /// The index of its first page.
    pub first_page: u64,
    /// The position of the last event of the run.
    pub last: Position,
}

impl HistorySlice {
    /// Whether the position is of another history, such as that of a deleted actor with this key.
    pub fn is_foreign(&self, position: Position) -> bool {
        position != Position::START && self.tag.is_some_and(|tag| tag != position.tag())
    }
}

impl StoredHistory {
    /// Answers a query. `outbox` returns the unsettled sends of the same record.
    pub fn answer<O: AsRef<[QueuedSend]>>(
        &self,
        query: HistoryQuery,
        outbox: impl FnOnce() -> O,
        planted: Planted,
    ) -> HistorySlice {
        let mut slice = HistorySlice {
            floor: self.floor,
            end: self.end,
            tag: self.shared_tag(),
            ..HistorySlice::default()
        };
        let after = match query {
            HistoryQuery::After(number) => number,
            HistoryQuery::PageOf(number) => number.saturating_sub(1),
            HistoryQuery::Recent => {
                slice.pages.clone_from(&self.recent);
                return slice;
            }
        };
        if after < self.floor.number {
            return slice;
        }
        let mut held = Vec::new();
        if let Some(segment) = self.segments.iter().find(|it| it.last.number > after) {
            let outbox = outbox();
            let unsettled = segment.id.unsettled(outbox.as_ref());
            let unsettled = unsettled.filter(|_| !planted.has(Defect::OutboxUnread));
            held.extend(unsettled.filter(|it| it.end().number > after));
            slice.archived = Some(ArchivedRun {
                id: segment.id,
                first_page: segment.first_page,
                last: held.first().map_or(segment.last, |it| it.before),
            });
        }
        let (mut next, mut bytes) = (after, 0);
        for page in held.iter().chain(&self.recent) {
            if page.before.number > next || bytes >= SLICE_BYTES {
                break;
            }
            let Some(wanted) = page.after(next) else {
                continue;
            };
            if let HistoryQuery::PageOf(_) = query {
                slice.pages.push(page.clone());
                break;
            }
            (next, bytes) = (wanted.end().number, bytes + wanted.bytes());
            slice.pages.push(wanted);
        }
        slice
    }
}
