//! The field `timers` of an export line. As with `line.rs`, every later release must read what this
//! one writes.

use crate::saved::SavedTimer;
use rmpv::Value;
use serde::{Deserialize, Serialize};

use crate::protocol::codec::is_default;
use crate::untyped::json;

/// An element of `timers`.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with name, due_ms and call"
)]
pub(super) struct ExportTimer {
    #[serde(default)]
    pub(super) name: String,
    /// In milliseconds since 1970.
    due_ms: u64,
    /// The interval of a repeating timer.
    #[serde(default, skip_serializing_if = "is_default")]
    every_ms: u64,
    call: Value,
}

impl ExportTimer {
    pub(super) fn of(timer: SavedTimer) -> Result<Self, String> {
        Ok(Self {
            name: timer.name,
            due_ms: timer.due_ms,
            every_ms: timer.every_ms,
            call: json::of_packed(&timer.call)?,
        })
    }

    pub(super) fn into_saved(self) -> Result<SavedTimer, String> {
        Ok(SavedTimer {
            name: self.name,
            due_ms: self.due_ms,
            every_ms: self.every_ms,
            call: json::packed(self.call)?.into(),
        })
    }
}
