//! A node: a real shard, its actor, its clients, and the driver between them.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{
    ActivationCredit, BarrierProgress, CallAnswer, Headroom, Msg, Request, WorkClass,
};
use statekeeper_protocol::shard::{
    Deadline, Effect, FrameHead, FrameLinks, FrameMessage, Input, Leased, Settings, Shard,
    ShardFrame, requests,
};
use statekeeper_protocol::stub;
use statekeeper_protocol::types::{DurabilityMode, Epoch};
use statekeeper_protocol::view::View;

use super::actor::{self, Actor, Call};
use super::disk::{Disk, DiskWork};
use super::values::ValueFile;
use crate::data::harness::net::{KEY, MAIN, Val, id, index};

/// A whole frame, as the shard has filled it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Frame {
    head: FrameHead,
    pub messages: Vec<Msg>,
}

/// Links that take every frame at once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct NodeLinks {
    pub are_near: bool,
}

impl FrameLinks for NodeLinks {
    fn is_pipelined(&self) -> bool {
        !self.are_near
    }
}

impl Frame {
    /// Whether it has a copy, and asks for no acknowledgement.
    pub fn has_unasked_copy(&self) -> bool {
        let is_copy = |msg: &Msg| matches!(msg, Msg::Put { .. });
        self.head.number == 0 && self.messages.iter().any(is_copy)
    }
}

/// Who waits for the shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Waiter {
    Client,
    /// A client whose reply must be on the disks.
    DurableClient,
    Watcher,
    Timer,
    Handler,
}

/// Follows the state of the actor. It asks again after a `Changed` and with each new view, but
/// never polls.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Watcher {
    /// The state in the last answer.
    pub knows: Val,
    /// Whether the watcher has asked since the last notification.
    has_asked: bool,
    /// The fingerprint of the last version that a home has reported for the passivated actor.
    pub version: Option<u64>,
    /// Whether that version was new, so that the next request must read the state.
    reads: bool,
}

/// The observable output of a node.
#[derive(Clone, Copy, Debug)]
pub enum Output {
    /// A client or a watcher gets this state.
    Reply(Val),
    /// A client or a watcher gets this state, and may take it for durable.
    Durable(Val),
    /// Another actor gets this state through a cast.
    Cast(Val),
    /// Another actor gets this state through a handler's call.
    Call(Val),
    /// The actor starts here with this state.
    Start(Val),
    /// A client is told that the actor is unavailable, or, after a retry, that nobody knows.
    Unavailable,
    /// The actor starts here with a state that only other members can read.
    Misplaced,
    /// The shard reports a broken invariant, or answers a token that is not waiting.
    Broken,
}

/// A live node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node {
    pub shard: Shard,
    pub actor: Option<Actor>,
    pub watcher: Option<Watcher>,
    /// By token.
    pub waiters: BTreeMap<u64, Waiter>,
    pub is_leased: bool,
    pub is_short: bool,
    pub links: NodeLinks,
    pub disk: Disk,
    pub values: ValueFile,
    /// Whether the node knew its record to be damaged when it installed the view.
    pub was_damaged: bool,
    /// The generation, the version and the state of its copy, as of the last [`Node::work`].
    pub decoded: Option<(Epoch, u64, Val)>,
    me: u8,
    planted: Planted,
}

impl Node {
    pub fn new(me: u8, view: View, settings: Settings) -> Self {
        Self {
            planted: settings.planted,
            shard: Shard::new(id(me), view, settings),
            actor: None,
            watcher: None,
            waiters: BTreeMap::new(),
            is_leased: true,
            is_short: false,
            links: NodeLinks::default(),
            disk: Disk::default(),
            values: ValueFile::default(),
            was_damaged: false,
            decoded: None,
            me,
        }
    }

    /// The installed epoch; 0 for a joiner that has no view of the cluster yet.
    pub fn epoch(&self) -> u8 {
        let view = self.shard.engine().view();
        if view.cluster == MAIN {
            view.epoch.0 as u8
        } else {
            0
        }
    }

    pub fn has(&self, waiter: Waiter) -> bool {
        self.waiters.values().any(|it| *it == waiter)
    }

    pub fn handle(&mut self, input: Input) {
        self.shard.handle(self.lease(), input);
    }

    /// A client makes the call with this number.
    pub fn call(&mut self, op: u8, mode: Option<DurabilityMode>) {
        let mut request = actor::request(op);
        request.set_durability(mode.unwrap_or_default());
        let waiter = match mode {
            Some(DurabilityMode::Default | DurabilityMode::Durable) => Waiter::DurableClient,
            Some(DurabilityMode::WriteBehind) | None => Waiter::Client,
        };
        let call = self.call_of(waiter, request);
        self.handle(call);
    }

    /// Reports that the last member is short of memory. Each sample but the first grants credit.
    pub fn report_memory(&mut self, sample: u64) {
        let credit = ActivationCredit {
            member: id(self.me),
            sample,
            bytes: i64::from(sample > 0) << 20,
            background_bytes: i64::from(sample > 0) << 20,
            reserve_bytes: 0,
            has_stubs: false,
        };
        if self.is_short {
            self.handle(Input::Headroom(Box::new(Headroom {
                short: vec![id(2)],
                credits: vec![credit],
                ..Headroom::default()
            })));
        }
    }

    /// Lets the disk take a step.
    pub fn write(&mut self) {
        let incarnation = id(self.me).incarnation;
        if let Some(written) = self.disk.step(&mut self.shard, incarnation, &self.values) {
            self.handle(written);
        }
    }

    /// The generation, the version and the snapshot or stub that this node has.
    pub fn copy(&self) -> Option<(Epoch, u64, &[u8])> {
        let engine = self.shard.engine();
        let own = engine.owned_state(&KEY).map(|it| (it.0, it.1, &it.2[..]));
        own.or(engine.record(&KEY).map(|it| (it.0, it.1, it.2)))
    }

    /// Whether this node knows that it cannot read its copy.
    pub fn is_damaged(&self) -> bool {
        self.copy().is_some_and(|it| stub::is_damaged(it.2))
    }

    /// Whether this node has a copy whose bytes it can get.
    pub fn can_read(&self) -> bool {
        let is_in_memory = self.copy().is_some_and(|it| !stub::is_stub(it.2));
        is_in_memory || self.copy().is_some() && !self.is_damaged() && self.values.fault.is_none()
    }

    pub fn install(&mut self, view: View) {
        self.was_damaged = self.is_damaged();
        self.wake_watcher();
        let (lease, left) = (Leased::of(&view, self.is_leased), Vec::new());
        let recorded = view.has_stores().then_some(Input::Recorded(view.epoch));
        self.shard.handle(lease, Input::Install { view, left });
        // `model/durability/` checks when the disks have recorded a view.
        recorded.into_iter().for_each(|it| self.handle(it));
    }

    /// Offers the actor for passivation. The shard decides.
    pub fn passivate(&mut self) {
        if let Some(actor) = &self.actor {
            let (key, gen_, snapshot) = (KEY.clone(), actor.gen_, actor.final_snapshot());
            self.handle(Input::Passivate {
                key,
                gen_,
                snapshot,
            });
        }
    }

    /// Moves the actor if only other members can read its state, as a driver does at a tick.
    pub fn move_to_reader(&mut self) {
        let to = self.shard.engine().reader_to_move_to(&KEY).cloned();
        if let Some((to, gen_)) = to.zip(self.shard.engine().owns(&KEY)) {
            let key = KEY.clone();
            self.handle(Input::Move { key, gen_, to });
            self.passivate();
        }
    }

    /// Whether this node runs an actor with a state that only other active members can read.
    pub fn is_misplaced(&self) -> bool {
        let view = self.shard.engine().view();
        let readers = view.members.iter().filter(|it| view.is_active(&it.id));
        let mut readers = readers.filter(|it| it.schemas.iter().any(|it| it.version > 0));
        self.actor.as_ref().is_some_and(Actor::is_migrated)
            && readers.clone().next().is_some()
            && readers.all(|it| it.id != id(self.me))
    }

    /// Kills the actor. The next request restarts it.
    pub fn kill(&mut self) {
        let Some(actor) = self.actor.take() else {
            return;
        };
        let (key, gen_, again) = (KEY.clone(), actor.gen_, false);
        if let Some(snapshot) = actor.final_snapshot() {
            let key = key.clone();
            self.handle(Input::FinalSnapshot {
                key,
                gen_,
                snapshot,
            });
        }
        self.handle(Input::Exited { key, gen_, again });
    }

    pub fn receive_frame(&mut self, from: u8, frame: &Frame) {
        let frame = ShardFrame {
            from: &id(from),
            cluster: MAIN,
            head: frame.head.clone(),
            messages: frame.messages.iter().map(|msg| Ok(FrameMessage::from(msg))),
        };
        let Ok(()) = self.shard.receive_frame::<Infallible>(self.lease(), frame);
    }

    /// The next frame, and its receiver.
    pub fn next_frame(&mut self) -> Option<(u8, Frame)> {
        let mut messages = Vec::new();
        let (to, head) = self.shard.next_frame(&mut self.links, &mut messages)?;
        Some((index(to), Frame { head, messages }))
    }

    /// Runs the shard, the actor and the watcher until all of them wait.
    pub fn work(&mut self, calls: &[Call]) -> Vec<Output> {
        let (mut outputs, mut inputs) = (Vec::new(), VecDeque::new());
        loop {
            let token = self.free_token();
            if let Some(effect) = self.shard.next_effect() {
                inputs.extend(self.execute(effect, &mut outputs));
            } else if let Some(input) = inputs.pop_front() {
                if let Input::AwaitBackup { token, .. } = input {
                    self.waiters.insert(token, Waiter::Handler);
                }
                self.handle(input);
            } else if let Some(actor) = &mut self.actor
                && let Some(outcome) = actor.handle_next(calls, token)
            {
                inputs.extend(outcome);
            } else if !self.has(Waiter::Watcher)
                && let Some(watcher) = self.watcher.as_mut().filter(|it| !it.has_asked)
            {
                watcher.has_asked = true;
                let mut request = requests::watch(&id(self.me).name);
                if !std::mem::take(&mut watcher.reads) {
                    request.class = WorkClass::Watch;
                }
                inputs.push_back(self.call_of(Waiter::Watcher, request));
            } else if self.shard.next_deadline() == Deadline::Now {
                self.handle(Input::Repair);
            } else {
                let decode = |(gen_, ver, data)| Some((gen_, ver, self.values.state_in(data)?));
                self.decoded = self.copy().and_then(decode);
                return outputs;
            }
        }
    }

    /// Executes an effect. Returns the input that follows from it.
    fn execute(&mut self, effect: Effect, outputs: &mut Vec<Output>) -> Option<Input> {
        match effect {
            Effect::Start {
                gen_, ver, data, ..
            } => {
                self.actor = Some(Actor::start(gen_, ver, &data, self.planted));
                outputs.push(Output::Start(actor::state_in(&data)));
                outputs.extend(self.is_misplaced().then_some(Output::Misplaced));
            }
            Effect::Run { request, .. } => self.actor.as_mut()?.queue.push_back(request),
            Effect::Stop { .. } => self.actor = None,
            Effect::Answer { token, answer } => outputs.extend(self.answer(token, &answer)),
            Effect::WantCheckpoint => self.disk.want(DiskWork::Checkpoint),
            Effect::WantCommit => self.disk.want(DiskWork::Commit),
            Effect::Load(load, _) => self.values.reads.push_back(load.1),
            Effect::Changed(_) => self.wake_watcher(),
            Effect::Cast(cast) if cast.key == *KEY => {
                return Some(self.call_of(Waiter::Timer, cast.request));
            }
            Effect::Cast(cast) => outputs.push(Output::Cast(Val::decode(cast.request.call()))),
            Effect::BackedUp { token } | Effect::NotBackedUp { token }
                if self.waiters.get(&token) != Some(&Waiter::Handler) =>
            {
                outputs.push(Output::Broken)
            }
            Effect::BackedUp { token } => {
                self.waiters.remove(&token);
                let actor = self.actor.as_mut()?;
                let ran = actor.resume(token)?;
                outputs.push(Output::Call(actor.state()));
                return Some(ran);
            }
            // The handler has ended with its actor.
            Effect::NotBackedUp { token } => _ = self.waiters.remove(&token),
            Effect::Progress(epoch, BarrierProgress::Resident | BarrierProgress::Complete) => {
                return Some(Input::Synced(epoch));
            }
            Effect::Broken(_)
            | Effect::Refused { .. }
            | Effect::CastsDropped(_)
            | Effect::Found { .. }
            | Effect::Listed { .. } => outputs.push(Output::Broken),
            Effect::Progress(_, BarrierProgress::Sent)
            | Effect::Lost(_)
            | Effect::Readable { .. }
            | Effect::Stateless { .. }
            | Effect::FrameTimedOut(_)
            | Effect::ShowView(_)
            | Effect::WantView(_)
            | Effect::Renew(_)
            | Effect::TurnOver(_) => {}
        }
        None
    }

    fn answer(&mut self, token: u64, answer: &CallAnswer) -> Option<Output> {
        let is_leaving = self.shard.engine().view().leaving.contains(&id(self.me));
        match (self.waiters.remove(&token), answer) {
            (Some(Waiter::Watcher), CallAnswer::Reply(reply))
                if reply.len() == requests::watch_reply(Default::default()).len() =>
            {
                let watcher = self.watcher.as_mut()?;
                let version = Some(crate::hashing::fingerprint(reply));
                watcher.reads = std::mem::replace(&mut watcher.version, version) != version;
                watcher.has_asked &= !watcher.reads;
                None
            }
            (Some(waiter), CallAnswer::Reply(reply)) => {
                let state = Val::decode(reply);
                if let (Waiter::Watcher, Some(watcher)) = (waiter, &mut self.watcher) {
                    watcher.knows = state;
                }
                let is_durable = waiter == Waiter::DurableClient
                    || waiter == Waiter::Watcher && self.shard.engine().view().is_durable();
                Some(match is_durable {
                    true => Output::Durable(state),
                    false => Output::Reply(state),
                })
            }
            // A leaving node releases its actors, with the calls that they have handled.
            (Some(_), CallAnswer::Unknown) if is_leaving => None,
            (Some(_), CallAnswer::Unavailable | CallAnswer::Unknown) => Some(Output::Unavailable),
            _ => Some(Output::Broken),
        }
    }

    fn wake_watcher(&mut self) {
        if let Some(watcher) = &mut self.watcher {
            watcher.has_asked = false;
        }
    }

    fn call_of(&mut self, waiter: Waiter, request: Request) -> Input {
        let token = self.free_token();
        self.waiters.insert(token, waiter);
        Input::Call {
            token,
            key: KEY.clone(),
            request,
            is_inside: waiter == Waiter::Timer,
        }
    }

    /// A token that is not in use. A counter would distinguish states that differ only in their
    /// history.
    fn free_token(&self) -> u64 {
        self.waiters
            .last_key_value()
            .map_or(0, |(last, _)| last + 1)
    }

    fn lease(&self) -> Leased {
        Leased::of(self.shard.engine().view(), self.is_leased)
    }
}
