//! The simulated nodes and network: three to five nodes with one [`Shard`] each, the frames between
//! them, and their views.
//!
//! The membership is reduced to what the shards observe of it: each view arrives with a delay, and
//! only members of the latest view have a lease. One node at a time is down or partitioned. It is
//! evicted, and returns as a new incarnation when all copies are in place.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::protocol::blob::Blob;
use crate::protocol::dedup::REMEMBERED_MS;
use crate::protocol::defect::Planted;
use crate::protocol::engine::BarrierProgress;
use crate::protocol::shard::{
    Deadline, Effect, Input, Leased, OpenLinks, Settings, Shard, ShardFrame, TICK_MS,
};
use crate::protocol::types::{ClusterId, Epoch, Key, Member, NodeId};
use crate::protocol::view::View;
use crate::wire::{self, FrameBuffer};

use super::event_queue::EventQueue;
use super::port::{ActorOnNode, WorldPort};

/// The limit on the pending requests of a shard.
const WAITING_MAX: usize = 10_000;

/// An event of a node that the driver must handle.
pub(super) enum NodeNotice {
    Effect(Effect),
    /// The node's process has died, with its actors and its clients.
    Ended,
    /// The node has restarted.
    Returned,
    /// The node has installed a new view.
    Installed,
}

enum SimNodeEvent {
    Frame { from: NodeId, bytes: Vec<u8> },
    Input(Input),
    Install(View),
    Evict,
    Return,
}

/// The nodes of one run.
pub(super) struct Nodes {
    port: Arc<WorldPort>,
    settings: Settings,
    shards: BTreeMap<NodeId, Shard>,
    view: View,
    /// The lost node. If it still has its shard, it is partitioned rather than dead.
    away: Option<NodeId>,
    /// The arrival time of the last frame between two nodes, so that frames stay in order.
    last_ms: BTreeMap<(NodeId, NodeId), u64>,
    events: EventQueue<(NodeId, SimNodeEvent)>,
    notices: VecDeque<(NodeId, NodeNotice)>,
}

impl Nodes {
    pub(super) fn new(port: &Arc<WorldPort>, planted: Planted) -> Self {
        let names = (1..=port.random_in(3..6)).map(|number| format!("node{number}"));
        let view = View {
            recovery: None,
            cluster: ClusterId(1),
            epoch: Epoch(1),
            members: names.map(|name| member(&name, 1)).collect(),
            leaving: Vec::new(),
            cluster_config: Default::default(),
            later: Default::default(),
        };
        let settings = Settings {
            waiting_max: WAITING_MAX,
            tombstone_ticks: REMEMBERED_MS / TICK_MS,
            planted,
            ..Settings::default()
        };
        port.set_view(&view);
        let shard = |id: &NodeId| {
            (
                id.clone(),
                Shard::new(id.clone(), view.clone(), settings.clone()),
            )
        };
        Self {
            port: Arc::clone(port),
            shards: view.ids().map(shard).collect(),
            settings,
            view,
            away: None,
            last_ms: BTreeMap::new(),
            events: EventQueue::new(),
            notices: VecDeque::new(),
        }
    }

    /// A random node that accepts calls. It may be partitioned.
    pub(super) fn any(&self) -> NodeId {
        let joined = self
            .shards
            .iter()
            .filter(|(_, shard)| shard.engine().view().cluster == self.view.cluster);
        self.port.pick(&joined.collect::<Vec<_>>()).0.clone()
    }

    pub(super) fn runs(&self, id: &NodeId) -> bool {
        self.shards.contains_key(id)
    }

    /// Whether no node is lost, and the cluster has fully recovered from the last loss.
    pub(super) fn are_whole(&self) -> bool {
        self.away.is_none()
            && self.have_all_copies()
            && !self
                .shards
                .values()
                .any(|it| it.engine().has_requests_on_probation())
    }

    /// Whether a tick would do nothing but fire timers.
    pub(super) fn are_idle(&self) -> bool {
        self.next_ms().is_none() && self.shards.values().all(Shard::is_quiet) && self.are_whole()
    }

    /// The latest backup that this actor has written on this node.
    pub(super) fn backup_at(&self, (id, key): &ActorOnNode) -> Option<&Blob> {
        Some(self.shards.get(id)?.engine().owned_state(key)?.2)
    }

    /// The keys of all nodes.
    pub(super) fn keys(&self) -> BTreeSet<Key> {
        let engines = self.shards.values().map(Shard::engine);
        engines
            .flat_map(|engine| (0..engine.buckets()).filter_map(|bucket| engine.key_at(bucket)))
            .collect()
    }

    /// The latest backup of an actor on any node.
    pub(super) fn backup(&self, key: &Key) -> Option<&[u8]> {
        let copies = self
            .shards
            .values()
            .map(Shard::engine)
            .filter_map(|engine| {
                let kept = || {
                    engine
                        .record(key)
                        .map(|(gen_, ver, data, ..)| (gen_, ver, data))
                };
                let owned = engine.owned_state(key);
                owned
                    .map(|(gen_, ver, data)| (gen_, ver, &data[..]))
                    .or_else(kept)
            });
        copies
            .max_by_key(|(gen_, ver, _)| (*gen_, *ver))
            .map(|(.., data)| data)
    }

    /// Kills the process of a node. The frames that it has sent still arrive.
    pub(super) fn kill(&mut self, id: &NodeId) {
        self.end(id);
        self.away = Some(id.clone());
        self.events
            .add(self.port.later(0..50), (id.clone(), SimNodeEvent::Evict));
    }

    /// Partitions a node from all others. It keeps running.
    pub(super) fn partition(&mut self, id: &NodeId) {
        self.away = Some(id.clone());
        self.events
            .add(self.port.later(0..700), (id.clone(), SimNodeEvent::Evict));
    }

    /// Gives a shard an input. The caller must drain all notices before the next input.
    pub(super) fn step(&mut self, id: &NodeId, input: Input) {
        self.drive(id, |shard, lease| shard.handle(lease, input));
    }

    pub(super) fn tick(&mut self, now_ms: u64) {
        for id in self.shards.keys().cloned().collect::<Vec<_>>() {
            self.step(&id, Input::Tick { now_ms });
        }
    }

    pub(super) fn next_notice(&mut self) -> Option<(NodeId, NodeNotice)> {
        self.notices.pop_front()
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        self.events.next_ms()
    }

    /// Processes the next event if it is due.
    pub(super) fn process_next(&mut self) {
        let Some((id, event)) = self.events.take(self.port.now_ms()) else {
            return;
        };
        match event {
            SimNodeEvent::Frame { from, .. }
                if self.is_partitioned(&from) || self.is_partitioned(&id) => {}
            SimNodeEvent::Frame { from, bytes } => {
                let (cluster, head, messages) = wire::read_frame(&bytes).expect("our own frame");
                let frame = ShardFrame {
                    from: &from,
                    cluster,
                    head,
                    messages,
                };
                self.drive(&id, |shard, lease| {
                    shard.receive_frame(lease, frame).expect("our own messages")
                });
            }
            SimNodeEvent::Input(input) => self.step(&id, input),
            SimNodeEvent::Install(view) => {
                let left = Vec::new();
                self.step(&id, Input::Install { view, left });
                self.soon(&id, Input::Leased);
                self.notices.push_back((id, NodeNotice::Installed));
            }
            SimNodeEvent::Evict => {
                self.decide(self.view.next(std::slice::from_ref(&id), None, &[]));
                // By then all shards have had a tick in the new view, which timestamps the loss.
                self.events
                    .add(self.port.later(200..1_000), (id, SimNodeEvent::Return));
            }
            SimNodeEvent::Return => self.rejoin(id),
        }
    }

    fn rejoin(&mut self, id: NodeId) {
        if !self.have_all_copies() {
            self.events
                .add(self.port.later(100..200), (id, SimNodeEvent::Return));
            return;
        }
        // A partitioned node learns that it was evicted, and resets.
        self.end(&id);
        self.away = None;
        self.last_ms
            .retain(|(from, to), _| *from != id && *to != id);
        let incarnation = self.view.epoch.0 + 1;
        let member = member(id.name.as_str(), incarnation);
        let alone = View::alone(ClusterId(1_000 + incarnation), member.clone());
        self.shards.insert(
            member.id.clone(),
            Shard::new(member.id.clone(), alone, self.settings.clone()),
        );
        self.decide(self.view.next(&[], Some(&member), &[]));
        self.notices.push_back((member.id, NodeNotice::Returned));
    }

    fn end(&mut self, id: &NodeId) {
        if self.shards.remove(id).is_some() {
            self.notices.push_back((id.clone(), NodeNotice::Ended));
        }
    }

    fn is_partitioned(&self, id: &NodeId) -> bool {
        self.away.as_ref() == Some(id) && self.runs(id)
    }

    fn have_all_copies(&self) -> bool {
        self.view.ids().all(|id| {
            let engine = self.shards.get(id).map(Shard::engine);
            engine.is_some_and(|it| it.epoch() == self.view.epoch && it.is_complete())
        })
    }

    /// The members agree on the next view. Each installs it a little later.
    fn decide(&mut self, view: View) {
        for id in view.ids() {
            self.events.add(
                self.port.later(1..60),
                (id.clone(), SimNodeEvent::Install(view.clone())),
            );
        }
        self.port.set_view(&view);
        self.view = view;
    }

    fn soon(&mut self, id: &NodeId, input: Input) {
        self.events.add(
            self.port.now_ms() + 1,
            (id.clone(), SimNodeEvent::Input(input)),
        );
    }

    /// Gives a shard an input or a frame, takes its effects, and sends its frames. Both are sorted
    /// for determinism: their order can follow that of the shard's hash table, which another
    /// release of that library may change.
    fn drive(&mut self, id: &NodeId, give: impl FnOnce(&mut Shard, Leased)) {
        let Some(shard) = self.shards.get_mut(id) else {
            return;
        };
        give(
            shard,
            Leased::of(&self.view, self.away.as_ref() != Some(id)),
        );
        let mut inputs = Vec::new();
        let mut effects: Vec<Effect> = std::iter::from_fn(|| shard.next_effect()).collect();
        effects.sort_by(|a, b| subject(a).cmp(&subject(b)));
        for effect in effects {
            match effect {
                // A simulated node has only this shard.
                Effect::Progress(epoch, BarrierProgress::Complete) => {
                    inputs.push(Input::Synced(epoch))
                }
                effect => self
                    .notices
                    .push_back((id.clone(), NodeNotice::Effect(effect))),
            }
        }
        let (mut frame, cluster) = (FrameBuffer::default(), shard.engine().view().cluster);
        let mut frames = Vec::new();
        while let Some((to, head)) = shard.next_frame(&mut OpenLinks, &mut frame) {
            frames.push((to.clone(), frame.finish(cluster, head).into_owned()));
        }
        frames.sort_by(|(a, _), (b, _)| a.cmp(b));
        for (to, bytes) in frames {
            let last_ms = self.last_ms.entry((id.clone(), to.clone())).or_default();
            let slowest_ms = *self.port.pick(&[4, 4, 4, 30]);
            *last_ms = self.port.later(1..slowest_ms).max(*last_ms);
            let from = id.clone();
            self.events
                .add(*last_ms, (to, SimNodeEvent::Frame { from, bytes }));
        }
        if shard.next_deadline() == Deadline::Now {
            inputs.push(Input::Repair);
        }
        inputs.into_iter().for_each(|input| self.soon(id, input));
    }
}

/// The client or the actor that an effect is for. Only effects with the same subject must keep
/// their order.
fn subject(effect: &Effect) -> (Option<u64>, Option<&Key>) {
    match effect {
        Effect::Answer { token, .. }
        | Effect::BackedUp { token }
        | Effect::NotBackedUp { token } => (Some(*token), None),
        Effect::Start { key, .. }
        | Effect::Run { key, .. }
        | Effect::Stop { key, .. }
        | Effect::Stateless { key, .. }
        | Effect::Changed(key) => (None, Some(key)),
        Effect::Cast(cast) => (None, Some(&cast.key)),
        _ => (None, None),
    }
}

fn member(name: &str, incarnation: u64) -> Member {
    Member::new(NodeId::new(name, incarnation), name)
}
