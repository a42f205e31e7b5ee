//! The figures of methods, and the actors with the most load.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::str::FromStr;

use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};

use crate::vitals::CallCounts;

/// A histogram with the buckets of [`CallCounts::timed`].
type TimeBuckets = [u64; CallCounts::TIMES.len() + 1];

/// One method of an actor type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodStats {
    pub actor_type: String,
    pub method: String,
    /// The figures of about the last minute.
    pub recent: MethodFigures,
    /// The figures since the nodes started.
    pub total: MethodFigures,
    pub last_error: Option<MethodFailure>,
}

/// The counts and the times of a method in some period.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodFigures {
    /// The handlers that have ended, including those that refused or failed.
    pub calls: u64,
    /// The application's own refusals.
    pub refusals: u64,
    /// The errors and the panics.
    pub failures: u64,
    /// The calls that were refused for overload. The caller's node counts them for each try. Casts,
    /// and requests that a limit of HTTP refuses, do not count.
    pub overloads: u64,
    /// The calls that timed out. The caller's node counts them.
    pub timeouts: u64,
    /// The sum of the handler times.
    pub handler_us: u64,
    /// The sum of the times in the mailbox.
    pub mailbox_us: u64,
    pub handler_buckets: TimeBuckets,
    pub mailbox_buckets: TimeBuckets,
}

/// An error or a panic of a handler.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodFailure {
    pub key: String,
    pub error: String,
    pub node: String,
    /// The Unix time.
    pub at_ms: u64,
}

/// The load of one actor on one node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopActor {
    pub actor_type: String,
    pub key: String,
    pub node: String,
    /// The method that has taken most of the handler time. None without recent calls.
    pub method: Option<String>,
    /// The handlers that have ended in about the last minute.
    pub calls: u64,
    /// Their time, and that of a handler that is still running.
    pub handler_us: u64,
    /// The requests in the mailbox now.
    pub queue: u64,
    /// The size of the record: the state with its timers, jobs, sends and dedup window.
    pub size_bytes: u64,
}

/// The figure by which actors are ranked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopOrder {
    Calls,
    #[default]
    Time,
    Queue,
    Size,
}

impl MethodStats {
    /// Sums the rows of several nodes, and sorts them by type and method.
    pub fn merge(rows: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged = BTreeMap::<_, Self>::new();
        for row in rows {
            let name = (row.actor_type.clone(), row.method.clone());
            let Some(sum) = merged.get_mut(&name) else {
                merged.insert(name, row);
                continue;
            };
            sum.recent.combine(&row.recent, u64::saturating_add);
            sum.total.combine(&row.total, u64::saturating_add);
            let errors = sum.last_error.take().into_iter().chain(row.last_error);
            sum.last_error = errors.max_by_key(|error| error.at_ms);
        }
        merged.into_values().collect()
    }
}

impl MethodFigures {
    /// Replaces each figure by the result of `operation` on it and that of `other`.
    pub(crate) fn combine(&mut self, other: &Self, operation: fn(u64, u64) -> u64) {
        let sums = [
            (&mut self.calls, other.calls),
            (&mut self.refusals, other.refusals),
            (&mut self.failures, other.failures),
            (&mut self.overloads, other.overloads),
            (&mut self.timeouts, other.timeouts),
            (&mut self.handler_us, other.handler_us),
            (&mut self.mailbox_us, other.mailbox_us),
        ];
        let handler = self.handler_buckets.iter_mut().zip(other.handler_buckets);
        let mailbox = self.mailbox_buckets.iter_mut().zip(other.mailbox_buckets);
        for (own, other) in sums.into_iter().chain(handler).chain(mailbox) {
            *own = operation(*own, other);
        }
    }
}

impl TopOrder {
    pub const ALL: [Self; 4] = [Self::Calls, Self::Time, Self::Queue, Self::Size];

    /// The most actors in a ranking.
    pub const LIMIT_MAX: usize = 100;

    /// Sorts the rows by their actors, the highest first, and keeps at most `limit`.
    pub(crate) fn rank<T>(self, rows: &mut Vec<T>, limit: usize, actor: fn(&T) -> &TopActor) {
        rows.sort_by_key(|row| Reverse((self.figure(actor(row)), actor(row).handler_us)));
        rows.truncate(limit.min(Self::LIMIT_MAX));
    }

    pub(crate) fn figure(self, actor: &TopActor) -> u64 {
        match self {
            Self::Calls => actor.calls,
            Self::Time => actor.handler_us,
            Self::Queue => actor.queue,
            Self::Size => actor.size_bytes,
        }
    }
}

impl FromStr for TopOrder {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let order = Self::deserialize(StrDeserializer::<Error>::new(name));
        order.map_err(|_| "the order must be calls, time, queue or size")
    }
}
