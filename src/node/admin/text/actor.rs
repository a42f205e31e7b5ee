//! The text of `actor show`.

use serde::Serialize;

use super::columns::{self, DEAD_LETTERS, JOBS, SENDS};
use super::format::{json, omitted};
use super::table::{Column, joined, section, table};
use super::units::{age, bytes, millis, relative, time_of};
use crate::inspect::{ActorPendingReply, ActorResidency, ActorTable, ActorTimer};
use crate::node::admin::commands::reply::{LatestEvent, WholeActor};
use crate::node::admin::words::quoted;

/// The text of a state or an event is cut after this many characters. JSON output has all.
const VALUE_CHARS_MAX: usize = 1000;

const TABLES: &[Column<ActorTable>] = &[
    ("NAME", |table| quoted(&table.name)),
    ("ROWS", |table| table.rows.to_string()),
    ("SIZE", |table| bytes(table.size_bytes)),
    ("JOURNAL", |table| bytes(table.journal_bytes)),
];

const TIMERS: &[Column<ActorTimer>] = &[
    ("NAME", |timer| quoted(&timer.name)),
    ("METHOD", |timer| timer.method.clone().unwrap_or_default()),
    ("DUE", |timer| relative(timer.due_ms)),
    ("EVERY", |timer| {
        timer.every_ms.map(millis).unwrap_or_default()
    }),
];

const PENDING_REPLIES: &[Column<ActorPendingReply>] = &[
    ("METHOD", |reply| reply.method.clone().unwrap_or_default()),
    ("DEADLINE", |reply| relative(reply.deadline_ms)),
];

const EVENTS: &[Column<LatestEvent>] = &[
    ("NUMBER", |event| event.number.to_string()),
    ("AGE", |event| age(time_of(event.time_ms))),
    ("EVENT", |event| abridged(&event.value)),
];

pub(super) fn text(whole: &WholeActor) -> Vec<String> {
    let actor = &whole.details;
    let owner = match (&actor.owner, actor.residency) {
        (Some(owner), _) => owner.as_str(),
        (None, ActorResidency::Offloaded) => "(none: offloaded)",
        (None, _) if actor.unanswered.is_empty() => "(none: passivated)",
        (None, _) => "(none has answered)",
    };
    let state_size = bytes(actor.state_bytes);
    let mut lines = vec![
        format!("actor:   {}", columns::actor(&actor.actor_type, &actor.key)),
        format!("owner:   {owner}"),
        format!("keepers: {}", joined(&actor.keepers)),
        format!("version: {}", actor.version),
        format!("size:    {} (state {state_size})", bytes(actor.size_bytes)),
        format!("queue:   {}", actor.queue),
    ];
    if let Some(handler) = &actor.running {
        let method = handler.method.as_deref().unwrap_or("a handler");
        lines.push(match handler.since_ms {
            Some(since_ms) => format!("running: {method}, for {}", age(time_of(since_ms))),
            None => format!("running: {method}, which holds its thread"),
        });
    }
    lines.push(match &whole.state_error {
        Some(error) => format!("state:   (not read: {error})"),
        None => format!("state:   {}", abridged(&whole.state)),
    });
    if let Some(error) = &whole.events_error {
        lines.push(format!("events:  (not read: {error})"));
    }
    lines.extend(section("tables", table(&actor.tables, TABLES)));
    lines.extend(section("timers", table(&actor.timers, TIMERS)));
    // The first column of these two would repeat the actor.
    lines.extend(section("jobs", table(&actor.jobs, &JOBS[1..])));
    lines.extend(section("sends", table(&actor.sends, &SENDS[1..])));
    lines.extend(omitted(actor.sends_omitted));
    lines.extend(section(
        "pending replies",
        table(&actor.pending_replies, PENDING_REPLIES),
    ));
    lines.extend(omitted(actor.pending_replies_omitted));
    lines.extend(section(
        "dead letters",
        table(&actor.dead_letters, DEAD_LETTERS),
    ));
    lines.extend(omitted(actor.dead_letters_omitted));
    lines.extend(section("latest events", table(&whole.events, EVENTS)));
    lines.extend(actor.unanswered.iter().map(ToString::to_string));
    lines
}

fn abridged(value: &impl Serialize) -> String {
    let mut text = json(value);
    if let Some((end, _)) = text.char_indices().nth(VALUE_CHARS_MAX) {
        text.replace_range(end.., "... (--json shows all)");
    }
    text
}
