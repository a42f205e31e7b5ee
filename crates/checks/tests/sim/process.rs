//! The state of one process: its membership, its shards, its actors, and the driver's state between
//! them.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::SHARDS;
use statekeeper_protocol::engine::{CallAnswer, Engine, Request};
use statekeeper_protocol::membership::{Members, MembershipRecord, Timings};
use statekeeper_protocol::shard::{Leased, NodeBarrier, Settings, Shard};
use statekeeper_protocol::types::{ClusterId, Epoch, Key, Member, Millis, NodeId};
use statekeeper_protocol::view::View;

use super::actor::Actor;
use super::disks::Writer;
use super::memory::Pressure;
use super::network::{LinkId, Place};
use super::plan::Plan;
use super::watchers::Watcher;
use super::workflows::Node;

/// The most pending requests in one shard.
const WAITING_MAX: usize = 160;

/// The same as it is shipped, for the runs with workflows.
const SHIPPED_WAITING_MAX: usize = 25_000;

/// The greatest [`Process::latency`] of a node that is not slow.
pub const LATENCY_MAX: u64 = 2;

/// A shard, and the state of its driver.
#[derive(Debug)]
pub struct Driven {
    pub shard: Shard,
    /// The incarnation that the shard belongs to. A shard learns later than its node that an
    /// incarnation has ended.
    pub me: NodeId,
    /// Whether an event is scheduled that sends the shard's frames, and one that lets it repair.
    pub will_send: bool,
    pub will_repair: bool,
    /// Whether the node waits for the shard to become quiet.
    pub is_quiescing: bool,
    /// The replies that waited only for disks after the last step.
    pub durable_replies: Vec<CallAnswer>,
    /// The durable replies that other nodes have delegated to it.
    pub delegated: Vec<CallAnswer>,
    /// The actors that the shard wants to passivate.
    pub stateless: Vec<(Key, Epoch)>,
}

impl Driven {
    fn new(index: usize, me: &NodeId, view: &View, plan: &Plan) -> Self {
        let waiting_max = match plan.has_workflows {
            true => SHIPPED_WAITING_MAX,
            false => WAITING_MAX,
        };
        let settings = Settings {
            index: index as u16,
            backups: plan.backups,
            waiting_max,
            tombstone_ticks: plan.tombstone_ticks,
            swept_at_once: Some(plan.swept_at_once),
            large_from: Some(plan.large_from),
            offered_from: Some(plan.large_from),
            has_disk: plan.has_disks,
            planted: plan.planted,
            ..Settings::default()
        };
        Self {
            shard: Shard::new(me.clone(), view.clone(), settings),
            me: me.clone(),
            will_send: false,
            durable_replies: Vec::new(),
            delegated: Vec::new(),
            will_repair: false,
            is_quiescing: false,
            stateless: Vec::new(),
        }
    }

    pub fn engine(&self) -> &Engine {
        self.shard.engine()
    }

    /// The keys that the shard owns, sorted, each with its generation.
    pub fn owned(&self) -> Vec<(Key, Epoch)> {
        let with_gen = |key| self.engine().owns(&key).map(|gen_| (key, gen_));
        let mut owned: Vec<_> = self.engine().owned_keys().filter_map(with_gen).collect();
        owned.sort();
        owned
    }
}

/// The progress of the shards with the barrier of `epoch`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Barrier {
    pub epoch: Epoch,
    pub shards: NodeBarrier,
}

/// All shards, one bit each.
pub const ALL: u32 = (1 << SHARDS) - 1;

/// The progress of a leave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leaving {
    No,
    /// The shards that are not quiet yet, one bit each.
    Quiescing(u32),
    Asked,
}

/// A process.
#[derive(Debug)]
pub struct Process {
    pub number: u64,
    pub place: Place,
    pub members: Members,
    /// When the membership gets its next tick.
    pub tick_at: u64,
    /// The members that have handed over and left.
    pub leavers: BTreeSet<NodeId>,
    pub shards: Vec<Driven>,
    /// The process's own clock: an offset and a rate in thousandths.
    clock: (u64, u64),
    /// How long a message takes between two components of the node.
    pub latency: u64,
    /// When the last message between the components of the node arrives.
    pub passed: u64,
    pub barrier: Barrier,
    pub was_leased: bool,
    pub unleased_since: Option<u64>,
    pub links: BTreeMap<NodeId, LinkId>,
    pub dialling: BTreeSet<Place>,
    pub actors: BTreeMap<Key, Actor>,
    pub instances: u64,
    /// The handlers that wait for a backup, by token: the key and the activation of their actor.
    pub handlers: BTreeMap<u64, (Key, u64)>,
    pub watcher: Option<Watcher>,
    pub paused_until: u64,
    pub leaving: Leaving,
    /// Whether the operator has noticed that the node refuses to answer after a possible loss.
    pub is_noticed: bool,
    /// The process crashes after this many more actions, whatever they are.
    pub steps_to_crash: Option<u32>,
    pub writer: Writer,
    /// Whether the answer that a client has asked about is durable.
    pub is_durable: Option<bool>,
    pub pressure: Pressure,
    pub node: Node,
}

impl Process {
    pub fn new(
        number: u64,
        me: Member,
        place: Place,
        memory: &MembershipRecord,
        plan: &Plan,
        seed: u64,
        clock: (u64, u64),
    ) -> Self {
        let backups = plan.backups;
        let mut members = Members::new(
            me.clone(),
            ClusterId(seed ^ 0xc105),
            Timings::default(),
            backups,
            seed,
        );
        members.plant(plan.planted);
        let members = members
            .with_on_possible_loss(plan.on_possible_loss)
            .with_begin(if plan.by_number { plan.nodes } else { 0 })
            .with_absence(plan.absence)
            .with_memory(memory);
        let shards = (0..SHARDS)
            .map(|index| Driven::new(index, &me.id, members.view(), plan))
            .collect();
        let barrier = Barrier {
            epoch: members.view().epoch,
            ..Barrier::default()
        };
        Self {
            number,
            place,
            members,
            tick_at: u64::MAX,
            leavers: BTreeSet::new(),
            shards,
            clock,
            latency: seed % (LATENCY_MAX + 1),
            passed: 0,
            barrier,
            was_leased: false,
            unleased_since: None,
            links: BTreeMap::new(),
            dialling: BTreeSet::new(),
            actors: BTreeMap::new(),
            instances: 0,
            handlers: BTreeMap::new(),
            // Two nodes watch the same key.
            watcher: plan
                .has_watchers
                .then(|| Watcher::new(place / 2 % plan.keys)),
            paused_until: 0,
            leaving: Leaving::No,
            is_noticed: false,
            steps_to_crash: None,
            writer: Writer::default(),
            is_durable: None,
            pressure: Pressure::default(),
            node: Node::new(plan),
        }
    }

    /// The process's own clock.
    pub fn clock(&self, now: u64) -> Millis {
        Millis(self.clock.0 + now * self.clock.1 / 1_000)
    }

    pub fn is_leased(&self, now: u64) -> bool {
        self.clock(now) < self.members.leased_until()
    }

    pub fn lease(&self, now: u64) -> Leased {
        Leased::of(self.members.view(), self.is_leased(now))
    }

    /// When the process's own clock reaches the next multiple of the membership's tick interval.
    pub fn next_beat(&self, now: u64) -> u64 {
        let ((offset, rate), pace) = (self.clock, self.members.pace().0);
        let beat = (self.clock(now).0 / pace + 1) * pace;
        ((beat - offset) * 1_000).div_ceil(rate)
    }

    /// Whether the actor may answer by itself from its state.
    pub fn actor_may_answer(&self, now: u64, actor: &Actor, request: &Request) -> bool {
        let mine = self.members.view();
        let version = (mine.cluster, mine.epoch, actor.backup.ver());
        let allows = |(readable, mode)| readable == version && mode >= request.durability();
        self.is_leased(now) && actor.readable.is_some_and(allows)
    }

    pub fn id(&self) -> &NodeId {
        &self.members.me().id
    }

    /// Whether no request, cast or handler waits anywhere in the process.
    pub fn is_idle(&self, now: u64) -> bool {
        self.passed < now
            && self.handlers.is_empty()
            && self.actors.values().all(|actor| actor.queue.is_empty())
            && self.shards.iter().all(|driven| driven.shard.is_quiet())
    }

    /// Whether every shard has the node's view, and has completed its barrier.
    pub fn is_whole(&self) -> bool {
        let view = self.members.view();
        self.shards
            .iter()
            .map(Driven::engine)
            .all(|engine| engine.view() == view && engine.is_complete())
    }

    /// Whether every shard has sent `Done` for that view.
    pub fn has_synced(&self, view: &View) -> bool {
        self.shards
            .iter()
            .map(Driven::engine)
            .all(|engine| engine.view() == view && engine.done_sent())
    }
}
