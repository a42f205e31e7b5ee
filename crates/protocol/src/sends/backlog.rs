//! What a courier holds for one actor: a batch for each receiver, and the receipts that the actor
//! does not have yet. A *collection* hands over those receipts, and fetches the next batches.

use std::collections::{BTreeMap, VecDeque};
use std::mem::{replace, take};

use super::held_bytes::BATCH_BYTES;
use super::messages::{Collect, Delivery, HighWaterMarkId, Receipt, ReceiptOutcome, SendBatch};
use crate::types::{DurableSince, Key};

/// The longest backoff of a pair, in ticks.
const BACKOFF_TICKS_MAX: u8 = 10;

/// The work in progress for one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Backlog {
    /// Boxed, since most actors have one pair, and a node of the tree has space for eleven.
    pub(super) pairs: BTreeMap<Key, Box<PairProgress>>,
    /// The receipts for the next collection.
    pub(super) receipts: Vec<Receipt>,
    /// Whether the next collection asks for the old high-water marks.
    pub(super) wants_marks: bool,
    /// How many queries about those marks are not answered, or not stable.
    pub(super) queries: usize,
    /// As in the last [`Collected`](super::Collected).
    pub(super) is_urgent: bool,
    /// About how many sends the last collection has omitted, and no pair counts.
    pub(super) omitted: u64,
    pub(super) next_after: u64,
    /// The size of the actor's backup, as far as it is known. A collection copies that much.
    pub(super) backup_bytes: usize,
    /// The bytes that the courier has counted for the collection in progress.
    pub(super) collecting_bytes: usize,
    due: CollectionDue,
    /// While a collection is in progress: each receiver whose send it settles, with its mark.
    collecting: Option<Vec<(Key, HighWaterMarkId)>>,
}

/// When the next collection of an actor is due. The earlier variant is the smaller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum CollectionDue {
    Now,
    AfterTicks(u8),
    #[default]
    Never,
}

/// The batch of an actor for one receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PairProgress {
    stage: PairStage,
    pub(super) deliveries: Vec<Delivery>,
    /// How many deliveries have begun, and how many of those are not answered.
    pub(super) begun: usize,
    pub(super) open: usize,
    /// The least start of the deliveries that were answered.
    pub(super) asked_in: Option<DurableSince>,
    /// The last delivery that the receiver has decided, by index.
    pub(super) decided: Option<(usize, ReceiptOutcome)>,
    /// Whether the receiver has many marks.
    pub(super) is_crowded: bool,
    /// As in [`SendBatch`].
    pub(super) count: u64,
    pub(super) since_ms: u64,
    pub(super) in_doubt: u64,
    /// Why the last try has failed, and the backoff after it.
    pub(super) failure: Option<(String, u8)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum PairStage {
    /// The batch is being delivered, or it or its receipt is not stable yet.
    #[default]
    Busy,
    /// The pair is retried after this many ticks.
    Backoff(u8),
    /// The pair waits in the queue of its receiver: see `held_bytes.rs`.
    Queued,
    /// The next collection retries the pair.
    Retry,
    /// The collection in progress retries the pair.
    Retried,
}

impl Backlog {
    /// Makes a collection due now. `queue` lists the actors for which one can begin.
    pub(super) fn set_due(&mut self, actor: &Key, queue: &mut VecDeque<Key>) {
        let was_due = replace(&mut self.due, CollectionDue::Now) == CollectionDue::Now;
        if !was_due && self.collecting.is_none() {
            queue.push_back(actor.clone());
        }
    }

    /// Makes a collection due after at most that many ticks.
    pub(super) fn set_due_after(&mut self, ticks: u8) {
        self.due = self.due.min(CollectionDue::AfterTicks(ticks));
    }

    /// Begins a collection, if one is due and none is in progress. The actor may have `batches_max`
    /// batches under way.
    pub(super) fn begin_collection(
        &mut self,
        actor: &Key,
        batches_max: Option<u32>,
    ) -> Option<Collect> {
        if self.due != CollectionDue::Now || self.collecting.is_some() {
            return None;
        }
        self.due = CollectionDue::Never;
        let ends = |it: &&Receipt| !matches!(it.outcome, ReceiptOutcome::BelowFloor(_));
        let settled = self.receipts.iter().filter(ends).map(|it| {
            let mark = HighWaterMarkId {
                from: actor.clone(),
                stream: it.stream,
                number: it.number,
                predates_loss: false,
            };
            (it.to.clone(), mark)
        });
        self.collecting = Some(settled.collect());
        let mut busy = Vec::new();
        for (to, pair) in &mut self.pairs {
            let last = pair.deliveries.last().map_or(u64::MAX, |it| it.number);
            match pair.stage {
                PairStage::Retry | PairStage::Retried => pair.stage = PairStage::Retried,
                PairStage::Busy | PairStage::Backoff(_) | PairStage::Queued => {
                    busy.push((to.hash(), last))
                }
            }
        }
        busy.sort_unstable();
        Some(Collect {
            receipts: take(&mut self.receipts),
            busy,
            wants_marks: take(&mut self.wants_marks) && self.queries == 0,
            batches_max: batches_max.map(|max| max.saturating_sub(self.batches())),
            after: self.next_after,
        })
    }

    /// How many batches are under way.
    pub(super) fn batches(&self) -> u32 {
        self.pairs
            .values()
            .filter(|pair| pair.stage == PairStage::Busy)
            .count() as u32
    }

    /// Ends the collection. Returns the marks of the sends that it was to settle.
    pub(super) fn end_collection(
        &mut self,
        actor: &Key,
        queue: &mut VecDeque<Key>,
    ) -> Vec<(Key, HighWaterMarkId)> {
        if self.due == CollectionDue::Now {
            queue.push_back(actor.clone());
        }
        self.collecting.take().unwrap_or_default()
    }

    /// Takes the batches of a collection. Returns the receivers for which there are deliveries.
    pub(super) fn take_batches(&mut self, batches: Vec<SendBatch>) -> Vec<Key> {
        let mut receivers = Vec::new();
        for batch in batches {
            let pair = self.pairs.entry(batch.to.clone()).or_default();
            **pair = PairProgress {
                deliveries: batch.deliveries,
                count: batch.count,
                since_ms: batch.since_ms,
                in_doubt: batch.in_doubt,
                failure: pair.failure.take(),
                ..PairProgress::default()
            };
            match pair.deliveries.is_empty() {
                true => {
                    _ = pair.back_off(
                        "an import or a restore has paused it; see 'alarm list'".to_owned(),
                    )
                }
                false => receivers.push(batch.to),
            }
        }
        if self.omitted == 0 {
            self.pairs.retain(|_, it| it.stage != PairStage::Retried);
        }
        // These may only have been omitted, so they keep their backoff.
        for pair in self
            .pairs
            .values_mut()
            .filter(|pair| pair.stage == PairStage::Retried)
        {
            pair.stage = PairStage::Retry;
            self.omitted = self.omitted.saturating_sub(pair.count).max(1);
        }
        receivers
    }

    /// Records that a collection has failed. Its pairs stay, so that operators see them.
    pub(super) fn retry_collection(&mut self, reason: &str) {
        let pairs = self.pairs.values_mut();
        for pair in pairs.filter(|it| it.stage == PairStage::Retried) {
            pair.back_off(format!("the sender does not answer: {reason}"));
        }
        self.set_due_after(BACKOFF_TICKS_MAX);
    }

    /// Counts a tick. Returns whether a collection has become due. With `is_skipped`, the tick does
    /// not count for the pairs that have reached the longest backoff.
    pub(super) fn tick(&mut self, is_skipped: bool) -> bool {
        let mut is_due = false;
        match &mut self.due {
            CollectionDue::AfterTicks(0..=1) => is_due = true,
            CollectionDue::AfterTicks(ticks) => *ticks -= 1,
            CollectionDue::Now | CollectionDue::Never => {}
        }
        for pair in self.pairs.values_mut() {
            if is_skipped && matches!(pair.failure, Some((_, BACKOFF_TICKS_MAX))) {
                continue;
            }
            match pair.stage {
                PairStage::Backoff(0..=1) => (pair.stage, is_due) = (PairStage::Retry, true),
                PairStage::Backoff(ticks) => pair.stage = PairStage::Backoff(ticks - 1),
                PairStage::Busy | PairStage::Queued | PairStage::Retry | PairStage::Retried => {}
            }
        }
        is_due
    }

    pub(super) fn is_done(&self) -> bool {
        let is_collected = self.due == CollectionDue::Never && self.collecting.is_none();
        is_collected && self.pairs.is_empty() && self.queries == 0
    }
}

impl PairProgress {
    /// The memory of the batch.
    pub(super) fn bytes(&self) -> usize {
        let of_calls: usize = self.deliveries.iter().map(|it| it.call.len()).sum();
        of_calls + usize::from(!self.deliveries.is_empty()) * BATCH_BYTES
    }

    /// Drops the batch, to wait for the receiver. Returns the size of that batch.
    pub(super) fn enqueue(&mut self) -> usize {
        let bytes = self.back_off("the receiver is busy with the sends of other actors".to_owned());
        self.stage = PairStage::Queued;
        bytes
    }

    /// Ends that wait.
    pub(super) fn dequeue(&mut self) {
        (self.stage, self.failure) = (PairStage::Retry, None);
    }

    /// Drops the batch, and doubles the backoff. Returns the size of that batch.
    pub(super) fn back_off(&mut self, reason: String) -> usize {
        let before = self.failure.as_ref().map_or(0, |(_, ticks)| *ticks);
        let ticks = (2 * before).clamp(1, BACKOFF_TICKS_MAX);
        let bytes = self.bytes();
        *self = Self {
            stage: PairStage::Backoff(ticks),
            count: self.count,
            since_ms: self.since_ms,
            failure: Some((reason, ticks)),
            ..Self::default()
        };
        bytes
    }
}
