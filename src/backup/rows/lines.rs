//! Turns an actor and its pages into lines of JSON: one for its state, each event and each live
//! row. Users' queries read them, so the field names must not change.
//!
//! A journal is replayed by the bytes of its keys, since no type is at hand. That keeps too many
//! rows if the type takes different bytes for one key, and never too few. So the stored number of
//! rows shows whether the result is exact.

use std::cmp::Ordering;
use std::collections::HashMap;

use rmpv::Value;
use serde::Serialize;

use crate::encoding::origin::ValueOrigin;
use crate::encoding::packed;
use crate::protocol::history::{HistoryPage, PageOrder};
use crate::protocol::types::Key;
use crate::saved::{Saved, SavedEvent, SavedHistory, SavedTable};
use crate::untyped::json;

/// Finds the record of a page.
pub(super) type PageSource<'a> = dyn FnMut(&Key) -> Result<Option<Saved>, String> + 'a;

/// Takes a line, without its newline.
pub(super) type LineSink<'a> = dyn FnMut(String) -> Result<(), String> + 'a;

/// Why the events of an actor, or the rows of a table, are not all there.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RowsError {
    #[error("a page is missing; restore the actor from an earlier point")]
    MissingPage,
    #[error(
        "only its type can tell which keys are equal; run 'type migrate TYPE', which removes its outdated rows"
    )]
    AmbiguousKeys,
    #[error("{0}")]
    Failed(String),
}

impl From<String> for RowsError {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

#[derive(Serialize)]
struct ValueLine<'a> {
    #[serde(rename = "type")]
    actor_type: &'a str,
    key: &'a str,
    #[serde(flatten)]
    kind: ValueKind<'a>,
    /// The schema version with which the value is stored.
    version: u32,
    value: Value,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum ValueKind<'a> {
    State,
    Event { number: u64, time_ms: u64 },
    Row { table_name: &'a str, row_key: Value },
}

/// The line of an actor's state.
pub(super) fn state(actor: &Saved) -> Result<String, String> {
    line(
        actor,
        ValueKind::State,
        actor.content.state_version,
        &actor.content.state,
    )
}

/// Writes the events in their order. Those around a missing page are written too.
pub(super) fn events(
    actor: &Saved,
    pages: &mut PageSource<'_>,
    sink: &mut LineSink<'_>,
) -> Result<(), RowsError> {
    let Some(history) = &actor.content.history else {
        return Ok(());
    };
    walk(actor, history, pages, &mut |event| {
        let (number, time_ms) = (event.position.number(), event.time_ms);
        sink(line(
            actor,
            ValueKind::Event { number, time_ms },
            event.version,
            &event.value,
        )?)
    })
}

/// Writes all live rows of a table in the order of their JSON keys, or none.
pub(super) fn rows(
    actor: &Saved,
    table: &SavedTable,
    pages: &mut PageSource<'_>,
    sink: &mut LineSink<'_>,
) -> Result<(), RowsError> {
    let mut live = HashMap::new();
    walk(actor, &table.journal, pages, &mut |event| {
        let items = packed::items(ValueOrigin::split(&event.value).1).unwrap_or_default();
        let unmarked = |key| ValueOrigin::Unmarked.marked_copy(key);
        match items[..] {
            [key, row] => live.insert(unmarked(key), (event.version, row.to_vec())),
            [key] => live.remove(&unmarked(key)),
            _ => return Err(format!("an entry of the table '{}' is invalid", table.name)),
        };
        Ok(())
    })?;
    if live.len() as u64 != table.rows {
        return Err(RowsError::AmbiguousKeys);
    }
    let mut rows = Vec::new();
    for (key, row) in live {
        rows.push((json::of_packed(&key)?, key, row));
    }
    rows.sort_by(|one, other| compare(&one.0, &other.0).then_with(|| one.1.cmp(&other.1)));
    for (row_key, _, (version, row)) in rows {
        let table_name = &table.name;
        sink(line(
            actor,
            ValueKind::Row {
                table_name,
                row_key,
            },
            version,
            &row,
        )?)?;
    }
    Ok(())
}

/// Passes on the entries of a history or of a journal above its floor, the oldest first.
fn walk(
    actor: &Saved,
    history: &SavedHistory,
    pages: &mut PageSource<'_>,
    each: &mut dyn FnMut(&SavedEvent) -> Result<(), String>,
) -> Result<(), RowsError> {
    let mut pass_on = |events: &[SavedEvent]| {
        let mut kept = events
            .iter()
            .filter(|event| event.position.number() > history.floor.number());
        kept.try_for_each(&mut *each)
    };
    let mut result = Ok(());
    for key in history.pages() {
        let events = match in_outbox(actor, &key) {
            Some(page) => Some(
                page.events()
                    .map(SavedEvent::of)
                    .collect::<Result<_, _>>()?,
            ),
            None => pages(&key)?.and_then(|page| Some(page.content.history?.events)),
        };
        match events {
            Some(events) => pass_on(&events)?,
            None => result = Err(RowsError::MissingPage),
        }
    }
    pass_on(&history.events)?;
    result
}

fn in_outbox(actor: &Saved, page: &Key) -> Option<HistoryPage> {
    let sends = actor.content.sends().iter();
    sends
        .filter(|send| send.key == page.name())
        .find_map(|send| match PageOrder::of_call(&send.call)? {
            PageOrder::Store(.., page) => Some(page),
            PageOrder::Delete(..) => None,
        })
}

fn line(actor: &Saved, kind: ValueKind<'_>, version: u32, value: &[u8]) -> Result<String, String> {
    let line = ValueLine {
        actor_type: &actor.actor_type,
        key: &actor.key,
        kind,
        version,
        value: json::of_packed(ValueOrigin::split(value).1)?,
    };
    json::line(&line).map_err(|error| error.to_string())
}

/// Integers come first, then texts, then arrays, and each in its natural order.
fn compare(one: &Value, other: &Value) -> Ordering {
    let rank = |value: &Value| {
        let integer = value
            .as_i64()
            .map(i128::from)
            .or(value.as_u64().map(i128::from));
        (
            integer.is_none(),
            !value.is_str(),
            !value.is_array(),
            integer,
        )
    };
    let order = rank(one)
        .cmp(&rank(other))
        .then_with(|| one.as_str().cmp(&other.as_str()));
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            let mut orders = one
                .iter()
                .zip(other)
                .map(|(one, other)| compare(one, other));
            orders
                .find(|order| order.is_ne())
                .unwrap_or(one.len().cmp(&other.len()))
        }
        _ => order,
    }
}
