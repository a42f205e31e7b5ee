//! The exported form of a timer.

use serde::{Deserialize, Serialize};

use crate::protocol::blob::Blob;
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::Key;

/// A timer of an exported actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedTimer {
    /// Empty for the timer of `send_after`.
    pub name: String,
    /// The time when the timer fires next, in milliseconds since 1970.
    pub due_ms: u64,
    /// The interval of a repeating timer. 0 if it fires once.
    pub every_ms: u64,
    /// Its call, in MessagePack.
    pub call: Blob,
}

impl SavedTimer {
    pub(super) fn of(timer: StoredTimer) -> Self {
        Self {
            name: timer.name.to_string(),
            due_ms: timer.time(),
            every_ms: timer.every,
            call: timer.call,
        }
    }

    /// The timer for an import. An error is a text for the user.
    pub(crate) fn into_stored(self) -> Result<StoredTimer, String> {
        if !self.name.is_empty() {
            Key::check(&self.name).map_err(|reason| format!("bad name of a timer: {reason}"))?;
        }
        Ok(StoredTimer {
            name: self.name.into(),
            every: self.every_ms,
            ..StoredTimer::new(self.due_ms, u64::MAX, self.call)
        })
    }

    /// The approximate size in bytes.
    pub(super) fn approx_bytes(&self) -> usize {
        self.name.len() + self.call.len() + 32
    }
}
