//! The public API of a node: its builder, its startup, and the handle through which an application
//! uses it.

mod alarms;
mod commands;
mod disks;
pub(crate) mod names;
mod platform;
pub(crate) mod rebalance;
mod shutdown;
mod store;
mod transfer;
mod vitals;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ractor::{Actor, SpawnErr};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use self::platform::{Platform, Rebalancing};
use self::shutdown::ShutdownHandle;
use self::store::OpenMode;
use crate::call::{self, CallTransport};
use crate::config::{Config, OnPossibleLoss};
use crate::door::{AdminSocket, Answer, Question};
use crate::encoding;
use crate::error::{CallError, ConnectError, StartError, Stopped};
use crate::gen_server::GenServer;
use crate::gen_server::handle::Server;
use crate::guardian::Guardian;
use crate::host::boot;
use crate::host::names::PeerSpec;
use crate::host::registry::{NameClaim, Registry};
use crate::info::{LocalServer, ViewInfo, Whereis};
use crate::log::warn;
use crate::net::auth::cookie::Cookie;
use crate::net::auth::incarnation;
use crate::net::connect::resolve::resolve;
use crate::net::{Counters, DialError, Net, NetConfig, Partitions};
use crate::protocol::defect::Planted;
use crate::protocol::durability::StoreInfo;
use crate::protocol::engine::Request;
use crate::protocol::membership::{Failure, Members, MembershipRecord, Status};
use crate::protocol::site::Site;
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{
    ActorKind, ClusterId, Hosts, Key, KeyRef, Member, Millis, NodeId, NodeName, set_table_secret,
};
use crate::protocol::view::View;
use crate::runtime::client::{NodeTransport, WeakNodeTransport};
use crate::runtime::disk_writer::DiskWriter;
use crate::runtime::handle::listing::ListedServer;
use crate::runtime::handle::messages::{ToMembers, ToShard};
use crate::runtime::handle::shard_of;
use crate::runtime::membership::MembersActor;
use crate::runtime::membership::address_book::AddressBook;
use crate::runtime::membership::solo::{self, SoloActor};
use crate::runtime::server::hosted::{Hosted, ServerType};
use crate::runtime::shard::net_events::NetEventRouter;
use crate::runtime::shard::runner::{Runner, ShardActor};
use crate::runtime::shard::ticker;
use crate::runtime::shared::{CONTROL_LANE, Shared};
use crate::storage::{Limit, Store};

/// Builds a node from its configuration and the actor types that it hosts.
pub struct NodeBuilder {
    config: Config,
    platform: Platform,
    is_solo: bool,
    begins_anew: bool,
    types: Vec<(ActorKind, Arc<dyn ServerType>)>,
    commands: CommandFn,
    planted: Planted,
    /// The simulated network partitions of a test.
    partitions: Option<Arc<Partitions>>,
}

/// The function that answers the commands of attached shells.
type CommandFn = Arc<dyn Fn(Node, Question) -> BoxFuture<'static, Answer> + Send + Sync>;

impl NodeBuilder {
    /// Registers an actor type, which this node then hosts. Each of its actors gets a ractor actor,
    /// supervised by the ractor actor of its shard.
    ///
    /// A node forwards calls for all other types to nodes that host them. So a cluster can have
    /// frontends that host nothing. Like all nodes, they keep backups and vote.
    ///
    /// A task that calls an idle actor on the same node runs the handler inline until it first
    /// suspends (like a thread pool's *caller runs* policy), so that no other task has to be woken.
    /// Up to that point the handler sees the caller's task-locals. The node's own tasks run all
    /// other calls, many per task. A handler that suspends continues in a task of its own. To see
    /// the caller's spans in each handler, add a [`CallLayer`](crate::CallLayer).
    ///
    /// So, like any tokio code, a handler should not compute for long or block its thread. That
    /// delays the calling task, timeouts included, or calls from other nodes, and tokio may leave
    /// the network unread meanwhile. Use [`tokio::task::spawn_blocking`] for such work.
    #[must_use]
    pub fn register<G: GenServer>(self, server: G) -> Self {
        self.host(Hosted::new(server, false))
    }

    /// Like [`register`](Self::register), but actors of this type share the ractor actor of their
    /// shard. Use this for very many actors: each takes a tenth of the memory (see
    /// [speed](crate::guide::speed)).
    ///
    /// The guarantees are the same, but these actors are not visible in ractor. Nodes of one
    /// cluster may register the same type in different ways.
    #[must_use]
    pub fn register_shared<G: GenServer>(self, server: G) -> Self {
        self.host(Hosted::new(server, true))
    }

    /// Sets the function that answers the shells [attached](crate::admin_socket) to the node's admin
    /// socket. It can pass unknown commands to [`Node::answer`], which implements the built-in
    /// commands and is the default. Shells can also connect through other nodes, so whoever has the
    /// cookie can run these commands.
    #[must_use]
    pub fn commands<F>(
        mut self,
        answer: impl Fn(Node, Question) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        self.commands = Arc::new(move |node, question| Box::pin(answer(node, question)));
        self
    }

    /// Makes the node standalone, so that it answers at once: without a network, backups or an
    /// admin socket, and without files unless it has a [disk](Self::disk). One process can have any
    /// number of such nodes. This is for getting started, and for testing your own actors:
    ///
    /// ```
    /// # use serde::{Deserialize, Serialize};
    /// # use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
    /// # struct Counter;
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Add(i64, ReplyTo<i64>);
    /// # impl GenServer for Counter {
    /// #     const NAME: &'static str = "counter";
    /// #     type State = i64;
    /// #     type Call = Add;
    /// #     async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> { Ok(0) }
    /// #     async fn handle_call(&self, _: &Context<Self>, Add(n, to): Add, total: &mut i64)
    /// #         -> Result<Answer, BoxError> {
    /// #         *total += n;
    /// #         to.reply(total)
    /// #     }
    /// # }
    /// #[tokio::main]
    /// async fn main() -> Result<(), BoxError> {
    ///     let node = Node::builder("test").register(Counter).solo().start().await?;
    ///     let visits = node.server::<Counter>("visits");
    ///     assert_eq!(visits.call(|to| Add(1, to)).await?, 1);
    ///     Ok(())
    /// }
    /// ```
    #[must_use]
    pub fn solo(mut self) -> Self {
        self.is_solo = true;
        self
    }

    /// Makes the node persist what it holds to a store in [`Config::data`], with a lag of at most a
    /// second (write-behind). The cluster then survives a full shutdown: see
    /// [disks](crate::guide::disks). Only the answer to a durable call ([`Server::sure`]) waits for
    /// the disk.
    ///
    /// Give all nodes a disk, even those that host nothing, since they keep backups. A
    /// [`solo`](Self::solo) node can have one, too. If the `init` of an actor type reads a
    /// database, keep that type [off the disk](GenServer::ON_DISK).
    #[must_use]
    pub fn disk(mut self) -> Self {
        self.platform.disk.is_on = true;
        self
    }

    /// Sets how many bytes the records on the [disk](Self::disk) may take: 32 GiB by default, and
    /// at least 1 MiB. Allow eight times the size of the node's actors and backups. At the limit
    /// the node continues without its disk, and reports that.
    #[must_use]
    pub fn disk_max(mut self, bytes: u64) -> Self {
        self.platform.disk.limit = Limit(bytes);
        self
    }

    /// Gives up the [disks](Self::disk) of missing nodes after `limit`, as [`Node::forget`] does.
    /// The actors that only those nodes had then start from scratch, and the alarm stays until
    /// [`Node::accept_loss`]. This suits caches and sessions. By default these actors stay
    /// unavailable until the nodes return or an operator acts, however long that takes.
    ///
    /// Set it on all nodes: the shortest limit applies. It needs a majority, and cannot be combined
    /// with [`Refuse`](crate::config::OnPossibleLoss::Refuse).
    #[must_use]
    pub fn give_up_after(mut self, limit: Duration) -> Self {
        self.platform.give_up_after = Some(limit);
        self
    }

    /// Sets the memory budget: how many bytes the process may use, including the application's own
    /// memory. At least 64 MiB. The default is the limit of the container, or else the memory of
    /// the machine. Near the budget, writes that create or grow a state fail with
    /// [`CallError::Full`]: see [memory](crate::guide::memory).
    ///
    /// This also limits [`Config::waiting_bytes_max`] to an eighth of the budget, as the limit of a container does by default.
    #[must_use]
    pub fn memory_max(mut self, bytes: u64) -> Self {
        self.platform.budget.bytes = Some(bytes);
        self
    }

    /// Makes the cluster refuse growth as soon as the survivors of a lost node could not hold all
    /// copies. By default that only raises an [alarm](crate::AlarmKind::NoFailoverRoom). It applies
    /// to the whole cluster if any member sets it.
    #[must_use]
    pub fn reserve_for_failover(mut self) -> Self {
        self.platform.budget.reserves_for_failover = true;
        self
    }

    /// Sets how long the membership must be stable before actors are
    /// [rebalanced](crate::guide::placement): 30 seconds by default. Allow more than the pause
    /// between two nodes of a rolling restart. After a member has gone, the wait is ten times as
    /// long.
    ///
    /// In a [`testing::Cluster`](crate::testing::Cluster), actors are rebalanced automatically only
    /// if this is set.
    #[must_use]
    pub fn rebalance_after(mut self, time: Duration) -> Self {
        self.platform.rebalancing = Some(Rebalancing::After(time));
        self
    }

    /// Disables automatic rebalancing, so that actors move only on [`Node::rebalance`]. It applies
    /// to the whole cluster if any member sets it.
    #[must_use]
    pub fn never_rebalance(mut self) -> Self {
        self.platform.rebalancing = Some(Rebalancing::OnRequest);
        self
    }

    /// Simulates power loss: when the node ends, its disk loses everything that was not fsynced.
    #[doc(hidden)]
    #[must_use]
    pub fn simulate_power_losses(mut self) -> Self {
        self.platform.disk.simulates_power_losses = true;
        self
    }

    /// For tests: sets how long the node waits for a missing store if the others have all the data.
    #[doc(hidden)]
    #[must_use]
    pub fn wait_for_stores(mut self, timeout: Duration) -> Self {
        self.platform.store_timeout = Some(timeout);
        self
    }

    /// Forgets the cluster of the last node that had this name here. Otherwise the node tries to
    /// rejoin that cluster. Records on the [disk](Self::disk) are set aside.
    #[must_use]
    pub fn begin_anew(mut self) -> Self {
        self.begins_anew = true;
        self
    }

    /// Sets the advertised address, as `HOST` or `HOST:PORT`, if other nodes reach this one at a
    /// different address than it listens on: behind the published ports of a container, for
    /// example.
    ///
    /// By default they use the listen address. If the node listens on all interfaces, they use the
    /// host in its name, and the address at which they have seen it.
    #[must_use]
    pub fn advertise(mut self, addr: impl Into<String>) -> Self {
        self.platform.advertise = Some(addr.into());
        self
    }

    /// Sets the zone (failure domain) of the node's machine, such as a data centre. Each actor has
    /// a backup on another machine, and in another zone, if there is one. For that, some actors
    /// have one backup more than [`Config::backups`]. Nodes tell machines apart automatically.
    #[must_use]
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.platform.zone = name.into();
        self
    }

    /// Bootstraps the cluster when this many nodes are present, including this one, whatever their
    /// names are. By default it bootstraps when all nodes of [`Config::connect`] are present.
    ///
    /// This is for replicas that discover each other through a service name, and that come and go
    /// under new names and addresses. The cluster does not wait for a node that is known to have
    /// ended. Give all nodes the same number: the total number of replicas. With a lower number,
    /// two clusters may bootstrap (split brain). With [disks](Self::disk), this many nodes wait a
    /// minute for missing stores, and then continue without them.
    #[must_use]
    pub fn begin_with(mut self, nodes: usize) -> Self {
        self.platform.begin_with = nodes;
        self
    }

    /// Graceful shutdown: keeps the node answering for this time after it is told to leave. It is
    /// not [ready](Node::is_ready) meanwhile, so that a load balancer's health check has time to
    /// notice. The leave takes that much longer. By default it begins at once.
    #[must_use]
    pub fn drain(mut self, time: Duration) -> Self {
        self.platform.drain = time;
        self
    }

    /// Puts the node into a test cluster: it gets its name, its peers and its files from `place`.
    pub(crate) fn in_test(mut self, place: &Config, partitions: &Arc<Partitions>) -> Self {
        let place = place.clone();
        self.config = Config {
            name: place.name,
            listen: place.listen,
            connect: place.connect,
            data: place.data,
            cookie_file: place.cookie_file,
            guardian: None,
            ..self.config
        };
        (self.is_solo, self.begins_anew) = (false, false);
        self.partitions = Some(Arc::clone(partitions));
        self.platform.budget.ignores_process = true;
        self.platform
            .rebalancing
            .get_or_insert(Rebalancing::OnRequest);
        self.simulate_power_losses()
    }

    fn host<G: GenServer>(mut self, hosted: Hosted<G>) -> Self {
        self.types.push((ActorKind::of(G::NAME), Arc::new(hosted)));
        self
    }

    /// Injects a defect that breaks a protocol rule, for tests that must detect it.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    #[must_use]
    pub fn plant(mut self, defect: crate::protocol::defect::Defect) -> Self {
        warn!(
            ?defect,
            "A DEFECT IS PLANTED: this node breaks its promises on purpose"
        );
        self.planted = defect.into();
        self
    }

    /// Starts the node: it listens, and looks for its cluster or waits to be connected. Dropping
    /// the future leaves no node behind.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(self) -> BoxFuture<'static, Result<Node, StartError>> {
        // Boxed, the future is compiled with the library. Otherwise each application would compile
        // the whole node.
        Box::pin(self.run())
    }

    async fn run(self) -> Result<Node, StartError> {
        let Self {
            config,
            platform,
            is_solo,
            begins_anew,
            types,
            commands,
            planted,
            partitions,
        } = self;
        config.check()?;
        platform.check(!config.connect.is_empty())?;
        if platform.give_up_after.is_some() && config.on_possible_loss == OnPossibleLoss::Refuse {
            let both = "a node cannot both refuse a loss and give missing disks up; leave out --give-up-after (NodeBuilder::give_up_after), or --on-possible-loss refuse";
            return Err(StartError::Other(both.to_owned()));
        }
        warn_if_fatal();
        let mut known: HashMap<ActorKind, Arc<dyn ServerType>> = HashMap::new();
        for (kind, server) in types {
            let name = server.name();
            if known.insert(kind, server).is_some() {
                return Err(StartError::Registered(name));
            }
        }
        if is_solo {
            return Node::start_solo(config, platform, known, planted).await;
        }
        // The start runs in a task of its own: if the caller gives up, the node still finishes
        // starting, and then leaves.
        let started = Node::start(config, platform, begins_anew, known, planted, partitions);
        let node = match tokio::spawn(started).await {
            Ok(started) => started?,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Err(StartError::Other("the tokio runtime ends".to_owned())),
            },
        };
        node.open_admin_socket(commands);
        Ok(node)
    }
}

impl fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let types: Vec<&str> = self.types.iter().map(|(_, t)| t.name()).collect();
        f.debug_struct("NodeBuilder")
            .field("config", &self.config)
            .field("types", &types)
            .finish()
    }
}

/// A running node; clones are handles to the same one.
///
/// A node runs as long as a handle to it exists. When the last one is dropped, the node
/// [leaves](Self::leave) in the background. Until it has left, no other process can take its name.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    /// The transport for calls to all actors.
    transport: Arc<dyn CallTransport>,
    addr: SocketAddr,
    /// The registry of this machine's nodes. None if this node is solo.
    registry: Option<Registry>,
    admin_socket: Arc<OnceLock<AdminSocket>>,
    /// Keeps the node running. Only handles hold it.
    shutdown: Arc<ShutdownHandle>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", self.name())
            .finish_non_exhaustive()
    }
}

impl Node {
    /// Begins to build a node from a configuration or a name.
    pub fn builder(config: impl Into<Config>) -> NodeBuilder {
        NodeBuilder {
            config: config.into(),
            platform: Platform::default(),
            is_solo: false,
            begins_anew: false,
            types: Vec::new(),
            commands: Arc::new(|node, question| {
                Box::pin(async move { node.answer(question).await })
            }),
            planted: Planted::NONE,
            partitions: None,
        }
    }

    async fn start(
        mut config: Config,
        platform: Platform,
        begins_anew: bool,
        types: HashMap<ActorKind, Arc<dyn ServerType>>,
        planted: Planted,
        partitions: Option<Arc<Partitions>>,
    ) -> Result<Self, StartError> {
        let name = name_of(&config)?;
        let list = config.connect.iter().map(|peer| {
            PeerSpec::parse(peer).map_err(|reason| StartError::Name {
                name: peer.clone(),
                reason,
            })
        });
        let list = list.collect::<Result<Vec<_>, _>>()?;
        let (named, cookie_file, data) = (
            name.clone(),
            config.cookie_file.clone(),
            config.data.clone(),
        );
        let disk = platform.disk;
        let purpose = if begins_anew {
            OpenMode::Fresh
        } else {
            OpenMode::Member
        };
        let files = move || {
            let registry = Registry::open(data.as_deref())?;
            let claim = registry.claim(&named)?;
            let cookie = Cookie::load(cookie_file.as_deref())?;
            let opened = disk.open(registry.dir(), &named, purpose)?;
            Ok((registry, claim, cookie, opened))
        };
        let (registry, claim, cookie, opened) = blocking(files).await?;
        let before = claim.before();
        config.data = Some(registry.dir().to_path_buf());
        let net_config = NetConfig {
            listen: config.listen,
            before: before.map(|record| record.addr),
            avoid: registry.ports_of_others(&name),
            // Long before the failure detector suspects the peer.
            silence: Duration::from_millis(config.timings.suspicion.0 * 3 / 10),
            partitions,
            ..NetConfig::new(cookie)
        };
        let address_book = AddressBook::new(name.clone(), registry.clone(), list);
        let former = match begins_anew {
            true => MembershipRecord::default(),
            false => claim.memory().clone(),
        };
        let mut memory = former.clone();
        memory.known.extend(address_book.listed());
        let previous_incarnation = before.map(|record| record.incarnation);
        let previous_incarnation = previous_incarnation
            .filter(|previous_incarnation| incarnation::is_credible(*previous_incarnation));
        let id = NodeId {
            name,
            incarnation: NodeId::next_incarnation(
                incarnation::now(),
                previous_incarnation,
                planted,
            ),
        };
        let cluster = ClusterId(rand::random());
        let (hosts, off_disk) = (hosts_of(&types)?, off_disk(&types));
        let (shared, runners) =
            create_runtime(id.clone(), cluster, (config, &platform), types, planted);
        let router = NetEventRouter {
            runners: runners.clone(),
            members: Arc::clone(&shared.members),
        };
        let site = Some(Site::of(&boot::machine(), &platform.zone));
        let member = |addr: SocketAddr| Member {
            site,
            reports_load: true,
            ..Member::new(id.clone(), platform.address(&id.name, addr))
        };
        let net = Net::start(
            net_config,
            member,
            CONTROL_LANE + 1,
            Arc::new(move |event| router.event(event)),
        )
        .await?;
        let addr = net.local_addr();
        shared.attach(net);
        let claim = Arc::new(claim);
        let recorded = claim.record(addr, id.incarnation, &former);
        let admin_socket = Arc::default();
        let node = Self {
            shutdown: Arc::new(ShutdownHandle::begin(
                Arc::clone(&shared),
                Some(Arc::clone(&claim)),
                &platform,
                Arc::clone(&admin_socket),
            )),
            admin_socket,
            transport: Arc::new(NodeTransport::new(&shared)),
            shared,
            addr,
            registry: Some(registry),
        };
        let begun = async {
            recorded?;
            let me = Member {
                hosts,
                off_disk,
                ..member(addr)
            };
            let config = &node.shared.config;
            let mut machine =
                Members::new(me, cluster, config.timings, config.backups, rand::random())
                    .with_on_possible_loss(config.on_possible_loss)
                    .with_begin(platform.begin_with)
                    .with_memory(&memory);
            if let Some(opened) = opened {
                machine = machine.with_store(node.start_writer(opened)?);
            }
            if let Some(timeout) = platform.store_timeout {
                machine = machine.with_store_timeout(Millis(crate::util::clock::ms_of(timeout)));
            }
            if let Some(limit) = platform.give_up_after {
                machine = machine.with_give_up_after(Millis(crate::util::clock::ms_of(limit)));
            }
            Box::pin(node.begin(machine, runners, address_book, claim)).await
        };
        if let Err(error) = begun.await {
            // The node is alone, and has nothing to hand over.
            let _ = node.leave().await;
            return Err(error);
        }
        Ok(node)
    }

    /// Starts a solo node, which serves without backups. It has no membership: its view never
    /// changes, and its lease never expires.
    async fn start_solo(
        mut config: Config,
        platform: Platform,
        types: HashMap<ActorKind, Arc<dyn ServerType>>,
        planted: Planted,
    ) -> Result<Self, StartError> {
        let disk = platform.disk;
        let id = NodeId {
            name: name_of(&config)?,
            incarnation: incarnation::now(),
        };
        config.backups = 0;
        config.crash_files = false;
        let (name, data) = (id.name.clone(), config.data.clone());
        let open = move || {
            disk.open(
                Registry::open(data.as_deref())?.dir(),
                &name,
                OpenMode::Solo,
            )
        };
        let opened = match disk.is_on {
            true => blocking(open).await?,
            false => None,
        };
        let store_info = opened.as_ref().map(|(_, store_info)| store_info);
        let known = store_info.and_then(|store_info| store_info.manifest().mark());
        let cluster = known.map_or(ClusterId(rand::random()), |mark| mark.cluster);
        let addr = SocketAddr::from(([0, 0, 0, 0], 0));
        let mut me = Member {
            hosts: hosts_of(&types)?,
            store: store_info.map(|store_info| store_info.id),
            off_disk: off_disk(&types),
            ..Member::new(id.clone(), addr.to_string())
        };
        me.cluster_config.backups = 0;
        let (shared, runners) = create_runtime(id, cluster, (config, &platform), types, planted);
        let view = View::alone(cluster, me);
        let admin_socket = Arc::default();
        let node = Self {
            shutdown: Arc::new(ShutdownHandle::begin(
                Arc::clone(&shared),
                None,
                &platform,
                Arc::clone(&admin_socket),
            )),
            admin_socket,
            transport: Arc::new(NodeTransport::new(&shared)),
            shared,
            addr,
            registry: None,
        };
        let store_info = opened.map(|opened| node.start_writer(opened)).transpose()?;
        node.start_shards(&view, runners).await?;
        let shared = Arc::clone(&node.shared);
        let Some(store_info) = store_info else {
            // There is no membership, so close its inbox: no caller must wait for an answer from
            // it.
            shared.members.close();
            solo::serve(&shared, &view);
            return Ok(node);
        };
        let actor = SoloActor { shared };
        let actor =
            Actor::spawn_linked(None, actor, (view, store_info), node.shutdown.root.clone());
        node.shared.members.bind(actor.await.map_err(failed)?.0);
        tokio::select! {
            _ = node.wait_for(|view| view.status == Status::Serving) => {}
            stopped = node.stopped() => return Err(StartError::Other(stopped.to_string())),
        }
        Ok(node)
    }

    /// Starts the disk writer thread, before the shards. Returns the store's description.
    fn start_writer(
        &self,
        (store, store_info): (Store, StoreInfo),
    ) -> Result<StoreInfo, StartError> {
        let shared = &self.shared;
        let (shards, members) = (shared.shards.clone(), Arc::clone(&shared.members));
        let writer = DiskWriter::start(
            shared.name.clone(),
            (store, store_info.manifest().clone()),
            shards,
            members,
        );
        let no_thread = |error| StartError::Other(format!("no thread for the disk: {error}"));
        shared.set_writer(writer.map_err(no_thread)?);
        Ok(store_info)
    }

    /// Starts the ractor actors of the shards, and the ticker.
    async fn start_shards(&self, view: &View, runners: Vec<Arc<Runner>>) -> Result<(), StartError> {
        for runner in &runners {
            let shard = Arc::clone(runner.shard());
            let shared = Arc::clone(&self.shared);
            let runner = Arc::clone(runner);
            let actor = ShardActor { runner, shared };
            let actor = Actor::spawn_linked(None, actor, view.clone(), self.shutdown.root.clone());
            shard.inbox.bind(actor.await.map_err(failed)?.0);
        }
        tokio::spawn(ticker::run(Arc::clone(&self.shared), runners));
        Ok(())
    }

    /// Starts the guardian, and the ractor actors that drive the protocol.
    async fn begin(
        &self,
        mut machine: Members,
        runners: Vec<Arc<Runner>>,
        address_book: AddressBook,
        claim: Arc<NameClaim>,
    ) -> Result<(), StartError> {
        let shared = &self.shared;
        let config = &shared.config;
        if let Some(command) = &config.guardian {
            match Guardian::start(command) {
                Ok(guardian) => shared.guard(guardian),
                Err(error) => {
                    warn!(node = %shared.name, %error, "no guardian: should this process crash, the others wait until its lease has run out")
                }
            }
        }
        machine.plant(shared.planted);
        self.start_shards(machine.view(), runners).await?;
        #[cfg(feature = "ractor_cluster")]
        if let Some(net) = shared.net() {
            net.watch(self.shutdown.root.clone());
        }
        let members = MembersActor {
            shared: Arc::clone(shared),
            claim,
        };
        let arguments = (machine, address_book);
        let members = Actor::spawn_linked(None, members, arguments, self.shutdown.root.clone());
        let (actor, _) = members.await.map_err(failed)?;
        shared.members.bind(actor);
        Ok(())
    }

    /// Opens the admin socket, to which shells attach. If that fails, the node works without it.
    fn open_admin_socket(&self, commands: CommandFn) {
        let (Some(registry), Some(net)) = (&self.registry, self.shared.net().cloned()) else {
            return;
        };
        let (admin_socket, listener) = match AdminSocket::open(registry, self.name()) {
            Ok(open) => open,
            Err(error) => {
                return warn!(node = %self.name(), %error, "no shell can attach to this node");
            }
        };
        let _ = self.admin_socket.set(admin_socket);
        // The admin socket has only a weak reference, so that it does not keep the node running.
        let (shutdown, stopped) = (Arc::downgrade(&self.shutdown), self.shutdown.stopped());
        let (shared, addr, registry) = (self.shared.clone(), self.addr, registry.clone());
        let (admin_socket, transport) =
            (Arc::clone(&self.admin_socket), Arc::clone(&self.transport));
        tokio::spawn(async move {
            let Some(open) = admin_socket.get() else {
                return;
            };
            let shared_admin_socket = Arc::clone(&admin_socket);
            let answer = move |question| -> BoxFuture<'static, Answer> {
                let Some(shutdown) = shutdown.upgrade() else {
                    let gone = Err("error: this node is stopping".to_owned());
                    return Box::pin(std::future::ready(gone));
                };
                let node = Self {
                    transport: Arc::clone(&transport),
                    shared: shared.clone(),
                    addr,
                    registry: Some(registry.clone()),
                    admin_socket: Arc::clone(&shared_admin_socket),
                    shutdown,
                };
                match node.answer_vitals(&question) {
                    Some(answer) => Box::pin(std::future::ready(answer)),
                    None => commands(node, question),
                }
            };
            tokio::select! {
                () = open.serve(listener, Arc::new(answer), net) => {}
                _ = stopped => {}
            }
        });
    }

    /// This node's name.
    pub fn name(&self) -> &NodeName {
        &self.shared.name
    }

    /// Where this node listens; port 0 if it is [solo](NodeBuilder::solo).
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The data directory of this node: see [`Config::data`]. None if it is [solo](NodeBuilder::solo).
    pub fn data(&self) -> Option<&Path> {
        self.registry.as_ref().map(Registry::dir)
    }

    /// The readiness check for a load balancer: the node answers requests, and has not been told to
    /// leave.
    pub fn is_ready(&self) -> bool {
        self.view().status.answers() && !self.shared.drains.load(Ordering::Acquire)
    }

    /// Joins this node and `peer` (`NAME[@HOST[:PORT]]`) into one cluster. Nodes of the same user on this
    /// machine are found by name, others at port 21500 unless another is given.
    ///
    /// # Errors
    /// See [`ConnectError`]. Fails within 5 s if the peer does not answer.
    pub async fn connect(&self, peer: &str) -> Result<(), ConnectError> {
        if self.is_leaving() {
            return Err(ConnectError::Stopped);
        }
        let (Some(net), Some(registry)) = (self.shared.net(), &self.registry) else {
            return Err(ConnectError::Solo);
        };
        let spec = PeerSpec::parse(peer)
            .map_err(|reason| ConnectError::Address(format!("'{peer}' is not a node: {reason}")))?;
        let place = resolve(&spec, registry).map_err(ConnectError::Address)?;
        let dialled = net.dial(Some(&place.expect), &place.addr).await;
        let peer = dialled.map_err(|error| connect_error(peer, error))?;
        let (reply_tx, answer) = oneshot::channel();
        self.shared.members.push(ToMembers::Connect {
            peer: peer.id,
            reply_tx,
        });
        Ok(answer.await.map_err(|_| ConnectError::Stopped)??)
    }

    /// The other members of the cluster, sorted.
    pub fn nodes(&self) -> Vec<NodeName> {
        let mut nodes = self.shared.info.borrow().members.clone();
        nodes.retain(|name| name != self.name());
        nodes
    }

    /// Other running nodes of this user on this machine.
    pub fn neighbours(&self) -> Vec<NodeName> {
        let running = self.registry.as_ref().map(Registry::running);
        let running = running.into_iter().flatten().map(|(name, _)| name);
        running.filter(|name| name != self.name()).collect()
    }

    /// The cluster as this node sees it.
    pub fn view(&self) -> ViewInfo {
        let mut info = self.shared.info.borrow().clone();
        if self.is_leaving() {
            info.status = Status::Leaving;
        }
        info
    }

    /// The counters of this node's network: what it refused, dropped and linked so far.
    pub fn counters(&self) -> Counters {
        self.shared.net().map(Net::counters).unwrap_or_default()
    }

    /// How many bytes of requests, replies and messages wait on this node; see [`Config::waiting_bytes_max`].
    pub fn waiting_bytes(&self) -> usize {
        self.shared
            .shards
            .iter()
            .map(|shard| shard.load.bytes())
            .sum()
    }

    /// The former name of [`server_count`](Self::server_count).
    #[deprecated(since = "0.2.2", note = "it is called `server_count` now")]
    pub fn actors(&self) -> usize {
        self.server_count()
    }

    /// How many actors this node holds, as owner or as keeper; see [`Config::actors_max`].
    pub fn server_count(&self) -> usize {
        self.holdings().total()
    }

    /// Waits until `condition` holds for this node's view of the cluster. If the node stops first,
    /// this never returns (see [`stopped`](Self::stopped)).
    pub async fn wait_for(&self, mut condition: impl FnMut(&ViewInfo) -> bool) -> ViewInfo {
        let mut info = self.shared.info.subscribe();
        match info.wait_for(|info| condition(info)).await {
            Ok(info) => info.clone(),
            // The channel cannot close, because `self.shared` holds the sender.
            Err(_) => self.view(),
        }
    }

    /// A handle to the actor `key` of type `G`, wherever it runs, for calls and casts.
    pub fn server<G: GenServer>(&self, key: &str) -> Server<G> {
        Server::new(&self.transport, key)
    }

    /// The actors of type `G` that run on this node, sorted by key. The actors keep working during
    /// the listing. Each one that stays here throughout appears once, with its state at the moment
    /// when the listing reached it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn local<G: GenServer>(&self) -> Result<Vec<LocalServer<G::State>>, CallError> {
        let _turn = self.shared.listing.lock().await;
        let local = self.list(ActorKind::of(G::NAME)).await?;
        // There may be millions of actors: deserializing them would block a thread of the runtime.
        match tokio::task::spawn_blocking(|| read_local::<G>(local)).await {
            Ok(found) => found,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Err(CallError::Leaving),
            },
        }
    }

    /// The liveness check for a watchdog: waits until this node's membership and all its shards
    /// have responded. It needs no other node. If the node hangs, this does not return.
    pub async fn respond(&self) {
        let (reply_tx, answer) = oneshot::channel();
        self.shared.members.push(ToMembers::Respond(reply_tx));
        // A node that has stopped does not answer, but it does not hang either.
        let _ = answer.await;
        let _ = self.list(ActorKind::of("")).await;
    }

    /// Copies all local actors of that type. The caller must hold the `listing` lock meanwhile.
    async fn list(&self, kind: ActorKind) -> Result<Vec<ListedServer>, CallError> {
        let mut local = Vec::new();
        for shard in &self.shared.shards {
            let (reply_tx, answer) = oneshot::channel();
            shard.inbox.push(ToShard::LocalServers { kind, reply_tx });
            local.extend(answer.await.map_err(|_| CallError::Leaving)?);
        }
        Ok(local)
    }

    /// Where the actor `key` of type `G` is; none if it does not exist.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn whereis<G: GenServer>(&self, key: &str) -> Result<Option<Whereis>, CallError> {
        self.locate(key_of::<G>(key)?).await
    }

    async fn locate(&self, key: KeyRef<'_>) -> Result<Option<Whereis>, CallError> {
        let found = self.shared.locate(key).await?;
        Ok(found.map(|at| Whereis {
            node: at.owner.map(|id| id.name),
            keepers: at.keepers.into_iter().map(|id| id.name).collect(),
            version: at.version,
        }))
    }

    /// Deletes the actor `key` of type `G`, wherever it is, with its state and all its backups.
    /// Returns false if it does not exist.
    ///
    /// If the outcome is unknown, do not retry if another client may write to the actor meanwhile:
    /// the first try may arrive late, and delete that write. [`Server::delete`] with an
    /// [id](Server::with_id) is idempotent.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn delete<G: GenServer>(&self, key: &str) -> Result<bool, CallError> {
        if G::SURE {
            return self.server::<G>(key).delete().await;
        }
        self.ask(key_of::<G>(key)?, call::delete()).await
    }

    /// Sends an actor a request that needs no handler, and so no type.
    async fn ask<T: DeserializeOwned>(
        &self,
        key: KeyRef<'_>,
        request: Request,
    ) -> Result<T, CallError> {
        let asked = self.transport.ask(key, request, None)?;
        let outcome = asked.outcome().await?;
        encoding::read(call::read_outcome(&outcome)?).map_err(CallError::Answer)
    }

    /// Kills the actor `key` of type `G` as a crash would, if it runs on this node. Returns false
    /// if it does not. The actor's supervisor restarts it without waiting for a running handler.
    /// That handler may continue until it next suspends, but its changes to the state are
    /// discarded.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn kill<G: GenServer>(&self, key: &str) -> Result<bool, CallError> {
        let key = key_of::<G>(key)?;
        let (reply_tx, answer) = oneshot::channel();
        let key = key.to_key();
        let shard = &self.shared.shards[shard_of(key.borrowed())];
        shard.inbox.push(ToShard::Kill { key, reply_tx });
        answer.await.map_err(|_| CallError::Leaving)
    }

    /// Vouches that the processes of `names` (short or full) are gone for good, so that the cluster
    /// stops waiting for them and for their stores. A node that runs without its store can be
    /// forgotten, too: it continues as a newcomer. When all [missing
    /// nodes](ViewInfo::missing_nodes) are forgotten, the actors that only they had start from
    /// scratch.
    ///
    /// # Errors
    /// See [`Failure`].
    pub async fn forget(&self, names: &[&str]) -> Result<(), Failure> {
        let info = self.shared.info.borrow().clone();
        let known: BTreeSet<&NodeName> = info.waiting_for.iter().chain(&info.members).collect();
        let whole = |name: &&str| {
            let name = NodeName::new(*name);
            let mut meant = name.meant(name.as_str(), known.iter().copied());
            // A node that has lost its store may be back on another host.
            if meant.iter().any(|it| info.waiting_for.contains(it)) {
                meant.retain(|it| info.waiting_for.contains(it));
            }
            match meant[..] {
                [] => Ok(name),
                [whole] => Ok(whole.clone()),
                [..] => Err(Failure::Ambiguous(name)),
            }
        };
        let names = names.iter().map(whole).collect::<Result<_, _>>()?;
        let (reply_tx, answer) = oneshot::channel();
        self.shared
            .members
            .push(ToMembers::Forget { names, reply_tx });
        answer.await.unwrap_or(Err(Failure::NotMember))
    }

    /// Accepts the loss of the data that only the vanished nodes had. This node, and the nodes that
    /// it reaches, then resume answering if they [refuse](crate::config::OnPossibleLoss::Refuse) or
    /// wait for disks. The actors that wait for [missing nodes](ViewInfo::missing_nodes) start from
    /// scratch. If the nodes have continued anyway, this ends their reports of the loss.
    ///
    /// # Errors
    /// [`Failure::NoLoss`]. With disks the members must agree, which fails with [`Failure::Waits`] without a majority.
    pub async fn accept_loss(&self) -> Result<(), Failure> {
        let (reply_tx, answer) = oneshot::channel();
        self.shared.members.push(ToMembers::AcceptLoss { reply_tx });
        answer.await.unwrap_or(Err(Failure::NotMember))
    }

    /// Graceful shutdown: hands all data over, leaves the cluster, and stops. Waits until that is
    /// done, for 9 s at most after the [`drain`](NodeBuilder::drain). All callers get the same
    /// result. Dropping the future, on a timeout for instance, does not cancel the leave.
    ///
    /// If all members have [disks](NodeBuilder::disk), the node first waits a second for the
    /// others. If they all leave within that time, this is a full shutdown and none hands over, as
    /// with [`stop_all`](Self::stop_all).
    ///
    /// # Errors
    /// See [`Failure`]. The node has stopped regardless.
    pub async fn leave(&self) -> Result<(), Failure> {
        self.shutdown.leave();
        self.left().await
    }

    /// Like [`leave`](Self::leave), but permanent: the others do not expect this node back. When it
    /// is started again, it looks only for the cluster that it is told to connect to. It empties
    /// its store, and sets the records aside if no other node has taken them.
    ///
    /// # Errors
    /// See [`Failure`]. The node has stopped regardless.
    pub async fn leave_for_good(&self) -> Result<(), Failure> {
        self.shutdown.leave_for_good();
        self.left().await
    }

    async fn left(&self) -> Result<(), Failure> {
        match self.shutdown.stopped().await {
            Stopped::Left(result) => result,
            Stopped::Failed(_) => Err(Failure::NotHandedOver),
        }
    }

    /// Waits until the node has stopped, and returns the reason: it left, or it failed internally and must be started again.
    /// The returned future does not keep the node alive.
    ///
    /// ```no_run
    /// # async fn run(node: statekeeper::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// tokio::select! {
    ///     result = tokio::signal::ctrl_c() => result?,
    ///     stopped = node.stopped() => return Err(stopped.into()),
    /// }
    /// node.leave().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn stopped(&self) -> impl Future<Output = Stopped> + Send + use<> {
        let (stopped, admin_socket) = (self.shutdown.stopped(), Arc::clone(&self.admin_socket));
        async move {
            let why = stopped.await;
            // An attached shell may have sent `leave`, and be waiting for the answer.
            if let Some(admin_socket) = admin_socket.get() {
                admin_socket.drained().await;
            }
            why
        }
    }

    /// Like [`stopped`](Self::stopped), but for an application that exits afterwards: returns as
    /// soon as no other node needs this process. The node has handed over what it could, has said
    /// farewell, and has closed its network. Its actors may still be in memory. With very many
    /// actors, stopping them takes longer than the handover, while the exit of the process ends
    /// them at once.
    ///
    /// If the process continues instead, the node stops its actors in the background. Wait for
    /// [`stopped`](Self::stopped) before you start another node.
    pub fn departed(&self) -> impl Future<Output = Stopped> + Send + use<> {
        let (departed, admin_socket) = (self.shutdown.departed(), Arc::clone(&self.admin_socket));
        async move {
            let why = departed.await;
            if let Some(admin_socket) = admin_socket.get() {
                admin_socket.drained().await;
            }
            why
        }
    }

    /// Simulates a crash of the node's process: the others are not notified, and nothing that still
    /// runs reaches them.
    pub(crate) async fn crash(&self) {
        self.lose_power();
        self.shared.begin_leave();
        if let Some(net) = self.shared.net() {
            net.crash().await;
        }
        self.shared.fail("a test has killed it".to_owned());
        self.shutdown.stopped().await;
    }

    /// Whether the cluster's cookie has this secret.
    #[cfg(feature = "erlang")]
    pub(crate) fn has_secret(&self, secret: &[u8]) -> bool {
        self.shared.net().is_some_and(|net| net.has_secret(secret))
    }

    /// Simulates a power loss: no further write reaches the node's disk.
    pub(crate) fn lose_power(&self) {
        self.shared
            .writer()
            .into_iter()
            .for_each(DiskWriter::simulate_power_loss);
    }

    /// Kills an internal ractor actor of the node, for fault-injection tests.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    pub fn break_down(&self) {
        if let Some(actor) = self.shared.members.actor() {
            actor.kill();
        }
    }

    fn is_leaving(&self) -> bool {
        self.shared.leaving.load(Ordering::Acquire)
    }
}

/// Warns if the application was built with `panic = "abort"`, so that no panic can be contained.
fn warn_if_fatal() {
    if cfg!(panic = "abort") {
        warn!(
            "this application was built with `panic = \"abort\"`: a panic in a handler ends the whole process, and all actors of this \
             node with it; build it with `panic = \"unwind\"`, and only the call fails"
        );
    }
}

/// The name of the node with that configuration.
fn name_of(config: &Config) -> Result<NodeName, StartError> {
    let spec = PeerSpec::parse(&config.name).and_then(|spec| match spec.port {
        None => Ok(spec),
        Some(_) => Err("the port belongs to --listen"),
    });
    match spec {
        Ok(spec) => Ok(spec.node_name()),
        Err(reason) => Err(StartError::Name {
            name: config.name.clone(),
            reason,
        }),
    }
}

fn hosts_of(types: &HashMap<ActorKind, Arc<dyn ServerType>>) -> Result<Hosts, StartError> {
    let mut names: Vec<&str> = types.values().map(|server| server.name()).collect();
    names.sort_unstable();
    Hosts::of(&names).map_err(|reason| StartError::Other(reason.to_owned()))
}

/// The actor types that are not persisted, sorted.
fn off_disk(types: &HashMap<ActorKind, Arc<dyn ServerType>>) -> Vec<ActorKind> {
    let off = types.iter().filter(|(_, server)| !server.is_on_disk());
    let off: BTreeSet<ActorKind> = off.map(|(kind, _)| *kind).collect();
    off.into_iter().collect()
}

/// Runs a startup step that may block: a claim may have to wait, and files may be slow.
async fn blocking<T: Send + 'static>(
    step: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let done = tokio::task::spawn_blocking(step).await;
    done.unwrap_or_else(|error| Err(StartError::Other(error.to_string())))
}

/// Creates a node's shared state, and the runners of its shards.
fn create_runtime(
    id: NodeId,
    cluster: ClusterId,
    (mut config, platform): (Config, &Platform),
    types: HashMap<ActorKind, Arc<dyn ServerType>>,
    planted: Planted,
) -> (Arc<Shared>, Vec<Arc<Runner>>) {
    platform.limit_waiting(&mut config);
    set_table_secret(rand::random());
    let shared = Arc::new_cyclic(|itself| {
        let transport = Arc::new(WeakNodeTransport(itself.clone()));
        Shared::new(transport, id, cluster, config, types, planted)
    });
    platform.apply(&shared);
    let shards = shared.shards.iter().map(Arc::clone);
    let runners = shards.map(|shard| Arc::new(Runner::new(shard))).collect();
    (shared, runners)
}

fn failed(error: SpawnErr) -> StartError {
    StartError::Other(error.to_string())
}

fn connect_error(peer: &str, error: DialError) -> ConnectError {
    match error {
        DialError::Cookie { .. } => ConnectError::Cookie {
            peer: peer.to_owned(),
        },
        DialError::Myself(name) => ConnectError::Myself(name),
        DialError::Stopped => ConnectError::Stopped,
        other => ConnectError::Unreachable {
            peer: peer.to_owned(),
            reason: other.to_string(),
        },
    }
}

fn key_of<G: GenServer>(name: &str) -> Result<KeyRef<'_>, CallError> {
    Key::check(name).map_err(CallError::Key)?;
    Ok(KeyRef::new(ActorKind::of(G::NAME), name))
}

/// Deserializes the actors that the shards have listed, and sorts them by key.
fn read_local<G: GenServer>(
    local: Vec<ListedServer>,
) -> Result<Vec<LocalServer<G::State>>, CallError> {
    let mut found = Vec::with_capacity(local.len());
    for (key, data, version, keepers) in local {
        if data.is_empty() {
            continue;
        }
        let snapshot = Snapshot::decode(&data).map_err(CallError::Codec)?;
        // An actor has no state if it was deleted, or if none of its calls has succeeded.
        let Some(state) = snapshot.content.state() else {
            continue;
        };
        let state = encoding::read_state(G::VERSION, state).map_err(CallError::Codec)?;
        let keepers = keepers.into_iter().map(|id| id.name).collect();
        found.push(LocalServer {
            key: key.name().to_owned(),
            state,
            keepers,
            version,
        });
    }
    found.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(found)
}
