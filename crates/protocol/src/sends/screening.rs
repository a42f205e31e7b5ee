//! A receiver screens each delivery: it handles it, repeats its earlier reply, or lets it wait.
//! `outbox.rs` has the rule and its argument. This file changes no state.

use super::messages::{Delivery, ReceiptOutcome, SendReply};
use super::outbox::{HighWaterMark, SendOutcome, SendState};
use crate::defect::{Defect, Planted};

/// The most bytes of results in the marks of a receiver. Further sends that want one wait.
const MARKED_RESULT_BYTES_MAX: usize = 1024 * 1024;

/// The most high-water marks of a receiver. Further senders wait.
const HIGH_WATER_MARKS_MAX: usize = 10_000;

/// From this many marks, a receiver asks its senders to settle at once, since each version of the
/// receiver copies all its marks.
const CROWDED_MARKS: usize = 256;

/// The decision of a receiver about a delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Screening {
    /// The receiver runs the handler, and commits a mark with the outcome.
    Handle,
    /// The receiver gives this reply, and changes nothing.
    Reply(SendReply),
    /// The receiver cannot take the send now.
    Later,
}

impl SendState {
    /// Decides what the receiver does with a delivery.
    pub fn screen(&self, delivery: &Delivery, planted: Planted) -> Screening {
        let decided = |outcome| Screening::Reply(SendReply::Decided(outcome));
        let Delivery { number, after, .. } = delivery;
        let mark = self.mark_of(delivery);
        match mark {
            Some(mark) if *number < mark.number => return decided(ReceiptOutcome::Accepted),
            Some(mark) if *number == mark.number => match mark.outcome {
                _ if !mark.result.is_empty() => return decided(mark.returned()),
                SendOutcome::Accepted => return decided(ReceiptOutcome::Accepted),
                SendOutcome::Refused if !mark.error.is_empty() => {
                    return decided(ReceiptOutcome::Refused(mark.error.to_string()));
                }
                SendOutcome::Refused => {
                    return decided(ReceiptOutcome::Refused("an earlier try failed".to_owned()));
                }
                SendOutcome::Announced | SendOutcome::Postponed => {}
            },
            Some(_) | None => {
                let accepted = mark.filter(|it| it.outcome == SendOutcome::Accepted);
                let is_next = after.is_none() || *after == accepted.map(|it| it.number);
                if !is_next && !planted.has(Defect::SendOvertakes) {
                    return Screening::Reply(SendReply::OutOfOrder);
                }
            }
        }
        let result_bytes = || self.marks.iter().map(|it| it.result.len()).sum::<usize>();
        if mark.is_none() && *number <= self.floor && !planted.has(Defect::NoFloor) {
            decided(ReceiptOutcome::BelowFloor(self.floor))
        } else if mark.is_none() && self.marks.len() >= HIGH_WATER_MARKS_MAX
            || delivery.wants_result && result_bytes() >= MARKED_RESULT_BYTES_MAX
        {
            Screening::Later
        } else {
            Screening::Handle
        }
    }

    /// The mark of a delivery's stream.
    fn mark_of(&self, delivery: &Delivery) -> Option<&HighWaterMark> {
        let mut marks = self.marks.iter();
        marks.find(|it| it.is_of(&delivery.from, delivery.stream))
    }

    /// Whether an operator has discarded a send with this name of its call, and this time.
    pub fn is_discarded(&self, name: &str, made_ms: u64) -> bool {
        let mut discards = self.discards.iter();
        discards.any(|it| it.0 == name && made_ms <= it.1)
    }

    /// The reply to a delivery whose handler has succeeded.
    pub fn acceptance(&self) -> SendReply {
        match self.marks.len() >= CROWDED_MARKS {
            true => SendReply::AcceptedUrgently,
            false => SendReply::Decided(ReceiptOutcome::Accepted),
        }
    }
}
