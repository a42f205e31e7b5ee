//! The command `actor show`. None of its reads waits in the actor's mailbox.

use std::time::{Duration, SystemTime};

use crate::Events;
use crate::admin::Answer;
use crate::inspect::{ActorDetails, ActorResidency, ActorTable, ActorTimer};
use rmpv::Value;
use serde::Serialize;
use tokio::time::timeout;

use super::columns::{self, DEAD_LETTERS, JOBS, SENDS};
use super::format::{ViewFormat, omitted, unanswered};
use super::table::{Column, joined, section, table};
use super::units::{age, bytes, millis, relative, time_of};
use crate::app::actor_type::{ActorAddress, TypeOperations};
use crate::app::language::render;
use crate::app::language::syntax::quoted;
use crate::http::json;

/// The timeout for the state and the events, which need a quorum. The rest is shown without them.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How many of the latest events are shown.
const EVENTS_SHOWN: usize = 10;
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

const EVENTS: &[Column<LatestEvent>] = &[
    ("NUMBER", |event| event.number.to_string()),
    ("AGE", |event| age(time_of(event.time_ms))),
    ("EVENT", |event| abridged(&event.value)),
];

/// The document of `actor show --json`.
#[derive(Serialize)]
struct WholeActor {
    #[serde(flatten)]
    details: ActorDetails,
    state: Option<Value>,
    state_error: Option<String>,
    events: Vec<LatestEvent>,
    events_error: Option<String>,
}

#[derive(Serialize)]
struct LatestEvent {
    number: u64,
    time_ms: u64,
    value: Value,
}

/// Shows an actor. `operations` is None if this program lacks its type.
pub(crate) async fn show(
    actor_type: &str,
    at: ActorAddress<'_>,
    operations: Option<&TypeOperations>,
    format: ViewFormat,
) -> Answer {
    let details = at.node.inspect().actor(actor_type, at.key).await;
    let details = details.map_err(|why| render::error(&why))?;
    if details.residency == ActorResidency::Absent {
        let mut error = render::no_actor(actor_type, at.key);
        if !details.unanswered.is_empty() {
            let absent = Vec::from_iter(details.unanswered.iter().map(unanswered)).join("; ");
            error += &format!(" on the nodes that answered; {}", render::one_line(&absent));
        }
        return Err(error);
    }
    let operations = operations.ok_or("this node lacks the type; ask a node that hosts it");
    let (state, events) = tokio::join!(
        in_time(async {
            let state = (operations?.committed_state)(at).await;
            state.map_err(|error| error.to_string())
        }),
        in_time(async { latest((operations?.events)(at)).await }),
    );
    let whole = WholeActor {
        details,
        state_error: state.as_ref().err().cloned(),
        state: state.unwrap_or_default(),
        events_error: events.as_ref().err().cloned(),
        events: events.unwrap_or_default(),
    };
    Ok(format.render(&whole, text))
}

async fn in_time<T>(read: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let late = |_| format!("no answer within {READ_TIMEOUT:?}; see 'cluster status'");
    timeout(READ_TIMEOUT, read).await.map_err(late)?
}

async fn latest(history: Events<Value>) -> Result<Vec<LatestEvent>, String> {
    let page = history.last(EVENTS_SHOWN).await;
    let mut events = Vec::new();
    for event in page.map_err(|error| error.to_string())?.events {
        let time = event.time.duration_since(SystemTime::UNIX_EPOCH);
        events.push(LatestEvent {
            number: event.position.number(),
            time_ms: time.unwrap_or_default().as_millis() as u64,
            value: json::of_value(&event.value)?,
        });
    }
    Ok(events)
}

fn text(whole: &WholeActor) -> Vec<String> {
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
        "dead letters",
        table(&actor.dead_letters, DEAD_LETTERS),
    ));
    lines.extend(omitted(actor.dead_letters_omitted));
    lines.extend(section("latest events", table(&whole.events, EVENTS)));
    lines.extend(actor.unanswered.iter().map(unanswered));
    lines
}

fn abridged(value: &impl Serialize) -> String {
    let mut text = render::json(value);
    if let Some((end, _)) = text.char_indices().nth(VALUE_CHARS_MAX) {
        text.replace_range(end.., "... (--json shows all)");
    }
    text
}
