//! The limits of a history. `stored.rs` applies them.

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// A segment is closed at this fraction of a limit.
pub(super) const SEGMENTS_PER_LIMIT: u64 = 16;

/// The limits on the events that an actor keeps: see `History::RETENTION`. An event is
/// dropped when any of the limits allows it.
///
/// ```
/// # use core::time::Duration;
/// # use statekeeper_protocol::history::Retention;
/// const RETENTION: Retention = Retention::UNLIMITED
///     .count(100_000)
///     .age(Duration::from_secs(30 * 86_400));
/// ```
///
/// Old events are dropped in batches. So an actor may keep a sixteenth more than a limit, and the
/// events of one more page of 8 KB.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Retention {
    #[serde(default)]
    count: Option<u64>,
    #[serde(default)]
    bytes: Option<u64>,
    #[serde(default)]
    pub(crate) age_ms: Option<u64>,
}

impl Retention {
    /// Keeps the latest 16 MiB of events.
    pub const DEFAULT: Self = Self::UNLIMITED.bytes(16 << 20);

    /// Keeps all events. They are in memory, so the cluster refuses writes when that is full.
    pub const UNLIMITED: Self = Self {
        count: None,
        bytes: None,
        age_ms: None,
    };

    /// Keeps this many of the latest events.
    #[must_use]
    pub const fn count(self, events: u64) -> Self {
        let count = Some(events);
        Self { count, ..self }
    }

    /// Keeps this many bytes of the latest events. Each counts with about 16 more than its size.
    #[must_use]
    pub const fn bytes(self, bytes: u64) -> Self {
        let bytes = Some(bytes);
        Self { bytes, ..self }
    }

    /// Keeps each event for this long. Events expire also while their actor gets no call.
    #[must_use]
    pub const fn age(self, age: Duration) -> Self {
        let whole_ms = age.as_secs().saturating_mul(1_000);
        let age_ms = Some(whole_ms.saturating_add(age.subsec_millis() as u64));
        Self { age_ms, ..self }
    }

    /// Whether events are dropped for their age.
    #[doc(hidden)]
    pub fn expires(self) -> bool {
        self.age_ms.is_some()
    }

    /// Whether events of this time may be dropped, if so many events and bytes are left.
    pub(super) fn drops(self, time_ms: u64, (count, bytes): (u64, u64), now_ms: u64) -> bool {
        let reaches = |value: u64, limit: Option<u64>| limit.is_some_and(|it| value >= it);
        reaches(count, self.count)
            || reaches(bytes, self.bytes)
            || reaches(now_ms.saturating_sub(time_ms), self.age_ms)
    }

    /// The limits of one segment.
    pub(super) fn of_segment(self) -> Self {
        let share = |limit: Option<u64>| limit.map(|it| it.div_ceil(SEGMENTS_PER_LIMIT));
        Self {
            count: share(self.count),
            bytes: share(self.bytes),
            age_ms: share(self.age_ms),
        }
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self::DEFAULT
    }
}
