//! The driver of a node's actors: it runs their handlers in virtual time, makes the requests of the
//! node's clients, courier and jobs, and batches their waits for the disks.

use std::collections::BTreeMap;
use std::mem::take;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::durability;
use statekeeper_protocol::engine::{CallAnswer, Ran, Request, RequestKind};
use statekeeper_protocol::membership::{self, Status};
use statekeeper_protocol::memory::MemoryLedger;
use statekeeper_protocol::sends::{Courier, CourierEffect, CourierInput, Purpose, SendReply};
use statekeeper_protocol::shard::{Backup, Cast, Effect, Input, requests};
use statekeeper_protocol::types::{DurableSince, Epoch, Key, NodeId};
use statekeeper_protocol::view::View;

use super::actor::{Actor, Context, Stage, Turn};
use super::clients::ClientCall;
use super::jobs::{Task, TaskStep};
use super::messages::{Failure, Message, Operation};
use super::probation::{AttemptWait, Isolation, POLL_MS, WAIT_MAX_MS};
use super::shutdown::{Shutdown, ShutdownStep};
use crate::sim::calls::shard_of;
use crate::sim::cluster::{Cluster, Event};
use crate::sim::plan::Plan;

/// The default timeout of a call, in milliseconds.
pub const CALL_TIMEOUT_MS: u64 = 10_000;

/// The state of a process besides its membership and its shards.
#[derive(Debug)]
pub struct Node {
    pub conditions: ClusterConditions,
    /// The members of the installed view that are not leaving.
    staying: Vec<NodeId>,
    pub actors: BTreeMap<Key, Actor>,
    /// None once the node has begun to leave.
    pub courier: Option<Courier>,
    pub tasks: BTreeMap<u64, Task>,
    /// The turns of the attempts of handlers, and those of the isolated attempts of jobs.
    pub isolation: Isolation,
    pub job_isolation: Isolation,
    /// When the node last had a lease or no job.
    pub leased_at: u64,
    /// The open requests and waits for the disks, by token.
    pub pending: BTreeMap<u64, Pending>,
    /// The tokens that the durability rules work for, and those that wait for the next batch.
    durable_batch: Vec<u64>,
    durable_queue: Vec<(Epoch, u64)>,
    pub shutdown: Option<Shutdown>,
    pub ledger: MemoryLedger,
}

/// An open request, or a wait for the disks.
#[derive(Debug)]
pub struct Pending {
    pub asker: Asker,
    key: Option<Key>,
    deadline: u64,
}

/// Who waits for an outcome.
#[derive(Debug)]
pub enum Asker {
    Cast,
    Client(ClientCall),
    Reader(usize),
    LaterCaller(usize),
    Operator,
    Courier(Purpose, DurableSince),
    /// The courier waits for the disks.
    Stable,
    Task(u64, TaskStep),
    Attempt(AttemptWait),
    /// The attempt with this ticket keeps its turn until its outcome is backed up.
    TurnEnd(u64, Message),
    /// A node that stops releases the attempt of a job.
    Release,
}

/// Why a request has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallError {
    NotExecuted,
    Unknown,
    TimedOut,
    /// The actor has failed in this way.
    Failed(Failure),
}

/// The reply to a request. That of a wait for the disks is empty.
pub type Outcome = Result<Blob, CallError>;

/// An event of one node.
#[derive(Debug)]
pub enum NodeEvent {
    /// This activation takes the next step with its oldest request. With `false`, the announcement
    /// of its attempt has failed.
    Turn(Key, u64, bool),
    Outcome(u64, Outcome),
    /// A batch of waits for the disks has ended.
    NextDurableBatch,
    Task(u64, TaskStep),
    Shutdown(ShutdownStep),
}

impl Node {
    pub fn new(plan: &Plan) -> Self {
        Self {
            conditions: ClusterConditions::default(),
            staying: Vec::new(),
            actors: BTreeMap::new(),
            courier: Some(Courier::new(plan.planted)),
            tasks: BTreeMap::new(),
            isolation: Isolation::default(),
            job_isolation: Isolation::default(),
            leased_at: 0,
            pending: BTreeMap::new(),
            durable_batch: Vec::new(),
            durable_queue: Vec::new(),
            shutdown: None,
            ledger: MemoryLedger::default(),
        }
    }

    /// The messages whose handlers or attempts are running.
    pub fn running(&self) -> impl Iterator<Item = Message> {
        let handlers = self.actors.values().filter_map(|it| it.stage.running());
        let attempts = self.tasks.values().filter_map(Task::running);
        handlers.map(|it| it.message).chain(attempts)
    }

    /// The messages whose attempts are announced, and whose outcomes are not backed up yet.
    pub fn open_attempts(&self) -> impl Iterator<Item = Message> {
        let stages = self.actors.values().map(|it| &it.stage);
        let begun = stages.filter(|it| !matches!(it, Stage::Waiting(_)));
        let begun = begun
            .filter_map(Stage::handler)
            .filter(|it| it.ticket.is_some());
        let ended = self.pending.values().filter_map(|it| match it.asker {
            Asker::TurnEnd(_, message) => Some(message),
            _ => None,
        });
        let deliveries = self.tasks.values().filter_map(Task::delivering);
        begun
            .map(|it| it.call.message)
            .chain(ended)
            .chain(deliveries)
    }

    /// Stops the actors of a shard whose incarnation has ended, and their jobs.
    pub fn reset(&mut self, shard: usize) {
        self.actors.retain(|key, _| shard_of(key) != shard);
        self.tasks.retain(|_, task| shard_of(&task.key) != shard);
    }

    /// Whether the actor is busy, or has jobs that a passivation would stop.
    pub fn keeps_active(&self, key: &Key, is_moving: bool) -> bool {
        self.actors.get(key).is_some_and(|it| !it.queue.is_empty())
            || !is_moving && self.tasks.values().any(|it| it.key == *key)
    }
}

impl Cluster {
    pub(super) fn node(&mut self, p: u64) -> Option<&mut Node> {
        self.processes.get_mut(&p).map(|it| &mut it.node)
    }

    pub fn after_on(&mut self, process: u64, delay: u64, event: NodeEvent) {
        self.after(delay, Event::Node { process, event });
    }

    pub fn happen_on(&mut self, p: u64, event: NodeEvent) {
        match event {
            NodeEvent::Turn(key, instance, is_ok) => self.take_turn(p, key, instance, is_ok),
            NodeEvent::Outcome(token, outcome) => self.finish(p, token, outcome),
            NodeEvent::NextDurableBatch => self.begin_durable_batch(p),
            NodeEvent::Task(task, step) => self.step_task(p, task, step, Ok(Blob::EMPTY)),
            NodeEvent::Shutdown(step) => self.step_shutdown(p, step),
        }
    }

    /// Records a new view, before the shards get it.
    pub fn install_conditions(&mut self, p: u64, view: &View, left: &[NodeId]) {
        let now_ms = self.wall_clock_ms();
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let (me, node) = (&process.members.me().id, &mut process.node);
        node.conditions = node.conditions.next(me, view, left, now_ms);
        if self.plan.has_workflows {
            node.ledger.install(me, view);
        }
        let staying = view.ids().filter(|id| !view.leaving.contains(id));
        let before = std::mem::replace(&mut node.staying, staying.cloned().collect());
        if before.iter().any(|id| !view.contains(id)) || view.waits() {
            self.checker.outcomes.node_is_lost(self.now);
        }
        if view.waits() || !view.outages().is_empty() {
            self.checker.effects.recovers_from_disks(self.now);
        }
    }

    /// Times requests out, and ticks the courier.
    pub fn tick_node(&mut self, p: u64) {
        let now = self.now;
        let Some(node) = self.node(p) else {
            return;
        };
        let overdue = node.pending.iter().filter(|(_, it)| it.deadline <= now);
        for (token, key) in Vec::from_iter(overdue.map(|(token, it)| (*token, it.key.clone()))) {
            if let Some(key) = key {
                self.tell_shard(p, shard_of(&key), Input::Cancel { token, key });
            }
            self.finish(p, token, Err(CallError::TimedOut));
        }
        self.begin_durable_batch(p);
        self.drive_courier(p, CourierInput::Tick);
        self.watch_lease(p);
        self.sample_budget(p);
    }

    /// Executes the effects of a shard that concern actors and their callers, and returns any
    /// other.
    pub fn interpret_for_actors(&mut self, p: u64, effect: Effect) -> Option<Effect> {
        let process = self.processes.get_mut(&p)?;
        let node = &mut process.node;
        match effect {
            Effect::Answer { token, answer } => {
                self.after_on(p, 0, NodeEvent::Outcome(token, outcome_of(answer)));
            }
            Effect::Start {
                key,
                gen_,
                ver,
                data,
            } => {
                let driven = &process.shards[shard_of(&key)];
                self.checker.owns(driven.engine().view(), &key, &driven.me);
                process.instances += 1;
                let backup = Backup::read(&data, ver).expect("it is whole");
                let actor = Actor::start(key.clone(), gen_, process.instances, backup, &self.plan);
                node.actors.insert(key, actor);
            }
            Effect::Run { key, gen_, request } => {
                let actor = node.actors.get_mut(&key).filter(|it| it.gen_ == gen_);
                let actor = actor.expect("a request is for an actor that was started");
                actor.queue.push_back(request);
                if actor.queue.len() == 1 {
                    let turn = NodeEvent::Turn(key, actor.instance, true);
                    self.after_on(p, 0, turn);
                }
            }
            Effect::Stop { key, gen_ } => {
                node.tasks.retain(|_, task| task.key != key);
                node.actors.retain(|of, it| *of != key || it.gen_ != gen_);
            }
            Effect::Cast(Cast { key, request }) => self.call(p, key, request, Asker::Cast),
            Effect::BackedUp { token } => {
                self.after_on(p, 0, NodeEvent::Outcome(token, Ok(Blob::EMPTY)))
            }
            Effect::NotBackedUp { token } => {
                self.after_on(p, 0, NodeEvent::Outcome(token, Err(CallError::Unknown)))
            }
            other => return Some(other),
        }
        None
    }

    /// Makes a request. The asker gets exactly one outcome, unless its process ends.
    pub(super) fn call(&mut self, p: u64, key: Key, mut request: Request, asker: Asker) {
        request.kind = match Operation::of(&request) {
            Operation::Call(_) | Operation::Order(_) => request.kind,
            Operation::LaterReplies(_) => RequestKind::Follow,
            Operation::Timer | Operation::Sends(_) | Operation::Job(_) => RequestKind::Stored,
            Operation::History => RequestKind::Cast,
        };
        let is_inside = !matches!(
            asker,
            Asker::Client(_) | Asker::Reader(_) | Asker::LaterCaller(_) | Asker::Operator
        );
        let Some(token) = self.register(p, asker, Some(key.clone())) else {
            return;
        };
        let process = &self.processes[&p];
        let status = process.members.status(process.clock(self.now));
        if matches!(status, Status::Alone | Status::Joining | Status::Refusing) {
            return self.after_on(p, 1, NodeEvent::Outcome(token, Err(CallError::NotExecuted)));
        }
        let shard = shard_of(&key);
        let call = Input::Call {
            token,
            key,
            request,
            is_inside,
        };
        self.tell_shard(p, shard, call);
    }

    /// Begins a durable call, if this node may make one: see `runtime/client/durable.rs`.
    pub(super) fn begin_durable(&self, p: u64) -> Option<DurableSince> {
        let since = self.processes.get(&p).map(|_| self.durable_since(p))?;
        (since.is_by_copies || self.may_begin_sync_round(p)).then_some(since)
    }

    fn may_begin_sync_round(&self, p: u64) -> bool {
        self.processes[&p].members.view().has_stores() && self.failed_disks(p).is_empty()
    }

    /// Waits until the replies to the requests that `since` has marked are durable.
    pub(super) fn await_disks(&mut self, p: u64, since: DurableSince, asker: Asker) {
        let Some(token) = self.register(p, asker, None) else {
            return;
        };
        if !self.needs_sync_round(p, since) {
            self.after_on(p, 0, NodeEvent::Outcome(token, Ok(Blob::EMPTY)));
        } else if let Some(node) = self.node(p) {
            node.durable_queue.push((since.epoch, token));
            self.begin_durable_batch(p);
        }
    }

    pub(super) fn register(&mut self, p: u64, asker: Asker, key: Option<Key>) -> Option<u64> {
        let timeout_ms = match &asker {
            Asker::Client(call) => call.timeout_ms,
            _ => CALL_TIMEOUT_MS,
        };
        let (token, deadline) = (self.clients.token(), self.now + timeout_ms);
        let pending = Pending {
            asker,
            key,
            deadline,
        };
        self.node(p)?.pending.insert(token, pending);
        Some(token)
    }

    /// Begins the next batch, unless somebody still waits for the last one.
    fn begin_durable_batch(&mut self, p: u64) {
        let Some(node) = self.node(p) else {
            return;
        };
        let is_open = |token: &u64| node.pending.contains_key(token);
        node.durable_queue.retain(|(_, token)| is_open(token));
        let since = node.durable_queue.first().map(|(since, _)| *since);
        if let Some(since) = since.filter(|_| !node.durable_batch.iter().any(is_open)) {
            let batch = node
                .durable_queue
                .extract_if(.., |(epoch, _)| *epoch == since);
            node.durable_batch = batch.map(|(_, token)| token).collect();
            let durable = durability::Input::Durable { since };
            self.members(p, membership::Input::Disk(durable));
        }
    }

    /// Takes the end of the batch at once, so that no later batch can be mistaken for it.
    pub fn on_durable(&mut self, p: u64, is_durable: bool) {
        let outcome = is_durable.then_some(Blob::EMPTY).ok_or(CallError::Unknown);
        let batch = self.node(p).map(|it| take(&mut it.durable_batch));
        for token in batch.into_iter().flatten() {
            self.after_on(p, 0, NodeEvent::Outcome(token, outcome.clone()));
        }
        self.after_on(p, 0, NodeEvent::NextDurableBatch);
    }

    /// Gives an asker its outcome, if it still waits.
    fn finish(&mut self, p: u64, token: u64, outcome: Outcome) {
        let Some(Pending { asker, .. }) = self.node(p).and_then(|it| it.pending.remove(&token))
        else {
            return;
        };
        if let Err(error) = outcome {
            self.log(|| format!("process {p}: {error:?} for {token}, of {asker:?}"));
        }
        let reason = |error| format!("{error:?}");
        match asker {
            Asker::Cast | Asker::Operator => {}
            Asker::Client(call) => self.answer_caller(p, call, outcome),
            Asker::Reader(reader) => self.answer_reader(reader, outcome),
            Asker::LaterCaller(caller) => self.answer_later_caller(caller, outcome),
            Asker::Courier(purpose, since) => {
                let read = |it: Blob| SendReply::read(&it).ok_or_else(String::new);
                let answered = CourierInput::Answered {
                    purpose,
                    since,
                    reply: outcome.map_err(reason).and_then(read),
                };
                self.drive_courier(p, answered);
            }
            Asker::Stable => {
                self.drive_courier(p, CourierInput::Stable(outcome.map(drop).map_err(reason)));
            }
            Asker::Task(task, step) => self.step_task(p, task, step, outcome),
            Asker::Attempt(wait) => self.resume_attempt(p, wait, outcome),
            Asker::TurnEnd(ticket, _) => {
                let now_ms = self.wall_clock_ms();
                self.node(p)
                    .expect("it runs")
                    .isolation
                    .hold(ticket, now_ms, 0);
            }
            Asker::Release => self.on_released(p),
        }
    }

    /// Gives the courier an input, and executes its effects: see `runtime/sends/courier.rs`.
    fn drive_courier(&mut self, p: u64, input: CourierInput) {
        let Some(node) = self.node(p) else {
            return;
        };
        let Some(courier) = &mut node.courier else {
            return;
        };
        courier.handle(input);
        let has_stores = node.conditions.has_stores;
        for effect in Vec::from_iter(std::iter::from_fn(|| courier.next_effect())) {
            match effect {
                CourierEffect::Ask {
                    to,
                    request,
                    purpose,
                } => {
                    let since = self.durable_since(p);
                    let request = since.mark(requests::send_request(&request));
                    self.call(p, to, request, Asker::Courier(purpose, since));
                }
                CourierEffect::AwaitStable { since } => match self.begin_durable(p) {
                    Some(_) => self.await_disks(p, since, Asker::Stable),
                    None if has_stores => self.end_stable_wait(p, Err(CallError::NotExecuted)),
                    None => self.end_stable_wait(p, Ok(Blob::EMPTY)),
                },
                CourierEffect::InDoubt { .. } => self.count("sends in doubt"),
            }
        }
    }

    fn end_stable_wait(&mut self, p: u64, outcome: Outcome) {
        if let Some(token) = self.register(p, Asker::Stable, None) {
            self.after_on(p, 0, NodeEvent::Outcome(token, outcome));
        }
    }

    /// Lets an actor take the next step with its oldest request.
    fn take_turn(&mut self, p: u64, key: Key, instance: u64, is_ok: bool) {
        let now_ms = self.wall_clock_ms();
        let Some(node) = self.processes.get_mut(&p).map(|it| &mut it.node) else {
            return;
        };
        let Some(actor) = node
            .actors
            .get_mut(&key)
            .filter(|it| it.instance == instance)
        else {
            return;
        };
        if let Some(call) = actor.stage.running().filter(|it| it.is_poison) {
            return self.die_of(p, call.message);
        }
        let mut cx = Context {
            conditions: &node.conditions,
            isolation: &mut node.isolation,
            ledger: &mut node.ledger,
            now_ms,
            uptime_ms: self.now,
            fixed: &self.fixed,
            plan: &self.plan,
            rng: &mut self.rng,
            checker: &mut self.checker,
            counts: &mut self.counts,
            wakes: None,
        };
        let (request, handler) = (actor.request(), actor.stage.handler());
        let attempt = handler.and_then(|it| Some((it.ticket?, it.call.message)));
        let turn = match take(&mut actor.stage) {
            Stage::Idle => actor.begin(&request, &mut cx),
            Stage::Waiting(handler) => actor.judge(handler, &mut cx),
            Stage::Announced(handler) if is_ok => Turn::Runs(handler),
            Stage::Announced(_) => Turn::Done(actor.defer(&mut cx)),
            Stage::Running(handler) => Turn::Done(actor.end(handler, &mut cx)),
        };
        let turn = match turn {
            Turn::Runs(handler) if handler.call.ms == 0 && !handler.call.is_poison => {
                Turn::Done(actor.end(handler, &mut cx))
            }
            turn => turn,
        };
        actor.report_failures(&mut cx);
        let (wakes, next) = (cx.wakes, NodeEvent::Turn(key.clone(), instance, true));
        match turn {
            Turn::Runs(handler) => {
                let call = handler.call;
                actor.stage = Stage::Running(handler);
                self.log(|| format!("process {p}: {key:?} begins {call:?}"));
                self.after_on(p, call.ms, next);
            }
            Turn::Waits(handler) => {
                actor.stage = Stage::Waiting(handler);
                self.after_on(p, POLL_MS, next);
            }
            Turn::Announces(handler, data) => {
                let message = handler.call.message;
                actor.stage = Stage::Announced(handler);
                self.log(|| format!("process {p}: {key:?} announces {message:?}"));
                self.announce_attempt(p, &key, data);
            }
            Turn::Done(ran) => {
                let version = (key.clone(), actor.gen_, actor.backup.ver());
                if let Some((ticket, _)) = attempt {
                    node.isolation.hold(ticket, now_ms, WAIT_MAX_MS);
                }
                self.report_turn(p, &key, &request, ran);
                if let Some((ticket, message)) = attempt {
                    self.await_keepers(p, version, Asker::TurnEnd(ticket, message));
                }
            }
        }
        if let Some(has_marks) = wakes {
            let actor = key;
            self.drive_courier(p, CourierInput::Wake { actor, has_marks });
        }
    }

    /// Passes on the outcome of an actor's oldest request.
    fn report_turn(&mut self, p: u64, key: &Key, request: &Request, ran: Ran) {
        let node = self.node(p).expect("the actor runs");
        let actor = node.actors.get_mut(key).expect("the actor runs");
        actor.queue.pop_front();
        let (gen_, ver, shard) = (actor.gen_, actor.backup.ver(), shard_of(key));
        let jobs = actor.backup.take_jobs_for_tasks().cloned();
        let has_version = matches!(ran, Ran::Done { data: Some(_), .. });
        let next_timer = actor.backup.next_timer_request(request);
        if !actor.queue.is_empty() {
            let turn = NodeEvent::Turn(key.clone(), actor.instance, true);
            self.after_on(p, 0, turn);
        }
        if let Some(jobs) = jobs {
            self.update_tasks(p, key, &jobs);
        }
        let ran = Input::Ran {
            key: key.clone(),
            gen_,
            ran,
            direct: None,
        };
        self.shard(p, shard, ran);
        if let Some(request) = next_timer.filter(|_| has_version) {
            let key = key.clone();
            let casts = vec![Cast {
                key: key.clone(),
                request,
            }];
            let casts = Input::Casts {
                key,
                gen_,
                ver,
                casts,
            };
            self.shard(p, shard, casts);
        }
    }
}

fn outcome_of(answer: CallAnswer) -> Outcome {
    match answer {
        CallAnswer::Reply(reply) => {
            Failure::of(&reply).map_or(Ok(reply), |it| Err(CallError::Failed(it)))
        }
        CallAnswer::Unknown | CallAnswer::Elsewhere(_) => Err(CallError::Unknown),
        CallAnswer::Quarantined(_) => panic!("a shard quarantines a request"),
        CallAnswer::Overloaded
        | CallAnswer::Leaving
        | CallAnswer::NotServing
        | CallAnswer::DiskFailed
        | CallAnswer::Refused
        | CallAnswer::Full
        | CallAnswer::Unavailable
        | CallAnswer::NotHosted => Err(CallError::NotExecuted),
    }
}
