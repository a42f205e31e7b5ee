//! The answer to a request for an actor's timers. It omits their calls, which may be large or
//! secret.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::info::TimerInfo;
use crate::protocol::timer::StoredTimer;
use crate::util::clock;

/// A timer in that answer. The field names are serialized, so they must not change.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListedTimer {
    name: String,
    due_ms: u64,
    every_ms: u64,
}

impl ListedTimer {
    pub(crate) fn of(timer: &StoredTimer) -> Self {
        Self {
            name: timer.name.to_string(),
            due_ms: timer.time(),
            every_ms: timer.every,
        }
    }

    pub(crate) fn info(self) -> TimerInfo {
        TimerInfo {
            name: self.name,
            due: clock::from_ms(self.due_ms),
            every: (self.every_ms > 0).then(|| Duration::from_millis(self.every_ms)),
        }
    }
}
