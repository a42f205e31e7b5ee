//! Shares the time of a busy actor between the two queues of its mailbox (deficit round robin).
//!
//! Rule: **Mailbox shares** (casts, timers, sends and jobs).
//!
//! A mailbox is first in, first out, until one queue has had [`QUANTUM_US`] more of the actor than
//! the other. Then the oldest request of the other queue overtakes. So each queue keeps its order,
//! and gets half of the time if it needs that much. The shard matches outcomes to requests by their
//! order, so the actor reports each overtaking before its outcome.
//!
//! [`MailboxShares`] belongs to an actor, and only reads its mailbox.

use std::time::Duration;

use crate::engine::{MailboxQueue, MailboxReport, SLOW_HANDLER};

/// Quick handlers after slow ones are reported too, until they have replaced them in the estimate.
/// Each so many microseconds of a slow handler earn one report, so a preemption costs few.
const US_PER_REPORT: i32 = 50;
const REPORTS_MAX: i32 = 512;

/// The lead of a queue at which the other one overtakes.
const QUANTUM_US: i32 = 20_000;

/// The greatest lead, so that a handler that has hung does not stop its queue for as long again.
const LEAD_US_MAX: i32 = 1_000_000;

/// Nothing overtakes in a mailbox of up to this length.
const SHORT_LEN: usize = 4;

/// How the queues of one actor have used its time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct MailboxShares {
    /// How much more time calls have had than stored work.
    lead_us: i32,
    reports_left: u16,
    was_slow: bool,
}

impl MailboxShares {
    /// The position of the next request, among `len` that wait in these queues.
    pub fn next(&mut self, len: usize, mut queues: impl Iterator<Item = MailboxQueue>) -> usize {
        if self.lead_us.abs() < QUANTUM_US {
            return 0;
        }
        let behind = match self.lead_us > 0 {
            true => MailboxQueue::Stored,
            false => MailboxQueue::Calls,
        };
        match queues.position(|queue| queue == behind) {
            Some(at) if len > SHORT_LEN => at,
            // A queue saves up no time that it does not use.
            Some(_) | None => {
                self.lead_us = 0;
                0
            }
        }
    }

    /// Charges a queue for a request. Returns the report, if the shard needs one.
    pub fn charge(&mut self, queue: MailboxQueue, took: Duration) -> Option<MailboxReport> {
        let took_us = i32::try_from(took.as_micros()).unwrap_or(i32::MAX);
        let lead_us = match queue {
            MailboxQueue::Calls => self.lead_us.saturating_add(took_us),
            MailboxQueue::Stored => self.lead_us.saturating_sub(took_us),
        };
        self.lead_us = lead_us.clamp(-LEAD_US_MAX, LEAD_US_MAX);
        self.was_slow = took >= SLOW_HANDLER;
        self.reports_left = match self.was_slow {
            true => {
                (i32::from(self.reports_left) + took_us / US_PER_REPORT).min(REPORTS_MAX) as u16
            }
            false => self.reports_left.saturating_sub(1),
        };
        (self.reports_left > 0).then_some(MailboxReport::Took(queue, took))
    }

    /// Whether the last handler was slow.
    pub fn was_slow(self) -> bool {
        self.was_slow
    }
}
