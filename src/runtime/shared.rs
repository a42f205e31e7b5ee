//! The state that all tasks of a node share, grouped by subject.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use crate::call::CallTransport;
use crate::call::key_privacy::{Audience, KeyPolicy};
use crate::call::method_meter::TypeMeters;
use crate::config::Config;
use crate::gen_server::send::receiver_types;
use crate::log::one_line;
use crate::net::Net;
use crate::protocol::SHARDS;
use crate::protocol::defect::Planted;
use crate::protocol::types::{ActorKind, ClusterId, Key, NodeId, NodeName, is_page};
use crate::saved::name_of;
use crate::util::sync::lock;
use crate::vitals::LargestState;

use super::actor::hosted::{Hosted, HostedType};
use super::actor::unhosted::Unhosted;
use super::client::large_calls::LargeCalls;
use super::client::limits::QueryLimits;
use super::client::subscriptions::Subscriptions;
use super::disk_writer::state::DiskState;
use super::erasure::ErasureState;
use super::inbox::messages::ToShard;
use super::jobs::tasks::NodeJobs;
use super::lifecycle::Lifecycle;
use super::load::memory::NodeMemory;
use super::load::rebalancer::Rebalancer;
use super::membership::handle::MembershipHandle;
use super::membership::lease::SharedLease;
use super::network::Network;
use super::report::stats::NodeStats;
use super::sends::state::NodeSends;
use super::shard::backpressure::ShardLoad;
use super::shard::handle::ShardHandle;
use super::this_node::ThisNode;

/// The shared state of one node.
pub(crate) struct Shared {
    pub(crate) name: NodeName,
    pub(crate) config: Config,
    pub(crate) types: HashMap<ActorKind, Arc<dyn HostedType>>,
    unhosted: Hosted<Unhosted>,
    pub(crate) planted: Planted,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) this_node: Arc<ThisNode>,
    pub(crate) shards: Vec<Arc<ShardHandle>>,
    pub(crate) members: MembershipHandle,
    pub(crate) lease: Arc<SharedLease>,
    pub(crate) network: Network,
    pub(crate) disk: DiskState,
    pub(crate) erasure: ErasureState,
    pub(crate) sends: NodeSends,
    pub(crate) queries: QueryLimits,
    pub(crate) large_calls: LargeCalls,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) rebalancer: Mutex<Rebalancer>,
    pub(crate) stats: NodeStats,
}

impl Shared {
    /// `transport` must lead to the node that is created here.
    pub(crate) fn new(
        transport: Arc<dyn CallTransport>,
        me: NodeId,
        cluster: ClusterId,
        config: Config,
        types: HashMap<ActorKind, Arc<dyn HostedType>>,
        planted: Planted,
    ) -> Self {
        let bytes_max = config.waiting_bytes_max / SHARDS;
        let waiting_max = (config.waiting_max / SHARDS).max(1);
        let (lifecycle, lease) = (Lifecycle::default(), Arc::new(SharedLease::new()));
        let meters = types
            .iter()
            .map(|(kind, hosted)| (*kind, Arc::clone(hosted.meter())));
        let privacies = types
            .iter()
            .map(|(kind, hosted)| (*kind, hosted.meter().spec.key_privacy));
        let this_node = Arc::new(ThisNode {
            key_policy: KeyPolicy::new(privacies.collect(), config.log_keys),
            meters: TypeMeters::new(meters.collect()),
            data: config.data.clone().filter(|_| !config.forbids_crash_files),
            saves_crashes: config.crash_files,
            release: config.release.clone(),
            leave: lifecycle.leave.clone(),
            ..ThisNode::new(me.name.clone(), transport)
        });
        let shard = |index| {
            let load = ShardLoad::new(bytes_max, waiting_max);
            let (this_node, lease) = (Arc::clone(&this_node), Arc::clone(&lease));
            Arc::new(ShardHandle::new(index, this_node, load, lease))
        };
        Self {
            name: me.name.clone(),
            shards: (0..SHARDS).map(shard).collect(),
            network: Network::new(me.name.clone()),
            members: MembershipHandle::new(me, cluster),
            disk: DiskState::default(),
            erasure: ErasureState::default(),
            sends: NodeSends::default(),
            queries: QueryLimits::new(),
            large_calls: LargeCalls::default(),
            subscriptions: Subscriptions::default(),
            rebalancer: Mutex::new(Rebalancer::new(None, &config.release)),
            stats: NodeStats::default(),
            unhosted: Hosted::new(Unhosted, true),
            config,
            types,
            planted,
            lifecycle,
            this_node,
            lease,
        }
    }

    /// The current incarnation of the node.
    pub(crate) fn me(&self) -> NodeId {
        self.members.me()
    }

    /// The node's links, once it has any.
    pub(crate) fn net(&self) -> Option<&Net> {
        self.network.net()
    }

    /// The node's memory accounting.
    pub(crate) fn memory(&self) -> &NodeMemory {
        &self.this_node.memory
    }

    /// The jobs of the node's active actors.
    pub(crate) fn jobs(&self) -> &NodeJobs {
        &self.this_node.jobs
    }

    /// Whether the disk of this node is marked failed.
    pub(crate) fn has_failed_disk(&self) -> bool {
        self.disk.failed().contains(&self.name)
    }

    /// Stops accepting calls from clients, and ends their subscriptions and the node's jobs.
    pub(crate) fn begin_leave(&self) {
        self.jobs().close();
        self.lifecycle.begin_leave();
    }

    /// The type that runs the actors of this kind here.
    pub(crate) fn hosted(&self, kind: ActorKind) -> &dyn HostedType {
        self.types.get(&kind).map_or(&self.unhosted, |it| &**it)
    }

    /// The name of an actor's type, for messages.
    pub(crate) fn type_name(&self, key: &Key) -> &'static str {
        let hosted = self.types.get(&key.kind()).map(|hosted| hosted.name());
        let of_receiver = || receiver_types().find(|name| ActorKind::of(name) == key.kind());
        hosted.or_else(of_receiver).unwrap_or("actor")
    }

    /// A key as this audience may see it.
    pub(crate) fn key_for<'a>(&self, audience: Audience, key: &'a Key) -> Cow<'a, str> {
        let privacy = self.this_node.key_policy.privacy(key.kind());
        privacy.key_for(audience, key.name())
    }

    /// The type and the key of an actor, as the log and errors may show them.
    pub(crate) fn logged_label(&self, key: &Key) -> String {
        self.label_for(Audience::Log, key)
    }

    /// The type and the key of an actor, as this audience may see them.
    pub(crate) fn label_for(&self, audience: Audience, key: &Key) -> String {
        let actor_type = name_of(key.kind(), &self.type_names());
        format!("{actor_type} '{}'", one_line(&self.key_for(audience, key)))
    }

    /// The names of the types that a member hosts, the store remembers, or a handler has sent to.
    pub(crate) fn type_names(&self) -> BTreeMap<ActorKind, String> {
        let mut names = Vec::from_iter(receiver_types().map(str::to_owned));
        if let Some(writer) = self.disk.writer() {
            names.extend(writer.types().into_iter().map(String::from));
        }
        names.extend(self.members.info().hosts.keys().cloned());
        names.extend(self.types.values().map(|hosted| hosted.name().to_owned()));
        BTreeMap::from_iter(names.into_iter().map(|name| (ActorKind::of(&name), name)))
    }

    /// How many actors whose home is this node are paused by an import.
    pub(crate) fn paused_actors(&self) -> u64 {
        self.shards.iter().map(|it| lock(&it.actors).paused).sum()
    }

    /// How many dead letters the actors have whose home is this node.
    pub(crate) fn dead_letters(&self) -> u64 {
        self.shards
            .iter()
            .map(|shard| lock(&shard.actors).dead_letters)
            .sum()
    }

    /// The largest state of each actor type that this node hosts, sorted by type.
    pub(crate) fn largest_states(&self) -> Vec<LargestState> {
        let of_kind = |(kind, hosted): (&ActorKind, &Arc<dyn HostedType>)| {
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

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
