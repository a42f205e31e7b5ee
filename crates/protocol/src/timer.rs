//! The stored form of a timer. `shard/schedule.rs` has the rule.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::blob::Blob;
use crate::codec::{UnknownFields, is_default};

/// The most bytes that the numbers and lengths of a serialized timer take.
const ENTRY_BYTES: usize = 66;

/// A call that an actor has scheduled for itself: see `engine/calls/timers.rs`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct StoredTimer {
    /// The due time, as Unix time in milliseconds. This must be the first field, for
    /// [`due`](crate::snapshot::due).
    pub due: u64,
    /// The requested delay in milliseconds, or `u64::MAX` if a point in time was requested. This
    /// must be the second field, for [`timer`](crate::snapshot::timer). A periodic timer also tells
    /// by it which ticks were handled: see `shard/ticks.rs`.
    pub after: u64,
    /// The call, as the layer above serializes it.
    pub call: Blob,
    /// The name among the timers of the actor. One timer may be unnamed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: SmolStr,
    /// The period in milliseconds. 0 if the timer fires once.
    #[serde(default, skip_serializing_if = "is_default")]
    pub every: u64,
    /// By how many milliseconds `due` was postponed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late: u64,
    /// The time of the first attempt that has failed with a temporary error. 0 before that. A store
    /// of 0.2.18 may have an earlier time here, which only shortens the retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retried_since: u64,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

impl StoredTimer {
    /// A timer that fires at the time `due`, with a requested delay of `after` milliseconds.
    pub fn new(due: u64, after: u64, call: Blob) -> Self {
        Self {
            due,
            after,
            call,
            ..Self::default()
        }
    }

    /// The time that the handler sees, however often the timer was postponed.
    pub fn time(&self) -> u64 {
        self.due.saturating_sub(self.late)
    }

    /// How many bytes the timer takes in a backup, at most.
    pub fn weight(&self) -> usize {
        ENTRY_BYTES + self.name.len() + self.call.len() + self.later.len()
    }
}
