//! The columns of each list. Keys and names are quoted as they must be typed. Free text comes last.

use statekeeper::inspect::{MethodStats, OnNode, TopActor, TypeInfo};
use statekeeper::{Alarm, JobInfo, SlowHandler, Unreadable, WaitingSends};

use super::table::{Column, age, bytes, joined, micros, relative};
use crate::app::language::syntax::quoted;

pub(super) const ALARMS: &[Column<OnNode<Alarm>>] = &[
    ("NODE", |row| row.node.to_string()),
    ("ALARM", |row| row.item.kind.name().to_owned()),
    ("AGE", |row| age(row.item.since())),
    ("CAUSE", |row| row.item.text.clone()),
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

pub(super) const JOBS: &[Column<OnNode<JobInfo>>] = &[
    ("ACTOR", |row| actor(&row.item.actor_type, &row.item.key)),
    ("NAME", |row| quoted(&row.item.name)),
    ("JOB", |row| row.item.job_type.clone()),
    ("NODE", |row| row.node.to_string()),
    ("AGE", |row| age(row.item.since)),
    ("ATTEMPT", |row| row.item.attempt.to_string()),
    ("STATUS", |row| job_status(&row.item)),
];

pub(super) const SENDS: &[Column<OnNode<WaitingSends>>] = &[
    ("FROM", |row| actor(&row.item.sender_type, &row.item.sender)),
    ("TO", |row| receiver(&row.item)),
    ("NODE", |row| row.node.to_string()),
    ("SENDS", |row| row.item.count.to_string()),
    ("AGE", |row| age(row.item.since)),
    ("STATUS", |row| send_status(&row.item)),
];

pub(super) const HANDLERS: &[Column<OnNode<SlowHandler>>] = &[
    ("ACTOR", |row| actor(&row.item.actor_type, &row.item.key)),
    ("METHOD", |row| row.item.call.clone().unwrap_or_default()),
    ("NODE", |row| row.node.to_string()),
    ("AGE", |row| age(row.item.since)),
];

pub(super) const UNREADABLE: &[Column<OnNode<Unreadable>>] = &[
    ("ACTOR", |row| actor(&row.item.actor_type, &row.item.key)),
    ("KIND", |row| row.item.kind.name().to_owned()),
    ("NAME", |row| quoted(&row.item.name)),
    ("NODE", |row| row.node.to_string()),
    ("AGE", |row| age(row.item.since)),
    ("ERROR", |row| row.item.error.clone()),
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

pub(super) fn job_status(job: &JobInfo) -> String {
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

pub(super) fn receiver(sends: &WaitingSends) -> String {
    actor(
        sends.receiver_type.as_deref().unwrap_or("?"),
        &sends.receiver,
    )
}

pub(super) fn send_status(sends: &WaitingSends) -> String {
    sends.reason.as_deref().unwrap_or("under way").to_owned()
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
