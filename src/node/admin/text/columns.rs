//! The columns of each list. Keys and names are quoted as they must be typed. Free text comes last.

use crate::inspect::work::{DeadLetter, JobInfo, SlowHandler, WaitingSends};
use crate::inspect::{MethodStats, TopActor, TypeInfo};
use crate::node::unreadable::Unreadable;
use crate::vitals::Alarm;

use super::table::{Column, joined};
use super::units::{age, bytes, micros, relative};
use crate::node::admin::words::quoted;

pub(super) const ALARMS: &[Column<Alarm>] = &[
    ("ALARM", |row| row.kind.name().to_owned()),
    ("AGE", |row| age(row.since())),
    ("CAUSE", |row| row.text.clone()),
];

pub(super) const TOP: &[Column<TopActor>] = &[
    ("ACTOR", |row| actor(&row.actor_type, &row.key)),
    ("NODE", |row| row.node.clone()),
    ("CALLS/MIN", |row| row.calls.to_string()),
    ("TIME/MIN", |row| micros(row.handler_us)),
    ("QUEUE", |row| row.queue.to_string()),
    ("SIZE", |row| bytes(row.size_bytes)),
    ("METHOD", |row| row.method.clone().unwrap_or_default()),
];

pub(super) const METHODS: &[Column<MethodStats>] = &[
    ("TYPE", |row| quoted(&row.actor_type)),
    ("METHOD", |row| row.method.clone()),
    ("CALLS/MIN", |row| row.recent.calls.to_string()),
    ("REFUSED", |row| row.recent.refusals.to_string()),
    ("FAILED", |row| row.recent.failures.to_string()),
    ("TIMEOUT", |row| row.recent.timeouts.to_string()),
    ("OVERLOAD", |row| row.recent.overloads.to_string()),
    ("HANDLER", |row| mean(row, row.recent.handler_us)),
    ("MAILBOX", |row| mean(row, row.recent.mailbox_us)),
    ("LAST ERROR", last_error),
];

pub(super) const JOBS: &[Column<JobInfo>] = &[
    ("ACTOR", |row| actor(&row.actor_type, &row.key)),
    ("NAME", |row| quoted(&row.name)),
    ("JOB TYPE", |row| row.job_type.clone()),
    ("AGE", |row| age(row.since)),
    ("ATTEMPT", |row| row.attempt.to_string()),
    ("STATUS", job_status),
];

pub(super) const SENDS: &[Column<WaitingSends>] = &[
    ("FROM", |row| actor(&row.sender_type, &row.sender)),
    ("TO", receiver),
    ("SENDS", |row| row.count.to_string()),
    ("AGE", |row| age(row.since)),
    ("STATUS", |row| {
        row.reason.as_deref().unwrap_or("under way").to_owned()
    }),
];

pub(super) const DEAD_LETTERS: &[Column<DeadLetter>] = &[
    ("ID", |row| row.id.clone()),
    ("ACTOR", |row| actor(&row.actor_type, &row.key)),
    ("METHOD", |row| quoted(&row.method)),
    ("WORK", DeadLetter::work),
    ("AGE", |row| age(row.since)),
    ("ERROR", |row| row.error.clone()),
];

pub(super) const HANDLERS: &[Column<SlowHandler>] = &[
    ("ACTOR", |row| actor(&row.actor_type, &row.key)),
    ("METHOD", |row| row.call.clone().unwrap_or_default()),
    ("AGE", |row| age(row.since)),
];

pub(super) const UNREADABLE: &[Column<Unreadable>] = &[
    ("ACTOR", |row| actor(&row.actor_type, &row.key)),
    ("KIND", |row| row.kind.name().to_owned()),
    ("NAME", |row| quoted(&row.name)),
    ("AGE", |row| age(row.since)),
    ("ERROR", |row| row.error.clone()),
];

pub(super) const TYPES: &[Column<TypeInfo>] = &[
    ("TYPE", |row| quoted(&row.actor_type)),
    ("VERSION", |row| row.version.to_string()),
    ("NODES", |row| joined(&row.hosts)),
    ("METHODS", signatures),
];

/// An actor, as the commands take it.
pub(super) fn actor(actor_type: &str, key: &str) -> String {
    format!("{} {}", quoted(actor_type), quoted(key))
}

fn job_status(job: &JobInfo) -> String {
    let status = match (job.next_attempt_ms, &job.waits_for) {
        (Some(due_ms), _) => format!("next attempt {}", relative(due_ms)),
        (None, Some(reason)) => format!("waits: {reason}"),
        (None, None) => "runs".to_owned(),
    };
    match &job.last_error {
        Some(error) if !status.contains(error) => format!("{status}; last error: {error}"),
        _ => status,
    }
}

fn receiver(sends: &WaitingSends) -> String {
    actor(
        sends.receiver_type.as_deref().unwrap_or("?"),
        &sends.receiver,
    )
}

/// The mean time of a method's recent calls.
fn mean(method: &MethodStats, sum_us: u64) -> String {
    let mean = sum_us.checked_div(method.recent.calls);
    mean.map(micros).unwrap_or_default()
}

fn last_error(method: &MethodStats) -> String {
    let Some(last) = &method.last_error else {
        return String::new();
    };
    let when = relative(last.at_ms);
    format!("{when}, key {}: {}", quoted(&last.key), last.error)
}

fn signatures(actor_type: &TypeInfo) -> String {
    let methods = actor_type.methods.iter();
    let texts = methods.map(|info| format!("{}({})", info.method, joined(&info.arguments)));
    Vec::from_iter(texts).join(" ")
}
