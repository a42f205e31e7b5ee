//! One activation of an actor: what it does with each request. This mirrors `src/runtime/actor/`,
//! and leaves every decision to the shipped [`Backup`], [`SendState`] and job table.

use std::collections::{BTreeSet, VecDeque};
use std::sync::LazyLock;

use statekeeper_protocol::attempts::{Candidate, Evidence};
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::dedup::DEDUP_WINDOW_LEN;
use statekeeper_protocol::dedup::Fingerprint;
use statekeeper_protocol::engine::{Ran, Request};
use statekeeper_protocol::jobs::{JobChange, JobDecision, JobReply, JobRequest, RetryPolicy};
use statekeeper_protocol::memory::{MemoryLedger, NoHeadroom};
use statekeeper_protocol::sends::{
    Collect, Collected, Committed, Delivery, NUMBERS_PER_MS, ReceiptOutcome, Screening, SendChange,
    SendOutcome, SendReply, SendRequest, SendState, Settlement,
};
use statekeeper_protocol::shard::IdVerdict;
use statekeeper_protocol::shard::{Backup, BackupChange, FailureKind, PendingWrite, Retry};
use statekeeper_protocol::types::{Epoch, Key, is_page};

use super::faults::DOWNTIME_MS;
use super::messages::{Call, Failure, Kind, Message, Operation, message_in, replied};
use super::probation::Isolation;
use crate::sim::calls::{decode, encode};
use crate::sim::invariants::Invariants;
use crate::sim::plan::Plan;
use crate::sim::run::Counts;
use statekeeper_harness::rng::Rng;

const POLICY: RetryPolicy = RetryPolicy {
    failures_max: 3,
    backoff_ms: 200,
    nodes_max: 3,
};

/// For how long a high-water mark is left to the courier that has delivered its send.
const RECENT_MS: u64 = 10_000;

/// One activation of an actor on one node.
#[derive(Debug)]
pub struct Actor {
    pub key: Key,
    pub gen_: Epoch,
    pub instance: u64,
    pub queue: VecDeque<Request>,
    pub stage: Stage,
    pub backup: Backup,
    /// Whether a member of an earlier release was there when the oldest request began.
    pub is_beside_old_member: bool,
    is_called: bool,
}

/// How far an actor is with its oldest request.
#[derive(Debug, Default)]
pub enum Stage {
    #[default]
    Idle,
    /// The message is on probation, and waits for its turn.
    Waiting(Handler),
    /// Its attempt is not backed up yet.
    Announced(Handler),
    Running(Handler),
}

/// A call on its way through its handler.
#[derive(Debug)]
pub struct Handler {
    pub call: Call,
    /// The send that brings the call, if one does.
    pub delivery: Option<Delivery>,
    /// The changes of the jobs that precede those of the handler.
    pub jobs: Vec<JobChange>,
    /// The outcome, if the handler succeeds.
    pub reply: Blob,
    /// None if nobody can repeat the call.
    pub candidate: Option<Candidate>,
    /// On probation: its place in the node's [`Isolation`], and how long it has waited.
    pub ticket: Option<u64>,
    pub waited_ms: u64,
}

/// An actor's response to a request.
pub enum Turn {
    Done(Ran),
    Runs(Handler),
    Waits(Handler),
    /// It announces an attempt with this version.
    Announces(Handler, Blob),
}

/// The parts of its node and of the simulation that an actor uses.
pub struct Context<'a> {
    pub conditions: &'a ClusterConditions,
    pub isolation: &'a mut Isolation,
    pub ledger: &'a mut MemoryLedger,
    pub now_ms: u64,
    /// The time of the simulation.
    pub uptime_ms: u64,
    /// The messages whose handlers an operator has fixed.
    pub fixed: &'a BTreeSet<Message>,
    pub plan: &'a Plan,
    pub rng: &'a mut Rng,
    pub checker: &'a mut Invariants,
    pub counts: &'a mut Counts,
    /// Whether the actor wakes its courier, and then whether it has old high-water marks.
    pub wakes: Option<bool>,
}

impl Context<'_> {
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn wake_courier(&mut self, has_marks: bool) {
        *self.wakes.get_or_insert(false) |= has_marks;
    }

    fn quarantine(&mut self, message: Message) {
        self.count("quarantines");
        self.checker
            .stored_work
            .fails(message, Failure::Quarantined, self.now_ms);
        let verdict = self.checker.poison.quarantined(message);
        self.checker.judge(verdict);
    }
}

/// The number of a send that is made at that time.
pub fn number_at(now_ms: u64) -> u64 {
    now_ms * NUMBERS_PER_MS
}

impl Actor {
    pub fn start(key: Key, gen_: Epoch, instance: u64, backup: Backup, plan: &Plan) -> Self {
        Self {
            key,
            gen_,
            instance,
            queue: VecDeque::new(),
            stage: Stage::Idle,
            backup: backup.for_checks(DEDUP_WINDOW_LEN as u8, plan.planted),
            is_beside_old_member: false,
            is_called: false,
        }
    }

    pub fn send_state(&self) -> &SendState {
        static EMPTY: LazyLock<SendState> = LazyLock::new(SendState::default);
        self.backup.send_state().unwrap_or(&EMPTY)
    }

    /// Answers a request, or begins its handler.
    pub fn begin(&mut self, request: &Request, cx: &mut Context<'_>) -> Turn {
        if !std::mem::replace(&mut self.is_called, true)
            && !self.send_state().outbox.is_empty()
            && !matches!(
                Operation::of(request),
                Operation::Sends(SendRequest::Collect(_))
            )
        {
            cx.wake_courier(false);
        }
        let verdict = self
            .backup
            .screen(request, Fingerprint::default, || cx.now_ms);
        if let IdVerdict::Duplicate(retry) = verdict {
            cx.count("duplicates");
            let reply = match retry {
                Retry::Replied(reply) => reply,
                Retry::Executed | Retry::Failed | Retry::Abandoned => Failure::Forgotten.outcome(),
                Retry::Unknown => return Turn::Done(Ran::Unknown),
            };
            let data = self.backup.renew_id(request);
            return Turn::Done(Ran::Done { reply, data });
        }
        self.prepare_for_failures(cx);
        match Operation::of(request) {
            Operation::Call(call) => self.judge(Handler::of(call, Candidate::request(request)), cx),
            Operation::Timer => self.fire_timer(request, cx),
            Operation::Sends(SendRequest::Deliver(delivery)) => self.receive(request, delivery, cx),
            Operation::Sends(asked) => Turn::Done(self.answer_courier(request, asked, cx)),
            Operation::Job(asked) => self.answer_task(request, &asked, cx),
            Operation::Order(order) => Turn::Done(self.obey(request, order, cx)),
            Operation::LaterReplies(query) => {
                let report = self.backup.report_later(&query, cx.now_ms);
                Turn::Done(self.reply(request, replied(&report), cx))
            }
            Operation::History => unreachable!("the owner answers a committed read"),
        }
    }

    /// Commits the result of a handler that has ended.
    pub fn end(&mut self, handler: Handler, cx: &mut Context<'_>) -> Ran {
        let request = &self.request();
        self.backup.end_timer();
        // Any outcome shows that the message crashes no node.
        if let (Some(message), Some(_)) = (&handler.candidate, handler.ticket) {
            self.backup
                .set_evidence(&message.id, Evidence::default(), cx.now_ms);
        }
        let Call {
            message, trouble, ..
        } = handler.call;
        if let Some(failure) = trouble.failure(cx.uptime_ms, cx.fixed.contains(&message)) {
            cx.checker.stored_work.fails(message, failure, cx.now_ms);
            cx.count(self.case_of(message, failure, cx.now_ms));
            return match &handler.delivery {
                Some(delivery) if failure == Failure::Final => {
                    self.refuse_send(request, delivery, cx)
                }
                _ => self.fail(request, failure, cx),
            };
        }
        let mut reply = handler.reply.clone();
        let wants_result = handler
            .delivery
            .iter()
            .any(|delivery| delivery.wants_result);
        let mut change = self.handle(handler, cx);
        if wants_result && let SendChange::Commit(committed) = &mut change.send_change {
            reply = returning(committed, Kind::Result);
        }
        self.commit(request, reply, change, cx)
    }

    /// Answers a message that cannot have its attempt now.
    pub fn defer(&mut self, cx: &mut Context<'_>) -> Ran {
        let request = &self.request();
        if !self.backup.is_timer_firing() {
            return self.fail(request, Failure::BackPressure, cx);
        }
        self.backup.defer_timer();
        self.reply(request, Blob::EMPTY, cx)
    }

    /// Fails a message for the evidence against it.
    pub fn quarantine(&mut self, handler: &Handler, cx: &mut Context<'_>) -> Ran {
        let request = &self.request();
        cx.quarantine(handler.call.message);
        self.backup.quarantine_timer();
        match &handler.delivery {
            Some(delivery) => self.refuse_send(request, delivery, cx),
            None => self.fail(request, Failure::Quarantined, cx),
        }
    }

    /// The oldest request.
    pub fn request(&self) -> Request {
        self.queue.front().expect("a request waits").clone()
    }

    /// The case that the failure of a handler covers.
    fn case_of(&self, message: Message, failure: Failure, now_ms: u64) -> &'static str {
        let first = self.backup.timers().first();
        let is_overdue = first.is_some_and(|timer| timer.time() + DOWNTIME_MS / 2 < now_ms);
        match (message.0, failure) {
            (Kind::Timer, Failure::Transient) if is_overdue => "temporary errors of overdue timers",
            (Kind::Timer, Failure::BackPressure) if is_overdue => "back pressure on overdue timers",
            (Kind::Job, Failure::Final) => "last calls refused",
            (Kind::Job, Failure::BackPressure) => "back pressure on last calls",
            (_, Failure::Final) => "refusals",
            _ => "temporary failures",
        }
    }

    fn fire_timer(&mut self, request: &Request, cx: &mut Context<'_>) -> Turn {
        let Some(timer) = self.backup.due_timer(request) else {
            return Turn::Done(self.reply(request, Blob::EMPTY, cx));
        };
        let candidate = Candidate::timer(timer, request, (self.gen_, cx.conditions));
        let handler = Handler::of(decode(&timer.call), Some(candidate));
        self.judge(handler, cx)
    }

    fn screen(&self, delivery: &Delivery, cx: &Context<'_>) -> Screening {
        self.send_state().screen(delivery, cx.plan.planted)
    }

    fn receive(&mut self, request: &Request, delivery: Delivery, cx: &mut Context<'_>) -> Turn {
        let accepted = self.send_state().acceptance().outcome();
        Turn::Done(match self.screen(&delivery, cx) {
            Screening::Reply(SendReply::Decided(ReceiptOutcome::BelowFloor(floor))) => {
                let outcome = ReceiptOutcome::BelowFloor(floor.max(number_at(cx.now_ms)));
                self.reply(request, SendReply::Decided(outcome).outcome(), cx)
            }
            Screening::Reply(reply) => self.reply(request, reply.outcome(), cx),
            Screening::Later => self.fail(request, Failure::BackPressure, cx),
            Screening::Handle if is_page(self.key.kind()) => {
                let change = self.handle_page(&delivery, cx);
                self.commit(request, accepted, change, cx)
            }
            Screening::Handle => {
                let log = self.backup.attempts();
                let id = log.id_of_send(&delivery, cx.plan.planted);
                let candidate = Candidate::send(id, &delivery, request, (self.gen_, cx.conditions));
                let mut handler = Handler::of(decode(&delivery.call), Some(candidate));
                (handler.delivery, handler.reply) = (Some(delivery), accepted);
                return self.judge(handler, cx);
            }
        })
    }

    fn refuse_send(&mut self, request: &Request, delivery: &Delivery, cx: &mut Context<'_>) -> Ran {
        let epoch = cx.conditions.epoch_of(self.gen_);
        let mut marked = Committed::of(delivery, SendOutcome::Refused, epoch);
        let reply = if delivery.wants_result {
            returning(&mut marked, Kind::OrElse)
        } else {
            SendReply::Decided(ReceiptOutcome::Refused(String::new())).outcome()
        };
        self.commit(
            request,
            reply,
            changing(SendChange::Commit(Box::new(marked))),
            cx,
        )
    }

    fn answer_courier(
        &mut self,
        request: &Request,
        asked: SendRequest,
        cx: &mut Context<'_>,
    ) -> Ran {
        let (send_state, mut change) = (self.send_state(), BackupChange::default());
        let reply = match asked {
            SendRequest::Collect(asked) => return self.collect(request, asked, cx),
            SendRequest::Wake => {
                let has_marks = send_state.old_marks(recent(cx)).next().is_some();
                if has_marks || !send_state.outbox.is_empty() {
                    cx.wake_courier(has_marks);
                }
                self.backup.set_tasks_outdated();
                Blob::EMPTY
            }
            SendRequest::Query {
                receiver,
                stream,
                number,
            } => send_state.query(&receiver, stream, number).outcome(),
            SendRequest::Forget(forgotten) => {
                if !send_state.marks.is_empty() {
                    change.send_change = SendChange::forget(forgotten);
                }
                Blob::EMPTY
            }
            other => unreachable!("no courier asks {other:?}"),
        };
        self.commit(request, reply, change, cx)
    }

    fn collect(&mut self, request: &Request, mut asked: Collect, cx: &mut Context<'_>) -> Ran {
        let (now_ms, mut data) = (cx.now_ms, None);
        if !asked.receipts.is_empty() && !self.send_state().outbox.is_empty() {
            self.count_ignored_failures(&asked, cx);
            let change = changing(SendChange::Settle(Box::new(Settlement {
                actor: self.key.clone(),
                receipts: std::mem::take(&mut asked.receipts),
                epoch: cx.conditions.epoch_of(self.gen_),
                now_ms,
            })));
            let written = self.backup.write_with(request, &[], change, || now_ms);
            data = written.expect("the backup fits");
        }
        let collected = if request.is_forwarded() {
            cx.wake_courier(false);
            Collected::default()
        } else {
            let owner = (&self.key, self.gen_);
            self.send_state()
                .collect(owner, &asked, recent(cx), cx.conditions, cx.plan.planted)
        };
        let reply = SendReply::Collected(collected).outcome();
        Ran::Done { reply, data }
    }

    fn answer_task(&mut self, request: &Request, asked: &JobRequest, cx: &mut Context<'_>) -> Turn {
        let (table, planted) = (self.backup.jobs(), cx.plan.planted);
        let (gone, superseded) = ((JobReply::Gone, None), JobReply::Wait(0, String::new()));
        let (reply, change) = match asked {
            JobRequest::End(..) | JobRequest::Deliver(_) => match table.last_call(asked, planted) {
                Some((job, call)) => {
                    let mut handler = Handler::of(decode(call), Candidate::request(request));
                    handler.jobs.extend(job.end(planted));
                    handler.reply = replied(&JobReply::Gone);
                    return self.judge(handler, cx);
                }
                None => (superseded, None),
            },
            JobRequest::Fail(attempt, reason) => match table.current(attempt, planted) {
                Some(job) => job.fail(POLICY, cx.conditions, reason, cx.now_ms),
                None => (superseded, None),
            },
            JobRequest::Keep(attempt, result) => {
                let failed = self.backup.dead_letters().jobs();
                let job = table.current(attempt, planted);
                match job.map(|job| table.keep(job, result, failed, planted)) {
                    Some(Ok(decision)) => decision,
                    Some(Err(_)) => return Turn::Done(self.fail(request, Failure::TooLarge, cx)),
                    None => (superseded, None),
                }
            }
            JobRequest::Begin(_) | JobRequest::BeginIsolated(_) | JobRequest::Release(_)
                if request.is_forwarded() =>
            {
                self.backup.set_tasks_outdated();
                gone
            }
            JobRequest::Release(id) => {
                let released = table.get(*id).and_then(|job| job.release(cx.conditions));
                (JobReply::Gone, released)
            }
            JobRequest::Begin(id) | JobRequest::BeginIsolated(id) => {
                table.get(*id).map_or(gone, |job| {
                    let owner = (self.gen_, cx.conditions);
                    let when = (cx.now_ms, matches!(asked, JobRequest::BeginIsolated(_)));
                    let decision = table.begin(job, POLICY, owner, when, planted);
                    report_verdict(&decision, message_in(&job.input), cx);
                    decision
                })
            }
            JobRequest::Call(..) => unreachable!("no job reports its progress"),
        };
        let change = BackupChange {
            jobs: Vec::from_iter(change),
            ..BackupChange::default()
        };
        Turn::Done(self.commit(request, replied(&reply), change, cx))
    }

    pub(super) fn reply(&mut self, request: &Request, reply: Blob, cx: &mut Context<'_>) -> Ran {
        self.commit(request, reply, BackupChange::default(), cx)
    }

    pub(super) fn commit(
        &mut self,
        request: &Request,
        reply: Blob,
        change: BackupChange,
        cx: &mut Context<'_>,
    ) -> Ran {
        if let Err(why) = self.admit(request, &change, cx) {
            cx.count(match why {
                NoHeadroom::Full => "writes refused as full",
                NoHeadroom::NoCredit => "writes without credit",
            });
            let reply = Failure::BackPressure.outcome();
            let data = self
                .backup
                .fail(request, &reply, FailureKind::NoHeadroom, "", || cx.now_ms);
            return Ran::Unchanged { reply, data };
        }
        let of_history = change.history.as_ref();
        if change.send_change.has_sends() || of_history.is_some_and(|it| it.send_change.has_sends())
        {
            cx.wake_courier(false);
        }
        let written = self
            .backup
            .write_with(request, &reply, change, || cx.now_ms);
        let data = written.expect("the backup fits");
        Ran::Done { reply, data }
    }

    fn admit(
        &self,
        request: &Request,
        change: &BackupChange,
        cx: &mut Context<'_>,
    ) -> Result<(), NoHeadroom> {
        if !cx.plan.fills_memory {
            return Ok(());
        }
        let write = PendingWrite {
            key: &self.key,
            backup: &self.backup,
            change,
            entry_bytes: match Operation::of(request) {
                Operation::Sends(SendRequest::Deliver(it))
                    if !matches!(change.send_change, SendChange::None) =>
                {
                    it.entry_bytes(&self.key)
                }
                _ => 0,
            },
            planted: cx.plan.planted,
        };
        let Some(cost) = write.cost(0).filter(|_| !write.is_free()) else {
            return Ok(());
        };
        cx.ledger.admit_write(&self.key, cost, Default::default())?;
        if cx.ledger.own().is_full() {
            cx.count("writes from the reserve");
        }
        Ok(())
    }

    fn fail(&mut self, request: &Request, failure: Failure, cx: &Context<'_>) -> Ran {
        let kind = match failure {
            Failure::Transient => FailureKind::Transient,
            Failure::BackPressure => FailureKind::BackPressure,
            Failure::Final | Failure::TooLarge | Failure::Quarantined | Failure::Forgotten => {
                FailureKind::Final
            }
        };
        let reply = failure.outcome();
        let data = self.backup.fail(request, &reply, kind, "", || cx.now_ms);
        Ran::Done { reply, data }
    }
}

impl Stage {
    pub fn handler(&self) -> Option<&Handler> {
        match self {
            Self::Idle => None,
            Self::Waiting(it) | Self::Announced(it) | Self::Running(it) => Some(it),
        }
    }

    /// The call whose handler runs.
    pub fn running(&self) -> Option<Call> {
        match self {
            Self::Running(handler) => Some(handler.call),
            Self::Idle | Self::Waiting(_) | Self::Announced(_) => None,
        }
    }
}

impl Handler {
    fn of(call: Call, candidate: Option<Candidate>) -> Self {
        Self {
            call,
            delivery: None,
            jobs: Vec::new(),
            reply: Blob::EMPTY,
            candidate,
            ticket: None,
            waited_ms: 0,
        }
    }
}

/// Reports to the checker if a job is not run again because of the nodes that it has lost.
fn report_verdict((reply, _): &JobDecision, message: Message, cx: &mut Context<'_>) {
    match reply {
        JobReply::Report(job) if job.has_lost_nodes() => cx.quarantine(message),
        JobReply::Dropped(_) => cx.quarantine(message),
        _ => {}
    }
}

/// Stores the result of a send, and returns the outcome that carries it. The result is the kind of
/// the call that the sender gets.
fn returning(committed: &mut Committed, result: Kind) -> Blob {
    let reply = committed.set_result(encode(&result));
    reply.expect("a send has arrived").outcome()
}

fn changing(send_change: SendChange) -> BackupChange {
    BackupChange {
        send_change,
        ..BackupChange::default()
    }
}

/// The numbers of the recent sends.
fn recent(cx: &Context<'_>) -> std::ops::Range<u64> {
    number_at(cx.now_ms - RECENT_MS)..number_at(cx.now_ms + RECENT_MS)
}
