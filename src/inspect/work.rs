//! The jobs, the waiting sends, the dead letters and the slow handlers, as they are listed.

use std::fmt;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::log::one_line;
use crate::util::clock::{self, Utc};

/// A job of an actor: see [`Node::jobs`](crate::Node::jobs).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobInfo {
    /// The type of its actor.
    pub actor_type: String,
    /// The key of its actor.
    pub key: String,
    /// The name that the handler gave it.
    pub name: String,
    /// The [`NAME`](crate::Job::NAME) of its type.
    pub job_type: String,
    /// When the handler started it.
    #[serde(rename = "since_ms", with = "clock::unix_ms")]
    pub since: SystemTime,
    /// The number of its latest attempt. 0 before the first.
    pub attempt: u32,
    /// Why it waits. None while an attempt runs. The text is for people, and may change.
    pub waits_for: Option<String>,
    /// Why its latest failed attempt has failed. None if no attempt has.
    pub last_error: Option<String>,
    /// When its backoff ends, in milliseconds since 1970. None if it is not in a backoff.
    pub next_attempt_ms: Option<u64>,
}

/// One line, as shells show it.
impl fmt::Display for JobInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, name, kind) = (
            one_line(&self.key),
            one_line(&self.name),
            one_line(&self.job_type),
        );
        let (since, attempt) = (Utc(clock::to_ms(self.since)), self.attempt);
        write!(f, "{} '{key}', job '{name}' ({kind}): ", self.actor_type)?;
        write!(f, "since {since}, attempt {attempt}, ")?;
        match &self.waits_for {
            Some(reason) => write!(f, "waits: {}", one_line(reason)),
            None => f.write_str("runs"),
        }
    }
}

/// A timer, a send or a job that has failed with nobody to tell: see
/// [`Node::dead_letters`](crate::Node::dead_letters).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadLetter {
    /// Identifies it in the cluster. Work that fails again gets a new id.
    pub id: String,
    /// The kind of the work.
    pub kind: DeadLetterKind,
    /// The type of the actor whose handler has failed. For a send, that is the receiver.
    pub actor_type: String,
    /// The key of that actor.
    pub key: String,
    /// The method of a timer or a send, or the [`NAME`](crate::Job::NAME) of a job's type. Empty if
    /// the call has no name.
    pub method: String,
    /// The name of the timer or the job. Empty if it has none.
    pub name: String,
    /// The type of the sender of a send. That actor holds the dead letter.
    pub sender_type: Option<String>,
    /// The key of the sender.
    pub sender: Option<String>,
    /// When the work failed.
    #[serde(rename = "since_ms", with = "clock::unix_ms")]
    pub since: SystemTime,
    /// The beginning of its error. The text is for people.
    pub error: String,
}

/// The kind of a [`DeadLetter`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DeadLetterKind {
    /// A timer, or the last failed tick of a periodic timer.
    Timer,
    /// A send. The result of a send and an `or_else` call are sends of an actor to itself.
    Send,
    /// A job whose last call has failed.
    Job,
}

impl DeadLetter {
    /// The work in a few words, as in `timer 'expiry'` or `send from order '7'`.
    pub(crate) fn work(&self) -> String {
        match (self.kind, &self.sender_type, &self.sender) {
            (_, Some(sender_type), Some(sender)) => format!("send from {sender_type} '{sender}'"),
            (DeadLetterKind::Job, ..) => format!("job '{}'", self.name),
            _ => format!("timer '{}'", self.name),
        }
    }
}

/// One line, as shells show it.
impl fmt::Display for DeadLetter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id,
            actor_type,
            key,
            method,
            error,
            ..
        } = self;
        let (work, since) = (self.work(), Utc(clock::to_ms(self.since)));
        let line = format!("{id} {actor_type} '{key}' {method}, {work}: since {since}: {error}");
        f.write_str(&one_line(&line))
    }
}

/// The sends that wait in one actor's outbox for one receiver: see
/// [`Node::waiting_sends`](crate::Node::waiting_sends).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WaitingSends {
    /// The sender's actor type.
    pub sender_type: String,
    /// The sender's key.
    pub sender: String,
    /// The receiver's actor type. A send stores only its hash. So this is None if no member hosts
    /// the type, and this process has made no send to it.
    pub receiver_type: Option<String>,
    /// The receiver's key.
    pub receiver: String,
    /// How many sends there were at the last try.
    pub count: u64,
    /// When the oldest was made.
    #[serde(rename = "since_ms", with = "clock::unix_ms")]
    pub since: SystemTime,
    /// Why all sends pause, or else why the last try has failed. None if no try has failed: the
    /// sends are under way, or wait for a handler. The text is for people, and may change.
    pub reason: Option<String>,
}

/// One line, as shells show it.
impl fmt::Display for WaitingSends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (one_line(&self.sender), one_line(&self.receiver));
        let to_type = self.receiver_type.as_deref().unwrap_or("actor");
        let (count, since) = (self.count, Utc(clock::to_ms(self.since)));
        let reason = one_line(self.reason.as_deref().unwrap_or("under way"));
        write!(f, "{} '{from}' to {to_type} '{to}': ", self.sender_type)?;
        write!(f, "{count} since {since}: {reason}")
    }
}

/// A handler that has run for a second or more: see
/// [`Node::slow_handlers`](crate::Node::slow_handlers).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowHandler {
    /// The actor's type.
    pub actor_type: String,
    /// The actor's key.
    pub key: String,
    /// The name of the call's variant, without its values. None unless the call is an enum with
    /// serde's default representation.
    #[serde(rename = "method")]
    pub call: Option<String>,
    /// When the handler began to wait.
    #[serde(rename = "since_ms", with = "clock::unix_ms")]
    pub since: SystemTime,
}

/// One line, as shells show it.
impl fmt::Display for SlowHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, key) = (&self.actor_type, one_line(&self.key));
        let call = self.call.as_deref().unwrap_or("a call");
        let since = Utc(clock::to_ms(self.since));
        write!(f, "{kind} '{key}' is busy with {call} since {since}")
    }
}
