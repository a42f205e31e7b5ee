//! The network layer: the transport between TCP and the protocol. It connects this node to its
//! peers over authenticated, encrypted links, and carries frames over them.
//!
//! ```text
//!   find_peer ──▶ connect::dial ───┐                         ┌── link::reader ──▶ NetEvent::Frame
//!                                  ├──▶ auth ──▶ link::task ─┤
//!   a peer ─────▶ connect::accept ─┘                         └── framing::outgoing ──▶ the peer
//! ```
//! A link multiplexes *lanes*: one for each shard, one for the membership, one for the clock
//! reports, and one for the tunnel of ractor_cluster. The thread that sends a frame also writes it
//! to the socket, and the task that reads a frame also handles it. So a replicated write wakes each
//! node once.
//!
//! Requests that are proxied from a shell to a remote node do not travel over a link. They use
//! [separate connections](connect::remote_shell).
//!
//! | file | job |
//! | --- | --- |
//! | `find_peer.rs` | dials all addresses of a node, and records why there is no link |
//! | `connect/` | opens connections, directly or through a relay |
//! | `auth/` | encrypts and authenticates them |
//! | `link/` | the established links, and their receive path |
//! | `framing/` | the frame format, and the send path |
//! | `arrival.rs` | backpressure on received frames |
//! | `config.rs`, `event.rs`, `counters.rs` | the settings of this layer, its events and its metrics |
//! | `partitions.rs` | simulated network partitions, for tests |

mod arrival;
pub(crate) mod auth;
mod config;
pub(crate) mod connect;
mod counters;
mod event;
mod find_peer;
mod framing;
mod link;
mod partitions;

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[cfg(feature = "ractor_cluster")]
use ractor::ActorCell;
use tokio::io::AsyncWrite;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use self::connect::dial::Dials;
use self::framing::frames::PAYLOAD_MAX;
use self::link::hub::Hub;
#[cfg(feature = "ractor_cluster")]
use self::link::ractor_tunnel::Tunnel;
use self::link::state::{Link, Stage};
use crate::error::StartError;
use crate::log::{self, unlinked};
use crate::protocol::types::{Member, NodeId, NodeName};
use crate::util::sync::lock;

pub(crate) use self::arrival::Arrival;
pub(crate) use self::config::NetConfig;
pub(crate) use self::connect::dial::DialError;
pub(crate) use self::connect::path_monitor::PathMonitor;
#[cfg(test)]
pub(crate) use self::connect::remote_shell::IDLE_TIMEOUT;
pub(crate) use self::connect::remote_shell::{AskError, QUESTION_MAX};
pub use self::counters::Counters;
pub(crate) use self::event::{EventSink, NetEvent};
pub(crate) use self::framing::frames::AckFlags;
pub(crate) use self::link::answerer::Answerer;
pub(crate) use self::partitions::Partitions;

/// How long graceful shutdown waits for the peers to read everything and close their links.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The network layer of one node. Clones are handles to the same instance.
#[derive(Clone)]
pub(crate) struct Net {
    hub: Arc<Hub>,
    addr: SocketAddr,
    dials: Arc<Dials>,
    /// The listener's task, and the task that sends our clock to the peers.
    tasks: Arc<std::sync::Mutex<Option<[JoinHandle<()>; 2]>>>,
}

impl fmt::Debug for Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Net")
            .field("addr", &self.addr)
            .finish_non_exhaustive()
    }
}

impl Net {
    /// Starts the listener. `me` receives the bound address, and returns this node's identity. The
    /// last lane carries control messages.
    ///
    /// # Errors
    /// [`StartError::Listen`] if the address is not free.
    pub(crate) async fn start(
        config: NetConfig,
        me: impl FnOnce(SocketAddr) -> Member,
        lanes: usize,
        events: EventSink,
    ) -> Result<Self, StartError> {
        debug_assert!(lanes > 0 && lanes < framing::frames::LANES_MAX);
        let listener = connect::accept::bind(&config).await?;
        let addr = listener.local_addr();
        let addr =
            addr.map_err(|e| StartError::Other(format!("the listener has no address: {e}")))?;
        let hub = Hub::new(config, addr, me(addr), lanes, events);
        #[cfg(feature = "ractor_cluster")]
        let hub = hub.with_tunnel(Tunnel::start().await);
        let hub = Arc::new(hub);
        let accept = tokio::spawn(connect::accept::run(Arc::clone(&hub), listener));
        let clocks = tokio::spawn(link::clock_reports::run(Arc::clone(&hub)));
        log::debug!(node = %hub.name, %addr, "listening");
        Ok(Self {
            hub,
            addr,
            dials: Arc::default(),
            tasks: Arc::new(std::sync::Mutex::new(Some([accept, clocks]))),
        })
    }

    /// The address on which we listen.
    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Links the tunnel's ractor actor to the node's root supervisor, which is then notified if it
    /// ends.
    #[cfg(feature = "ractor_cluster")]
    pub(crate) fn watch(&self, root: ActorCell) {
        if let Some(tunnel) = &self.hub.tunnel {
            tunnel.watch(root);
        }
    }

    /// Begins a new incarnation of this node: closes all links, and uses `me` in all later
    /// handshakes.
    ///
    /// From now on no frame of the old links is delivered; their `LinkDown` events follow.
    pub(crate) fn set_identity(&self, me: Member) {
        self.hub.set_identity(me);
    }

    /// Connects to the node at `addr`. Returns when the link is up and `LinkUp` has been delivered.
    ///
    /// `expect` is a full name, or only the text before its `@`. If the link is already up, this
    /// returns at once. Concurrent dials to the same target share one attempt.
    ///
    /// # Errors
    /// See [`DialError`].
    pub(crate) async fn dial(&self, expect: Option<&str>, addr: &str) -> Result<Member, DialError> {
        connect::dial::dial(&self.hub, &self.dials, expect, addr).await
    }

    /// Finds out which node answers at `addr`, without creating a link.
    ///
    /// # Errors
    /// See [`DialError`].
    pub(crate) async fn identify(&self, addr: &str) -> Result<Member, DialError> {
        connect::dial::identify(&self.hub, addr).await
    }

    /// The linked nodes, whether they are members or not.
    pub(crate) fn linked(&self) -> impl Iterator<Item = NodeName> + use<> {
        self.hub.linked().into_iter()
    }

    /// Returns the linked nodes that match `name`, which is a full or a short name.
    ///
    /// # Errors
    /// The reason why there is no link, if dials to such a node are failing.
    pub(crate) fn find(&self, name: &str) -> Result<Vec<NodeName>, String> {
        connect::remote_shell::find(&self.hub, name)
    }

    /// Sends a request to the [`Answerer`] of a linked node, and streams the response to `to`. If
    /// the connection breaks, `to` gets a truncated response.
    ///
    /// # Errors
    /// See [`AskError`]. Nothing has then been written to `to`.
    pub(crate) async fn ask<W: AsyncWrite + Unpin>(
        &self,
        name: &NodeName,
        question: &[u8],
        to: &mut W,
    ) -> Result<(), AskError> {
        connect::remote_shell::ask(&self.hub, name, question, to).await
    }

    /// Serves the requests that other nodes proxy to this one, as long as `answerer` is alive.
    pub(crate) fn answer_with(&self, answerer: &Arc<Answerer>) {
        self.hub.set_answerer(answerer);
    }

    /// Builds the death notice that this node's guardian sends to the members when this process has
    /// ended.
    pub(crate) fn death_notice(&self, me: &NodeId) -> Option<Vec<u8>> {
        auth::death_notice::write(&self.hub.config.cookie, me).ok()
    }

    /// Whether the cookie has this secret.
    #[cfg(feature = "erlang")]
    pub(crate) fn has_secret(&self, secret: &[u8]) -> bool {
        self.hub.config.cookie.has(secret)
    }

    /// Records that `addr` is an alias of the peer that advertises `named`, so dials to `addr` also
    /// try the address where that peer was seen.
    pub(crate) fn add_alias(&self, addr: &str, named: &str) {
        if let Some(seen) = self.hub.seen.at(named)
            && addr != named
        {
            self.hub.seen.record(addr, seen);
        }
    }

    /// The addresses at which the peer that advertises `addr` may be reachable.
    pub(crate) fn addresses(&self, addr: &str) -> impl Iterator<Item = String> + use<> {
        let seen = self.hub.seen.at(addr).map(|seen| seen.to_string());
        let seen = seen.filter(|seen| seen != addr);
        std::iter::once(addr.to_owned()).chain(seen)
    }

    /// Closes the link to that incarnation of a peer. Frames that still arrive on it are dropped,
    /// and `LinkDown` follows.
    pub(crate) fn hangup(&self, peer: &NodeId) {
        self.hub.hang_up(peer);
    }

    /// Sends a frame to a linked peer. A small frame may overtake a large one. Frames in flight are
    /// lost when the link ends.
    ///
    /// Returns false if the frame is not queued: there is no link, the frame is longer than
    /// [`PAYLOAD_MAX`], or the send queue is full (64 MiB). A full queue also ends the link; use
    /// [`has_capacity`](Self::has_capacity) for backpressure.
    pub(crate) fn send<'a>(
        &self,
        to: &NodeId,
        lane: usize,
        ack_flags: AckFlags,
        bytes: impl Into<Cow<'a, [u8]>>,
    ) -> bool {
        let bytes = bytes.into();
        if bytes.len() > PAYLOAD_MAX {
            log::error!(node = %self.hub.name, peer = %to, "a frame of {} bytes is not sent: the limit is {PAYLOAD_MAX}", bytes.len());
            return false;
        }
        self.hub.send(to, lane, ack_flags, bytes)
    }

    /// Backpressure: whether the send queue to that peer is short enough for more frames.
    pub(crate) fn has_capacity(&self, to: &NodeId, lane: usize) -> bool {
        self.hub.has_capacity(to, lane)
    }

    /// Lowers the backpressure thresholds of each link to this many bytes.
    pub(crate) fn set_link_bytes_max(&self, bytes: usize) {
        self.hub.link_bytes_max.store(bytes, Relaxed);
    }

    /// Creates the path monitor. The caller must run its check periodically.
    pub(crate) fn path_monitor(&self) -> PathMonitor {
        PathMonitor::new(&self.hub)
    }

    /// Whether any link is distant enough for several frames in flight.
    pub(crate) fn is_pipelined(&self) -> bool {
        self.hub.links().iter().any(|it| it.out.is_pipelined())
    }

    /// Whether a shard may now send an [ack-eliciting](AckFlags::asks) frame to that peer. If not,
    /// [`NetEvent::MayAsk`] reports when it may. `is_in_flight`: it has such a frame in flight.
    pub(crate) fn may_ask(&self, to: &NodeId, lane: usize, is_in_flight: bool) -> bool {
        self.hub.may_ask(to, lane, is_in_flight)
    }

    /// Records that a shard no longer waits for that peer's acknowledgement, so that the other
    /// shards need not wait for it either.
    pub(crate) fn time_out_frame(&self, to: &NodeId, lane: usize) {
        self.hub.time_out_frame(to, lane);
    }

    /// Records that a shard has nothing to send after that peer's acknowledgement, so that the
    /// frames of other shards need not wait for it.
    pub(crate) fn pass(&self, to: &NodeId, lane: usize) {
        self.hub.pass(to, lane);
    }

    /// Counts a frame that arrived whole but cannot be decoded. Returns the new count.
    pub(crate) fn count_malformed(&self) -> u64 {
        counters::count(&self.hub.tally.malformed);
        self.counters().malformed
    }

    /// Counts a message that can be decoded, but that no correct node sends. Returns the new count.
    pub(crate) fn count_implausible(&self) -> u64 {
        counters::count(&self.hub.tally.implausible);
        self.counters().implausible
    }

    /// Reads all counters.
    pub(crate) fn counters(&self) -> Counters {
        self.hub.tally.read()
    }

    /// Shuts down gracefully: stops listening, flushes the queued frames, and ends all links.
    ///
    /// Each peer reads everything that was written, and then EOF. By then our port refuses
    /// connections.
    pub(crate) async fn stop(&self) {
        self.end(|link| link.out.finish()).await;
    }

    /// Simulates a killed process: ends all links at once, and drops the queued frames.
    pub(crate) async fn crash(&self) {
        self.end(Link::close).await;
    }

    async fn end(&self, end: impl Fn(&Link)) {
        let tasks = lock(&self.tasks).take();
        let Some([listener, clocks]) = tasks else {
            return;
        };
        self.hub.set_stopped();
        clocks.abort();
        listener.abort();
        // The listener closes when its task has ended. We aborted the task, so its result does not
        // matter.
        let _ = listener.await;

        let links = self.hub.links();
        links.iter().for_each(|link| end(link));
        let deadline = Instant::now() + STOP_TIMEOUT;
        for link in &links {
            // After the deadline we close the link in any case.
            let _ = timeout_at(deadline, link.reaches(Stage::Lost)).await;
            link.close();
        }
        for link in &links {
            link.reaches(Stage::Gone).await;
        }
        #[cfg(feature = "ractor_cluster")]
        if let Some(tunnel) = &self.hub.tunnel {
            tunnel.leave().await;
        }
        unlinked::forget(self.hub.name.as_str());
    }
}

/// Lets a test wait until `reached` returns true.
#[cfg(test)]
pub(crate) async fn until(what: &str, mut reached: impl FnMut() -> bool) {
    let look = async {
        while !reached() {
            tokio::task::yield_now().await;
        }
    };
    let limit = std::time::Duration::from_secs(30);
    assert!(tokio::time::timeout(limit, look).await.is_ok(), "{what}");
}

#[cfg(test)]
mod tests;
