//! The builder of a node: its options, and the actor types that it hosts.

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::Node;
use super::admin::dispatcher::Dispatcher;
use super::admin::operations::Operations;
use super::admin::{Answer, Question};
use super::platform::{Platform, Rebalancing};
use crate::config::{Config, OnPossibleLoss};
use crate::error::StartError;
use crate::gen_server::GenServer;
use crate::gen_server::actor_type::ActorRegistry;
use crate::gen_server::history::pages::Pages;
use crate::log::warn;
use crate::net::Partitions;
use crate::protocol::defect::Planted;
use crate::protocol::types::ActorKind;
use crate::runtime::actor::hosted::{Hosted, HostedType};
use crate::storage::Limit;
use crate::util::temp_dir::TempDir;

/// Builds a node from its configuration and the actor types that it hosts.
pub struct NodeBuilder {
    config: Config,
    platform: Platform,
    is_solo: bool,
    begins_anew: bool,
    types: Vec<(ActorKind, Arc<dyn HostedType>)>,
    pub(crate) operations: Operations,
    pub(crate) dispatcher: Dispatcher,
    planted: Planted,
    /// The simulated network partitions of a test.
    partitions: Option<Arc<Partitions>>,
}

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
    /// So, like any tokio code, a handler should not block its thread. That delays the calling
    /// task, timeouts included, or calls from other nodes, and tokio may leave the network unread
    /// meanwhile. Use [`tokio::task::spawn_blocking`] for such work. A method that computes for
    /// long no longer runs inline
    /// [after its first calls](crate::guide::overload#handlers-that-compute).
    #[must_use]
    pub fn register<G: GenServer>(mut self, server: G) -> Self {
        self.operations.add::<G>();
        self.host(Hosted::new(server, false))
    }

    /// Like [`register`](Self::register), but actors of this type share the ractor actor of their
    /// shard. Use this for very many actors: each takes an eighth of the memory (see
    /// [speed](crate::guide::speed)).
    ///
    /// The guarantees are the same, but these actors are not visible in ractor. Nodes of one
    /// cluster may register the same type in different ways.
    #[must_use]
    pub fn register_shared<G: GenServer>(mut self, server: G) -> Self {
        self.operations.add::<G>();
        self.host(Hosted::new(server, true))
    }

    /// Sets the function that answers the shells [attached](crate::admin) to the node's admin
    /// socket. It gets the line of each command, and can pass it on to [`Node::reply`], which has
    /// the built-in commands and is the default. It does not get the requests of backups. Shells
    /// can also connect through other nodes, so whoever has the cookie can run these commands.
    #[must_use]
    pub fn commands<F>(
        mut self,
        answer: impl Fn(Node, Question) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        self.dispatcher.function = Some(Arc::new(move |node, question| {
            Box::pin(answer(node, question))
        }));
        self
    }

    /// Makes the node standalone, so that it answers at once: without a network, backups or an
    /// admin socket, and without files unless it has a [disk](Self::disk). One process can have any
    /// number of such nodes. This is for getting started. For a test, use
    /// [`testing::solo`](crate::testing::solo), which has a temporary disk.
    #[doc(alias = "standalone")]
    #[must_use]
    pub fn solo(mut self) -> Self {
        self.is_solo = true;
        self
    }

    /// Makes the node persist what it holds to a store in [`Config::data`]. Nothing then leaves an
    /// actor before its change is on the [disks](crate::guide::disks) of its owner and its keepers,
    /// so an acknowledged write survives the end of all nodes. A node starts only after this or
    /// [`no_disk`](Self::no_disk).
    ///
    /// Give all nodes a disk, even those that host nothing, since they keep backups. A
    /// [`solo`](Self::solo) node can have one, too. If the `init` of an actor type reads a
    /// database, keep that type [off the disk](GenServer::ON_DISK).
    ///
    /// A write puts the changed bytes on the disk, or the whole record if it is small or was
    /// passivated. Compaction writes as much again. So if large actors are passivated between their
    /// calls, keep what changes often in a small actor, or in events. Offloading writes each
    /// changed record twice, reads it up to eight times, and reads 32 MiB a second for its checks.
    ///
    /// If every node has all the data, as with three nodes and two backups, a restart is fastest.
    /// But while one node is down, no other can take its replicas.
    ///
    /// A running node checks its whole store for [damage](crate::guide::disks#damage), and writes
    /// such records again.
    #[doc(alias = "persistence", alias = "storage")]
    #[must_use]
    pub fn disk(mut self) -> Self {
        self.platform.disk.choice = Some(true);
        self
    }

    /// Keeps the actors only in memory, so that all of them are gone when all nodes have ended.
    /// This is the default only in a [`testing::Cluster`](crate::testing::Cluster).
    #[doc(alias = "in-memory")]
    #[must_use]
    pub fn no_disk(mut self) -> Self {
        self.platform.disk.choice = Some(false);
        self
    }

    /// Lets the requests of this node's clients wait for no disk, unless they or their types are
    /// [durable](crate::Server::durable). If all members set this, casts, timers and the calls of
    /// handlers wait for none either. The end of all nodes then [loses acknowledged
    /// writes](crate::guide::disks#write-behind).
    ///
    /// Only with this does a node start beside one that has made the other choice between
    /// [`disk`](Self::disk) and [`no_disk`](Self::no_disk). No write is durable in such a cluster.
    #[must_use]
    pub fn write_behind(mut self) -> Self {
        self.platform.is_write_behind = true;
        self
    }

    /// Sets how many bytes the records on the [disk](Self::disk) may take, at least 1 MiB. The
    /// default is 32 times the memory budget, and at least 32 GiB. Near the limit the node stops
    /// [offloading](crate::guide::memory#offloading). At the limit its disk counts as
    /// [failed](crate::guide::disks#a-full-or-hung-disk). Previous and set-aside stores need space
    /// beyond the limit.
    ///
    /// Offloading needs about four times the memory budget on the disk, and leaves a reserve of up
    /// to 2.5 times the budget free. Do not lower the limit below the size of the store plus that
    /// reserve, or the store may not even accept deletions.
    ///
    /// A restart needs space for all records that have changed meanwhile, so raise the limit of a
    /// node that is near it. A node that joins with a full or hung disk still gets its whole share
    /// of the replicas, and fills its memory: keep it stopped until its disk works.
    ///
    /// While a node cannot offload, the first write after an activation counts as growth by its
    /// whole record, and can fail with [`CallError::Full`](crate::CallError::Full). Its memory can
    /// still run out, since reads keep a record in memory if its stored replies exceed 512 bytes.
    #[must_use]
    pub fn disk_max(mut self, bytes: u64) -> Self {
        self.platform.disk.limit = Some(Limit(bytes));
        self
    }

    /// Abandons the [disks](Self::disk) of missing nodes after `limit`, as [`Node::abandon`] does.
    /// The actors that only those nodes had then start from scratch, and the alarm stays until
    /// [`Node::accept_loss`]. This suits caches and sessions. By default these actors stay
    /// unavailable until the nodes return or an operator acts, however long that takes.
    ///
    /// Set it on all nodes: the shortest limit applies. It needs a majority, and cannot be combined
    /// with [`Refuse`](crate::config::OnPossibleLoss::Refuse).
    ///
    /// If all nodes set this, work that is retried after a crash waits for the whole repair. So set
    /// it if a data directory does not outlive its process. Otherwise a poison message can crash a
    /// second node that has the last copy of offloaded actors.
    #[must_use]
    pub fn give_up_after(mut self, limit: Duration) -> Self {
        self.platform.give_up_after = Some(limit);
        self
    }

    /// Sets the memory budget: how many bytes the process may use, including the application's own
    /// memory and swapped pages. At least 64 MiB. Near the budget, writes that create or grow a
    /// state fail with [`CallError::Full`](crate::CallError::Full): see
    /// [memory](crate::guide::memory). This also limits [`Config::waiting_bytes_max`] to an eighth
    /// of the budget, as the limit of a container does by default.
    ///
    /// The default is the lowest `memory.max` or `memory.high` of the cgroup and its ancestors, or
    /// else the memory of the machine. Outside Linux there is none. With the limit of a cgroup, the
    /// node's child processes, tmpfs files and socket buffers count too. They are measured once a
    /// second, so set a lower budget if a child can grow fast.
    ///
    /// The budget has limits:
    ///
    /// - It cannot stop your own code from exhausting the memory.
    /// - It should be a hundred times the largest state. Otherwise only a few calls to that type
    ///   run at once while memory is short.
    /// - Under memory pressure, states of 64 KiB or more are deserialized for each call, which
    ///   resets their `#[serde(skip)]` fields.
    /// - With an allocator that never returns memory to the system, a peak counts permanently. So
    ///   does a peak above 94 % of the budget.
    /// - With very small states, a node may stay full after a failover, because its hash tables
    ///   have grown. Add a node, or restart it while all replicas are in place.
    ///
    /// A full node has these effects too:
    ///
    /// - A burst near the limit gets [`CallError::Overloaded`](crate::CallError::Overloaded). A
    ///   request that a node had to resend gets an unknown outcome in place of `Full`.
    /// - A refused timer fires again each second, and blocks its actor's later timers. It repeats
    ///   its calls, so prefer casts in a timer that grows the state.
    /// - A stored reply above 200 bytes counts as growth. A call that changes nothing is still
    ///   answered, so its retry may run again. A deletion with an id fails if the actor is absent.
    /// - From 94 % on, all writes with an id are refused, except deletions.
    #[must_use]
    pub fn memory_max(mut self, bytes: u64) -> Self {
        self.platform.budget.bytes = Some(bytes);
        self
    }

    /// Makes the cluster refuse growth as soon as the survivors of a lost node could not hold all
    /// copies. By default that only raises an [alarm](crate::AlarmKind::NoFailoverRoom). It applies
    /// to the whole cluster if any member sets it.
    ///
    /// Without that headroom, a failover can leave the cluster
    /// [degraded](crate::guide::memory#the-memory-is-full). Lists, exports and the timers of actors
    /// without a replica then wait, and so may some reads. A read can show a write that a further
    /// loss takes back. A returning node joins without replicas, so a loss before their repair is
    /// reported as a possible loss, even if all stores exist.
    #[must_use]
    pub fn reserve_for_failover(mut self) -> Self {
        self.platform.budget.reserves_for_failover = true;
        self
    }

    /// Sets how long the membership must be stable before actors are
    /// [rebalanced](crate::guide::nodes#placement): 30 seconds by default. Allow more than the
    /// pause between two nodes of a rolling restart. After a member has gone, the wait is ten times
    /// as long. Waiting jobs move without this wait.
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

    /// For tests: sets how long tombstones stay, and how long an erasure waits for retries.
    #[doc(hidden)]
    #[must_use]
    pub fn grace_period(mut self, period: Duration) -> Self {
        self.platform.grace_period = Some(period);
        self
    }

    /// Forgets the cluster of the last node that had this name here. Otherwise the node tries to
    /// rejoin that cluster. Records on the [disk](Self::disk) are set aside.
    #[doc(alias = "reset")]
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
    #[doc(alias = "failure domain", alias = "rack")]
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
    #[doc(alias = "bootstrap", alias = "bootstrap_expect")]
    #[must_use]
    pub fn begin_with(mut self, nodes: usize) -> Self {
        self.platform.begin_with = nodes;
        self
    }

    /// Graceful shutdown: keeps the node answering for this time after it is told to leave. It is
    /// not [ready](Node::is_ready) meanwhile, so that a load balancer's health check has time to
    /// notice. By default the leave begins at once. The drain is part of the
    /// [stop time](Self::stop_time).
    #[doc(alias = "graceful shutdown")]
    #[must_use]
    pub fn drain(mut self, time: Duration) -> Self {
        self.platform.drain = time;
        self
    }

    /// Graceful shutdown: sets how long the platform lets this node stop before it kills the
    /// process. The default is the [drain](Self::drain) plus 9 s, and the least is the drain plus
    /// 7 s. A node takes only the time that it needs.
    ///
    /// A node that is told to leave begins no attempt of a [job](crate::Job). The running ones may
    /// finish until 9 s before the end of this time, and have at least 2 s or the drain. The node
    /// serves them meanwhile, and moves its other actors away. The handover gets the rest.
    ///
    /// Give no more than the platform allows: a kill counts as a crash against the running jobs.
    /// Give all nodes the same time, or they may not recognise a full shutdown.
    #[doc(alias = "graceful shutdown", alias = "grace period")]
    #[must_use]
    pub fn stop_time(mut self, time: Duration) -> Self {
        self.platform.stop_time = Some(time);
        self
    }

    /// Sets how many [jobs](crate::Job) this node runs at a time, in place of 10,000. Further ones
    /// wait for their turn.
    #[must_use]
    pub fn jobs_max(mut self, count: usize) -> Self {
        self.platform.jobs_max = Some(count);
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
        self.platform.disk.choice.get_or_insert(false);
        self.platform.budget.ignores_process = true;
        self.platform
            .rebalancing
            .get_or_insert(Rebalancing::OnRequest);
        self.simulate_power_losses()
    }

    /// Gives the node a disk in a temporary directory, which is removed when the node has stopped.
    pub(crate) fn temporary_disk(mut self) -> Self {
        let dir = TempDir::new();
        self.config.data = Some(dir.path().to_owned());
        self.platform.temp_dir = Some(Arc::new(dir));
        self.disk()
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
        let with_pages = self
            .host(Hosted::new(Pages::<true>, true))
            .host(Hosted::new(Pages::<false>, true));
        let Self {
            config,
            platform,
            is_solo,
            begins_anew,
            types,
            operations,
            dispatcher,
            planted,
            partitions,
        } = with_pages;
        config.check()?;
        platform.check(!config.connect.is_empty())?;
        platform.disk.choice.ok_or(StartError::DiskNotChosen)?;
        if platform.give_up_after.is_some() && config.on_possible_loss == OnPossibleLoss::Refuse {
            let both = "a node cannot both refuse a loss and give missing disks up; leave out --give-up-after (NodeBuilder::give_up_after), or --on-possible-loss refuse";
            return Err(StartError::Other(both.to_owned()));
        }
        warn_if_fatal();
        let mut known: HashMap<ActorKind, Arc<dyn HostedType>> = HashMap::new();
        for (kind, hosted) in types {
            let name = hosted.name();
            if known.insert(kind, hosted).is_some() {
                return Err(StartError::Registered(name));
            }
        }
        let operations = Arc::new(operations);
        if is_solo {
            let node = Node::start_solo(config, platform, known, planted).await?;
            return Ok(Node { operations, ..node });
        }
        // The start runs in a task of its own: if the caller stops waiting, the node still finishes
        // starting, and then leaves.
        let started = Node::start(config, platform, begins_anew, known, planted, partitions);
        let node = match tokio::spawn(started).await {
            Ok(started) => started?,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Err(StartError::Other("the tokio runtime ends".to_owned())),
            },
        };
        let node = Node { operations, ..node };
        node.open_admin_socket(Arc::new(dispatcher));
        Ok(node)
    }
}

impl ActorRegistry for NodeBuilder {
    fn register<G: GenServer>(self, actor: G) -> Self {
        Self::register(self, actor)
    }

    fn register_shared<G: GenServer>(self, actor: G) -> Self {
        Self::register_shared(self, actor)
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

impl Node {
    /// Begins to build a node from a configuration or a name.
    pub fn builder(config: impl Into<Config>) -> NodeBuilder {
        NodeBuilder {
            config: config.into(),
            platform: Platform::default(),
            is_solo: false,
            begins_anew: false,
            types: Vec::new(),
            operations: Operations::default(),
            dispatcher: Dispatcher::default(),
            planted: Planted::NONE,
            partitions: None,
        }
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
