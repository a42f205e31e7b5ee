//! The courier of a node: delivers and settles the sends of the actors that are active there, and
//! lets them forget their marks. `mod.rs` has the steps and the argument.
//!
//! Rule: **Courier** (casts, timers and sends).
//!
//! Each pair of actors has one batch under way, and is retried with its own backoff. So a receiver
//! that is away holds up no other. All facts that arrive during one wait for stability share the
//! next wait (group commit). If a wait or a request fails, the courier drops what it knew, and
//! learns it again from the actors.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;

use super::messages::{
    Collect, Collected, Delivery, MailReply, MailRequest, MarkId, Receipt, ReceiptOutcome,
};
use super::report::{CourierReport, SendCounts, WaitingPair};
use super::window::SendWindow;
use crate::protocol::defect::{Defect, Planted};
use crate::protocol::types::{Epoch, Key};

/// The longest backoff of a pair, in ticks.
const BACKOFF_TICKS_MAX: u8 = 10;

/// The most pairs in a report.
const REPORTED_MAX: usize = 1_000;

/// An input of a courier.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CourierInput {
    /// An actor of this node has new sends. With `has_marks`, its marks should be checked too.
    Wake { actor: Key, has_marks: bool },
    /// The reply to an [`CourierEffect::Ask`] that began in the epoch `since`, or why there is
    /// none.
    Answered {
        purpose: Purpose,
        since: Epoch,
        reply: Result<MailReply, String>,
    },
    /// The last [`CourierEffect::AwaitStable`] has ended, or has failed for this reason.
    Stable(Result<(), String>),
    /// A shard's tick interval has passed.
    Tick,
}

/// An action that the driver must perform for a courier.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CourierEffect {
    /// Make a request, after all earlier ones, and answer it exactly once.
    Ask {
        to: Key,
        request: MailRequest,
        purpose: Purpose,
    },
    /// Wait until all replies so far are stable. The earliest request began in the epoch `since`.
    AwaitStable { since: Epoch },
    /// Log that a send was refused for this reason, and that its sender gets no call.
    Dropped { from: Key, to: Key, reason: String },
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
    Query { receiver: Key, mark: MarkId },
}

/// The courier of one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Courier {
    actors: BTreeMap<Key, Backlog>,
    /// The actors for which a collection may be due.
    due: VecDeque<Key>,
    window: SendWindow<(MailRequest, Purpose)>,
    /// The facts for the next wait, each with its actor, and the epoch of their earliest request.
    unstable: Vec<(Key, UnstableFact)>,
    since: Option<Epoch>,
    /// The facts of the wait in progress.
    awaited: Option<Vec<(Key, UnstableFact)>>,
    logs: VecDeque<CourierEffect>,
    counts: SendCounts,
    planted: Planted,
}

/// The work in progress for one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Backlog {
    pairs: BTreeMap<Key, PairProgress>,
    /// The receipts and the forgotten marks for the actor's next collection.
    next: Collect,
    is_due: bool,
    is_collecting: bool,
    /// How many queries about its marks are not answered, or not stable.
    queries: usize,
}

/// The batch of an actor for one receiver.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct PairProgress {
    stage: PairStage,
    deliveries: Vec<Delivery>,
    /// How many deliveries have begun, and how many of those are not answered.
    begun: usize,
    open: usize,
    /// The epoch of the earliest delivery that was answered.
    asked_in: Option<Epoch>,
    /// The last delivery that the receiver has decided, by index.
    decided: Option<(usize, ReceiptOutcome)>,
    /// As in [`SendBatch`](super::SendBatch).
    count: u64,
    since_ms: u64,
    in_doubt: u64,
    /// Why the last try has failed, and the backoff after it.
    failure: Option<(String, u8)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum PairStage {
    /// The batch is being delivered, or it or its receipt is not stable yet.
    #[default]
    Busy,
    /// The pair is retried after this many ticks.
    Backoff(u8),
    /// The next collection retries the pair.
    Retry,
    /// The collection in progress retries the pair.
    Retried,
}

/// Something that an actor has replied, and that is not stable yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum UnstableFact {
    /// The actor has the batch for this receiver in its outbox.
    Queued(Key),
    /// This receiver has decided sends of the batch.
    Decided(Key),
    /// The sender of this mark of the actor no longer has the send.
    Settled(MarkId),
}

impl Courier {
    /// A courier without work.
    pub fn new(planted: Planted) -> Self {
        Self {
            actors: BTreeMap::new(),
            due: VecDeque::new(),
            window: SendWindow::new(),
            unstable: Vec::new(),
            since: None,
            awaited: None,
            logs: VecDeque::new(),
            counts: SendCounts::default(),
            planted,
        }
    }

    /// Handles one input.
    pub fn handle(&mut self, input: CourierInput) {
        match input {
            CourierInput::Wake { actor, has_marks } => {
                let backlog = self.actors.entry(actor.clone()).or_default();
                backlog.next.wants_marks |= has_marks;
                backlog.set_due(actor, &mut self.due);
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
            },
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
        while let Some(actor) = self.due.pop_front() {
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
        self.actors.is_empty()
    }

    /// The counts, and the sends under way.
    pub fn report(&self) -> CourierReport {
        let pairs = self.actors.iter().flat_map(|(from, backlog)| {
            let pairs = backlog.pairs.iter();
            pairs.map(move |(to, pair)| (from, to, pair))
        });
        let mut pairs = Vec::from_iter(pairs);
        pairs.sort_by_key(|(.., pair)| pair.since_ms);
        let listed = pairs.iter().take(REPORTED_MAX);
        CourierReport {
            counts: self.counts,
            waiting: pairs.iter().map(|(.., pair)| pair.count).sum(),
            pairs: Vec::from_iter(listed.map(|&(from, to, pair)| WaitingPair {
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
        let backlog = self.actors.get_mut(&actor);
        let Some(backlog) = backlog.filter(|it| it.is_due && !it.is_collecting) else {
            return;
        };
        (backlog.is_due, backlog.is_collecting) = (false, true);
        let mut asked = take(&mut backlog.next);
        asked.wants_marks &= backlog.queries == 0;
        for (to, pair) in &mut backlog.pairs {
            match pair.stage {
                PairStage::Retry | PairStage::Retried => pair.stage = PairStage::Retried,
                PairStage::Busy | PairStage::Backoff(_) => asked.busy.push(to.hash()),
            }
        }
        asked.busy.sort_unstable();
        let purpose = Purpose::Collect(actor.clone());
        self.window
            .push(actor, (MailRequest::Collect(asked), purpose));
    }

    /// Takes the work of an actor. If the collection has failed, the actor's home wakes a courier.
    fn collected(&mut self, actor: Key, reply: Result<MailReply, String>, since: Epoch) {
        self.window.end(&actor);
        let Some(backlog) = self.actors.get_mut(&actor) else {
            return;
        };
        backlog.is_collecting = false;
        let Collected { batches, marks } = match reply {
            Ok(MailReply::Collected(collected)) => collected,
            Ok(_) | Err(_) => Collected::default(),
        };
        let mut queued = Vec::new();
        for batch in batches {
            let pair = backlog.pairs.entry(batch.to.clone()).or_default();
            *pair = PairProgress {
                deliveries: batch.deliveries,
                count: batch.count,
                since_ms: batch.since_ms,
                in_doubt: batch.in_doubt,
                failure: pair.failure.take(),
                ..PairProgress::default()
            };
            match pair.deliveries.is_empty() {
                true => pair.back_off("its import has not ended; repeat the import".to_owned()),
                false => queued.push(batch.to),
            }
        }
        let pairs = &mut backlog.pairs;
        pairs.retain(|_, pair| pair.stage != PairStage::Retried);
        backlog.queries += marks.len();
        if backlog.is_due {
            self.due.push_back(actor.clone());
        }
        for mark in marks {
            let (from, receiver) = (mark.from.clone(), actor.clone());
            let request = MailRequest::Query {
                receiver: receiver.clone(),
                stream: mark.stream,
                number: mark.number,
            };
            self.window
                .push(from, (request, Purpose::Query { receiver, mark }));
        }
        for to in queued {
            self.learn(actor.clone(), UnstableFact::Queued(to), since);
        }
        self.remove_if_done(&actor);
    }

    /// Begins the next deliveries of a batch. One on probation goes alone, so that a crash can be
    /// blamed on it.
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
            let request = MailRequest::Deliver(delivery.clone());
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
        reply: Result<MailReply, String>,
        since: Epoch,
    ) {
        let Some(pair) = pair_of(&mut self.actors, &from, &to) else {
            return;
        };
        pair.open -= 1;
        let since = pair.asked_in.map_or(since, |it| it.min(since));
        pair.asked_in = Some(since);
        let mut goes_on = false;
        match reply {
            Ok(MailReply::Decided(outcome)) => {
                goes_on = outcome == ReceiptOutcome::Accepted;
                if pair.decided.as_ref().is_none_or(|(last, _)| *last < index) {
                    pair.decided = Some((index, outcome));
                }
            }
            Ok(MailReply::Announced) if pair.open == 0 => (pair.begun, goes_on) = (index, true),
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
            pair.back_off(reason.unwrap_or_else(|| "the receiver did not take it".to_owned()));
        }
    }

    fn queried(
        &mut self,
        receiver: Key,
        mark: MarkId,
        reply: Result<MailReply, String>,
        since: Epoch,
    ) {
        self.window.end(&mark.from);
        if reply == Ok(MailReply::NeverSent) && mark.predates_loss {
            self.counts.in_doubt += 1;
            let (from, to) = (mark.from.clone(), receiver.clone());
            self.logs.push_back(CourierEffect::InDoubt { from, to });
        }
        let fact = UnstableFact::Settled(mark);
        match reply {
            Ok(MailReply::Settled | MailReply::NeverSent) => self.learn(receiver, fact, since),
            Ok(_) | Err(_) => self.discard(receiver, fact, ""),
        }
    }

    /// Keeps a fact until it is stable.
    fn learn(&mut self, actor: Key, fact: UnstableFact, since: Epoch) {
        let defect = match fact {
            UnstableFact::Queued(_) => Defect::DeliveredBeforeStable,
            UnstableFact::Decided(_) => Defect::SettledBeforeStable,
            UnstableFact::Settled(_) => Defect::ForgottenBeforeStable,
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
            UnstableFact::Settled(mark) => {
                if let Some(backlog) = self.actors.get_mut(&actor) {
                    backlog.next.forgotten.push(mark);
                }
                self.end_query(actor);
            }
        }
    }

    /// Drops a fact that may be undone.
    fn discard(&mut self, actor: Key, fact: UnstableFact, reason: &str) {
        match fact {
            UnstableFact::Queued(to) | UnstableFact::Decided(to) => {
                if let Some(pair) = pair_of(&mut self.actors, &actor, &to) {
                    pair.back_off(reason.to_owned());
                }
            }
            UnstableFact::Settled(_) => self.end_query(actor),
        }
    }

    /// Counts a query as ended. After the last one, the actor forgets all marks in one version.
    fn end_query(&mut self, actor: Key) {
        let Some(backlog) = self.actors.get_mut(&actor) else {
            return;
        };
        backlog.queries -= 1;
        if backlog.queries == 0 && !backlog.next.forgotten.is_empty() {
            backlog.set_due(actor, &mut self.due);
        } else {
            self.remove_if_done(&actor);
        }
    }

    fn settle(&mut self, from: Key, to: Key) {
        let Some(backlog) = self.actors.get_mut(&from) else {
            return;
        };
        let Some(mut pair) = backlog.pairs.remove(&to) else {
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
        let is_refused = matches!(outcome, ReceiptOutcome::Refused(_));
        self.counts.delivered += (ended.len() - usize::from(is_refused)) as u64;
        self.counts.refused += u64::from(is_refused);
        if let ReceiptOutcome::Refused(reason) = &outcome
            && !last.has_or_else
        {
            self.counts.dropped += 1;
            let (from, to, reason) = (from.clone(), to.clone(), reason.clone());
            let dropped = CourierEffect::Dropped { from, to, reason };
            self.logs.push_back(dropped);
        }
        let in_doubt = ended.iter().filter(|it| it.number <= pair.in_doubt).count();
        if in_doubt > 0 {
            self.counts.in_doubt += in_doubt as u64;
            let (from, to) = (from.clone(), to.clone());
            self.logs.push_back(CourierEffect::InDoubt { from, to });
        }
        backlog.next.receipts.push(Receipt {
            to,
            stream: last.stream,
            number: last.number,
            outcome,
        });
        backlog.set_due(from, &mut self.due);
    }

    fn tick(&mut self) {
        self.window.tick();
        for (actor, backlog) in &mut self.actors {
            let mut is_due = false;
            for pair in backlog.pairs.values_mut() {
                match pair.stage {
                    PairStage::Backoff(0..=1) => (pair.stage, is_due) = (PairStage::Retry, true),
                    PairStage::Backoff(ticks) => pair.stage = PairStage::Backoff(ticks - 1),
                    PairStage::Busy | PairStage::Retry | PairStage::Retried => {}
                }
            }
            if is_due {
                backlog.set_due(actor.clone(), &mut self.due);
            }
        }
    }

    fn remove_if_done(&mut self, actor: &Key) {
        let is_done = |it: &Backlog| {
            it.pairs.is_empty() && it.queries == 0 && !it.is_due && !it.is_collecting
        };
        if self.actors.get(actor).is_some_and(is_done) {
            self.actors.remove(actor);
        }
    }
}

impl Backlog {
    fn set_due(&mut self, actor: Key, due: &mut VecDeque<Key>) {
        if !std::mem::replace(&mut self.is_due, true) && !self.is_collecting {
            due.push_back(actor);
        }
    }
}

impl PairProgress {
    /// Drops the batch, and doubles the backoff.
    fn back_off(&mut self, reason: String) {
        let before = self.failure.as_ref().map_or(0, |(_, ticks)| *ticks);
        let ticks = (2 * before).clamp(1, BACKOFF_TICKS_MAX);
        *self = Self {
            stage: PairStage::Backoff(ticks),
            count: self.count,
            since_ms: self.since_ms,
            failure: Some((reason, ticks)),
            ..Self::default()
        };
    }
}

fn pair_of<'a>(
    actors: &'a mut BTreeMap<Key, Backlog>,
    from: &Key,
    to: &Key,
) -> Option<&'a mut PairProgress> {
    actors.get_mut(from)?.pairs.get_mut(to)
}
