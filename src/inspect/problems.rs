//! Finds the problems that may have no alarm. `cluster status` and the dashboard both use these
//! rules, which depend only on the listings and the time.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::log::{SECRET, one_line, replace_key};

use super::actors::TypeInfo;
use super::listing::{Listing, OnNode, UnansweredNode};
use super::methods::{MethodStats, TopActor};
use super::work::{JobInfo, SlowHandler, WaitingSends};

/// A send of this age is stuck, and a job gets a notice.
const OLD_AFTER: Duration = Duration::from_secs(30);

/// An actor is hot if so many requests wait, and its handlers took so much of the last minute.
const HOT_QUEUE: u64 = 10;
const HOT_HANDLER_US: u64 = 1_000_000;
/// From this handler time on, an actor is hot without a queue.
const SATURATED_US: u64 = 30_000_000;

/// A method is delayed if its recent calls have waited so long, both on average and in total.
const MEAN_WAIT_MS: u64 = 100;
const TOTAL_WAIT_MS: u64 = 5_000;

/// The most problems of one kind. The text of the last one counts the rest.
const ALIKE_MAX: usize = 3;

/// A longer error is truncated.
const ERROR_CHARS_MAX: usize = 160;

/// The listings in which problems are found.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClusterActivity {
    pub types: Listing<TypeInfo>,
    pub methods: Listing<MethodStats>,
    /// The actors with the most handler time.
    pub top: Listing<TopActor>,
    pub handlers: Listing<OnNode<SlowHandler>>,
    pub jobs: Listing<OnNode<JobInfo>>,
    pub sends: Listing<OnNode<WaitingSends>>,
}

/// The findings in a [`ClusterActivity`], sorted by kind.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Diagnosis {
    pub problems: Vec<ClusterProblem>,
    /// The work that is long. Only the application knows whether it hangs.
    pub notices: Vec<ClusterProblem>,
}

/// A problem or a notice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterProblem {
    pub kind: ProblemKind,
    pub actor_type: String,
    /// None for a problem of a method. For sends, this is the sender.
    pub key: Option<String>,
    pub method: Option<String>,
    /// One line for people, which ends with the command that shows more.
    pub text: String,
}

/// The rule that has found a problem or a notice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    HotActor,
    FailingMethod,
    DelayedMethod,
    FailingJob,
    StuckSend,
    SlowHandler,
    LongJob,
}

impl ClusterActivity {
    /// Applies all rules.
    pub fn diagnose(&self, now: SystemTime) -> Diagnosis {
        let mut found = Vec::from_iter(self.top.items.iter().filter_map(check_actor));
        found.extend(self.methods.items.iter().filter_map(check_method));
        found.extend(self.jobs.rows().filter_map(|job| check_job(job, now)));
        found.extend(self.sends.rows().filter_map(|pair| check_sends(pair, now)));
        found.extend(self.handlers.rows().map(|slow| slow_handler(slow, now)));
        found.sort_by_key(|problem| problem.kind);

        let mut diagnosis = Diagnosis::default();
        for alike in found.chunk_by_mut(|one, other| one.kind == other.kind) {
            let (listed, rest) = alike.split_at_mut(alike.len().min(ALIKE_MAX));
            if !rest.is_empty() {
                listed[ALIKE_MAX - 1].text += &format!(" (and at least {} more)", rest.len());
            }
            let kind = listed[0].kind;
            let list = match kind {
                ProblemKind::SlowHandler | ProblemKind::LongJob => &mut diagnosis.notices,
                _ => &mut diagnosis.problems,
            };
            list.extend(listed.iter().map(|problem| ClusterProblem {
                text: format!("{}; see '{}'", one_line(&problem.text), kind.command()),
                ..problem.clone()
            }));
        }
        diagnosis
    }

    /// Replaces the keys of secret and of unknown types, also in the texts of their rows. The
    /// methods and the top actors come without such keys.
    pub(crate) fn hide_secret_keys(&mut self) {
        let types = &self.types.items;
        let hide = |actor_type: &str, key: &mut String, texts: &mut [Option<&mut String>]| {
            let mut releases = types.iter().filter(|info| info.actor_type == actor_type);
            let is_unknown = releases.clone().next().is_none();
            if is_unknown || releases.any(|info| info.has_secret_keys) {
                for text in texts.iter_mut().flatten() {
                    **text = replace_key(text, key, SECRET);
                }
                SECRET.clone_into(key);
            }
        };
        for OnNode { item: handler, .. } in &mut self.handlers.items {
            hide(&handler.actor_type, &mut handler.key, &mut []);
        }
        for OnNode { item: job, .. } in &mut self.jobs.items {
            let name = Some(&mut job.name);
            let mut texts = [name, job.waits_for.as_mut(), job.last_error.as_mut()];
            hide(&job.actor_type, &mut job.key, &mut texts);
        }
        for OnNode { item: sends, .. } in &mut self.sends.items {
            let mut texts = [sends.reason.as_mut()];
            let receiver_type = sends.receiver_type.as_deref().unwrap_or_default();
            hide(&sends.sender_type, &mut sends.sender, &mut texts);
            hide(receiver_type, &mut sends.receiver, &mut texts);
        }
    }

    /// The nodes whose problems may be absent, once for each listing.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = &UnansweredNode> {
        let lists = [
            &self.methods.unanswered,
            &self.top.unanswered,
            &self.handlers.unanswered,
            &self.jobs.unanswered,
            &self.sends.unanswered,
        ];
        lists.into_iter().flatten()
    }
}

impl ProblemKind {
    fn command(self) -> &'static str {
        match self {
            Self::HotActor | Self::DelayedMethod => "actor top",
            Self::FailingMethod => "method list",
            Self::FailingJob | Self::LongJob => "job list",
            Self::StuckSend => "send list",
            Self::SlowHandler => "handler list",
        }
    }

    fn of_actor(self, actor_type: &str, key: &str, text: String) -> ClusterProblem {
        ClusterProblem {
            kind: self,
            actor_type: actor_type.to_owned(),
            key: Some(key.to_owned()),
            method: None,
            text,
        }
    }
}

fn check_actor(actor: &TopActor) -> Option<ClusterProblem> {
    let is_queued = actor.queue >= HOT_QUEUE && actor.handler_us >= HOT_HANDLER_US;
    if !is_queued && actor.handler_us < SATURATED_US {
        return None;
    }
    let seconds = actor.handler_us / 1_000_000;
    let mut text = format!(
        "{} '{}' is hot on {}: it has a queue of {}, and its handlers took {seconds} s of the last minute",
        actor.actor_type, actor.key, actor.node, actor.queue
    );
    if let Some(method) = &actor.method {
        text += &format!(", mostly in {method}");
    }
    Some(ClusterProblem {
        method: actor.method.clone(),
        ..ProblemKind::HotActor.of_actor(&actor.actor_type, &actor.key, text)
    })
}

fn check_method(stats: &MethodStats) -> Option<ClusterProblem> {
    let recent = &stats.recent;
    let failed = format!("of {} failed", recent.calls);
    let counts = [
        (recent.failures, failed.as_str()),
        (recent.timeouts, "timed out"),
        (recent.overloads, "rejected for overload"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let mut facts = Vec::from_iter(counts.map(|(count, what)| format!("{count} {what}")));
    let total_ms = recent.mailbox_us / 1_000;
    let mean_ms = total_ms / recent.calls.max(1);
    if mean_ms >= MEAN_WAIT_MS && total_ms >= TOTAL_WAIT_MS {
        facts.push(format!("{mean_ms} ms in the mailbox on average"));
    }
    if facts.is_empty() {
        return None;
    }
    let name = format!("{}.{}", stats.actor_type, stats.method);
    let mut text = format!("calls of {name} in the last minute: {}", facts.join(", "));
    if let Some(failure) = stats.last_error.as_ref().filter(|_| recent.failures > 0) {
        text += &format!("; last error: {}", brief(&failure.error));
    }
    Some(ClusterProblem {
        kind: match recent.failures {
            0 => ProblemKind::DelayedMethod,
            _ => ProblemKind::FailingMethod,
        },
        actor_type: stats.actor_type.clone(),
        key: None,
        method: Some(stats.method.clone()),
        text,
    })
}

fn check_job(job: &JobInfo, now: SystemTime) -> Option<ClusterProblem> {
    let name = format!("the job '{}' of {} '{}'", job.name, job.actor_type, job.key);
    if let Some(error) = &job.last_error {
        let text = format!("{name} is failing: {}", brief(error));
        return Some(ProblemKind::FailingJob.of_actor(&job.actor_type, &job.key, text));
    }
    let age = age(job.since, now);
    let state = brief(job.waits_for.as_deref().unwrap_or("it runs"));
    let text = format!("{name} has not ended after {} s: {state}", age.as_secs());
    (age >= OLD_AFTER).then(|| ProblemKind::LongJob.of_actor(&job.actor_type, &job.key, text))
}

fn check_sends(sends: &WaitingSends, now: SystemTime) -> Option<ClusterProblem> {
    let age = age(sends.since, now);
    let reason = match &sends.reason {
        Some(reason) => brief(reason),
        None if age >= OLD_AFTER => format!("under way for {} s", age.as_secs()),
        None => return None,
    };
    let receiver_type = sends.receiver_type.as_deref().unwrap_or("actor");
    let text = format!(
        "sends from {} '{}' to {receiver_type} '{}' are stuck: {reason}",
        sends.sender_type, sends.sender, sends.receiver
    );
    Some(ProblemKind::StuckSend.of_actor(&sends.sender_type, &sends.sender, text))
}

/// A handler that outlasts the call timeout also raises an alarm.
fn slow_handler(handler: &SlowHandler, now: SystemTime) -> ClusterProblem {
    let method = handler.call.as_deref().unwrap_or("a call");
    let seconds = age(handler.since, now).as_secs();
    let actor = format!("{} '{}'", handler.actor_type, handler.key);
    let text = format!("{actor} has been busy with {method} for {seconds} s");
    ClusterProblem {
        method: handler.call.clone(),
        ..ProblemKind::SlowHandler.of_actor(&handler.actor_type, &handler.key, text)
    }
}

/// The clock of another node may be ahead.
fn age(since: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(since).unwrap_or_default()
}

fn brief(error: &str) -> String {
    match error.char_indices().nth(ERROR_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &error[..end]),
        None => error.to_owned(),
    }
}
