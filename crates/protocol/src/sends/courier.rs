//! The courier of a node: delivers and settles the sends of the actors that are active there, and
//! lets them forget their high-water marks. `mod.rs` has the steps and the argument.
//!
//! Rule: **Courier** (casts, timers, sends and jobs).
//!
//! Each pair of actors has one batch under way, and is retried with its own backoff. So a receiver
//! that is away holds up no other. All facts that arrive during one wait for stability share the
//! next wait (group commit). If a wait or a request fails, the courier drops what it knew, and
//! learns it again from the actors.
//!
//! Settling and forgetting are lazy, so that under load they need no request of their own. A
//! receipt waits for the sender's next send, and a needless mark for the next delivery to its
//! receiver. Only if a courier is lost in between must a receiver ask the sender about its mark.

use std::collections::VecDeque;
use std::mem::take;

use super::backlog::{Backlog, PairProgress};
use super::held_bytes::HeldBytes;
use super::messages::{Delivery, HighWaterMarkId, Receipt, ReceiptOutcome, SendReply, SendRequest};
use super::needless_marks::NeedlessMarks;
use super::report::{CourierReport, SendCounts, WaitingPair};
use super::window::SendWindow;
use crate::defect::{Defect, Planted};
use crate::maps::KeyMap;
use crate::restore_mode::LatestRestore;
use crate::types::{DurableSince, Key};

/// How many ticks a receipt waits for the sender's next send.
const RECEIPT_TICKS: u8 = 10;

/// How many ticks a needless mark waits for the next delivery to its receiver.
const NEEDLESS_MARK_TICKS: u8 = 30;

/// While members have stubs, a retry may load both actors. The longest backoff is then longer by
/// this factor.
const OFFLOADED_BACKOFF_FACTOR: u8 = 10;

/// How many ticks a sender with omitted sends waits until half of its batches have ended. Each
/// collection copies its outbox.
const OMITTED_TICKS: u8 = 30;

/// The most pairs in a report.
const REPORTED_MAX: usize = 1_000;

/// An input of a courier.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CourierInput {
    /// An actor of this node has new sends. With `has_marks`, its old marks need queries.
    Wake { actor: Key, has_marks: bool },
    /// The reply to an [`CourierEffect::Ask`] that began as `since`, or why there is none.
    Answered {
        purpose: Purpose,
        since: DurableSince,
        reply: Result<SendReply, String>,
    },
    /// The reply to a collection that cannot become stable, for this reason. The courier only
    /// reports its batches as waiting.
    CollectedInVain {
        actor: Key,
        reply: Result<SendReply, String>,
        reason: String,
    },
    /// The last [`CourierEffect::AwaitStable`] has ended, or has failed for this reason.
    Stable(Result<(), String>),
    /// A shard's tick interval has passed.
    Tick,
}

/// An action that the driver must perform for a courier.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
#[expect(clippy::large_enum_variant, reason = "most effects are requests")]
pub enum CourierEffect {
    /// Make a request, after all earlier ones, and answer it exactly once.
    Ask {
        to: Key,
        request: SendRequest,
        purpose: Purpose,
    },
    /// Wait until all replies so far are stable. `since` is the least of their requests.
    AwaitStable { since: DurableSince },
    /// Log that sends of this pair may have been lost or repeated.
    InDoubt { from: Key, to: Key },
}

/// What a request of a courier is for.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Purpose {
    /// It collects the work of this actor.
    Collect(Key),
    /// It delivers the send at this index of a batch.
    Deliver { from: Key, to: Key, index: usize },
    /// It asks a sender about a mark of `receiver`.
    Query {
        receiver: Key,
        mark: HighWaterMarkId,
    },
    /// It lets this actor forget marks.
    Forget(Key),
}

/// The courier of one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Courier {
    actors: KeyMap<Backlog>,
    /// The actors for which a collection may be due.
    due: VecDeque<Key>,
    held: HeldBytes,
    needless: NeedlessMarks,
    /// The limit of the lazy waits, which only models set.
    lazy_ticks_max: u8,
    /// Counts the ticks up to [`OFFLOADED_BACKOFF_FACTOR`]. None unless members have stubs.
    slow_ticks: Option<u8>,
    window: SendWindow<(SendRequest, Purpose)>,
    /// The facts for the next wait, each with its actor, and the least start of their requests.
    unstable: Vec<(Key, UnstableFact)>,
    since: Option<DurableSince>,
    /// The facts of the wait in progress.
    awaited: Option<Vec<(Key, UnstableFact)>>,
    logs: VecDeque<CourierEffect>,
    counts: SendCounts,
    restore: Option<LatestRestore>,
    planted: Planted,
}

/// Something that an actor has replied, and that is not stable yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum UnstableFact {
    /// The actor has the batch for this receiver in its outbox.
    Queued(Key),
    /// This receiver has decided sends of the batch.
    Decided(Key),
    /// The sender of this mark of the actor no longer has the send: it has just settled it, or it
    /// has answered a query.
    Settled {
        mark: HighWaterMarkId,
        is_query: bool,
    },
}

impl Courier {
    /// A courier without work.
    pub fn new(planted: Planted) -> Self {
        Self {
            actors: KeyMap::default(),
            due: VecDeque::new(),
            held: HeldBytes::unlimited(),
            needless: NeedlessMarks::default(),
            lazy_ticks_max: u8::MAX,
            slow_ticks: None,
            window: SendWindow::new(),
            unstable: Vec::new(),
            since: None,
            awaited: None,
            logs: VecDeque::new(),
            counts: SendCounts::default(),
            restore: None,
            planted,
        }
    }

    /// For models: a courier whose lazy waits end with the next tick.
    pub fn for_checks(planted: Planted) -> Self {
        Self {
            lazy_ticks_max: 1,
            ..Self::new(planted)
        }
    }

    /// Sets the limit in bytes. The last collection may exceed it.
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.held.max = bytes.max(1);
    }

    /// Sets how many offloaded receivers fit into memory. None unless a member has stubs.
    pub fn set_receivers_max(&mut self, count: Option<usize>) {
        self.held.receivers_max = count.unwrap_or(usize::MAX);
        self.slow_ticks = count.map(|_| self.slow_ticks.unwrap_or(0));
    }

    /// Records the size of the backup of an actor that has woken the courier.
    pub fn set_backup_bytes(&mut self, actor: &Key, bytes: usize) {
        if let Some(backlog) = self.actors.get_mut(actor) {
            backlog.backup_bytes = bytes;
        }
    }

    /// Takes the latest restore of the view. If that has changed, the courier drops all its work,
    /// and returns true. The driver must then answer no earlier effect.
    #[must_use]
    pub fn set_restore(&mut self, restore: Option<LatestRestore>) -> bool {
        let drops = restore != self.restore && !self.planted.has(Defect::CourierOutlivesRestore);
        if drops {
            let before = std::mem::replace(self, Self::new(self.planted));
            self.held.max = before.held.max;
            self.counts = before.counts;
            self.restore = restore;
        }
        drops
    }

    /// Handles one input.
    pub fn handle(&mut self, input: CourierInput) {
        match input {
            CourierInput::Wake { .. }
                if self.restore.and_then(LatestRestore::open_since).is_some() => {}
            CourierInput::Wake { actor, has_marks } => {
                let backlog = self.actors.get_or_insert(&actor, Backlog::default);
                backlog.wants_marks |= has_marks;
                backlog.set_due(&actor, &mut self.due);
            }
            CourierInput::Answered {
                purpose,
                since,
                reply,
            } => match purpose {
                Purpose::Collect(actor) => self.collected(actor, reply, since),
                Purpose::Deliver { from, to, index } => {
                    self.window.end(&to);
                    self.delivered((from, to), index, reply, since);
                }
                Purpose::Query { receiver, mark } => self.queried(receiver, mark, reply, since),
                Purpose::Forget(receiver) => self.window.end(&receiver),
            },
            CourierInput::CollectedInVain {
                actor,
                reply,
                reason,
            } => {
                let (known, since) = (self.unstable.len(), self.since);
                self.collected(actor, reply, DurableSince::default());
                self.since = since;
                for (actor, fact) in self.unstable.split_off(known) {
                    self.discard(actor, fact, &reason);
                }
            }
            CourierInput::Stable(result) => {
                for (actor, fact) in self.awaited.take().unwrap_or_default() {
                    match &result {
                        Ok(()) => self.act_on(actor, fact),
                        Err(reason) => self.discard(actor, fact, reason),
                    }
                }
            }
            CourierInput::Tick => self.tick(),
        }
    }

    /// The next action for the driver. The more inputs come first, the larger the batches.
    pub fn next_effect(&mut self) -> Option<CourierEffect> {
        if let Some(log) = self.logs.pop_front() {
            return Some(log);
        }
        if self.awaited.is_none()
            && let Some(since) = self.since.take()
        {
            self.awaited = Some(take(&mut self.unstable));
            return Some(CourierEffect::AwaitStable { since });
        }
        while self.held.total < self.held.max
            && let Some(actor) = self.due.pop_front()
        {
            self.collect(actor);
        }
        let (to, (request, purpose)) = self.window.pop()?;
        Some(CourierEffect::Ask {
            to,
            request,
            purpose,
        })
    }

    /// Whether the courier has no work, and so needs no ticks.
    pub fn is_idle(&self) -> bool {
        debug_assert!(self.held.total == 0 || !self.actors.is_empty());
        let has_requests = !self.window.is_empty() || self.awaited.is_some();
        self.actors.is_empty() && self.needless.is_empty() && !has_requests
    }

    /// The counts, and the sends under way.
    pub fn report(&self) -> CourierReport {
        let pairs = self.actors.iter().flat_map(|(from, backlog)| {
            let pairs = backlog.pairs.iter();
            pairs.map(move |(to, pair)| ((pair.since_ms, from, to), pair))
        });
        let mut pairs = Vec::from_iter(pairs);
        let omitted = self.actors.iter().map(|(_, backlog)| backlog.omitted);
        let waiting = pairs
            .iter()
            .map(|(_, pair)| pair.count)
            .chain(omitted)
            .sum();
        // A driver asks at every tick, so only the reported pairs are sorted.
        let pairs_omitted = pairs.len().saturating_sub(REPORTED_MAX);
        if pairs_omitted > 0 {
            pairs.select_nth_unstable_by_key(REPORTED_MAX, |(order, _)| *order);
            pairs.truncate(REPORTED_MAX);
        }
        pairs.sort_unstable_by_key(|(order, _)| *order);
        let listed = pairs
            .into_iter()
            .map(|((_, from, to), pair)| (from, to, pair));
        CourierReport {
            counts: self.counts,
            waiting,
            pairs_omitted,
            pairs: Vec::from_iter(listed.map(|(from, to, pair)| WaitingPair {
                from: from.clone(),
                to: to.clone(),
                count: pair.count,
                since_ms: pair.since_ms,
                reason: pair.failure.as_ref().map(|(reason, _)| reason.clone()),
            })),
        }
    }

    /// Resets the counts, on which no later step depends. For models.
    pub fn forget_history(&mut self) {
        self.counts = SendCounts::default();
    }

    fn collect(&mut self, actor: Key) {
        if let Some(backlog) = self.actors.get_mut(&actor)
            && let Some(asked) =
                backlog.begin_collection(&actor, self.slow_ticks.and(self.held.batches_max()))
        {
            backlog.collecting_bytes = backlog.backup_bytes;
            self.held.total += backlog.collecting_bytes;
            let request = (SendRequest::Collect(asked), Purpose::Collect(actor.clone()));
            self.window.push(actor, request);
        }
    }

    /// Takes the work of an actor.
    fn collected(&mut self, actor: Key, reply: Result<SendReply, String>, since: DurableSince) {
        self.window.end(&actor);
        let Some(backlog) = self.actors.get_mut(&actor) else {
            return;
        };
        self.held.total -= take(&mut backlog.collecting_bytes);
        let settled = backlog.end_collection(&actor, &mut self.due);
        let collected = match reply {
            Ok(SendReply::Collected(collected)) => collected,
            other => return backlog.retry_collection(&other.err().unwrap_or_default()),
        };
        backlog.omitted = collected.omitted;
        backlog.next_after = collected.next_after;
        let mut receivers = backlog.take_batches(collected.batches);
        receivers.retain(|to| {
            let Some(pair) = backlog.pairs.get_mut(to) else {
                return false;
            };
            let fits = self.held.add_batch(to, pair.bytes());
            if !fits {
                self.held.remove_batch(to, pair.enqueue());
                self.held.enqueue(&actor, to);
            }
            fits
        });
        backlog.queries += collected.marks.len();
        backlog.is_urgent = collected.is_urgent;
        if backlog.omitted > 0 {
            backlog.set_due_after(OMITTED_TICKS);
        }
        if backlog.is_urgent && !backlog.receipts.is_empty() && !is_saturated(backlog, &self.held) {
            backlog.set_due(&actor, &mut self.due);
        }
        if backlog.is_done() {
            self.actors.remove(&actor);
        }
        for mark in collected.marks {
            let (from, receiver) = (mark.from.clone(), actor.clone());
            let request = SendRequest::Query {
                receiver: receiver.clone(),
                stream: mark.stream,
                number: mark.number,
            };
            self.window
                .push(from, (request, Purpose::Query { receiver, mark }));
        }
        for (receiver, mark) in settled {
            let is_query = false;
            self.learn(receiver, UnstableFact::Settled { mark, is_query }, since);
        }
        for to in receivers {
            self.learn(actor.clone(), UnstableFact::Queued(to), since);
        }
    }

    /// Begins the next deliveries of a batch. One on probation goes alone, since its receiver may
    /// not take it yet.
    fn deliver(&mut self, from: &Key, to: &Key) {
        let Some(pair) = pair_of(&mut self.actors, from, to) else {
            return;
        };
        while let Some(delivery) = pair.deliveries.get(pair.begun) {
            let purpose = Purpose::Deliver {
                from: from.clone(),
                to: to.clone(),
                index: pair.begun,
            };
            let request = SendRequest::Deliver(Delivery {
                forgotten: self.needless.take(to),
                ..delivery.clone()
            });
            self.window.push(to.clone(), (request, purpose));
            (pair.begun, pair.open) = (pair.begun + 1, pair.open + 1);
            if delivery.is_on_probation {
                return;
            }
        }
    }

    fn delivered(
        &mut self,
        (from, to): (Key, Key),
        index: usize,
        mut reply: Result<SendReply, String>,
        since: DurableSince,
    ) {
        let Some(pair) = pair_of(&mut self.actors, &from, &to) else {
            return;
        };
        pair.open -= 1;
        let since = pair.asked_in.map_or(since, |it| it.min(since));
        pair.asked_in = Some(since);
        let mut goes_on = false;
        if reply == Ok(SendReply::AcceptedUrgently) {
            (pair.is_crowded, reply) = (true, Ok(SendReply::Decided(ReceiptOutcome::Accepted)));
        }
        match reply {
            Ok(SendReply::Decided(outcome)) => {
                goes_on = outcome == ReceiptOutcome::Accepted;
                if pair.decided.as_ref().is_none_or(|(last, _)| *last < index) {
                    pair.decided = Some((index, outcome));
                }
            }
            Err(reason) if index == 0 => {
                let backoff = pair.failure.take().map_or(0, |(_, ticks)| ticks);
                pair.failure = Some((reason, backoff));
            }
            Ok(_) | Err(_) => {}
        }
        if pair.open > 0 {
            return;
        }
        if goes_on && pair.begun < pair.deliveries.len() {
            self.deliver(&from, &to);
        } else if pair.decided.is_some() {
            self.learn(from, UnstableFact::Decided(to), since);
        } else {
            let reason = pair.failure.as_ref().map(|(reason, _)| reason.clone());
            let reason = reason.unwrap_or_else(|| "the receiver did not take it".to_owned());
            self.held.remove_batch(&to, pair.back_off(reason));
        }
    }

    fn queried(
        &mut self,
        receiver: Key,
        mark: HighWaterMarkId,
        reply: Result<SendReply, String>,
        since: DurableSince,
    ) {
        self.window.end(&mark.from);
        if reply == Ok(SendReply::NeverSent) && mark.predates_loss {
            self.counts.in_doubt += 1;
            let (from, to) = (mark.from.clone(), receiver.clone());
            self.logs.push_back(CourierEffect::InDoubt { from, to });
        }
        if let Ok(SendReply::Settled | SendReply::NeverSent) = reply {
            let is_query = true;
            self.learn(receiver, UnstableFact::Settled { mark, is_query }, since);
        } else {
            self.end_query(&receiver);
        }
    }

    fn end_query(&mut self, receiver: &Key) {
        if let Some(backlog) = self.actors.get_mut(receiver) {
            backlog.queries -= 1;
            if backlog.is_done() {
                self.actors.remove(receiver);
            }
        }
    }

    /// Keeps a fact until it is stable.
    fn learn(&mut self, actor: Key, fact: UnstableFact, since: DurableSince) {
        let defect = match fact {
            UnstableFact::Queued(_) => Defect::DeliveredBeforeStable,
            UnstableFact::Decided(_) => Defect::SettledBeforeStable,
            UnstableFact::Settled { .. } => Defect::ForgottenBeforeStable,
        };
        if self.planted.has(defect) {
            return self.act_on(actor, fact);
        }
        self.since = Some(self.since.map_or(since, |it| it.min(since)));
        self.unstable.push((actor, fact));
    }

    /// Takes the step that a stable fact allows.
    fn act_on(&mut self, actor: Key, fact: UnstableFact) {
        match fact {
            UnstableFact::Queued(to) => self.deliver(&actor, &to),
            UnstableFact::Decided(to) => self.settle(actor, to),
            UnstableFact::Settled { mark, is_query } => {
                if is_query {
                    self.end_query(&actor);
                }
                // The receivers of a large fan-out are soon offloaded again, so they forget now.
                let is_fan_out = self
                    .actors
                    .get_mut(&mark.from)
                    .is_some_and(|backlog| backlog.omitted > 0);
                let ticks = if is_fan_out {
                    1
                } else {
                    NEEDLESS_MARK_TICKS.min(self.lazy_ticks_max)
                };
                self.needless.add(actor, mark, ticks);
            }
        }
    }

    /// Drops a fact that may be undone.
    fn discard(&mut self, actor: Key, fact: UnstableFact, reason: &str) {
        match fact {
            UnstableFact::Queued(to) | UnstableFact::Decided(to) => {
                if let Some(pair) = pair_of(&mut self.actors, &actor, &to) {
                    self.held
                        .remove_batch(&to, pair.back_off(reason.to_owned()));
                }
            }
            UnstableFact::Settled { is_query: true, .. } => self.end_query(&actor),
            UnstableFact::Settled { .. } => {}
        }
    }

    /// Makes a collection due for the next sender that waits for this receiver.
    fn collect_next_for(&mut self, to: &Key) {
        if let Some(from) = self.held.dequeue(to)
            && let Some(backlog) = self.actors.get_mut(&from)
            && let Some(pair) = backlog.pairs.get_mut(to)
        {
            pair.dequeue();
            backlog.set_due(&from, &mut self.due);
        }
    }

    fn settle(&mut self, from: Key, to: Key) {
        let backlog = self.actors.get_mut(&from);
        let Some(mut pair) = backlog.and_then(|it| it.pairs.remove(&to)) else {
            return;
        };
        self.held.remove_batch(&to, pair.bytes());
        // The next sender is collected first, so that this one cannot keep the receiver's share.
        self.collect_next_for(&to);
        let Some(backlog) = self.actors.get_mut(&from) else {
            return;
        };
        let Some((index, outcome)) = pair.decided.take() else {
            return;
        };
        let last = &pair.deliveries[index];
        let ended = match &outcome {
            ReceiptOutcome::BelowFloor(_) => &[],
            _ => &pair.deliveries[..=index],
        };
        let is_refused = outcome.is_refused();
        self.counts.delivered += (ended.len() - usize::from(is_refused)) as u64;
        self.counts.refused += u64::from(is_refused);
        self.counts.dropped += u64::from(is_refused && !last.has_or_else);
        let in_doubt = ended.iter().filter(|it| it.number <= pair.in_doubt).count();
        if in_doubt > 0 {
            self.counts.in_doubt += in_doubt as u64;
            let (from, to) = (from.clone(), to.clone());
            self.logs.push_back(CourierEffect::InDoubt { from, to });
        }
        let is_last = outcome == ReceiptOutcome::Accepted && ended.len() as u64 == pair.count;
        backlog.receipts.push(Receipt {
            to,
            stream: last.stream,
            number: last.number,
            outcome,
        });
        if is_saturated(backlog, &self.held) {
            return backlog.set_due_after(OMITTED_TICKS);
        }
        match is_last && !backlog.is_urgent && !pair.is_crowded {
            true => backlog.set_due_after(RECEIPT_TICKS.min(self.lazy_ticks_max)),
            false => backlog.set_due(&from, &mut self.due),
        }
    }

    fn tick(&mut self) {
        self.window.tick();
        for to in self.held.awaited() {
            self.collect_next_for(&to);
        }
        self.slow_ticks = self
            .slow_ticks
            .map(|ticks| (ticks + 1) % OFFLOADED_BACKOFF_FACTOR);
        self.held.fan_outs = 0;
        self.actors.retain(|actor, backlog| {
            self.held.fan_outs += usize::from(backlog.omitted > 0);
            if backlog.tick(self.slow_ticks > Some(0)) {
                backlog.set_due(actor, &mut self.due);
            }
            true
        });
        for (receiver, marks) in self.needless.tick() {
            let request = (
                SendRequest::Forget(marks),
                Purpose::Forget(receiver.clone()),
            );
            self.window.push(receiver, request);
        }
    }
}

/// Whether a sender has omitted sends, and more than half of the batches that it may have.
fn is_saturated(backlog: &Backlog, held: &HeldBytes) -> bool {
    backlog.omitted > 0 && Some(2 * backlog.batches()) > held.batches_max()
}

fn pair_of<'a>(
    actors: &'a mut KeyMap<Backlog>,
    from: &Key,
    to: &Key,
) -> Option<&'a mut PairProgress> {
    Some(actors.get_mut(from)?.pairs.get_mut(to)?)
}
