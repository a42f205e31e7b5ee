//! The shared state of the network layer, chiefly the connection table: the links by peer name.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};

use tokio::sync::watch;

use super::answerer::Answerer;
use super::arbiter::{Choice, Existing, KnownIncarnations};
use super::clock_skew::{Clocks, Times};
use super::peer_addresses::SeenAddresses;
#[cfg(feature = "ractor_cluster")]
use super::ractor_tunnel::Tunnel;
use super::state::{Link, Stage};
use crate::log;
use crate::log::repeats::Repeats;
use crate::log::throttle::Throttle;
use crate::net::auth::handshake::NodeIdentity;
use crate::net::auth::refusal::HandshakeRefusal;
use crate::net::config::NetConfig;
use crate::net::counters::{Tally, count};
use crate::net::event::{EventSink, NetEvent};
use crate::net::framing::coalesce::Lanes;
use crate::net::framing::frames::AckFlags;
use crate::net::framing::outgoing::EnqueueError;
use crate::protocol::types::{Member, NodeId, NodeName};
use crate::util::clock;

/// The backpressure thresholds of a link, unless memory is short. With more queued bytes, senders
/// wait if they can. With more unhandled bytes, we stop reading, and the peer has to wait.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024;
const UNHANDLED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The data that all tasks of the network layer share.
pub(crate) struct Hub {
    /// The configuration.
    pub(crate) config: NetConfig,
    /// The address on which this node listens.
    addr: SocketAddr,
    /// The name of this node, in all its incarnations.
    pub(crate) name: NodeName,
    /// A random id of this process, the same in all its incarnations.
    pub(crate) boot: u64,
    /// The counters.
    pub(crate) tally: Tally,
    /// How many lanes the layers above us have. The last of them carries control messages.
    lanes: usize,
    /// The tunnel for ractor_cluster, if this node has it.
    #[cfg(feature = "ractor_cluster")]
    pub(crate) tunnel: Option<Tunnel>,
    /// Deduplicates the log lines about refused links and wrong addresses.
    pub(crate) refusals: Repeats,
    /// Rate limits the log lines about floods of connections.
    pub(crate) flood_log: Throttle,
    /// The callback for events.
    pub(crate) events: EventSink,
    /// The clock skews of the peers that have been logged.
    clocks: Clocks,
    /// The addresses at which peers were seen.
    pub(crate) seen: SeenAddresses,
    /// The handler for proxied admin requests. Whoever has set it keeps it alive.
    answerer: OnceLock<Weak<Answerer>>,
    /// How many bytes the node's memory budget allows each link in each direction.
    pub(crate) link_bytes_max: AtomicUsize,
    table: RwLock<LinkTable>,
    /// Counts the changes of the table, and wakes tasks that wait for one.
    changes: watch::Sender<u64>,
}

struct LinkTable {
    me: Member,
    /// Counts our incarnations. A handshake is void if it began in an earlier one.
    identity_changes: u64,
    stopped: bool,
    /// The current link for each peer name.
    by_name: BTreeMap<NodeName, Arc<Link>>,
    /// All links that are not gone, by their serial numbers.
    all: HashMap<u64, Arc<Link>>,
    /// The serial number of the latest link.
    serial: u64,
    known: KnownIncarnations,
}

/// A handshake in progress.
pub(crate) struct Attempt {
    /// The identity that we present.
    pub(crate) us: NodeIdentity,
    /// The count of our incarnations when the handshake began.
    identity_changes: u64,
    /// The serial number of the latest link when the handshake began.
    serial: u64,
    /// Whether the connection runs through a relay.
    pub(crate) is_relayed: bool,
    /// The id of the link that this one is to replace.
    pub(crate) replaces: Option<u64>,
}

/// The result of registering a link.
pub(crate) enum Registered {
    /// The new link is now the current one for its peer name.
    Taken(Arc<Link>),
    /// The existing link stays.
    Kept,
    /// Our identity changed, or we are stopping.
    Void,
}

impl Hub {
    /// Creates a hub without links.
    pub(crate) fn new(
        config: NetConfig,
        addr: SocketAddr,
        me: Member,
        lanes: usize,
        events: EventSink,
    ) -> Self {
        let table = LinkTable {
            me: me.clone(),
            identity_changes: 0,
            stopped: false,
            by_name: BTreeMap::new(),
            all: HashMap::new(),
            serial: 0,
            known: KnownIncarnations::default(),
        };
        Self {
            config,
            addr,
            name: me.id.name.clone(),
            boot: rand::random(),
            #[cfg(feature = "ractor_cluster")]
            tunnel: None,
            tally: Tally::default(),
            lanes,
            refusals: Repeats::default(),
            flood_log: Throttle::default(),
            events,
            clocks: Clocks::default(),
            seen: SeenAddresses::default(),
            answerer: OnceLock::new(),
            link_bytes_max: AtomicUsize::new(usize::MAX),
            table: RwLock::new(table),
            changes: watch::Sender::new(0),
        }
    }

    /// Sets the tunnel for ractor_cluster, if this node has it.
    #[cfg(feature = "ractor_cluster")]
    pub(crate) fn with_tunnel(self, tunnel: Option<Tunnel>) -> Self {
        Self { tunnel, ..self }
    }

    /// Sets the handler for proxied admin requests.
    pub(crate) fn set_answerer(&self, answerer: &Arc<Answerer>) {
        let _ = self.answerer.set(Arc::downgrade(answerer));
    }

    /// Returns the handler for proxied admin requests, if it is set and alive.
    pub(crate) fn answerer(&self) -> Option<Arc<Answerer>> {
        self.answerer.get()?.upgrade()
    }

    /// Our identity in this incarnation.
    pub(crate) fn me(&self) -> Member {
        self.read().me.clone()
    }

    /// Waits while a test has partitioned this node from the one at that address.
    pub(crate) async fn reaches(&self, peer: SocketAddr) {
        if let Some(partitions) = &self.config.partitions {
            partitions.healed(self.addr, peer).await;
        }
    }

    /// Waits until a test partitions this node from any of these peers.
    pub(crate) async fn partitioned_from(&self, peers: &[Arc<str>]) {
        match &self.config.partitions {
            Some(partitions) => {
                let peers = peers.iter().filter_map(|addr| addr.parse().ok());
                partitions
                    .partitioned(self.addr, &Vec::from_iter(peers))
                    .await;
            }
            None => std::future::pending().await,
        }
    }

    /// Waits until this node stops.
    pub(crate) async fn stops(&self) {
        let mut changes = self.changes();
        while !self.read().stopped && changes.changed().await.is_ok() {}
    }

    /// Whether the link is up and direct, and its peer was heard from recently.
    pub(crate) fn hears_directly(&self, link: &Link) -> bool {
        let is_heard = link.silence() < self.config.silence;
        is_heard && !link.is_relayed && link.stage() == Stage::Up
    }

    /// How many lanes a link has: those of the layers above us, then one for the clocks and one for
    /// the stream.
    pub(crate) fn lanes(&self) -> usize {
        self.lanes + 2
    }

    /// The lane of the [stream](crate::net::framing::stream).
    pub(super) fn stream_lane(&self) -> usize {
        self.lanes + 1
    }

    /// Begins a handshake. The result has the identity to present, and a snapshot of the table's
    /// counters.
    pub(crate) fn begin(&self) -> Attempt {
        let table = self.read();
        let us = NodeIdentity {
            member: table.me.clone(),
            boot: self.boot,
            tag: rand::random(),
        };
        Attempt {
            us,
            identity_changes: table.identity_changes,
            serial: table.serial,
            is_relayed: false,
            replaces: None,
        }
    }

    /// Checks a peer's identity, and remembers its incarnation.
    ///
    /// # Errors
    /// [`HandshakeRefusal::NameInUse`] while a node of that name is linked from another address,
    /// since that node may well be alive. [`HandshakeRefusal::Stale`] if the incarnation is stale.
    pub(crate) fn admit(&self, identity: &NodeIdentity) -> Result<(), HandshakeRefusal> {
        let mut table = self.write();
        let elsewhere = |link: &Arc<Link>| {
            link.stage() == Stage::Up && link.peer.member.addr != identity.member.addr
        };
        if table
            .by_name
            .get(&identity.member.id.name)
            .is_some_and(elsewhere)
        {
            return Err(HandshakeRefusal::NameInUse);
        }
        table.known.admit(identity).map_err(HandshakeRefusal::Stale)
    }

    /// Returns the link to that incarnation, if there is one that is not ending.
    pub(crate) fn existing(&self, peer: &NodeId) -> Option<Existing> {
        current(&self.read(), peer).map(|link| link.existing(u64::MAX))
    }

    /// Returns a matching node whose link is up.
    pub(crate) fn up(&self, matches: impl Fn(&Member) -> bool) -> Option<Member> {
        let table = self.read();
        let up = |link: &&Arc<Link>| link.stage() == Stage::Up && matches(&link.peer.member);
        table
            .by_name
            .values()
            .find(up)
            .map(|link| link.peer.member.clone())
    }

    /// Makes a new link the current one for its peer name, if `decide` agrees and our incarnation
    /// has not changed since the attempt began. Closes the link that it replaces.
    pub(crate) fn register(
        &self,
        attempt: &Attempt,
        peer: &NodeIdentity,
        outbound: bool,
        decide: impl FnOnce(&NodeName, Option<Existing>) -> Choice,
    ) -> Registered {
        let mut table = self.write();
        if table.stopped || table.identity_changes != attempt.identity_changes {
            return Registered::Void;
        }
        let existing = current(&table, &peer.member.id).map(|link| link.existing(attempt.serial));
        let existing = existing.filter(|link| attempt.replaces != Some(link.id));
        if decide(&table.me.id.name, existing) == Choice::Keep {
            return Registered::Kept;
        }
        table.serial += 1;
        let link = Arc::new(Link::new(
            table.serial,
            peer.clone(),
            outbound,
            attempt.us.tag,
            attempt.is_relayed,
        ));
        let old = table
            .by_name
            .insert(peer.member.id.name.clone(), Arc::clone(&link));
        table.all.insert(link.serial, Arc::clone(&link));
        drop(table);
        if let Some(old) = old {
            old.close();
        }
        Registered::Taken(link)
    }

    /// Waits until all earlier links to that name are gone. Otherwise their `LinkDown` would come
    /// after the `LinkUp` of this one.
    pub(crate) async fn await_earlier_links(&self, link: &Link) {
        let name = &link.peer_id().name;
        let is_former =
            |other: &Arc<Link>| other.peer_id().name == *name && other.serial < link.serial;
        for former in self.links().into_iter().filter(is_former) {
            former.close();
            former.reaches(Stage::Gone).await;
        }
    }

    /// All links that are not gone.
    pub(crate) fn links(&self) -> Vec<Arc<Link>> {
        self.read().all.values().cloned().collect()
    }

    /// The nodes that this one has a link to, whether they are members or not.
    pub(crate) fn linked(&self) -> BTreeSet<NodeName> {
        let links = self.links().into_iter();
        let links = links.filter(|link| link.stage() <= Stage::Up);
        links.map(|link| link.peer_id().name.clone()).collect()
    }

    /// Subscribes to changes of the links.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Ends a link. Frames that still arrive are dropped, and `LinkDown` follows.
    pub(crate) fn hang_up(&self, peer: &NodeId) {
        if let Some(link) = self.current(peer) {
            link.close();
        }
    }

    /// Delivers a frame that arrived on that link. Returns whether it is for a shard, which then
    /// needs a `Due` event.
    pub(super) fn deliver(&self, link: &Link, lane: usize, bytes: Vec<u8>) -> bool {
        if lane == self.lanes {
            self.compare_clocks(link, &bytes);
            return false;
        }
        (self.events)(link.frame(lane, bytes));
        lane < self.control_lane()
    }

    /// Sends a frame to a linked peer. Returns false if the frame is not queued. If the queue is
    /// full, the link ends, since the peer does not read.
    pub(crate) fn send(
        &self,
        to: &NodeId,
        lane: usize,
        ack_flags: AckFlags,
        bytes: Cow<'_, [u8]>,
    ) -> bool {
        let Some(link) = self.current(to) else {
            return false;
        };
        match link.out.send(lane, ack_flags, bytes) {
            Ok(()) => true,
            Err(EnqueueError::Full) => {
                count(&self.tally.congested);
                log::warn!(node = %self.name, peer = %to, "the peer does not read, and its send queue is full: the link ends");
                link.close();
                false
            }
            Err(EnqueueError::Closed) => false,
        }
    }

    /// Sends our wall clock to all peers.
    pub(super) fn broadcast_time(&self) {
        for link in self.links() {
            self.send_times(&link, Times::ours(clock::now_ms()));
        }
    }

    /// Requests a peer's time. This serves as a ping, since the peer has to reply.
    pub(crate) fn ask_for_time(&self, link: &Link) {
        self.send_times(link, Vec::new());
    }

    fn compare_clocks(&self, link: &Link, bytes: &[u8]) {
        if bytes.is_empty() {
            return self.send_times(link, Times::ours(clock::now_ms()));
        }
        let Some(times) = Times::read(bytes) else {
            return count(&self.tally.malformed);
        };
        let peer = &link.peer_id().name;
        if let Some(answer) = self.clocks.hear(&self.name, peer, times, clock::now_ms()) {
            self.send_times(link, answer);
        }
    }

    fn send_times(&self, link: &Link, times: Vec<u8>) {
        // If this does not reach the peer, the next message will.
        let _ = link.out.send(self.lanes, AckFlags::default(), times);
    }

    /// Reports which shards have new frames (`arrived`), and which shards may now send an
    /// ack-eliciting frame (`may_ask`).
    pub(crate) fn due(&self, arrived: Lanes, may_ask: Lanes, here: bool) {
        for lane in (0..self.control_lane()).filter(|lane| may_ask & 1 << lane != 0) {
            (self.events)(NetEvent::MayAsk { lane });
        }
        let lanes = arrived | may_ask;
        if lanes != 0 {
            (self.events)(NetEvent::Due { lanes, here });
        }
    }

    /// The lane that carries control messages. The lanes before it belong to the shards.
    fn control_lane(&self) -> usize {
        self.lanes - 1
    }

    /// Records that a shard no longer waits for a peer's acknowledgement.
    pub(crate) fn time_out_frame(&self, to: &NodeId, lane: usize) {
        if let Some(link) = self.current(to) {
            self.due(0, link.out.time_out(lane), false);
        }
    }

    /// Whether a shard may send an ack-eliciting frame to a peer now. If not, [`NetEvent::MayAsk`]
    /// reports when it may.
    pub(crate) fn may_ask(&self, to: &NodeId, lane: usize, is_in_flight: bool) -> bool {
        let Some(link) = self.current(to) else {
            return !is_in_flight;
        };
        let (may_ask, others) = link.out.may_ask(lane, is_in_flight);
        self.due(0, others, false);
        may_ask
    }

    /// Records that a shard has nothing to send after a peer's acknowledgement.
    pub(crate) fn pass(&self, to: &NodeId, lane: usize) {
        if let Some(link) = self.current(to) {
            link.out.pass(lane);
        }
    }

    /// Backpressure: whether the send queue to a peer is short enough for more frames. True if the
    /// peer is not linked.
    pub(crate) fn has_capacity(&self, to: &NodeId, lane: usize) -> bool {
        let bytes_max = QUEUED_BYTES_MAX.min(self.link_bytes_max.load(Relaxed));
        self.current(to)
            .is_none_or(|link| link.out.has_capacity(lane, bytes_max))
    }

    /// Backpressure: whether so many bytes of a link are unhandled that we should stop reading.
    pub(super) fn is_flooded(&self, link: &Link) -> bool {
        link.unhandled_bytes() > UNHANDLED_BYTES_MAX.min(self.link_bytes_max.load(Relaxed))
    }

    /// Begins a new incarnation of this node. From now on, the links of the old one deliver nothing
    /// but `LinkDown`.
    pub(crate) fn set_identity(&self, me: Member) {
        let mut table = self.write();
        table.me = me;
        table.identity_changes += 1;
        table.by_name.clear();
        drop(table);
        for link in self.links() {
            link.close();
        }
        self.changed();
    }

    /// Refuses all further links.
    pub(crate) fn set_stopped(&self) {
        self.write().stopped = true;
        self.changed();
    }

    /// Forgets a link that has ended.
    pub(crate) fn remove(&self, link: &Arc<Link>) {
        let mut table = self.write();
        table.all.remove(&link.serial);
        let name = &link.peer_id().name;
        if table
            .by_name
            .get(name)
            .is_some_and(|now| Arc::ptr_eq(now, link))
        {
            table.by_name.remove(name);
        }
        drop(table);
        link.advance(Stage::Gone);
        self.changed();
    }

    /// Returns the link to that incarnation. The table is not locked while the caller uses it.
    fn current(&self, peer: &NodeId) -> Option<Arc<Link>> {
        current(&self.read(), peer).cloned()
    }

    /// Wakes the tasks that wait for a change.
    pub(crate) fn changed(&self) {
        self.changes.send_modify(|n| *n = n.wrapping_add(1));
    }

    fn read(&self) -> RwLockReadGuard<'_, LinkTable> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, LinkTable> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the link to that incarnation, if there is one that is not ending.
fn current<'a>(table: &'a LinkTable, peer: &NodeId) -> Option<&'a Arc<Link>> {
    table
        .by_name
        .get(&peer.name)
        .filter(|link| link.peer_id() == peer && !link.is_ending())
}
