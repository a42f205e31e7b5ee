//! The state that all tasks of a node share: the inboxes, the network, the clock and the lease.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use tokio::sync::{oneshot, watch};

use crate::call::CallTransport;
use crate::call::feeds::Feeds;
use crate::config::Config;
use crate::guardian::Guardian;
use crate::info::ViewInfo;
use crate::log::warn;
use crate::net::{AckFlags, Net};
use crate::protocol::SHARDS;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::defect::Planted;
use crate::protocol::durability::{DiskStatus, ShutdownMode};
use crate::protocol::engine::SCANS_MAX;
use crate::protocol::membership::Msg;
use crate::protocol::sends::pause::ExportPause;
use crate::protocol::types::{ActorKind, ClusterId, Epoch, Member, NodeId, NodeName, is_page};
use crate::protocol::view::View;
use crate::util::clock;
use crate::util::sync::lock;
use crate::vitals::LargestState;
use crate::wire::{self, DecodeError};

use super::actor::hosted::ServerType;
use super::actor::poison::attempts::NodeAttempts;
use super::actor::suspensions::Suspensions;
use super::client::deadlock::OpenCalls;
use super::client::subscriptions::Subscriptions;
use super::disk_writer::DiskWriter;
use super::inbox::Inbox;
use super::inbox::messages::{ToMembers, ToShard};
use super::jobs::tasks::NodeJobs;
use super::load::memory::NodeMemory;
use super::load::rebalancer::Rebalancer;
use super::membership::lease::SharedLease;
use super::report::imports::RunningImports;
use super::report::stats::NodeStats;
use super::sends::state::NodeSends;
use super::shard::backpressure::ShardLoad;
use super::shard::handle::ShardHandle;
use super::this_node::{ThisNode, Throttles};

/// The lane of the membership's messages. The lanes before it belong to the shards.
pub(crate) const CONTROL_LANE: usize = SHARDS;

/// The shared state of one node.
pub(crate) struct Shared {
    /// The transport for calls to local and remote actors.
    pub(crate) transport: Arc<dyn CallTransport>,
    pub(crate) name: NodeName,
    pub(crate) config: Config,
    pub(crate) types: HashMap<ActorKind, Arc<dyn ServerType>>,
    pub(crate) planted: Planted,
    pub(crate) shards: Vec<Arc<ShardHandle>>,
    pub(crate) members: Arc<Inbox<ToMembers>>,
    /// The tick interval that the membership needs. None on a solo node.
    pub(super) tick_interval: watch::Sender<Option<Duration>>,
    pub(crate) info: watch::Sender<ViewInfo>,
    /// Whether the node refuses requests at the moment. Every request reads this.
    pub(crate) refuses: AtomicBool,
    /// Whether the node is leaving, and takes no new requests. It is never reset.
    pub(crate) leaving: AtomicBool,
    /// The same flag, for tasks that wait for it.
    pub(super) leaves: watch::Sender<bool>,
    /// The reason of the first internal failure. It stops the node.
    pub(crate) failure: watch::Sender<Option<String>>,
    /// Limits concurrent key scans, since a shard refuses more than a few. Half of a shard's limit
    /// is left for the scans of clients that gave up.
    pub(super) key_scans: tokio::sync::Semaphore,
    /// Held while this node's actors are listed. Only one listing runs at a time, since it copies
    /// all states.
    pub(crate) listing: tokio::sync::Mutex<()>,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) feeds: Arc<Feeds>,
    /// The progress of the members' disks, and the epoch that it refers to.
    pub(crate) standings: watch::Sender<(Epoch, Vec<DiskStatus>)>,
    /// How the durability protocol wants this node to shut down.
    pub(crate) ending: watch::Sender<Option<ShutdownMode>>,
    pub(crate) stats: NodeStats,
    pub(crate) rebalancer: Mutex<Rebalancer>,
    /// Whether the node has been told to leave. It may still answer: see
    /// [`NodeBuilder::drain`](crate::NodeBuilder::drain).
    pub(crate) drains: AtomicBool,
    /// The exports that sends wait for. Only [`Self::change_pause`] changes this.
    pub(crate) export_pause: watch::Sender<ExportPause>,
    pub(crate) imports: RunningImports,
    sends: NodeSends,
    conditions: Mutex<Arc<ClusterConditions>>,
    writer: OnceLock<DiskWriter>,
    net: OnceLock<Net>,
    guardian: OnceLock<Guardian>,
    me: RwLock<NodeId>,
    pub(crate) lease: Arc<SharedLease>,
}

impl Shared {
    /// `transport` must lead to the node that is created here.
    pub(crate) fn new(
        transport: Arc<dyn CallTransport>,
        me: NodeId,
        cluster: ClusterId,
        config: Config,
        types: HashMap<ActorKind, Arc<dyn ServerType>>,
        planted: Planted,
    ) -> Self {
        let info = ViewInfo::of(&View::alone(cluster, Member::new(me.clone(), "")));
        let bytes_max = config.waiting_bytes_max / SHARDS;
        let waiting_max = (config.waiting_max / SHARDS).max(1);
        let lease = Arc::new(SharedLease::new());
        let data = config.data.as_ref().filter(|_| config.crash_files);
        let this_node = Arc::new(ThisNode {
            name: me.name.clone(),
            transport: Arc::clone(&transport),
            crashes: data.map(|data| data.join("crashes")),
            release: config.release.clone(),
            open_calls: OpenCalls::default(),
            suspensions: Suspensions::default(),
            attempts: Arc::default(),
            throttles: Throttles::default(),
            memory: NodeMemory::default(),
            jobs: Arc::default(),
        });
        Self {
            transport,
            name: me.name.clone(),
            types,
            planted,
            shards: (0..SHARDS)
                .map(|index| {
                    let load = ShardLoad::new(bytes_max, waiting_max);
                    let (this_node, lease) = (Arc::clone(&this_node), Arc::clone(&lease));
                    Arc::new(ShardHandle::new(index, this_node, load, lease))
                })
                .collect(),
            rebalancer: Mutex::new(Rebalancer::new(None, &config.release)),
            config,
            members: Arc::new(Inbox::new()),
            tick_interval: watch::Sender::new(None),
            info: watch::Sender::new(info),
            refuses: AtomicBool::new(true),
            leaving: AtomicBool::new(false),
            leaves: watch::Sender::new(false),
            failure: watch::Sender::new(None),
            listing: tokio::sync::Mutex::new(()),
            key_scans: tokio::sync::Semaphore::new(SCANS_MAX / 2),
            subscriptions: Subscriptions::default(),
            feeds: Arc::default(),
            standings: watch::Sender::default(),
            ending: watch::Sender::default(),
            stats: NodeStats::default(),
            drains: AtomicBool::new(false),
            export_pause: watch::Sender::default(),
            imports: RunningImports::default(),
            sends: NodeSends::default(),
            conditions: Mutex::default(),
            writer: OnceLock::new(),
            net: OnceLock::new(),
            guardian: OnceLock::new(),
            me: RwLock::new(me),
            lease,
        }
    }

    /// The node's memory accounting.
    pub(crate) fn memory(&self) -> &NodeMemory {
        &self.shards[0].this_node.memory
    }

    /// What the node shares with its courier.
    pub(crate) fn sends(&self) -> &NodeSends {
        &self.sends
    }

    /// The attempts of the node's handlers.
    pub(crate) fn attempts(&self) -> &NodeAttempts {
        &self.shards[0].this_node.attempts
    }

    /// The jobs of the node's active actors.
    pub(crate) fn jobs(&self) -> &NodeJobs {
        &self.shards[0].this_node.jobs
    }

    /// The facts about the cluster that the rules for sends and jobs depend on.
    pub(crate) fn conditions(&self) -> Arc<ClusterConditions> {
        Arc::clone(&lock(&self.conditions))
    }

    /// Records a new view, before the shards get it. The nodes in `left` have handed over and left.
    pub(crate) fn install_conditions(&self, view: &View, left: &[NodeId]) {
        let mut conditions = lock(&self.conditions);
        *conditions = Arc::new(conditions.next(&self.me(), view, left, clock::now_ms()));
    }

    /// Records that the barrier of the view is complete.
    pub(crate) fn set_repaired(&self) {
        Arc::make_mut(&mut lock(&self.conditions)).is_repairing = false;
    }

    /// The sorted names of the members that have no memory for further copies.
    pub(crate) fn refusing_members(&self) -> Vec<String> {
        let ledger = self.memory().ledger();
        let peers = ledger.peers().map(|(id, usage)| (&id.name, usage));
        let all = peers.chain([(&self.name, ledger.own())]);
        let refusing = all.filter(|(_, usage)| usage.refuses_copies);
        let mut names = Vec::from_iter(refusing.map(|(name, _)| name.to_string()));
        names.sort_unstable();
        names
    }

    /// How many of the actors that this node owns or keeps are paused by an import.
    pub(crate) fn paused_actors(&self) -> usize {
        self.shards.iter().map(|it| lock(&it.actors).paused).sum()
    }

    /// The largest state of each actor type that this node hosts, sorted by type.
    pub(crate) fn largest_states(&self) -> Vec<LargestState> {
        let of_kind = |(kind, hosted): (&ActorKind, &Arc<dyn ServerType>)| {
            let of_shard = |shard: &Arc<ShardHandle>| {
                let actors = lock(&shard.actors);
                actors
                    .largest
                    .iter()
                    .find(|it| it.0 == *kind)
                    .map(|it| it.1)
            };
            LargestState {
                server_type: hosted.name().to_owned(),
                bytes: self.shards.iter().filter_map(of_shard).max().unwrap_or(0) as u64,
            }
        };
        let mut states: Vec<LargestState> = self
            .types
            .iter()
            .filter(|it| !is_page(*it.0))
            .map(of_kind)
            .collect();
        states.sort_by(|a, b| a.server_type.cmp(&b.server_type));
        states
    }

    /// Connects the node to its network.
    pub(crate) fn attach(&self, net: Net) {
        let _ = self.net.set(net);
    }

    /// The network, once there is one.
    pub(crate) fn net(&self) -> Option<&Net> {
        self.net.get()
    }

    /// Gives the node a disk writer, before its shards start.
    pub(crate) fn set_writer(&self, writer: DiskWriter) {
        let _ = self.writer.set(writer);
    }

    /// The disk writer thread, if the node has one.
    pub(crate) fn writer(&self) -> Option<&DiskWriter> {
        self.writer.get()
    }

    /// Gives the node a guardian.
    pub(crate) fn guard(&self, guardian: Guardian) {
        let _ = self.guardian.set(guardian);
    }

    /// Gives the guardian a death notice, and the nodes to send it to when this process exits: the
    /// other members of `view`. They then know that this incarnation has ended.
    pub(crate) fn update_guardian(&self, view: &View) {
        let (Some(guardian), Some(net)) = (self.guardian.get(), self.net()) else {
            return;
        };
        let me = self.me();
        let others = view.members.iter().filter(|m| m.id.name != me.name);
        let recipients = others.flat_map(|m| net.addresses(&m.addr)).collect();
        if let Some(death_notice) = net.death_notice(&me) {
            guardian.set_will(death_notice, recipients);
        }
    }

    /// Dismisses the guardian, after the node itself has announced that it stops.
    pub(crate) async fn dismiss_guardian(&self) {
        if let Some(guardian) = self.guardian.get() {
            guardian.dismiss().await;
        }
    }

    /// The current incarnation of the node.
    pub(crate) fn me(&self) -> NodeId {
        self.me
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn set_me(&self, me: NodeId) {
        *self.me.write().unwrap_or_else(PoisonError::into_inner) = me;
    }

    /// Records that a shard no longer waits for a peer's acknowledgement.
    pub(crate) fn give_up(&self, to: &NodeId, shard: usize) {
        if let Some(net) = self.net() {
            net.give_up(to, shard);
        }
    }

    /// Sends a membership message.
    pub(crate) fn send_control(&self, to: &NodeId, msg: &Msg) {
        if let Some(net) = self.net() {
            net.send(to, CONTROL_LANE, AckFlags::default(), wire::control(msg));
        }
    }

    /// Sends this node's view to a peer in an older epoch.
    pub(crate) fn show_view(&self, to: &NodeId, view: &View) {
        let (view, asked) = (view.clone(), Epoch(0));
        self.send_control(to, &Msg::ViewIs { view, asked });
    }

    /// Asks a peer in a later epoch for its view.
    pub(crate) fn want_view(&self, of: &NodeId) {
        self.send_control(of, &Msg::ViewWanted { epoch: Epoch(0) });
    }

    /// Reports a shard's progress in the barrier to the membership.
    pub(crate) fn progress(&self, shard: usize, epoch: Epoch, complete: bool) {
        self.members.push(ToMembers::Progress {
            shard,
            epoch,
            complete,
        });
    }

    /// Counts and logs a frame that cannot be deserialized. It is dropped from its first unreadable
    /// message on.
    pub(crate) fn malformed(&self, from: &NodeId, error: &DecodeError) {
        let count = self.net().map_or(1, Net::count_malformed);
        // A flood of such frames must not flood the log.
        if count.is_power_of_two() {
            warn!(node = %self.name, peer = %from, count, "frame dropped: {error}");
        }
    }

    /// Counts and logs a message that no correct node sends. The message was dropped.
    pub(crate) fn refused(&self, from: &NodeId, reason: &str) {
        let count = self.net().map_or(1, Net::count_implausible);
        if count.is_power_of_two() {
            warn!(node = %self.name, peer = %from, count, "message refused: {reason}");
        }
    }

    /// Stops the node after an internal failure.
    pub(crate) fn fail(&self, reason: String) {
        fail(&self.failure, reason);
    }

    /// Pushes an item into the inbox of every shard.
    pub(crate) fn for_all_shards(&self, mut item: impl FnMut() -> ToShard) {
        self.shards
            .iter()
            .for_each(|shard| shard.inbox.push(item()));
    }

    /// Sends each shard an item with a reply sender. The future waits until every shard has
    /// answered or ended.
    pub(crate) fn ask_all_shards(
        &self,
        item: fn(oneshot::Sender<()>) -> ToShard,
    ) -> impl Future<Output = ()> + use<> {
        let mut answers = Vec::new();
        self.for_all_shards(|| {
            let (reply_tx, answer) = oneshot::channel();
            answers.push(answer);
            item(reply_tx)
        });
        async {
            for answer in answers {
                let _ = answer.await;
            }
        }
    }
}

/// Records the reason of a failure, unless there was an earlier failure.
pub(super) fn fail(failure: &watch::Sender<Option<String>>, reason: String) {
    failure.send_if_modified(|first| {
        let is_first = first.is_none();
        first.get_or_insert(reason);
        is_first
    });
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
