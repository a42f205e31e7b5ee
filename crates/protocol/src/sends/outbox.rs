//! The *send state* of an actor: the *outbox* with its unsettled sends, and a *high-water mark* for
//! each sender that may still repeat a send. It is in the backup, and outlives a deletion.
//!
//! Rule: **Outbox** (casts, timers, sends and jobs).
//!
//! - *Order.* A sender numbers its sends within its *stream*, a random id that tells it from an
//!   earlier actor with its key. A receiver handles a send only if it has accepted the previous
//!   one, or if that one is settled. So a mark needs only the latest number and its outcome.
//! - *Late duplicates.* A forgotten mark raises the receiver's *floor*, and a send without a mark
//!   must be above the floor (Liskov, Shrira and Wroclawski, 1991). If the sender still has such a
//!   send, it was never handled, and gets a higher number. Numbers follow the clock, so that this
//!   is rare. A wrong clock costs only that round trip.
//! - *Refusals.* The version that settles a refused send also queues its `or_else` call, as a send
//!   of the actor to itself.
//! - *Poison messages.* A send may have crashed the sender's previous node, if the receiver ran
//!   there too. Its delivery then says that it is on probation: see `attempts.rs`. A page of a
//!   history runs no code of the application, so its sends are exempt.
//!
//! This file touches no other state.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::messages::{
    Collect, Collected, Delivery, HighWaterMarkId, Receipt, ReceiptOutcome, SendBatch, SendReply,
};
use crate::blob::Blob;
use crate::codec::UnknownFields;
use crate::conditions::ClusterConditions;
use crate::defect::{Defect, Planted};
use crate::types::{Epoch, Key, is_page};

/// How many numbers of sends fit into a millisecond.
pub const NUMBERS_PER_MS: u64 = 1_000;

/// The most sends in an outbox.
const OUTBOX_SENDS_MAX: usize = 10_000;

/// The most bytes of calls in an outbox.
const OUTBOX_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The most sends in an outbox for one receiver.
const RECEIVER_SENDS_MAX: usize = 1_000;

/// The most bytes of calls in an outbox for one receiver.
pub const RECEIVER_BYTES_MAX: usize = 512 * 1024;

/// The most high-water marks of a receiver. Further senders wait.
const HIGH_WATER_MARKS_MAX: usize = 10_000;

/// The most sends in a batch.
const BATCH_MAX: usize = 64;

/// From this size in bytes, an outbox is settled at once, since each version copies it.
const URGENT_BYTES: usize = 2 * 1024;

/// From this many marks, a receiver asks its senders to settle at once, for the same reason.
const CROWDED_MARKS: usize = 256;

/// The most bytes that a serialized send or mark takes, without its key and its calls.
const ENTRY_BYTES: usize = 56;

/// The send state of one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct SendState {
    /// The unsettled sends, in order for each receiver. This must be the first field, and `marks`
    /// the second, for [`has_sends_or_marks`](crate::snapshot::has_sends_or_marks).
    pub outbox: Vec<QueuedSend>,
    /// One high-water mark for each stream that may repeat a send.
    pub marks: Vec<HighWaterMark>,
    /// The id of this actor's stream. 0 before its first send.
    pub stream: u64,
    /// The number of its last send.
    pub last: u64,
    /// The highest number of a forgotten mark.
    pub floor: u64,
    /// Whether an import has paused the whole actor: see `shard/import_pause.rs`. This must be the
    /// sixth field, for [`is_paused`](crate::snapshot::is_paused).
    pub is_paused: bool,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

/// A send in an outbox.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct QueuedSend {
    /// The receiver.
    pub to: Key,
    /// Its number in the stream.
    pub number: u64,
    /// The time that the receiver's handler sees.
    pub made_ms: u64,
    /// The epoch in which it was queued.
    pub epoch: Epoch,
    /// The call, as the layer above serializes it.
    pub call: Blob,
    /// The call that the sender gets if the receiver refuses.
    pub or_else: Option<Blob>,
}

/// The latest send that a receiver has got from one stream.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct HighWaterMark {
    /// The sender.
    pub from: Key,
    /// Its stream.
    pub stream: u64,
    /// The number of the send.
    pub number: u64,
    /// The epoch in which the mark was written.
    pub epoch: Epoch,
    /// What became of the send.
    pub outcome: SendOutcome,
}

/// The outcome that a high-water mark records for its send.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum SendOutcome {
    /// Its handler has succeeded.
    Accepted,
    /// Its handler has refused or failed.
    Refused,
    /// Its handler has not decided it. Only release 0.2.17 and earlier write this.
    Announced,
    /// Like `Announced`.
    Postponed,
}

/// What a receiver does with a delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Screening {
    /// The receiver runs the handler, and commits a mark with the outcome.
    Handle,
    /// The receiver gives this reply, and changes nothing.
    Reply(SendReply),
    /// The receiver cannot take the send now.
    Later,
}

/// The change that a request makes to its actor's send state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum SendChange {
    /// Nothing.
    #[default]
    None,
    /// A handler has sent, a send has arrived, or marks are forgotten.
    Commit(Box<Committed>),
    /// The courier of this actor settles sends.
    Settle(Box<Settlement>),
    /// An import replaces the outbox and the marks.
    Import(Box<SendState>),
    /// The import has ended.
    Resume,
}

/// See [`SendChange::Commit`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Committed {
    /// The mark of the send that has arrived.
    pub mark: Option<HighWaterMark>,
    /// The handler's sends. Each gets at least the number that it has here.
    pub sends: Vec<QueuedSend>,
    /// The id of the stream, if these are the actor's first sends. Not 0.
    pub stream: u64,
    /// The marks that are no longer needed.
    pub forgotten: Vec<HighWaterMarkId>,
}

/// See [`SendChange::Settle`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settlement {
    /// The actor, which receives its own `or_else` calls.
    pub actor: Key,
    /// The stable outcomes of its sends.
    pub receipts: Vec<Receipt>,
    /// The current epoch, for those calls.
    pub epoch: Epoch,
    /// The current time, for those calls.
    pub now_ms: u64,
}

impl Committed {
    /// The change for a delivery with this outcome.
    pub fn of(delivery: &Delivery, outcome: SendOutcome, epoch: Epoch) -> Self {
        Self {
            mark: Some(HighWaterMark::of(delivery, outcome, epoch)),
            forgotten: delivery.forgotten.clone(),
            ..Self::default()
        }
    }
}

impl QueuedSend {
    /// The size of its calls.
    pub fn call_bytes(&self) -> usize {
        self.call.len() + self.or_else.as_ref().map_or(0, |call| call.len())
    }
}

impl Delivery {
    /// How many bytes the sender's outbox frees, at least, when this send to `to` is settled.
    pub fn entry_bytes(&self, to: &Key) -> usize {
        ENTRY_BYTES + to.name().len() + self.call.len()
    }
}

impl HighWaterMark {
    /// The mark of a delivery.
    pub fn of(delivery: &Delivery, outcome: SendOutcome, epoch: Epoch) -> Self {
        Self {
            from: delivery.from.clone(),
            stream: delivery.stream,
            number: delivery.number,
            epoch,
            outcome,
        }
    }

    fn is_of(&self, from: &Key, stream: u64) -> bool {
        self.stream == stream && self.from == *from
    }
}

impl SendChange {
    /// The change that only forgets these marks.
    pub fn forget(forgotten: Vec<HighWaterMarkId>) -> Self {
        Self::Commit(Box::new(Committed {
            forgotten,
            ..Committed::default()
        }))
    }

    /// Whether the send state stays as it is.
    pub fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    /// Whether a handler has made sends.
    pub fn has_sends(&self) -> bool {
        matches!(self, Self::Commit(it) if !it.sends.is_empty())
    }

    /// The size of the high-water mark that it writes.
    pub fn mark_bytes(&self) -> usize {
        match self {
            Self::Commit(it) => weight(&[], it.mark.as_slice()),
            Self::None | Self::Settle(_) | Self::Import(_) | Self::Resume => 0,
        }
    }

    /// By how many bytes the send state grows, at most.
    pub fn growth(&self) -> usize {
        match self {
            Self::None | Self::Settle(_) | Self::Resume => 0,
            Self::Commit(it) => weight(&it.sends, it.mark.as_slice()),
            Self::Import(send_state) => send_state.weight(),
        }
    }
}

impl SendState {
    /// Whether a courier has something to do for this actor.
    pub fn is_pending(&self) -> bool {
        !self.outbox.is_empty() || !self.marks.is_empty()
    }

    /// How many bytes the send state takes in a backup, at most.
    pub fn weight(&self) -> usize {
        ENTRY_BYTES + weight(&self.outbox, &self.marks) + self.later.len()
    }

    /// Whether the outbox has capacity for these sends. The handler of a send may use twice the
    /// limits, so that two actors with full outboxes can still answer each other.
    pub fn has_capacity(&self, sends: &[QueuedSend], handles_send: bool) -> bool {
        let scale = 1 + usize::from(handles_send);
        let all = || self.outbox.iter().chain(sends);
        let (count, bytes) = (
            all().count(),
            all().map(QueuedSend::call_bytes).sum::<usize>(),
        );
        if count <= RECEIVER_SENDS_MAX && bytes <= RECEIVER_BYTES_MAX {
            return true;
        }
        let mut loads = BTreeMap::from_iter(sends.iter().map(|it| (&it.to, (0, 0))));
        for send in all() {
            if let Some(load) = loads.get_mut(&send.to) {
                *load = (load.0 + 1, load.1 + send.call_bytes());
            }
        }
        let fits = |(count, bytes): (usize, usize)| {
            count <= scale * RECEIVER_SENDS_MAX && bytes <= scale * RECEIVER_BYTES_MAX
        };
        count <= scale * OUTBOX_SENDS_MAX
            && bytes <= scale * OUTBOX_BYTES_MAX
            && loads.into_values().all(fits)
    }

    /// Decides what the receiver does with a delivery.
    pub fn screen(&self, delivery: &Delivery, planted: Planted) -> Screening {
        let decided = |outcome| Screening::Reply(SendReply::Decided(outcome));
        let Delivery { number, after, .. } = delivery;
        let mark = self.mark_of(delivery);
        match mark {
            Some(mark) if *number < mark.number => return decided(ReceiptOutcome::Accepted),
            Some(mark) if *number == mark.number => match mark.outcome {
                SendOutcome::Accepted => return decided(ReceiptOutcome::Accepted),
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
        if mark.is_none() && *number <= self.floor && !planted.has(Defect::NoFloor) {
            decided(ReceiptOutcome::BelowFloor(self.floor))
        } else if mark.is_none() && self.marks.len() >= HIGH_WATER_MARKS_MAX {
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

    /// The reply to a delivery whose handler has succeeded.
    pub fn acceptance(&self) -> SendReply {
        match self.marks.len() >= CROWDED_MARKS {
            true => SendReply::AcceptedUrgently,
            false => SendReply::Decided(ReceiptOutcome::Accepted),
        }
    }

    /// The marks whose numbers are not `recent`. The courier of their sends may be lost.
    pub fn old_marks(&self, recent: Range<u64>) -> impl Iterator<Item = &HighWaterMark> {
        let marks = self.marks.iter().filter(|_| !self.is_paused);
        marks.filter(move |it| !recent.contains(&it.number))
    }

    /// Answers a [`SendRequest::Query`](super::SendRequest::Query).
    pub fn query(&self, receiver: &Key, stream: u64, number: u64) -> SendReply {
        let is_open = |it: &QueuedSend| it.number <= number && it.to == *receiver;
        if stream == self.stream && self.outbox.iter().any(is_open) {
            SendReply::Unsettled
        } else if stream != self.stream || number > self.last {
            SendReply::NeverSent
        } else {
            SendReply::Settled
        }
    }

    /// Lists what is left to do for the actor `me`, whose owner has the generation `gen_`.
    pub fn collect(
        &self,
        (me, gen_): (&Key, Epoch),
        asked: &Collect,
        recent: Range<u64>,
        conditions: &ClusterConditions,
    ) -> Collected {
        let mut batches = BTreeMap::new();
        let mut is_urgent = weight(&self.outbox, &[]) >= URGENT_BYTES;
        for send in &self.outbox {
            if let Ok(at) = asked.busy.binary_search_by_key(&send.to.hash(), |it| it.0) {
                is_urgent |= send.number > asked.busy[at].1;
                continue;
            }
            let batch = batches.entry(&send.to).or_insert_with(|| SendBatch {
                to: send.to.clone(),
                deliveries: Vec::new(),
                count: 0,
                since_ms: send.made_ms,
                in_doubt: 0,
            });
            batch.count += 1;
            if self.is_paused || batch.deliveries.len() == BATCH_MAX {
                continue;
            }
            if conditions.may_have_lost(send.epoch, [me.kind(), send.to.kind()]) {
                batch.in_doubt = send.number;
            }
            let after = batch.deliveries.last().map(|it: &Delivery| it.number);
            batch.deliveries.push(Delivery {
                from: me.clone(),
                stream: self.stream,
                number: send.number,
                after,
                made_ms: send.made_ms,
                call: send.call.clone(),
                has_or_else: send.or_else.is_some(),
                is_on_probation: send.epoch < gen_ && !is_page(send.to.kind()),
                forgotten: Vec::new(),
            });
        }
        let id = |mark: &HighWaterMark| HighWaterMarkId {
            from: mark.from.clone(),
            stream: mark.stream,
            number: mark.number,
            predates_loss: conditions.may_have_lost(mark.epoch, [mark.from.kind(); 2]),
        };
        Collected {
            batches: batches.into_values().collect(),
            marks: match asked.wants_marks {
                true => self.old_marks(recent).map(id).collect(),
                false => Vec::new(),
            },
            is_urgent,
        }
    }

    /// Applies a change.
    pub fn apply(&mut self, change: SendChange) {
        match change {
            SendChange::None => {}
            SendChange::Commit(committed) => self.commit(*committed),
            SendChange::Settle(settlement) => {
                for receipt in &settlement.receipts {
                    self.settle(receipt, &settlement);
                }
            }
            SendChange::Import(imported) => self.import(*imported),
            SendChange::Resume => self.is_paused = false,
        }
    }

    fn commit(&mut self, committed: Committed) {
        if let Some(mark) = committed.mark {
            let mut marks = self.marks.iter_mut();
            match marks.find(|it| it.is_of(&mark.from, mark.stream)) {
                Some(earlier) => *earlier = mark,
                None => self.marks.push(mark),
            }
        }
        if self.stream == 0 && !committed.sends.is_empty() {
            self.stream = committed.stream;
        }
        committed.sends.into_iter().for_each(|it| self.queue(it));
        self.forget(committed.forgotten);
    }

    fn queue(&mut self, mut send: QueuedSend) {
        self.last = send.number.max(self.last.saturating_add(1));
        send.number = self.last;
        self.outbox.push(send);
    }

    /// Applies a receipt. A duplicate or outdated one finds no send with its number.
    fn settle(&mut self, receipt: &Receipt, settlement: &Settlement) {
        let Receipt { to, number, .. } = receipt;
        let is_it = |it: &QueuedSend| it.number == *number && it.to == *to;
        let Some(send) = self.outbox.iter().find(|it| is_it(it)) else {
            return;
        };
        if receipt.stream != self.stream {
            return;
        }
        let or_else = match receipt.outcome {
            ReceiptOutcome::Accepted => None,
            ReceiptOutcome::Refused(_) => send.or_else.clone().map(|call| QueuedSend {
                to: settlement.actor.clone(),
                number: send.number,
                made_ms: settlement.now_ms,
                epoch: settlement.epoch,
                call,
                or_else: None,
            }),
            ReceiptOutcome::BelowFloor(floor) => {
                self.last = self.last.max(floor);
                for send in self.outbox.iter_mut().filter(|it| it.to == *to) {
                    self.last = self.last.saturating_add(1);
                    send.number = self.last;
                }
                return;
            }
        };
        self.outbox.retain(|it| it.number > *number || it.to != *to);
        or_else.into_iter().for_each(|it| self.queue(it));
        if self.outbox.is_empty() {
            self.outbox = Vec::new();
        }
    }

    fn forget(&mut self, mut forgotten: Vec<HighWaterMarkId>) {
        if forgotten.is_empty() {
            return;
        }
        forgotten.sort_unstable_by_key(|it| (it.number, it.stream));
        self.marks.retain(|mark| {
            let id = (mark.number, mark.stream);
            let first = forgotten.partition_point(|it| (it.number, it.stream) < id);
            let same = forgotten[first..].iter();
            let mut same = same.take_while(|it| (it.number, it.stream) == id);
            let goes = same.any(|it| it.from == mark.from);
            self.floor = self.floor.max(if goes { mark.number } else { 0 });
            !goes
        });
        self.marks.shrink_to(4 * self.marks.len());
    }

    fn import(&mut self, imported: Self) {
        let replaced = self.marks.iter().map(|it| it.number);
        let numbers = imported.outbox.iter().map(|it| it.number);
        *self = Self {
            last: numbers.fold(self.last.max(imported.last), u64::max),
            floor: replaced.fold(self.floor.max(imported.floor), u64::max),
            is_paused: imported.is_paused || imported.is_pending(),
            ..imported
        };
    }
}

fn weight(sends: &[QueuedSend], marks: &[HighWaterMark]) -> usize {
    let of_sends = sends.iter().map(|it| it.to.name().len() + it.call_bytes());
    let of_marks = marks.iter().map(|it| it.from.name().len());
    of_sends.chain(of_marks).map(|it| it + ENTRY_BYTES).sum()
}
