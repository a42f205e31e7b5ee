//! [`Node`], the handle through which an application uses a node. This file has its basic queries
//! and commands.
//!
//! | file | job |
//! | --- | --- |
//! | `builder.rs`, `platform.rs` | the builder, and its deployment settings |
//! | `start.rs`, `store.rs` | the startup, and the opening of the store |
//! | `shutdown/`, `stop_schedule.rs` | the shutdown, graceful or after a failure, and its times |
//! | `disks.rs` | disk status, safe rolling restarts, and the full shutdown |
//! | `names.rs`, `each_actor.rs` | key scans, and a request to each actor that they find |
//! | `rebalance.rs` | rebalancing on request |
//! | `sends.rs` | the list of waiting sends, and the cause of their alarm |
//! | `jobs.rs` | stops and lists the node's jobs |
//! | `dead_letters.rs` | lists, retries and discards dead letters, and the cause of their alarm |
//! | `slow_handlers.rs` | the list of slow handlers, their log lines, and the cause of their alarm |
//! | `unreadable.rs` | the list of what this release cannot read, and the cause of its alarm |
//! | `upgrades.rs` | discards unreadable items, and migrates states |
//! | `tables.rs` | rewrites the journals of tables |
//! | `vitals.rs`, `alarms/` | metrics and alarms |
//! | `top.rs` | ranks the actors of this node |
//! | `admin/` | the commands, the admin socket, and all else that an operator asks of the cluster |
//! | `faults.rs` | fault injection for tests |

#[doc(alias = "admin socket", alias = "remote shell")]
pub mod admin;
mod alarms;
mod backup_file;
pub(crate) mod builder;
mod dead_letters;
mod disks;
mod each_actor;
mod faults;
mod jobs;
pub(crate) mod names;
mod platform;
pub(crate) mod rebalance;
mod sends;
mod shutdown;
mod slow_handlers;
mod start;
mod stop_schedule;
mod store;
mod tables;
mod tenants;
mod top;
pub(crate) mod unreadable;
mod upgrades;
mod vitals;

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use self::admin::operations::Operations;
use self::admin::socket::listener::AdminSocket;
use self::shutdown::ShutdownHandle;

use crate::call::{self, CallTransport};
use crate::encoding;
use crate::error::Failure;
use crate::error::{CallError, ConnectError, Stopped};
use crate::gen_server::actor_type::ActorType;
use crate::gen_server::handle::Server;
use crate::gen_server::{GenServer, state_for_client};
use crate::host::names::PeerSpec;
use crate::host::registry::Registry;
use crate::info::{LocalServer, ViewInfo, Whereis};
use crate::net::connect::resolve::resolve;
use crate::net::{Counters, DialError, Net};
use crate::protocol::engine::Request;
use crate::protocol::membership::Status;
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{ActorKind, Key, KeyRef, NodeName};
use crate::runtime::inbox::messages::{ToMembers, ToShard};
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shard::listing::ListedActor;
use crate::runtime::shared::Shared;
use crate::util::blocking::run_blocking;
use crate::vitals::{MissingMember, StoppedMember};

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
    /// The actor types that the commands know.
    operations: Arc<Operations>,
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
    /// The times of this node's graceful shutdown.
    pub(crate) fn stop_schedule(&self) -> stop_schedule::StopSchedule {
        self.shutdown.schedule
    }

    /// This node's name.
    pub fn name(&self) -> &NodeName {
        &self.shared.name
    }

    /// Where this node listens; port 0 if it is [solo](crate::NodeBuilder::solo).
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The release of the application, as [`Config::release`](crate::config::Config::release) names
    /// it.
    pub(crate) fn application_release(&self) -> &str {
        &self.shared.config.release
    }

    /// The data directory of this node: see [`Config::data`](crate::config::Config::data). None if
    /// it is [solo](crate::NodeBuilder::solo).
    pub fn data(&self) -> Option<&Path> {
        self.registry.as_ref().map(Registry::dir)
    }

    /// The readiness check for a load balancer: the node answers requests, and has not been told to
    /// leave.
    #[doc(alias = "readiness")]
    pub fn is_ready(&self) -> bool {
        self.view().status.answers() && !self.is_draining()
    }

    /// Whether the node has been told to leave.
    pub(crate) fn is_draining(&self) -> bool {
        self.shared.lifecycle.is_draining()
    }

    /// Joins this node and `peer` (`NAME[@HOST[:PORT]]`) into one cluster. Nodes of the same user
    /// on this machine are found by name, others at port 21500 unless another is given.
    ///
    /// It never merges two clusters. To move a node, decommission it, and start it with the other
    /// seed list.
    ///
    /// # Errors
    /// See [`ConnectError`]. Fails within 5 s if the peer does not answer.
    #[doc(alias = "join")]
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
        let peer = peer.id;
        let connect = |reply_tx| ToMembers::Connect { peer, reply_tx };
        let answer = self.shared.members.ask(connect);
        Ok(answer.await.map_err(|_| ConnectError::Stopped)??)
    }

    /// The other members of the cluster, sorted.
    pub fn nodes(&self) -> Vec<NodeName> {
        let mut nodes = self.shared.members.info().members.clone();
        nodes.retain(|name| name != self.name());
        nodes
    }

    /// The members that were lost, and have not returned, been replaced or been
    /// [forgotten](Self::forget), the oldest first: see [the
    /// guide](crate::guide::nodes#replace-a-dead-machine). Unlike the
    /// [missing nodes](ViewInfo::missing_nodes) of an outage, they usually keep no actor waiting.
    ///
    /// Only a node with the same role is a replacement: host or frontend, with or without a disk.
    /// It is final after ten minutes. A graceful stop makes no member missing. The list survives
    /// restarts, and a cold start in which some node keeps its name.
    pub fn missing_members(&self) -> Vec<MissingMember> {
        self.shared.members.shortfall().members
    }

    /// The members that have stopped gracefully or [stepped
    /// out](crate::guide::disks#a-full-or-hung-disk), the oldest first. They do not count towards
    /// the majority. A node leaves the list when it returns or is [forgotten](Self::forget). A
    /// stopped one also does when a node with a new name joins. A node is not listed if it has
    /// [left for good](Self::leave_for_good), or stops while the cluster keeps its [expected
    /// size](crate::NodeBuilder::begin_with).
    pub fn stopped_members(&self) -> Vec<StoppedMember> {
        self.shared.members.shortfall().stopped
    }

    /// Other running nodes of this user on this machine.
    pub fn neighbours(&self) -> Vec<NodeName> {
        let running = self.registry.as_ref().map(Registry::running);
        let running = running.into_iter().flatten().map(|(name, _)| name);
        running.filter(|name| name != self.name()).collect()
    }

    /// The cluster as this node sees it.
    #[doc(alias = "membership")]
    pub fn view(&self) -> ViewInfo {
        let mut info = self.shared.members.info().clone();
        if self.is_leaving() {
            info.status = Status::Leaving;
        }
        info
    }

    /// The counters of this node's network: what it refused, dropped and linked so far.
    pub fn counters(&self) -> Counters {
        self.shared.net().map(Net::counters).unwrap_or_default()
    }

    /// How many bytes of requests, replies and messages wait on this node; see
    /// [`Config::waiting_bytes_max`](crate::config::Config::waiting_bytes_max).
    pub fn waiting_bytes(&self) -> usize {
        self.shared
            .shards
            .iter()
            .map(|shard| shard.load.bytes())
            .sum()
    }

    /// How many actors this node holds, as owner or as keeper; see
    /// [`Config::actors_max`](crate::config::Config::actors_max).
    pub fn actor_count(&self) -> usize {
        self.holdings().total()
    }

    /// Waits until `condition` holds for this node's view of the cluster. If the node stops first,
    /// this never returns (see [`stopped`](Self::stopped)).
    pub async fn wait_for(&self, mut condition: impl FnMut(&ViewInfo) -> bool) -> ViewInfo {
        let mut info = self.shared.members.watch();
        match info.wait_for(|info| condition(info)).await {
            Ok(info) => info.clone(),
            // The channel cannot close, because `self.shared` holds the sender.
            Err(_) => self.view(),
        }
    }

    /// A handle to the actor `key` of type `A`, wherever it runs. It is the client of a type with
    /// [methods](crate::guide::actors), and the [`Server`] of a [`GenServer`].
    pub fn actor<A: ActorType>(&self, key: &str) -> A::Client {
        Server::new(&self.transport, key).into()
    }

    /// The actors of type `G` that run on this node, sorted by key. The actors keep working during
    /// the listing. Each one that stays here throughout appears once, with its state at the moment
    /// when the listing reached it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn local<G: ActorType>(
        &self,
    ) -> Result<Vec<LocalServer<<G::Actor as GenServer>::State>>, CallError> {
        let kind = ActorKind::of(G::Actor::NAME);
        for _ in 0..2 {
            let found = self.read_listed(kind, |local| Box::new(read_local::<G::Actor>(local)));
            let found = found.await?.downcast::<Result<LocalActors<_>, CallError>>();
            let (actors, unstored) = (*found.expect("it is the result of `read_local`"))?;
            if unstored.is_empty() {
                return Ok(actors);
            }
            self.migrate_states(unstored, G::Actor::VERSION).await?;
        }
        Err(CallError::OtherRelease)
    }

    /// Gives `read` the local actors of a type, sorted by key. Its result is type-erased, since
    /// a task and a sort are much code to compile for each actor type.
    async fn read_listed(
        &self,
        kind: ActorKind,
        read: fn(Vec<ListedActor>) -> Box<dyn Any + Send>,
    ) -> Result<Box<dyn Any + Send>, CallError> {
        let _turn = self.shared.queries.listing_turn().await;
        let mut local = self.list(kind).await?;
        let sort_and_read = move || {
            local.sort_unstable_by(|one, other| one.0.name().cmp(other.0.name()));
            read(local)
        };
        // There may be millions of actors: deserializing them would block a thread of the runtime.
        Ok(run_blocking(sort_and_read).await)
    }

    /// The liveness check for a watchdog: waits until this node's membership and all its shards
    /// have responded. It needs no other node. If the node hangs, this does not return.
    #[doc(alias = "liveness")]
    pub async fn respond(&self) {
        // A node that has stopped does not answer, but it does not hang either.
        let _ = self.shared.members.ask(ToMembers::Respond).await;
        let _ = self.list(ActorKind::of("")).await;
    }

    /// Copies all local actors of that type. The caller must hold the turn of a listing.
    async fn list(&self, kind: ActorKind) -> Result<Vec<ListedActor>, CallError> {
        let mut local = Vec::new();
        for shard in &self.shared.shards {
            let (reply_tx, answer) = oneshot::channel();
            shard.inbox.push(ToShard::LocalActors { kind, reply_tx });
            local.extend(answer.await.map_err(|_| CallError::Leaving)?);
        }
        Ok(local)
    }

    /// Where the actor `key` of type `G` is; none if it does not exist.
    ///
    /// # Errors
    /// See [`CallError`].
    #[doc(alias = "locate")]
    pub async fn whereis<G: ActorType>(&self, key: &str) -> Result<Option<Whereis>, CallError> {
        self.locate(key_of::<G::Actor>(key)?).await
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
    pub async fn delete<G: ActorType>(&self, key: &str) -> Result<bool, CallError> {
        let actor = self.actor::<G::Actor>(key);
        if G::Actor::DURABLE {
            return actor.delete().await;
        }
        actor.raw.check_may_write()?;
        self.ask(key_of::<G::Actor>(key)?, call::delete()).await
    }

    /// Sends an actor a request that needs no handler, and so no type.
    async fn ask<T: DeserializeOwned>(
        &self,
        key: KeyRef<'_>,
        request: Request,
    ) -> Result<T, CallError> {
        let asked = self.transport.ask(key, request, None)?;
        let outcome = asked.outcome().await?;
        encoding::read(call::read_outcome(&outcome)?).map_err(CallError::unreadable_answer)
    }

    /// Kills the actor `key` of type `G` as a crash would, if it runs on this node. Returns false
    /// if it does not. The actor's supervisor restarts it without waiting for a running handler.
    /// That handler may continue until it next suspends, but its changes to the state are
    /// discarded.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn kill<G: ActorType>(&self, key: &str) -> Result<bool, CallError> {
        let key = key_of::<G::Actor>(key)?;
        let (reply_tx, answer) = oneshot::channel();
        let key = key.to_key();
        let shard = &self.shared.shards[shard_of(key.borrowed())];
        shard.inbox.push(ToShard::Kill { key, reply_tx });
        answer.await.map_err(|_| CallError::Leaving)
    }

    /// Vouches that the processes of `names` (short or full) are gone for good, so that the cluster
    /// stops waiting for them and for their stores. A node that runs without its store can be
    /// forgotten, too: it continues as a newcomer. No member reports a forgotten node as
    /// [missing](Self::missing_members).
    ///
    /// # Errors
    /// [`Failure::NeededStores`] if more stores are absent than the backups cover: see
    /// [recovery](crate::guide::recovery), or [`abandon`](Self::abandon) them. `names` are
    /// forgotten even if [`Failure::Waits`] lists other nodes.
    #[doc(alias = "evict", alias = "down")]
    pub async fn forget(&self, names: &[&str]) -> Result<(), Failure> {
        self.vouch_for(names, false).await
    }

    /// [Forgets](Self::forget) `names`, even if only their stores have some actors. When all
    /// [missing nodes](ViewInfo::missing_nodes) are forgotten, those actors start from scratch.
    ///
    /// # Errors
    /// See [`Failure`].
    pub async fn abandon(&self, names: &[&str]) -> Result<(), Failure> {
        self.vouch_for(names, true).await
    }

    async fn vouch_for(&self, names: &[&str], accepts_loss: bool) -> Result<(), Failure> {
        // A node that has lost its store may be back on another host.
        let awaited = self.view().waiting_for;
        let names = names.iter().map(|name| self.full_name(name, &awaited));
        let names = names.collect::<Result<_, _>>()?;
        let forget = |reply_tx| ToMembers::Forget {
            names,
            accepts_loss,
            reply_tx,
        };
        let answer = self.shared.members.ask(forget);
        answer.await.unwrap_or(Err(Failure::NotMember))
    }

    /// Expands the short name of a member, or of an awaited, missing or stopped node. An unknown
    /// name stays as it is. If several nodes have the name, the `preferred` ones count.
    fn full_name(&self, name: &str, preferred: &[NodeName]) -> Result<NodeName, Failure> {
        let info = self.view();
        let missing = self.missing_members().into_iter();
        let mut known = BTreeSet::from_iter(missing.map(|member| member.node));
        known.extend(self.stopped_members().into_iter().map(|member| member.node));
        known.extend(info.waiting_for.iter().chain(&info.members).cloned());
        let name = NodeName::new(name);
        let mut meant = name.meant(name.as_str(), &known);
        if meant.iter().any(|node| preferred.contains(node)) {
            meant.retain(|node| preferred.contains(node));
        }
        match meant[..] {
            [] => Ok(name),
            [whole] => Ok(whole.clone()),
            [..] => Err(Failure::Ambiguous(name)),
        }
    }

    /// Accepts the loss of the data that only the vanished nodes had. This node, and the nodes that
    /// it reaches, then resume answering if they [refuse](crate::config::OnPossibleLoss::Refuse) or
    /// wait for disks. The actors that wait for [missing nodes](ViewInfo::missing_nodes) start from
    /// scratch. If the nodes have continued anyway, this ends their reports of the loss.
    ///
    /// # Errors
    /// [`Failure::NoLoss`]. With disks the members must agree, which fails with [`Failure::Waits`]
    /// without a majority.
    pub async fn accept_loss(&self) -> Result<(), Failure> {
        let accept = |reply_tx| ToMembers::AcceptLoss { reply_tx };
        let answer = self.shared.members.ask(accept);
        answer.await.unwrap_or(Err(Failure::NotMember))
    }

    /// Graceful shutdown: hands all data over, leaves the cluster, and stops. Waits until that is
    /// done, for the [stop time](crate::NodeBuilder::stop_time) at most. All callers get the same
    /// result. Dropping the future, on a timeout for instance, does not cancel the leave.
    ///
    /// If all members have [disks](crate::NodeBuilder::disk), the node first waits a second for the
    /// others. If they all leave within that time, this is a full shutdown and none hands over, as
    /// with [`stop_all`](Self::stop_all). If they stop one by one, only the store of the last node
    /// has its latest state.
    ///
    /// # Errors
    /// See [`Failure`]. The node has stopped regardless.
    #[doc(alias = "graceful shutdown")]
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
    #[doc(alias = "decommission")]
    pub async fn leave_for_good(&self) -> Result<(), Failure> {
        self.shutdown.leave_for_good();
        self.left().await
    }

    async fn left(&self) -> Result<(), Failure> {
        match self.shutdown.stopped().await {
            Stopped::Left(result) => result,
            _ => Err(Failure::NotHandedOver),
        }
    }

    /// Waits until the node has stopped, and returns the reason: it left, or it failed internally
    /// and must be started again. The returned future does not keep the node alive.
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
        self.after_last_answer(self.shutdown.stopped())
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
        self.after_last_answer(self.shutdown.departed())
    }

    /// Waits for `end`, and for the admin socket: a shell may be waiting for the answer to `leave`.
    fn after_last_answer<F: Future<Output = Stopped>>(
        &self,
        end: F,
    ) -> impl Future<Output = Stopped> + use<F> {
        let admin_socket = Arc::clone(&self.admin_socket);
        async move {
            let why = end.await;
            if let Some(admin_socket) = admin_socket.get() {
                admin_socket.drained().await;
            }
            why
        }
    }

    /// Whether the cluster's cookie has this secret.
    #[cfg(feature = "erlang")]
    pub(crate) fn has_secret(&self, secret: &[u8]) -> bool {
        self.shared.net().is_some_and(|net| net.has_secret(secret))
    }

    fn is_leaving(&self) -> bool {
        self.shared.lifecycle.is_leaving()
    }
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

/// Deserialized actors, and the keys of those that must store their migrated state first.
type LocalActors<S> = (Vec<LocalServer<S>>, Vec<Key>);

/// Deserializes the actors that the shards have listed.
fn read_local<G: GenServer>(local: Vec<ListedActor>) -> Result<LocalActors<G::State>, CallError> {
    let mut found = Vec::with_capacity(local.len());
    let mut unstored = Vec::new();
    for (key, data, version, keepers) in local {
        if data.is_empty() {
            continue;
        }
        let snapshot = Snapshot::decode(&data).map_err(CallError::Codec)?;
        // An actor has no state if it was deleted, or if none of its calls has succeeded.
        let Some(state) = snapshot.content.state() else {
            continue;
        };
        let Some(state) = state_for_client::<G>(state)? else {
            unstored.push(key);
            continue;
        };
        let keepers = keepers.into_iter().map(|id| id.name).collect();
        found.push(LocalServer {
            key: key.name().to_owned(),
            state,
            keepers,
            version,
        });
    }
    Ok((found, unstored))
}
