//! The fields `history` and `tables` of an export line. As with `line.rs`, every later release must
//! read what this one writes.

use crate::saved::{SavedEvent, SavedHistory, SavedSegment, SavedTable};
use crate::{Position, Retention};
use rmpv::Value;
use serde::{Deserialize, Serialize};

use crate::untyped::json;

/// The field `history`. In the line of an archived page, it has the events of that page.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with after, retention and events"
)]
pub(super) struct ExportEvents {
    /// The position before the oldest event that is kept.
    after: Position,
    /// The limits `count`, `bytes` and `age_ms`. Each is null if there is none.
    retention: Retention,
    /// The archived pages, oldest first. `src/saved/history.rs` has their fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    segments: Vec<SavedSegment>,
    /// The events after those.
    #[serde(default)]
    events: Vec<ExportEvent>,
}

#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with id, time_ms and event"
)]
struct ExportEvent {
    /// The position, as an opaque text.
    id: Position,
    /// In milliseconds since 1970.
    time_ms: u64,
    /// The schema version of the event.
    #[serde(default, skip_serializing_if = "is_zero")]
    version: u32,
    event: Value,
}

/// An element of `tables`. A table without rows has none.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with name, rows, bytes and journal"
)]
pub(super) struct ExportTable {
    pub(super) name: String,
    /// The number of rows.
    rows: u64,
    /// Their size.
    bytes: u64,
    /// The edits. Each event is `[key, row]`, or `[key]` for a removal.
    journal: ExportEvents,
}

impl ExportTable {
    pub(super) fn of(table: SavedTable) -> Result<Self, String> {
        Ok(Self {
            name: table.name,
            rows: table.rows,
            bytes: table.bytes,
            journal: ExportEvents::of(table.journal)?,
        })
    }

    pub(super) fn into_saved(self) -> Result<SavedTable, String> {
        Ok(SavedTable {
            name: self.name,
            rows: self.rows,
            bytes: self.bytes,
            journal: *self.journal.into_saved()?,
            is_marked: false,
        })
    }
}

impl ExportEvents {
    pub(super) fn of(history: SavedHistory) -> Result<Self, String> {
        let event = |it: SavedEvent| {
            Ok(ExportEvent {
                id: it.position,
                time_ms: it.time_ms,
                version: it.version,
                event: json::of_packed(&it.value)?,
            })
        };
        let events = history.events.into_iter().map(event);
        Ok(Self {
            after: history.floor,
            retention: history.retention,
            segments: history.segments,
            events: events.collect::<Result<_, String>>()?,
        })
    }

    pub(super) fn into_saved(self) -> Result<Box<SavedHistory>, String> {
        let event = |it: ExportEvent| {
            Ok(SavedEvent {
                position: it.id,
                time_ms: it.time_ms,
                version: it.version,
                value: json::packed(it.event)?.into(),
            })
        };
        let events = self.events.into_iter().map(event);
        Ok(Box::new(SavedHistory {
            floor: self.after,
            retention: self.retention,
            segments: self.segments,
            events: events.collect::<Result<_, String>>()?,
        }))
    }
}

fn is_zero(version: &u32) -> bool {
    *version == 0
}
