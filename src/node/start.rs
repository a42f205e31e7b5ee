//! The startup of a node, as a cluster member or solo: claims its name, opens its store and its
//! network, and spawns the ractor actors of the runtime.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, SpawnErr};

use super::Node;
use super::platform::Platform;
use super::shutdown::ShutdownHandle;
use super::store::OpenMode;
use crate::config::Config;
use crate::error::StartError;
use crate::guardian::Guardian;
use crate::host::boot;
use crate::host::names::PeerSpec;
use crate::host::registry::{NameClaim, Registry};
use crate::log::{info, warn};
use crate::net::auth::cookie::Cookie;
use crate::net::auth::incarnation;
use crate::net::{Net, NetConfig, Partitions};
use crate::protocol::defect::Planted;
use crate::protocol::durability::StoreInfo;
use crate::protocol::membership::{Members, MembershipRecord, Status};
use crate::protocol::site::Site;
use crate::protocol::types::{
    ActorKind, ClusterId, Hosts, Member, Millis, NodeId, NodeName, Schemas, is_page,
    set_table_secret,
};
use crate::protocol::view::View;
use crate::runtime::actor::hosted::HostedType;
use crate::runtime::client::NodeTransport;
use crate::runtime::disk_writer::DiskWriter;
use crate::runtime::membership::MembersActor;
use crate::runtime::membership::address_book::AddressBook;
use crate::runtime::membership::solo::{self, SoloActor};
use crate::runtime::network::CONTROL_LANE;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::sends::courier;
use crate::runtime::shard::net_events::NetEventRouter;
use crate::runtime::shard::runner::{self, Runner, ShardActor};
use crate::runtime::shared::Shared;
use crate::runtime::ticker;
use crate::storage::Store;
use crate::util::blocking::run_blocking;
use crate::util::clock;

impl Node {
    pub(super) async fn start(
        mut config: Config,
        platform: Platform,
        begins_anew: bool,
        types: HashMap<ActorKind, Arc<dyn HostedType>>,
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
        let (disk, budget) = (platform.disk, platform.budget.bytes);
        let purpose = if begins_anew {
            OpenMode::Fresh
        } else {
            OpenMode::Member
        };
        let files = move || {
            let registry = Registry::open(data.as_deref())?;
            let claim = registry.claim(&named)?;
            let cookie = Cookie::load(cookie_file.as_deref())?;
            let opened = disk.open(registry.dir(), &named, purpose, budget)?;
            Ok((registry, claim, cookie, opened))
        };
        let (registry, claim, cookie, opened) = run_blocking(files).await?;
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
        let address_book = AddressBook::new(name.clone(), config.listen, registry.clone(), list);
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
        let (hosts, off_disk, schemas) = (hosts_of(&types)?, off_disk(&types), schemas_of(&types));
        let (shared, runners) =
            create_runtime(id.clone(), cluster, (config, &platform), types, planted);
        let router = NetEventRouter {
            runners: runners.clone(),
            members: Arc::clone(&shared.members.inbox),
        };
        let site = Some(Site::of(&boot::machine(), &platform.zone));
        let member = |addr: SocketAddr| Member {
            site,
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
        shared.network.attach(net);
        let claim = Arc::new(claim);
        let recorded = claim.record(addr, id.incarnation, &former, claim.lost());
        let listening = Some((registry, Arc::clone(&claim)));
        let node = Self::new(shared, &platform, addr, listening);
        let begun = async {
            recorded?;
            let me = Member {
                hosts,
                off_disk,
                schemas,
                call_timeout_ms: clock::timeout_ms(node.shared.config.call_timeout),
                is_write_behind: platform.is_write_behind,
                stopped_gracefully: previous_incarnation.filter(|_| !claim.ended_uncleanly()),
                ..member(addr)
            };
            let config = &node.shared.config;
            let mut machine =
                Members::new(me, cluster, config.timings, config.backups, rand::random())
                    .with_on_possible_loss(config.on_possible_loss)
                    .with_begin(platform.begin_with)
                    .with_memory(&memory);
            if let Some(opened) = opened {
                machine = machine.with_store(node.start_writer(opened, &runners)?);
            }
            if let Some(timeout) = platform.store_timeout {
                machine = machine.with_store_timeout(Millis(crate::util::clock::ms_of(timeout)));
            }
            if let Some(limit) = platform.give_up_after {
                machine = machine.with_abandon_after(Millis(crate::util::clock::ms_of(limit)));
            }
            Box::pin(node.begin(machine, runners, address_book, claim, platform.begin_with)).await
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
    pub(super) async fn start_solo(
        mut config: Config,
        platform: Platform,
        types: HashMap<ActorKind, Arc<dyn HostedType>>,
        planted: Planted,
    ) -> Result<Self, StartError> {
        let (disk, budget) = (platform.disk, platform.budget.bytes);
        let id = NodeId {
            name: name_of(&config)?,
            incarnation: incarnation::now(),
        };
        config.backups = 0;
        config.crash_files &= disk.is_on();
        let (name, data) = (id.name.clone(), config.data.clone());
        let open = move || {
            let dir = Registry::open(data.as_deref())?.dir().to_path_buf();
            Ok((disk.open(&dir, &name, OpenMode::Solo, budget)?, Some(dir)))
        };
        let opened;
        (opened, config.data) = match disk.is_on() {
            true => run_blocking(open).await?,
            false => (None, config.data),
        };
        let store_info = opened.as_ref().map(|(_, store_info)| store_info);
        let known = store_info.and_then(|store_info| store_info.manifest().view_id());
        let cluster = known.map_or(ClusterId(rand::random()), |view_id| view_id.cluster);
        let addr = SocketAddr::from(([0, 0, 0, 0], 0));
        let mut me = Member {
            hosts: hosts_of(&types)?,
            store: store_info.map(|store_info| store_info.id),
            off_disk: off_disk(&types),
            schemas: schemas_of(&types),
            call_timeout_ms: clock::timeout_ms(config.call_timeout),
            is_write_behind: platform.is_write_behind,
            ..Member::new(id.clone(), addr.to_string())
        };
        me.cluster_config.backups = 0;
        let (shared, runners) = create_runtime(id, cluster, (config, &platform), types, planted);
        let view = View::alone(cluster, me);
        let node = Self::new(shared, &platform, addr, None);
        let store_info = opened
            .map(|opened| node.start_writer(opened, &runners))
            .transpose()?;
        node.start_shards(&view, runners).await?;
        let shared = Arc::clone(&node.shared);
        let Some(store_info) = store_info else {
            // There is no membership, so close its inbox: no caller must wait for an answer from
            // it.
            shared.members.inbox.close();
            solo::serve(&shared, &view);
            return Ok(node);
        };
        let actor = SoloActor { shared };
        let actor =
            Actor::spawn_linked(None, actor, (view, store_info), node.shutdown.root.clone());
        let (actor, _) = actor.await.map_err(failed)?;
        node.shared.members.inbox.bind(actor);
        tokio::select! {
            _ = node.wait_for(|view| view.status == Status::Serving) => {}
            stopped = node.stopped() => return Err(StartError::Other(stopped.to_string())),
        }
        Ok(node)
    }

    /// Creates the first handle, and starts the shutdown task. A node that listens has a registry,
    /// and a claim to its name there.
    fn new(
        shared: Arc<Shared>,
        platform: &Platform,
        addr: SocketAddr,
        listening: Option<(Registry, Arc<NameClaim>)>,
    ) -> Self {
        let ((registry, claim), socket) = (listening.unzip(), Arc::default());
        let shutdown = ShutdownHandle::begin(shared.clone(), claim, platform, Arc::clone(&socket));
        Self {
            shutdown: Arc::new(shutdown),
            admin_socket: socket,
            operations: Arc::default(),
            transport: Arc::new(NodeTransport::Client(Arc::clone(&shared))),
            shared,
            addr,
            registry,
        }
    }

    /// Starts the disk writer thread, before the shards. Returns the store's description.
    fn start_writer(
        &self,
        (store, store_info): (Store, StoreInfo),
        runners: &[Arc<Runner>],
    ) -> Result<StoreInfo, StartError> {
        let shared = &self.shared;
        let dir = store.store_dir().dir().display();
        info!(target: TARGET, node = %shared.name, "this node uses the store {dir}");
        let writer = DiskWriter::start(
            shared.name.clone(),
            (store, store_info.manifest().clone()),
            (shared.shards.clone(), runner::for_writer(runners)),
            Arc::clone(&shared.members.inbox),
        );
        let no_thread = |error| StartError::Other(format!("no thread for the disk: {error}"));
        shared.disk.set_writer(writer.map_err(no_thread)?);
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
        self.shared.members.install_conditions(view, &[]);
        tokio::spawn(courier::run(Arc::clone(&self.shared)));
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
        begin_with: usize,
    ) -> Result<(), StartError> {
        let shared = &self.shared;
        let config = &shared.config;
        if let Some(command) = &config.guardian {
            match Guardian::start(command) {
                Ok(guardian) => shared.network.guard(guardian),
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
            begin_with,
        };
        let arguments = (machine, address_book);
        let members = Actor::spawn_linked(None, members, arguments, self.shutdown.root.clone());
        let (actor, _) = members.await.map_err(failed)?;
        shared.members.inbox.bind(actor);
        Ok(())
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

fn hosts_of(types: &HashMap<ActorKind, Arc<dyn HostedType>>) -> Result<Hosts, StartError> {
    let mut names: Vec<&str> = types.values().map(|hosted| hosted.name()).collect();
    names.sort_unstable();
    Hosts::of(&names).map_err(|reason| StartError::Other(reason.to_owned()))
}

fn schemas_of(types: &HashMap<ActorKind, Arc<dyn HostedType>>) -> Schemas {
    Schemas::of(types.values().map(|it| it.schema()).collect())
}

/// The actor types that are not persisted, sorted.
fn off_disk(types: &HashMap<ActorKind, Arc<dyn HostedType>>) -> Vec<ActorKind> {
    let off = types.iter().filter(|(_, hosted)| !hosted.is_on_disk());
    let off: BTreeSet<ActorKind> = off.map(|(kind, _)| *kind).collect();
    // A change of this list rewrites each store. So it has the pages only if some actor needs them.
    let is_needed = off.iter().any(|kind| !is_page(*kind));
    off.into_iter().filter(|_| is_needed).collect()
}

/// Creates a node's shared state, and the runners of its shards.
fn create_runtime(
    id: NodeId,
    cluster: ClusterId,
    (mut config, platform): (Config, &Platform),
    types: HashMap<ActorKind, Arc<dyn HostedType>>,
    planted: Planted,
) -> (Arc<Shared>, Vec<Arc<Runner>>) {
    platform.limit_waiting(&mut config);
    set_table_secret(rand::random());
    let shared = Arc::new_cyclic(|itself| {
        let transport = Arc::new(NodeTransport::Internal(itself.clone()));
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
