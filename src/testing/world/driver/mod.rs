//! The simulator's driver: connects the nodes, the actors and their clients, and injects faults
//! between them. Its counterpart in a real node is `runtime/shard/driver/mod.rs`.
//!
//! A shard gets no input while some of its effects are pending. So an effect that leads to an input
//! becomes a [`DriverEvent`]. `strikes.rs` injects the faults that stop an actor or a node, and
//! `couriers.rs` delivers sends.

mod couriers;
mod strikes;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::call::{self, DeadlockProbe, Operation, ScannedActor, Version};
use crate::error::CallError;
use crate::inspect::work::DeadLetter;
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::jobs::JobRequest;
use crate::protocol::sends::{Courier, CourierInput};
use crate::protocol::shard::{Cast, Effect, Input, TICK_MS, WATCH_POLL_MS, requests};
use crate::protocol::types::{DurabilityMode, Epoch, Key, NodeId};
use crate::runtime::actor::active::{ActorHealth, Served};
use crate::runtime::actor::dead_letters::describe;

use super::actors::{SimActors, SimHandled, SimTypes, needs_runtime};
use super::clients::{Followers, SimClient, SimClients, SimRequest, outcome_of};
use super::event_queue::EventQueue;
use super::faults::{Fault, FaultPoint, Faults};
use super::nodes::{NodeNotice, Nodes};
use super::port::{ActorOnNode, SimReplySender, WorldPort};
use super::timers::SimTimers;
use super::trace::{RunTrace, shown};

/// Why a run cannot continue.
pub(super) enum RunAbort {
    /// The handler of this actor needs a runtime.
    Waits(Key),
    /// A job of this actor needs a runtime.
    JobWaits(Key),
    /// The type of this actor is not registered.
    NotRegistered(Key),
    /// An invariant of the protocol does not hold.
    Broken(String),
}

enum DriverEvent {
    /// An actor checks its queue.
    Serve(ActorOnNode),
    Restart(ActorOnNode, Epoch),
    Passivate(ActorOnNode, Epoch),
    Cast(NodeId, Cast),
    Answer(u64, Result<Blob, CallError>),
    Courier(NodeId, CourierInput),
    AskVersion(Key),
    Strike(Fault, ActorOnNode),
}

/// The cluster of one run.
pub(super) struct SimDriver {
    port: Arc<WorldPort>,
    /// Whether casts are dropped, and timers do not fire.
    is_single_actor: bool,
    nodes: Nodes,
    clients: SimClients,
    timers: SimTimers,
    couriers: BTreeMap<NodeId, Courier>,
    planted: Planted,
    events: EventQueue<DriverEvent>,
    ticks: u64,
    /// When the most recently lost node restarted.
    returned_ms: u64,
    pub(super) actors: SimActors,
    pub(super) followers: Followers,
    pub(super) faults: Faults,
    pub(super) trace: RunTrace,
    pub(super) stop: Option<RunAbort>,
}

impl SimDriver {
    pub(super) fn new(
        port: &Arc<WorldPort>,
        types: SimTypes,
        is_single_actor: bool,
        planted: Planted,
    ) -> Self {
        Self {
            port: Arc::clone(port),
            is_single_actor,
            nodes: Nodes::new(port, planted),
            clients: SimClients::new(),
            timers: SimTimers::default(),
            couriers: BTreeMap::new(),
            planted,
            events: EventQueue::new(),
            ticks: 0,
            returned_ms: 0,
            actors: SimActors::new(port, types.clone(), is_single_actor),
            followers: Followers::default(),
            faults: Faults::new(port),
            trace: RunTrace::new(port, types),
            stop: None,
        }
    }

    /// Whether nothing is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.next_ms().is_none() && self.actors.handlers.is_empty() && self.nodes.are_idle()
    }

    /// The dead letters of all actors.
    pub(super) fn dead_letters(&self) -> Vec<DeadLetter> {
        let mut letters = Vec::new();
        for (key, backup) in self.timers.backups(&self.nodes) {
            let describe = |letter| describe(key, letter, |key| self.trace.type_name(key).into());
            letters.extend(backup.dead_letters().0.iter().map(describe));
        }
        letters
    }

    /// The latest record of each key with this prefix.
    pub(super) fn scan(&self, prefix: &str) -> Vec<ScannedActor> {
        let actor = |key: Key| {
            let backup = self
                .nodes
                .backup(&key)
                .filter(|_| key.name().starts_with(prefix))?;
            Some(ScannedActor {
                actor_type: self.trace.type_name(&key).to_owned(),
                backup: backup.into(),
                key,
            })
        };
        self.nodes.keys().into_iter().filter_map(actor).collect()
    }

    /// Whether nothing is in flight, no timer is due, and no send or job is under way.
    pub(super) fn is_settled(&self) -> bool {
        let is_due = || self.timers.are_due(&self.nodes, self.port.now_ms());
        self.is_idle()
            && !is_due()
            && !self.timers.have_sends(&self.nodes)
            && self.timers.jobs(&self.nodes) == 0
    }

    pub(super) fn next_timer_ms(&self) -> Option<u64> {
        self.timers.next_ms(&self.nodes)
    }

    /// Whether sends, high-water marks or jobs without a task need ticks of the shards or a
    /// courier.
    pub(super) fn needs_ticks(&self) -> bool {
        let tasks: usize = self.actors.jobs.values().map(|it| it.len()).sum();
        self.timers.jobs(&self.nodes) > tasks as u64
            || self.timers.have_sends_or_marks(&self.nodes)
            || self.couriers.values().any(|it| !it.is_idle())
    }

    /// The time of the next event.
    pub(super) fn next_ms(&self) -> Option<u64> {
        [
            self.events.next_ms(),
            self.clients.deadlines.next_ms(),
            self.nodes.next_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Processes one event that is due.
    pub(super) fn process_next(&mut self) {
        let now_ms = self.port.now_ms();
        if let Some(event) = self.events.take(now_ms) {
            self.process(event);
        } else if let Some(token) = self.clients.deadlines.take(now_ms) {
            let open = self.clients.take(token).expect("it has a deadline");
            let (key, timeout_ms) = (open.key.clone(), open.timeout_ms);
            self.step(&open.node, Input::Cancel { token, key });
            self.deliver(open, Err(CallError::Unknown { timeout_ms }));
        } else {
            self.nodes.process_next();
            self.take_notices();
        }
    }

    pub(super) fn tick(&mut self) {
        self.nodes.tick(if self.is_single_actor {
            0
        } else {
            self.port.now_ms()
        });
        self.take_notices();
        self.tick_couriers();
        self.ticks += 1;
        if self.ticks.is_multiple_of(WATCH_POLL_MS / TICK_MS) {
            self.ask_all_versions();
        }
    }

    /// Begins a call of the handler at `from`, or a call or a cast of the test.
    pub(super) fn call(
        &mut self,
        from: Option<ActorOnNode>,
        key: Key,
        request: Request,
        timeout_ms: u64,
        reply: SimReplySender,
    ) {
        let node = match &from {
            Some((node, _)) => node.clone(),
            None => {
                self.faults.record_call_of_test();
                // An application calls through one node, so its calls must not overtake its casts
                // through another.
                self.clients
                    .node_of_cast(&key)
                    .unwrap_or_else(|| self.nodes.any())
            }
        };
        let of_job = match Operation::read(request.call()) {
            Some(Operation::Job(asked)) => call::job_request(asked),
            _ => None,
        };
        if matches!(&of_job, Some(JobRequest::Fail(_, reason)) if needs_runtime(reason)) {
            self.stop = Some(RunAbort::JobWaits(key.clone()));
        }
        let is_internal = matches!(
            of_job,
            Some(JobRequest::Begin(_) | JobRequest::BeginIsolated(_) | JobRequest::Fail(..))
        );
        let client = if is_internal || DeadlockProbe::read(&request).is_some() {
            SimClient::Silent(reply)
        } else if from.is_none() && reply.is_closed() {
            self.trace.sent(None, "casts to", &key, &request);
            SimClient::CastOfTest
        } else {
            self.trace.sent(from.as_ref(), "calls", &key, &request);
            SimClient::Caller(from, reply)
        };
        self.ask(
            SimRequest {
                node,
                key,
                client,
                timeout_ms,
            },
            request,
        );
    }

    pub(super) fn await_backup(
        &mut self,
        (node, key): ActorOnNode,
        version: Version,
        timeout_ms: u64,
        reply: SimReplySender,
    ) {
        let open = SimRequest {
            node: node.clone(),
            key: key.clone(),
            client: SimClient::Silent(reply),
            timeout_ms,
        };
        let token = self.clients.add(open, self.port.now_ms());
        let (gen_, ver) = (Epoch(version.generation), version.number);
        self.step(
            &node,
            Input::AwaitBackup {
                mode: DurabilityMode::Default,
                token,
                key,
                gen_,
                ver,
            },
        );
    }

    pub(super) fn announce(&mut self, (node, key): ActorOnNode, gen_: Epoch, data: Blob) {
        self.step(&node, Input::Announce { key, gen_, data });
    }

    /// Queries the version of an actor, and subscribes to its next change.
    pub(super) fn ask_version(&mut self, key: Key) {
        let node = self.nodes.any();
        let request = requests::watch(&node.name);
        self.ask(SimRequest::plain(node, key, SimClient::Followers), request);
    }

    /// Reports the outcome of a handler to its shard.
    pub(super) fn report(
        &mut self,
        SimHandled {
            place,
            gen_,
            served,
        }: SimHandled,
    ) {
        let Served {
            ran,
            ver,
            health,
            casts,
            ..
        } = served;
        let (node, key) = &place;
        if let Ran::Done { reply, data } = &ran {
            self.trace.ended(&place, reply, data.as_deref());
            if !self.is_single_actor {
                self.timers.track(key, data.as_deref().unwrap_or_default());
                if health != ActorHealth::Healthy && needs_runtime(&shown(reply)) {
                    self.stop = Some(RunAbort::Waits(key.clone()));
                }
            }
        }
        self.step(
            node,
            Input::Ran {
                key: key.clone(),
                gen_,
                ran,
                direct: None,
            },
        );
        if !casts.is_empty() && !self.is_single_actor {
            for cast in &casts {
                self.trace
                    .sent(Some(&place), "casts to", &cast.key, &cast.request);
            }
            self.step(
                node,
                Input::Casts {
                    key: key.clone(),
                    gen_,
                    ver,
                    casts,
                },
            );
        }
        if health != ActorHealth::Healthy {
            self.crash(&place);
        } else if self.actors.is_busy(&place) {
            self.events
                .add(self.port.later(0..5), DriverEvent::Serve(place.clone()));
        }
        if let Some(fault) = self.faults.at(FaultPoint::Handled) {
            // The fault strikes before the backup, before the reply, or after both.
            let latest_ms = if fault == Fault::Passivate {
                200
            } else {
                *self.port.pick(&[1, 8, 40])
            };
            self.events.add(
                self.port.later(0..latest_ms),
                DriverEvent::Strike(fault, place),
            );
        }
    }

    fn process(&mut self, event: DriverEvent) {
        match event {
            DriverEvent::Serve(place) => {
                for answer in self.actors.answer_probes(&place) {
                    self.step(&place.0, answer);
                }
                if let Some(request) = self.actors.begin(&place)
                    && let Some(backup) = self.nodes.backup_at(&place)
                {
                    self.trace.begun(&place, &request, backup);
                }
            }
            DriverEvent::Restart((node, key), gen_) => {
                self.step(&node, Input::Restart { key, gen_ })
            }
            DriverEvent::Passivate(place, gen_) => self.passivate(&place, gen_),
            DriverEvent::Cast(node, Cast { key, request }) => {
                self.ask(SimRequest::plain(node, key, SimClient::Cast), request)
            }
            DriverEvent::Courier(node, input) => self.step_courier(&node, input),
            DriverEvent::Answer(token, outcome) => self.answer(token, outcome),
            DriverEvent::AskVersion(key) if self.followers.keys().contains(&key) => {
                self.ask_version(key)
            }
            DriverEvent::Strike(fault, place) if self.faults.are_on => self.strike(fault, &place),
            DriverEvent::AskVersion(_) | DriverEvent::Strike(..) => {}
        }
    }

    fn ask(&mut self, open: SimRequest, request: Request) {
        let (node, key) = (open.node.clone(), open.key.clone());
        let call = request.call();
        let is_own = requests::time_of(call).is_some() || requests::send_request_of(call).is_some();
        let is_cast = matches!(open.client, SimClient::Cast | SimClient::CastOfTest) && !is_own;
        if self.actors.types.name_of(&key).is_none() {
            self.stop = Some(RunAbort::NotRegistered(key));
        } else if is_cast && self.faults.at(FaultPoint::Cast).is_some() {
            self.trace
                .mark(format!("a cast to {} is lost", self.trace.name(&key)));
        } else if self.nodes.runs(&node) {
            let token = self.clients.add(open, self.port.now_ms());
            // `is_inside` matters only to a node that is leaving.
            self.step(
                &node,
                Input::Call {
                    token,
                    key,
                    request,
                    is_inside: false,
                },
            );
        }
    }

    fn ask_all_versions(&mut self) {
        for key in self.followers.keys() {
            self.schedule_now(DriverEvent::AskVersion(key));
        }
    }

    /// Delivers an outcome to its client, unless a fault intervenes.
    fn answer(&mut self, token: u64, mut outcome: Result<Blob, CallError>) {
        let Some(open) = self.clients.take(token) else {
            return;
        };
        if let SimClient::Caller(from, reply) = &open.client
            && !reply.is_closed()
        {
            let moment = if from.is_some() {
                FaultPoint::AnswerToHandler
            } else {
                FaultPoint::AnswerToTest
            };
            match (self.faults.at(moment), from) {
                (Some(Fault::Drop), _) => outcome = Err(CallError::Lost),
                (Some(fault), Some(place)) => self.strike(fault, place),
                (None, _) | (_, None) => {}
            }
        }
        self.deliver(open, outcome);
    }

    fn deliver(
        &mut self,
        SimRequest {
            node, key, client, ..
        }: SimRequest,
        outcome: Result<Blob, CallError>,
    ) {
        match client {
            SimClient::Caller(to, reply) if !reply.is_closed() => {
                self.trace.answered(to.as_ref(), &key, &outcome);
                let _ = reply.send(outcome);
            }
            SimClient::Silent(reply) => drop(reply.send(outcome)),
            SimClient::Courier(purpose) => self.answer_courier(node, purpose, outcome),
            SimClient::Followers => {
                if self.followers.notify(&key, outcome).is_none() {
                    self.events
                        .add(self.port.later(100..200), DriverEvent::AskVersion(key));
                }
            }
            SimClient::Caller(..) | SimClient::Cast | SimClient::CastOfTest => {}
        }
    }

    fn schedule_now(&mut self, event: DriverEvent) {
        self.events.add(self.port.now_ms(), event);
    }

    fn step(&mut self, node: &NodeId, input: Input) {
        self.nodes.step(node, input);
        self.take_notices();
    }

    fn take_notices(&mut self) {
        while let Some((node, notice)) = self.nodes.next_notice() {
            match notice {
                NodeNotice::Effect(effect) => self.effect(node, effect),
                NodeNotice::Installed => self.ask_all_versions(),
                NodeNotice::Returned => {
                    self.returned_ms = self.port.now_ms();
                    self.trace.record(format!("{} starts again", node.name));
                }
                NodeNotice::Ended => {
                    self.actors.stop_all_of(&node);
                    self.couriers.remove(&node);
                    for open in self.clients.take_all_of(&node) {
                        self.deliver(open, Err(CallError::Lost));
                    }
                }
            }
        }
    }

    fn effect(&mut self, node: NodeId, effect: Effect) {
        match effect {
            Effect::Start {
                key,
                gen_,
                ver,
                data,
            } => self.actors.start((node, key), gen_, data, ver),
            Effect::Run { key, request, .. } => {
                let place = (node, key);
                self.actors.queue(&place, request);
                self.events
                    .add(self.port.later(1..5), DriverEvent::Serve(place));
            }
            Effect::Stop { key, .. } => self.actors.release(&(node, key)),
            Effect::Stateless { key, gen_ } => {
                self.schedule_now(DriverEvent::Passivate((node, key), gen_))
            }
            Effect::Answer { token, answer } => {
                self.schedule_now(DriverEvent::Answer(token, outcome_of(answer)))
            }
            Effect::BackedUp { token } => {
                self.schedule_now(DriverEvent::Answer(token, Ok(Blob::EMPTY)))
            }
            Effect::NotBackedUp { token } => {
                self.schedule_now(DriverEvent::Answer(token, Err(CallError::Lost)))
            }
            Effect::Cast(cast) if !self.is_single_actor => {
                self.schedule_now(DriverEvent::Cast(node, cast))
            }
            Effect::Changed(key) => self.schedule_now(DriverEvent::AskVersion(key)),
            Effect::Broken(reason) | Effect::Refused { reason, .. } => {
                self.stop = Some(RunAbort::Broken(reason))
            }
            Effect::CastsDropped(key) => {
                let actor = self.trace.name(&key);
                self.trace
                    .mark(format!("casts of {actor} are dropped: too many wait"));
            }
            Effect::Cast(_) => {}
            // In a simulation every read goes through its shard, and nothing locates or lists
            // actors.
            Effect::Readable { .. } | Effect::Found { .. } | Effect::Listed { .. } => {}
            // These effects are for the membership, the links, the disks and other shards, which
            // are not simulated.
            Effect::FrameTimedOut(_)
            | Effect::WantCheckpoint
            | Effect::WantCommit
            | Effect::Load(..)
            | Effect::Lost(_)
            | Effect::ShowView(_)
            | Effect::WantView(_)
            | Effect::Progress(..)
            | Effect::Renew(_)
            | Effect::TurnOver(_) => {}
        }
    }
}
