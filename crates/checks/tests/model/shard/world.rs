//! The state of the model, its actions, and their transitions.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::rc::Rc;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{Msg, RecoveredRecords};
use statekeeper_protocol::shard::{Input, Settings};
use statekeeper_protocol::stub::Stub;
use statekeeper_protocol::types::{ClusterId, DurabilityMode, Epoch, Schema, Schemas, StoreId};
use statekeeper_protocol::view::View;

use super::actor::{Call, DUE_MS};
use super::node::{Frame, Node, Output, Waiter, Watcher};
use super::values::DiskFault;
use crate::data::harness::net::{KEY, MEMBERS, Membership, Set, Val, bit, has, index, iter};
use crate::hashing::{Memo, Shared, fingerprint};

/// The three nodes. The number of a node is its rank for the key: 0 is the home.
const ALL: Set = 0b111;

/// What the second view does to one of the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Fate {
    /// The node crashes, and the frames that it sent are lost.
    Crash,
    /// The node is evicted, and keeps running without a lease.
    Evict,
    /// The node hands over its actors.
    Leave,
    /// The node joins the two others, and becomes the home.
    Join,
}

/// One configuration. In a [`World`], the counts are the remaining budget.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Cfg {
    /// Clients make these calls, in this order, each at any node.
    pub calls: &'static [Call],
    /// Whether a call may begin while frames are in flight.
    pub overlap: bool,
    /// One of these may happen, at any time.
    pub fates: &'static [Fate],
    /// How many nodes begin to watch the actor.
    pub watchers: u8,
    /// How often the actor is passivated.
    pub passivations: u8,
    /// How often the actor is killed while its node lives.
    pub kills: u8,
    /// How often the actor's node is without a lease for a while.
    pub lapses: u8,
    /// How many ticks the home gets at arbitrary times. Further ticks come only when nothing is in
    /// flight.
    pub ticks: u8,
    /// The mode of each call. Unless this is empty, the views are durable.
    pub modes: &'static [DurabilityMode],
    /// How many checkpoints begin that no shard has asked for.
    pub checkpoints: u8,
    /// The members whose release can read the schema version of [`Call::Migrate`].
    pub readers: Set,
    /// Whether the members have disks, even if no call is durable.
    pub has_disks: bool,
    /// How often a node offloads its record.
    pub offloads: u8,
    /// One of these may happen to a disk with a value file, at any time.
    pub disk_faults: &'static [DiskFault],
    /// Whether a joiner may have a previous store, with any version that a member once had.
    pub has_cache: bool,
    /// Whether memory is short. A home then has no credit for activations before its first tick.
    pub is_short: bool,
    /// Whether the nodes are near each other, so that they rely on implicit acknowledgements.
    pub are_near: bool,
    pub planted: Planted,
}

impl Cfg {
    pub fn is_durable(self) -> bool {
        !self.modes.is_empty()
    }

    fn view(self, members: Membership, epoch: u8) -> View {
        let mut view = members.view(epoch, 0, 0, 1);
        for member in &mut view.members {
            let schema = Schema {
                kind: KEY.kind(),
                version: has(self.readers, index(&member.id)).into(),
                calls: 0,
            };
            member.schemas = Schemas::of(vec![schema]);
            member.store = self
                .is_durable()
                .then_some(StoreId(index(&member.id).into()));
        }
        view
    }

    fn settings(self) -> Settings {
        Settings {
            has_disk: self.is_durable() || self.has_disks,
            offered_from: Some(0),
            planted: self.planted,
            ..Settings::default()
        }
    }
}

/// What can happen, and to which node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Action {
    /// The oldest frame of a link arrives.
    Deliver {
        from: u8,
        to: u8,
    },
    /// All frames arrive, and all that they cause.
    DeliverAll,
    Call(u8),
    Watch(u8),
    Passivate(u8),
    Kill(u8),
    Lapse(u8),
    Lease(u8),
    Tick(u8),
    /// A checkpoint begins, or the one in progress becomes durable.
    Write(u8),
    /// The shard chooses its record for a value file.
    Offload(u8),
    /// A write or a read of the value file ends.
    EndIo(u8),
    Fail(DiskFault, u8),
    /// The previous store of the joiner has the copy that this member has now.
    Cache(u8),
    Decide(Fate, u8),
    Install(u8),
}

/// The state of a node after an event, with its outputs.
struct Transition {
    node: Shared<Node>,
    outputs: Vec<Output>,
    /// Each frame with its receiver.
    frames: Vec<(u8, Shared<Frame>)>,
    /// The version of a damaged copy that has replaced a readable one, and the state of the latter.
    replaced: Option<(Epoch, u64, Val)>,
}

thread_local! {
    static TRANSITIONS: Memo<Rc<Transition>> = Memo::new();
    static NODES: Memo<Shared<Node>> = Memo::new();
}

/// The ledger of what the nodes have made observable.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Ledger {
    /// The changes in replies.
    pub replied: Set,
    /// The changes in replies that are not write-behind, in a durable view.
    pub durable: Set,
    /// The changes that the other actor has observed.
    pub heard: Set,
    /// The states in the casts, in the order in which they were sent.
    pub casts: Vec<Val>,
    /// Whether a node without a lease has sent something to the other actor.
    pub is_unleased: bool,
    /// Whether an actor has started on a member that cannot read it, although another can.
    pub is_misplaced: bool,
    /// Whether an actor has started with a lease, and without a change that was replied.
    pub is_rolled_back: bool,
    /// Whether a client was told that the actor is unavailable.
    pub is_unavailable: bool,
    /// Whether a damaged copy has replaced a readable one of the same state.
    pub is_value_dropped: bool,
    pub has_disk_failed: bool,
    pub is_broken: bool,
}

/// A state of the model.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct World {
    pub left: Cfg,
    /// How many calls were made.
    pub called: u8,
    /// The last view that was decided.
    pub view: Membership,
    pub epoch: u8,
    pub ledger: Ledger,
    /// The durable state of each disk. It outlives its node.
    pub disks: [Val; 3],
    nodes: BTreeMap<u8, Shared<Node>>,
    /// The frames in flight, sorted by sender and receiver. Those of one link are in the order of
    /// sending.
    wire: Vec<((u8, u8), Shared<Frame>)>,
    now_ms: u64,
}

impl World {
    pub fn first(cfg: Cfg) -> Self {
        let members = if cfg.fates.contains(&Fate::Join) {
            ALL & !bit(0)
        } else {
            ALL
        };
        let view = Membership {
            members,
            leaving: 0,
        };
        let node = |n: u8| {
            let view = match has(members, n) {
                true => cfg.view(view, 1),
                false => View::alone(ClusterId(100), MEMBERS[usize::from(n)].clone()),
            };
            let mut node = Node::new(n, view, cfg.settings());
            node.is_short = cfg.is_short;
            node.links.are_near = cfg.are_near;
            node.report_memory(0);
            (n, Shared::new(node))
        };
        Self {
            left: cfg,
            called: 0,
            view,
            epoch: 1,
            ledger: Ledger::default(),
            disks: Default::default(),
            nodes: iter(ALL).map(node).collect(),
            wire: Vec::new(),
            now_ms: 0,
        }
    }

    /// The live nodes of this set.
    pub fn nodes(&self, set: Set) -> impl Iterator<Item = (u8, &Node)> {
        iter(set).filter_map(|n| Some((n, &**self.nodes.get(&n)?)))
    }

    /// The newest state that any member has. The actor continues from it.
    pub fn state(&self) -> Val {
        let newest = self.copies(self.view.members).max_by_key(|it| (it.0, it.1));
        newest.map_or(Val::default(), |(.., state)| state)
    }

    /// The generation, the version and the state that each of these nodes has.
    pub fn copies(&self, nodes: Set) -> impl Iterator<Item = (Epoch, u64, Val)> {
        self.nodes(nodes).filter_map(|(_, node)| node.decoded)
    }

    /// Whether some member can read a copy with all changes that were replied.
    pub fn is_readable(&self) -> bool {
        let mut readers = self.nodes(self.view.members).filter(|it| it.1.can_read());
        readers.any(|(n, _)| {
            self.copies(bit(n))
                .any(|it| it.2.contains(self.ledger.replied))
        })
    }

    /// The link of each frame in flight that has such a message, sorted.
    pub fn links_with(&self, is_it: fn(&Msg) -> bool) -> impl Iterator<Item = (u8, u8)> {
        let frames = self.wire.iter();
        let frames = frames.filter(move |(_, frame)| frame.messages.iter().any(is_it));
        frames.map(|(link, _)| *link)
    }

    pub fn has_frame(&self, is_it: fn(&Frame) -> bool) -> bool {
        self.wire.iter().any(|(_, frame)| is_it(frame))
    }

    /// Whether no frame is in flight, and every member has the last view and its lease.
    pub fn is_quiet(&self) -> bool {
        let is_ready = |(_, node): (u8, &Node)| node.epoch() == self.epoch && node.is_leased;
        self.wire.is_empty() && self.nodes(self.view.members).all(is_ready)
    }

    /// Whether such a waiter waits at one of these nodes.
    pub fn waits(&self, waiter: Waiter, nodes: Set) -> bool {
        self.nodes(nodes).any(|(_, node)| node.has(waiter))
    }

    /// The enabled actions.
    pub fn choices(&self, acts: &mut Vec<Action>) {
        // A barrier of three nodes has too many interleavings. So its frames arrive all at once,
        // between any two other events.
        if self.epoch > 1 && self.view.members == ALL {
            acts.extend(self.wire.first().map(|_| Action::DeliverAll));
        } else {
            acts.extend(
                self.wire
                    .iter()
                    .map(|&((from, to), _)| Action::Deliver { from, to }),
            );
            acts.dedup();
        }
        let left = &self.left;
        let may_begin = left.overlap || self.wire.is_empty();
        let may_call = may_begin && usize::from(self.called) < left.calls.len();
        for (n, node) in self.nodes(ALL) {
            let is_member = has(self.view.members, n);
            let serves = has(self.view.active(), n) && node.epoch() > 0;
            let has_actor = is_member && node.actor.is_some();
            let may_watch = left.watchers > 0 && node.watcher.is_none();
            let is_home = self.view.home() == Some(n) && node.shard.engine().actors() > 0;
            let offload = node.shard.engine().offload_counts();
            let may_offload = offload.offloadable_bytes > 0 && !node.values.is_busy();
            let may_cache = left.has_cache && self.epoch == 1 && node.copy().is_some();
            let all = [
                (Action::Offload(n), may_offload && left.offloads > 0),
                (Action::EndIo(n), node.values.is_busy()),
                (Action::Cache(n), may_cache),
                (Action::Call(n), serves && may_call),
                (Action::Watch(n), serves && may_begin && may_watch),
                (Action::Passivate(n), has_actor && left.passivations > 0),
                (Action::Kill(n), has_actor && left.kills > 0),
                (Action::Lapse(n), has_actor && left.lapses > 0),
                (Action::Lease(n), is_member && !node.is_leased),
                (Action::Tick(n), is_home && left.ticks > 0),
                (
                    Action::Write(n),
                    node.disk.is_busy() || left.checkpoints > 0,
                ),
                (Action::Install(n), is_member && node.epoch() < self.epoch),
            ];
            acts.extend(
                all.into_iter()
                    .filter_map(|(action, may)| may.then_some(action)),
            );
            let fates = left
                .fates
                .iter()
                .filter(|fate| (**fate == Fate::Join) != is_member);
            acts.extend(fates.map(|fate| Action::Decide(*fate, n)));
            let faults = left.disk_faults.iter().filter(|_| !node.values.is_empty());
            acts.extend(faults.map(|fault| Action::Fail(*fault, n)));
        }
    }

    pub fn apply(&mut self, action: Action) {
        match action {
            Action::Deliver { from, to } => {
                let at = self.wire.partition_point(|(link, _)| *link < (from, to));
                let (_, frame) = self.wire.remove(at);
                self.step(to, (action, &frame), |node| {
                    node.receive_frame(from, &frame)
                });
            }
            Action::DeliverAll => self.deliver_all(),
            Action::Call(n) => {
                let op = self.called;
                let mode = self.left.modes.get(usize::from(op)).copied();
                self.called += 1;
                self.step(n, (action, op, mode), |node| node.call(op, mode));
            }
            Action::Watch(n) => {
                self.left.watchers -= 1;
                self.step(n, action, |node| node.watcher = Some(Watcher::default()));
            }
            Action::Passivate(n) => {
                let passivations = |w: &Self| w.nodes[&n].shard.engine().passivations() as u8;
                let before = passivations(self);
                self.step(n, action, Node::passivate);
                self.left.passivations -= passivations(self) - before;
            }
            Action::Kill(n) => {
                self.left.kills -= 1;
                self.step(n, action, Node::kill);
            }
            Action::Lapse(n) => {
                self.left.lapses -= 1;
                self.step(n, action, |node| node.is_leased = false);
            }
            Action::Lease(n) => self.step(n, action, |node| {
                node.is_leased = true;
                node.handle(Input::Leased);
            }),
            Action::Tick(n) => {
                self.left.ticks -= 1;
                self.tick(bit(n));
            }
            Action::Write(n) => {
                let is_unasked = self.nodes.get(&n).is_some_and(|node| !node.disk.is_busy());
                self.left.checkpoints = self.left.checkpoints.saturating_sub(is_unasked.into());
                let written = self.nodes.get(&n).and_then(|node| node.disk.pending());
                self.step(n, action, Node::write);
                let disk = &mut self.disks[usize::from(n)];
                *disk = written.unwrap_or(*disk);
            }
            Action::Offload(n) => {
                self.step(n, action, |node| node.values.begin(&mut node.shard));
                self.left.offloads -= u8::from(self.nodes[&n].values.is_busy());
            }
            Action::EndIo(n) => self.step(n, action, |node| {
                let input = node.values.step();
                input.into_iter().for_each(|it| node.handle(it));
            }),
            Action::Fail(fault, n) => {
                (self.left.disk_faults, self.ledger.has_disk_failed) = (&[], true);
                self.step(n, action, |node| node.values.fault = Some(fault));
            }
            Action::Cache(n) => {
                let mut records = Box::<RecoveredRecords>::default();
                let (gen_, ver, data) = self.nodes[&n].copy().expect("it has a copy");
                records.put(&KEY, gen_, ver, data);
                self.left.has_cache = false;
                self.step(0, (action, fingerprint(&(gen_, ver, data))), |node| {
                    node.handle(Input::AwaitCache);
                    node.handle(Input::Cache(records));
                });
            }
            Action::Decide(fate, n) => self.decide(fate, n),
            Action::Install(n) => {
                let Self {
                    left, view, epoch, ..
                } = *self;
                let cause = (action, view, epoch, left.readers, left.is_durable());
                self.step(n, cause, |node| node.install(left.view(view, epoch)));
            }
        }
    }

    /// The disks take a step, all members get a tick, and everything that they send arrives.
    pub fn pass_time(&mut self) {
        let busy = self.nodes(ALL).filter(|(_, node)| node.disk.is_busy());
        for write in Vec::from_iter(busy.map(|(n, _)| Action::Write(n))) {
            self.apply(write);
        }
        let busy = self.nodes(ALL).filter(|(_, node)| node.values.is_busy());
        for end in Vec::from_iter(busy.map(|(n, _)| Action::EndIo(n))) {
            self.apply(end);
        }
        self.tick(self.view.members);
        self.deliver_all();
    }

    fn deliver_all(&mut self) {
        for _ in 0..1_000 {
            let Some(&((from, to), _)) = self.wire.first() else {
                return;
            };
            self.apply(Action::Deliver { from, to });
        }
        panic!("the nodes never fall silent: {self:?}");
    }

    fn tick(&mut self, nodes: Set) {
        self.now_ms += DUE_MS;
        let now_ms = self.now_ms;
        for n in iter(nodes) {
            self.step(n, (Action::Tick(n), now_ms), |node| {
                node.report_memory(now_ms);
                node.handle(Input::Tick { now_ms });
                node.move_to_reader();
            });
        }
    }

    fn decide(&mut self, fate: Fate, n: u8) {
        self.left.fates = &[];
        self.epoch += 1;
        match fate {
            Fate::Crash => {
                self.view = self.view.without(bit(n));
                self.nodes.remove(&n);
                self.wire.retain(|((from, to), _)| *from != n && *to != n);
            }
            Fate::Evict => {
                self.view = self.view.without(bit(n));
                self.step(n, Action::Lapse(n), |node| node.is_leased = false);
            }
            Fate::Leave => self.view.leaving |= bit(n),
            Fate::Join => self.view.members |= bit(n),
        }
    }

    /// Applies an event at a node. The node does everything that follows from it, and sends its
    /// frames. The step is memoized, so `cause` must determine what `event` does.
    fn step(&mut self, n: u8, cause: impl Hash, event: impl FnOnce(&mut Node)) {
        let before = &self.nodes[&n];
        let compute = || {
            let mut node = Node::clone(before);
            event(&mut node);
            Rc::new(Transition::complete(before, node, self.left.calls))
        };
        let key = fingerprint(&(before, self.left.calls, cause));
        let transition = TRANSITIONS.with(|memo| memo.get(key, compute));
        self.commit(n, &transition);
    }

    fn commit(&mut self, n: u8, transition: &Transition) {
        if let Some(replaced) = transition.replaced {
            let is_same = self.copies(ALL & !bit(n)).any(|copy| copy == replaced);
            self.ledger.is_value_dropped |= is_same;
        }
        for output in &transition.outputs {
            self.ledger.record(*output, transition.node.is_leased);
        }
        for (to, frame) in &transition.frames {
            if self.nodes.contains_key(to) {
                let at = self.wire.partition_point(|(link, _)| *link <= (n, *to));
                self.wire.insert(at, ((n, *to), frame.clone()));
            }
        }
        self.nodes.insert(n, transition.node.clone());
    }
}

impl Transition {
    /// Lets `node`, which has just got an event, do all that follows from it.
    fn complete(before: &Node, mut node: Node, calls: &[Call]) -> Self {
        let readable = before.decoded.filter(|_| before.can_read());
        let damaged = node
            .copy()
            .filter(|(.., data)| node.is_damaged() && Stub::read(data).is_none());
        let replaced = damaged
            .zip(readable)
            .map(|((gen_, ver, _), (.., state))| (gen_, ver, state));
        let outputs = node.work(calls);
        let frames = std::iter::from_fn(|| node.next_frame());
        let frames = frames.map(|(to, frame)| (to, Shared::new(frame))).collect();
        Self {
            node: NODES.with(|nodes| nodes.intern(node)),
            outputs,
            frames,
            replaced,
        }
    }
}

impl Ledger {
    fn record(&mut self, output: Output, is_leased: bool) {
        if let Output::Cast(state) = output {
            self.casts.push(state);
        }
        match output {
            Output::Reply(state) => self.replied |= state.operations(),
            Output::Durable(state) => self.durable |= state.operations(),
            Output::Cast(state) | Output::Call(state) => {
                self.heard |= state.operations();
                self.is_unleased |= !is_leased;
            }
            Output::Start(state) => {
                self.is_rolled_back |= is_leased && !state.contains(self.replied)
            }
            Output::Unavailable => self.is_unavailable = true,
            Output::Misplaced => self.is_misplaced = true,
            Output::Broken => self.is_broken = true,
        }
    }
}
