//! Deduplicates log messages with exponential backoff: a repeated message is logged once, and then
//! at growing intervals. Use it for lasting conditions, such as an unreachable node, where a new
//! cause should be logged at once. For messages that others can trigger at will with varying text,
//! use [`Throttle`](super::throttle::Throttle).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::util::sync::lock;

/// The initial backoff and its cap. The backoff doubles each time.
const BACKOFF_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(3_600);
/// How many distinct messages are tracked. Further ones count as one message.
const MESSAGES_MAX: usize = 256;

/// The messages that were logged recently.
#[derive(Debug, Default)]
pub(crate) struct Repeats(Mutex<BTreeMap<String, Logged>>);

#[derive(Clone, Copy, Debug)]
struct Logged {
    /// When the message may be logged again.
    next: Instant,
    backoff: Duration,
    suppressed: u64,
}

impl Repeats {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns `Some(n)` if this message should be logged now, where `n` is how often it was
    /// suppressed.
    pub(crate) fn pass(&self, message: &str) -> Option<u64> {
        self.pass_at(message, Instant::now())
    }

    fn pass_at(&self, message: &str, now: Instant) -> Option<u64> {
        let mut messages = lock(&self.0);
        if messages.len() >= MESSAGES_MAX {
            // Forget the messages that have not recurred for a whole backoff period.
            messages.retain(|_, logged| now < logged.next + logged.backoff);
        }
        let is_one_more = messages.len() >= MESSAGES_MAX && !messages.contains_key(message);
        let message = if is_one_more { "" } else { message };
        let Some(logged) = messages.get_mut(message) else {
            let first = Logged {
                next: now + BACKOFF_MIN,
                backoff: BACKOFF_MIN,
                suppressed: 0,
            };
            messages.insert(message.to_owned(), first);
            return Some(0);
        };
        if now < logged.next {
            logged.suppressed += 1;
            return None;
        }
        let backoff = match now < logged.next + logged.backoff {
            true => (2 * logged.backoff).min(BACKOFF_MAX),
            false => BACKOFF_MIN,
        };
        let suppressed = logged.suppressed;
        *logged = Logged {
            next: now + backoff,
            backoff,
            suppressed: 0,
        };
        Some(suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pauses_between_equal_messages_grow() {
        let (repeats, start) = (Repeats::default(), Instant::now());
        let every_second = (0..=420).map(|s| start + Duration::from_secs(s));
        let passed: Vec<u64> = every_second
            .filter_map(|now| repeats.pass_at("a", now))
            .collect();
        assert_eq!(passed, [0, 59, 119, 239], "after 0, 1, 3 and 7 minutes");
        assert_eq!(repeats.pass_at("b", start), Some(0), "another message");
        let later = start + BACKOFF_MAX;
        assert_eq!(repeats.pass_at("a", later), Some(0), "it had ended");
        assert_eq!(
            repeats.pass_at("a", later + BACKOFF_MIN),
            Some(0),
            "so the pause is short again"
        );
    }

    #[test]
    fn a_flood_of_different_messages_is_one_message_in_the_end() {
        let (repeats, now) = (Repeats::default(), Instant::now());
        let passed = (0..10_000).filter_map(|n| repeats.pass_at(&n.to_string(), now));
        assert_eq!(passed.count(), MESSAGES_MAX + 1);
    }
}
