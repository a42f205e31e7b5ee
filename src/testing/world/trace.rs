//! The trace of a run, in terms of the user's actors and calls. The run itself does not depend on
//! this file.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use smol_str::SmolStr;

use crate::call::job_request;
use crate::call::{self, Operation};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::engine::Request;
use crate::protocol::jobs::{JobRequest, JobTable};
use crate::protocol::sends::SendRequest;
use crate::protocol::shard::{Backup, requests};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::Key;

use super::actors::SimTypes;
use super::event_queue::BEGIN_MS;
use super::port::{ActorOnNode, WorldPort};

/// How many lines are kept.
const LINES_MAX: usize = 10_000;

/// How many lines a short trace has.
const SHORT_LINES: usize = 40;

/// How many of those are the last lines of the run.
const LAST_LINES: usize = 12;

/// How many words of a failure's reason are matched against the keys.
const WORDS_MAX: usize = 100;

struct TraceLine {
    at_ms: u64,
    /// Whether the line reports a fault, or a handler that runs again or fails.
    is_marked: bool,
    text: String,
}

/// The latest lines of one run.
pub(super) struct RunTrace {
    port: Arc<WorldPort>,
    types: SimTypes,
    lines: VecDeque<TraceLine>,
    forgotten: usize,
    /// By the hash of each call: how many times it was made and not yet handled. A handler run
    /// beyond that count is a duplicate.
    unhandled: BTreeMap<u64, u32>,
    /// For each running handler: the timers that its actor had before, and the name of the one that
    /// fires.
    timers: BTreeMap<ActorOnNode, (Vec<StoredTimer>, Option<SmolStr>)>,
}

impl RunTrace {
    pub(super) fn new(port: &Arc<WorldPort>, types: SimTypes) -> Self {
        Self {
            port: Arc::clone(port),
            types,
            lines: VecDeque::new(),
            forgotten: 0,
            unhandled: BTreeMap::new(),
            timers: BTreeMap::new(),
        }
    }

    /// The message for a failed run.
    pub(super) fn report(&self, reason: &str, is_whole: bool) -> String {
        let seed = self.port.seed;
        let mut text = format!("seed {seed}: {reason}\n\n");
        let mut selected: Vec<usize> = (0..self.lines.len()).rev().collect();
        if !is_whole {
            // Lines about an actor that the reason names rank just below the faults.
            let words = reason.split(|c: char| !c.is_alphanumeric()).take(WORDS_MAX);
            let keys: Vec<String> = words
                .filter(|it| !it.is_empty())
                .map(|it| format!("'{it}'"))
                .collect();
            let is_named = |at: usize| keys.iter().any(|key| self.lines[at].text.contains(key));
            selected.sort_by_cached_key(|at| match self.distance(*at) {
                0 => 0,
                _ if is_named(*at) => 1,
                distance => distance + 1,
            });
            selected.truncate(SHORT_LINES);
        }
        selected.sort_unstable();
        let mut next = 0;
        for at in selected {
            let left_out = self.forgotten + at - next;
            if left_out > 0 {
                let _ = writeln!(text, "{:>12}   ({left_out} more)", "…");
            }
            next += left_out + 1;
            let line = &self.lines[at];
            let mark = if line.is_marked { '!' } else { ' ' };
            let _ = writeln!(
                text,
                "{:>12} {mark} {}",
                time(line.at_ms - BEGIN_MS),
                line.text
            );
        }
        if !is_whole {
            let _ = write!(
                text,
                "\nTo repeat this run with its full trace, give the range {seed}..{} for the seeds.",
                seed + 1
            );
        }
        text
    }

    pub(super) fn record(&mut self, text: String) {
        self.add(false, text);
    }

    pub(super) fn mark(&mut self, text: String) {
        self.add(true, text);
    }

    pub(super) fn name(&self, key: &Key) -> String {
        format!("{} '{}'", self.type_name(key), key.name())
    }

    pub(super) fn type_name(&self, key: &Key) -> &str {
        self.types.name_of(key).unwrap_or("the actor")
    }

    /// Records that an actor, or the test, "calls" or "casts to" another actor.
    pub(super) fn sent(
        &mut self,
        from: Option<&ActorOnNode>,
        verb: &str,
        key: &Key,
        request: &Request,
    ) {
        let Some(what) = asked(request) else { return };
        // All tries under one id are one call.
        let more = u32::from(!request.once);
        self.unhandled
            .entry(identity(key, request))
            .and_modify(|it| *it += more)
            .or_insert(1);
        self.record(format!(
            "{} {verb} {}: {what}",
            self.caller(from),
            self.name(key)
        ));
    }

    /// Records that an actor with this backup starts handling a request.
    pub(super) fn begun(
        &mut self,
        place @ (node, key): &ActorOnNode,
        request: &Request,
        backup: &[u8],
    ) {
        let Ok(mut backup) = Backup::read(backup, 0) else {
            return;
        };
        let firing = backup.due_timer(request).map(|timer| timer.name.clone());
        self.timers
            .insert(place.clone(), (backup.timers().to_vec(), firing));
        let (what, identity) = match (Operation::read(request.call()), asked(request)) {
            (Some(Operation::Timer), _) => {
                let Some(timer) = backup.due_timer(request) else {
                    return;
                };
                let what = format!("{} of {}", value(&timer.call), timer_label(timer));
                (what, hash((key, &timer.name, timer.time())))
            }
            (Some(Operation::Sends), _) => {
                let Some(SendRequest::Deliver(it)) = requests::send_request_of(request.call())
                else {
                    return;
                };
                let (actor, from) = (self.name(key), self.name(&it.from));
                let (node, what) = (&node.name, value(&it.call));
                return self.record(format!("{actor} on {node} is sent {what} by {from}"));
            }
            (Some(Operation::Job(asked)), _) => {
                if let Some(what) = job_request(asked).and_then(|it| of_job(&it, backup.jobs())) {
                    self.record(format!("{} on {}: {what}", self.name(key), node.name));
                }
                return;
            }
            (_, Some(what)) => (what, identity(key, request)),
            (_, None) => return,
        };
        let (actor, node) = (self.name(key), &node.name);
        if backup.deduplicate(request).is_some() {
            return self.record(format!("{actor} on {node} knows {what} by its id"));
        }
        match self.unhandled.entry(identity).or_insert(1) {
            0 => self.mark(format!("{actor} on {node} handles {what} again")),
            unhandled => {
                *unhandled -= 1;
                self.record(format!("{actor} on {node} handles {what}"));
            }
        }
    }

    /// Records a handler's failure, which for a cast or a timer is reported nowhere else. Also
    /// records how the new `backup` changes the timers.
    pub(super) fn ended(
        &mut self,
        place @ (_, key): &ActorOnNode,
        outcome: &[u8],
        backup: Option<&[u8]>,
    ) {
        if call::failure(outcome).is_some() && !call::is_refusal(outcome) {
            self.mark(format!("{} fails: {}", self.name(key), shown(outcome)));
        }
        let after = backup.and_then(|backup| Backup::read(backup, 0).ok());
        let (Some((before, firing)), Some(after)) = (self.timers.remove(place), after) else {
            return;
        };
        for new in after.timers() {
            let is_next_round = Some(&new.name) == firing.as_ref() && new.every > 0;
            if !is_next_round
                && !before
                    .iter()
                    .any(|old| old.name == new.name && old.time() == new.time())
            {
                let due = time(new.time().saturating_sub(BEGIN_MS));
                self.record(format!(
                    "{} sets {} for {due}",
                    self.name(key),
                    timer_label(new)
                ));
            }
        }
        for old in before
            .iter()
            .filter(|old| Some(&old.name) != firing.as_ref())
        {
            if after.timers().iter().all(|new| new.name != old.name) {
                self.record(format!("{} ends {}", self.name(key), timer_label(old)));
            }
        }
    }

    pub(super) fn answered(
        &mut self,
        to: Option<&ActorOnNode>,
        key: &Key,
        outcome: &Result<Blob, CallError>,
    ) {
        let (caller, actor) = (self.caller(to), self.name(key));
        match outcome {
            Ok(outcome) => self.record(format!("{actor} answers {caller}: {}", shown(outcome))),
            // The test often gets no reply, and retries. If those lines were marked, they would
            // fill a short trace.
            Err(error) => self.add(
                to.is_some(),
                format!("{caller} gets no answer from {actor}: {error:?}"),
            ),
        }
    }

    fn caller(&self, from: Option<&ActorOnNode>) -> String {
        from.map_or_else(|| "the test".to_owned(), |(_, key)| self.name(key))
    }

    fn add(&mut self, is_marked: bool, text: String) {
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
            self.forgotten += 1;
        }
        let at_ms = self.port.now_ms();
        self.lines.push_back(TraceLine {
            at_ms,
            is_marked,
            text,
        });
    }

    /// The distance of a line from a marked line or from the last lines. A short trace keeps the
    /// nearest.
    fn distance(&self, at: usize) -> usize {
        let matters = |at: usize| at + LAST_LINES >= self.lines.len() || self.lines[at].is_marked;
        (0..SHORT_LINES)
            .find(|by| matters(at + by) || matters(at.saturating_sub(*by)))
            .unwrap_or(SHORT_LINES)
    }
}

/// Formats the reply or the error in an outcome.
pub(crate) fn shown(outcome: &[u8]) -> String {
    match call::deferral_in(outcome) {
        Some(_) => "the reply comes later".to_owned(),
        None => call::read_outcome(outcome).map_or_else(|error| error.to_string(), value),
    }
}

fn timer_label(timer: &StoredTimer) -> String {
    match timer.name.as_str() {
        "" => "its timer".to_owned(),
        name => format!("its timer '{name}'"),
    }
}

/// Describes a request of a job, unless the job has ended.
fn of_job(request: &JobRequest, jobs: &JobTable) -> Option<String> {
    let (attempt, what) = match request {
        JobRequest::Begin(id) | JobRequest::BeginIsolated(id) => {
            return Some(format!("its job '{}' asks to run", jobs.get(*id)?.name));
        }
        JobRequest::Call(attempt, call) => (attempt, format!("calls {}", value(call))),
        JobRequest::End(attempt, call) => (attempt, format!("ends with {}", value(call))),
        JobRequest::Keep(attempt, call) => (attempt, format!("succeeds with {}", value(call))),
        JobRequest::Deliver(attempt) => (attempt, "delivers its result".to_owned()),
        JobRequest::Fail(attempt, reason) => (attempt, format!("fails: {reason}")),
        JobRequest::Release(_) => return None,
    };
    let late = jobs
        .current(attempt, Planted::NONE)
        .map_or(", too late", |_| "");
    Some(format!(
        "attempt {} of its job '{}' {what}{late}",
        attempt.number, attempt.name
    ))
}

/// Describes a request, if the user's code has made it.
fn asked(request: &Request) -> Option<String> {
    match Operation::read(request.call())? {
        Operation::Call { call, .. } => Some(value(call)),
        Operation::Delete => Some("delete()".to_owned()),
        Operation::Timers => Some("timers()".to_owned()),
        Operation::State => Some("state()".to_owned()),
        Operation::Timer
        | Operation::Sends
        | Operation::Job(_)
        | Operation::History(_)
        | Operation::DeadlockProbe
        | Operation::Version
        | Operation::LaterReplies(_)
        | Operation::Maintenance(_)
        | Operation::Import { .. } => None,
    }
}

/// Formats a serialized value. A variant looks as in Rust: `Buy(7, -)` for `{"Buy": [7, -]}`.
pub(crate) fn value(encoded: &[u8]) -> String {
    let text = encoding::show(encoded);
    let variant = || {
        let (name, fields) = text
            .strip_prefix("{\"")?
            .strip_suffix('}')?
            .split_once("\": ")?;
        let listed = fields.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        // MessagePack serializes a variant as a map with one entry.
        let is_variant = encoded[0] == 0x81 && name.starts_with(char::is_uppercase);
        is_variant.then(|| format!("{name}({})", listed.unwrap_or(fields)))
    };
    variant().unwrap_or(text)
}

fn identity(key: &Key, request: &Request) -> u64 {
    match request.ids().once {
        Some(id) => hash((key, id)),
        None => hash((key, request.call(), request.made_ms)),
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// Formats a duration as `h:mm:ss.mmm`.
fn time(ms: u64) -> String {
    let (seconds, ms) = (ms / 1_000, ms % 1_000);
    format!(
        "{}:{:02}:{:02}.{ms:03}",
        seconds / 3_600,
        seconds / 60 % 60,
        seconds % 60
    )
}
