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
//!   of the actor to itself. Without such a call, the send becomes a dead letter, unless the sender
//!   ignores its failure.
//! - *Results.* A send may want its result, whatever the outcome. The receiver stores that in its
//!   mark, so that a duplicate gets the same one. A batch ends with such a send, so no later mark
//!   replaces this one before the settlement is stable. The settlement puts the result into the
//!   `or_else` call, and queues that. The outbox has reserved the space since the send was made.
//! - *Poison messages.* A send may have crashed the sender's previous node, if the receiver ran
//!   there too. Its delivery then says that it is on probation: see `attempts.rs`. A page of a
//!   history runs no code of the application, so its sends are exempt.
//!
//! This file touches no other state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::messages::{
    Collect, Collected, Delivery, HighWaterMarkId, Receipt, ReceiptOutcome, SendBatch, SendOptions,
    SendReply,
};
use crate::blob::Blob;
use crate::codec::{UnknownFields, is_default};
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

/// The most bytes of the result of a send.
pub const RESULT_BYTES_MAX: usize = 4 * 1024;

/// The most discards that a receiver remembers. A further one replaces the oldest, whose sends are
/// then listed again if they still wait.
const DISCARDS_MAX: usize = 8;

/// The most sends in a batch.
const BATCH_MAX: usize = 64;

/// From this size in bytes, an outbox is settled at once, since each version copies it.
const URGENT_BYTES: usize = 2 * 1024;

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
    /// The name of each call that an operator has discarded, and the time of that. The receiver
    /// refuses such a send if it is not newer, and cannot be read.
    #[serde(default, skip_serializing_if = "is_default")]
    pub discards: Vec<(SmolStr, u64)>,
    /// Whether the import has ended, and the pause only holds the actor's own work.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_held: bool,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

/// The start and the end of some bytes in a serialized call.
pub type ByteRange = (u32, u32);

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
    /// The bytes in `or_else` that the result replaces. With them, the sender also gets that call
    /// if the receiver accepts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub result_at: Option<ByteRange>,
    /// Whether a failure leaves no dead letter.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignores_failure: bool,
    /// The options of its request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Option<Box<SendOptions>>,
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
    /// Its result, as the layer above serializes it. Empty unless the send wants one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub result: Blob,
    /// Why the send has failed, for the dead letter. Empty if its sender gets a call instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error: SmolStr,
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
    /// The import has ended, but the actor's own work stays paused.
    Hold,
    /// An operator adds this to the [discards](SendState::discards).
    Discard(Box<(SmolStr, u64)>),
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

    /// Stores the result of the delivery in its mark. Returns the reply that carries it.
    pub fn set_result(&mut self, result: Blob) -> Option<SendReply> {
        let mark = self.mark.as_mut()?;
        mark.result = result;
        Some(SendReply::Decided(mark.returned()))
    }
}

impl QueuedSend {
    /// The size of its calls, with its options and the space for its result.
    pub fn call_bytes(&self) -> usize {
        let of_options = self.options.as_deref().map_or(0, SendOptions::weight);
        let of_result = self.result_at.map_or(0, |_| RESULT_BYTES_MAX);
        self.call.len()
            + self.or_else.as_ref().map_or(0, |call| call.len())
            + of_result
            + of_options
    }

    /// How many bytes the send takes in a backup, at most.
    pub fn weight(&self) -> usize {
        ENTRY_BYTES + self.to.name().len() + self.call_bytes()
    }

    /// The call that the sender gets for this outcome. If an import has lost the result, the call
    /// keeps its placeholder.
    fn call_after(&self, outcome: &ReceiptOutcome) -> Option<Blob> {
        let call = self.or_else.as_ref()?;
        match (self.result_at, outcome) {
            (Some((start, end)), ReceiptOutcome::Returned { result, .. }) => {
                let (head, tail) = (call.get(..start as usize)?, call.get(end as usize..)?);
                Some([head, result, tail].concat().into())
            }
            (None, _) if !outcome.is_refused() => None,
            _ => Some(call.clone()),
        }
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
            result: Blob::EMPTY,
            error: SmolStr::default(),
        }
    }

    /// The outcome of a send that has a result.
    pub(super) fn returned(&self) -> ReceiptOutcome {
        ReceiptOutcome::Returned {
            is_refused: self.outcome == SendOutcome::Refused,
            result: self.result.clone(),
        }
    }

    pub(super) fn is_of(&self, from: &Key, stream: u64) -> bool {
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
            Self::None
            | Self::Settle(_)
            | Self::Import(_)
            | Self::Resume
            | Self::Hold
            | Self::Discard(_) => 0,
        }
    }

    /// How many of the sends that it settles may become dead letters.
    pub fn refusal_count(&self) -> usize {
        let Self::Settle(settlement) = self else {
            return 0;
        };
        let receipts = settlement.receipts.iter();
        receipts
            .filter(|receipt| receipt.outcome.is_refused())
            .count()
    }

    /// By how many bytes the send state grows, at most.
    pub fn growth(&self) -> usize {
        match self {
            // A discard must work while memory is short.
            Self::None | Self::Settle(_) | Self::Resume | Self::Hold | Self::Discard(_) => 0,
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

    /// Whether the actor belongs to an import that has not ended.
    pub fn is_importing(&self) -> bool {
        self.is_paused && !self.is_held
    }

    /// How many bytes the send state takes in a backup, at most.
    pub fn weight(&self) -> usize {
        let discards = self.discards.iter().map(|it| it.0.len() + ENTRY_BYTES);
        ENTRY_BYTES + weight(&self.outbox, &self.marks) + discards.sum::<usize>() + self.later.len()
    }

    /// Whether the outbox has capacity for these sends. The handler of a send may use twice the
    /// limits, so that two actors with full outboxes can still answer each other.
    pub fn has_capacity(&self, sends: &[QueuedSend], handles_send: bool) -> bool {
        self.has_capacity_beside(std::iter::empty(), sends, handles_send, None)
    }

    /// Like [`has_capacity`](Self::has_capacity), beside the sends in dead letters. `me` is the
    /// actor, if it handles a send from itself. Its sends to itself may then take all bytes but the
    /// share of one receiver, since results are such sends, and their handlers must succeed.
    pub fn has_capacity_beside<'a>(
        &'a self,
        failed: impl Iterator<Item = &'a QueuedSend> + Clone,
        sends: &'a [QueuedSend],
        handles_send: bool,
        me: Option<&Key>,
    ) -> bool {
        let scale = 1 + usize::from(handles_send);
        let all = || self.outbox.iter().chain(failed.clone()).chain(sends);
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
        let fits = |(to, (count, bytes)): (&Key, (usize, usize))| {
            let bytes_max = match Some(to) == me {
                true => OUTBOX_BYTES_MAX - RECEIVER_BYTES_MAX,
                false => RECEIVER_BYTES_MAX,
            };
            count <= scale * RECEIVER_SENDS_MAX && bytes <= scale * bytes_max
        };
        count <= scale * OUTBOX_SENDS_MAX
            && bytes <= scale * OUTBOX_BYTES_MAX
            && loads.into_iter().all(fits)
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
        planted: Planted,
    ) -> Collected {
        let mut batches = BTreeMap::new();
        let (chosen, next_after) = self.choose_receivers(asked).unzip();
        let mut omitted = 0;
        let mut is_urgent = weight(&self.outbox, &[]) >= URGENT_BYTES;
        for send in &self.outbox {
            if let Some(number) = asked.busy_number(send.to.hash()) {
                is_urgent |= send.number > number;
                continue;
            }
            if chosen
                .as_ref()
                .is_some_and(|chosen| !chosen.contains(&send.to.hash()))
            {
                omitted += 1;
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
            let previous = batch
                .deliveries
                .last()
                .map(|it| (it.number, it.wants_result));
            let has_ended = previous.is_some_and(|it| it.1) && !planted.has(Defect::ResultReplaced);
            let is_exempt = is_page(send.to.kind()) || planted.has(Defect::HeldSendDelivered);
            let is_paused = self.is_importing() || self.is_paused && !is_exempt;
            if is_paused || has_ended || batch.deliveries.len() == BATCH_MAX {
                continue;
            }
            if conditions.may_have_lost(send.epoch, [me.kind(), send.to.kind()]) {
                batch.in_doubt = send.number;
            }
            batch.deliveries.push(Delivery {
                from: me.clone(),
                stream: self.stream,
                number: send.number,
                after: previous.map(|it| it.0),
                made_ms: send.made_ms,
                call: send.call.clone(),
                has_or_else: send.or_else.is_some(),
                is_on_probation: send.epoch < gen_ && !is_page(send.to.kind()),
                forgotten: Vec::new(),
                wants_result: send.result_at.is_some(),
                options: send.options.clone(),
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
            omitted,
            next_after: next_after.unwrap_or(0),
        }
    }

    /// The hashes of the receivers that get a batch, and the last of them. None if all get one.
    /// The receivers take turns, so that unreachable ones starve no others.
    fn choose_receivers(&self, asked: &Collect) -> Option<(BTreeSet<u64>, u64)> {
        let count_max = asked.batches_max? as usize;
        if self.outbox.len() <= count_max {
            return None;
        }
        let mut hashes = Vec::from_iter(self.outbox.iter().map(|send| send.to.hash()));
        hashes.retain(|hash| asked.busy_number(*hash).is_none());
        hashes.sort_unstable_by_key(|hash| (*hash <= asked.after, *hash));
        hashes.dedup();
        hashes.truncate(count_max);
        let last = hashes.last().copied().unwrap_or(asked.after);
        Some((BTreeSet::from_iter(hashes), last))
    }

    /// Applies a change. Returns the sends that have failed with nobody to tell, and their errors.
    pub fn apply(&mut self, change: SendChange) -> Vec<(QueuedSend, String)> {
        let mut failed = Vec::new();
        match change {
            SendChange::None => {}
            SendChange::Commit(committed) => self.commit(*committed),
            SendChange::Settle(settlement) => {
                for receipt in &settlement.receipts {
                    failed.extend(self.settle(receipt, &settlement));
                }
            }
            SendChange::Import(imported) => self.import(*imported),
            SendChange::Resume => (self.is_paused, self.is_held) = (false, false),
            SendChange::Hold => self.is_held = self.is_paused,
            SendChange::Discard(discard) => {
                self.discards.insert(0, *discard);
                self.discards.truncate(DISCARDS_MAX);
            }
        }
        failed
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

    /// Applies a receipt. A duplicate or outdated one finds no send with its number. Returns the
    /// send and its error, if it needs a dead letter.
    fn settle(
        &mut self,
        receipt: &Receipt,
        settlement: &Settlement,
    ) -> Option<(QueuedSend, String)> {
        let Receipt { to, number, .. } = receipt;
        let is_it = |it: &QueuedSend| it.number == *number && it.to == *to;
        let send = self.outbox.iter().find(|it| is_it(it))?;
        if receipt.stream != self.stream {
            return None;
        }
        if let ReceiptOutcome::BelowFloor(floor) = receipt.outcome {
            self.last = self.last.max(floor);
            for send in self.outbox.iter_mut().filter(|it| it.to == *to) {
                self.last = self.last.saturating_add(1);
                send.number = self.last;
            }
            return None;
        }
        let failed = match &receipt.outcome {
            ReceiptOutcome::Refused(error) if send.or_else.is_none() && !send.ignores_failure => {
                Some((send.clone(), error.clone()))
            }
            _ => None,
        };
        let or_else = send.call_after(&receipt.outcome).map(|call| QueuedSend {
            to: settlement.actor.clone(),
            number: send.number,
            made_ms: settlement.now_ms,
            epoch: settlement.epoch,
            call,
            or_else: None,
            result_at: None,
            ignores_failure: false,
            options: None,
        });
        self.outbox.retain(|it| it.number > *number || it.to != *to);
        or_else.into_iter().for_each(|it| self.queue(it));
        if self.outbox.is_empty() {
            self.outbox = Vec::new();
        }
        failed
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
    let of_sends = sends.iter().map(QueuedSend::weight);
    let of_marks = marks
        .iter()
        .map(|it| ENTRY_BYTES + it.from.name().len() + it.result.len() + it.error.len());
    of_sends.chain(of_marks).sum()
}
