//! The lifetime of a link, from the end of its handshake until it is down. Delivers `LinkUp` and
//! `LinkDown`.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use super::hub::Hub;
use super::probe::is_refused;
use super::reader::LinkReader;
use super::state::{Link, Stage};
use crate::log::{self, unlinked};
use crate::net::auth::halves::{self, ReadHalf};
use crate::net::auth::noise::Channel;
use crate::net::counters::count;
use crate::net::event::NetEvent;

/// The timeout for probing whether a lost peer's port is closed.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// A registered link whose handshake is not finished. Dropping it unregisters the link.
pub(crate) struct PendingLink {
    hub: Arc<Hub>,
    /// The link.
    pub(crate) link: Arc<Link>,
    is_open: bool,
}

impl PendingLink {
    /// Wraps a link that was just registered.
    pub(crate) fn new(hub: &Arc<Hub>, link: Arc<Link>) -> Self {
        let (hub, is_open) = (Arc::clone(hub), false);
        Self { hub, link, is_open }
    }

    /// Opens the link, and delivers `LinkUp`. Returns false if another link has replaced it.
    pub(crate) fn open(mut self, channel: Channel<TcpStream>) -> bool {
        let (hub, link) = (Arc::clone(&self.hub), Arc::clone(&self.link));
        if link.stage() != Stage::Joining {
            return false;
        }
        self.is_open = true;
        let (read, write) = halves::split(channel);
        // The receiver of `LinkUp` may send at once.
        link.out.open(write);
        #[cfg(feature = "ractor_cluster")]
        if let Some(tunnel) = &hub.tunnel {
            let node = format!("{}.{:016x}", hub.name, hub.boot);
            tunnel.attach(node, Arc::clone(&link), hub.stream_lane());
        }
        (hub.events)(NetEvent::LinkUp(link.peer.member.clone()));
        link.advance(Stage::Up);
        count(&hub.tally.links_up);
        unlinked::clear(hub.name.as_str(), link.peer_id().name.as_str());
        log::info!(node = %hub.name, peer = %link.peer_id(), addr = %link.peer.member.addr, "link up");
        hub.changed();
        tokio::spawn(run(hub, link, read));
        true
    }
}

impl Drop for PendingLink {
    fn drop(&mut self) {
        if !self.is_open {
            self.link.close();
            self.hub.remove(&self.link);
        }
    }
}

/// Reads the link and paces its shards until it ends. Then delivers `LinkDown`.
async fn run(hub: Arc<Hub>, link: Arc<Link>, socket: ReadHalf) {
    let reader = LinkReader::new(Arc::clone(&hub), Arc::clone(&link), socket);
    // The reader has its own task, so that this one delivers `LinkDown` whatever happens to the
    // reader.
    let mut reading = tokio::spawn(reader.run());
    let pace = async {
        loop {
            hub.due(0, link.out.paced().await, false);
        }
    };
    tokio::select! {
        _ = &mut reading => {}
        () = pace => {}
        () = link.reaches(Stage::Closing) => {
            reading.abort();
            // It has been aborted, so its result does not matter.
            let _ = reading.await;
        }
    }
    link.advance(Stage::Lost);
    link.out.close();
    hub.changed();
    let refused = tokio::select! {
        biased;
        // We have closed the link, or a new link to that peer replaces it.
        () = link.reaches(Stage::Closing) => false,
        refused = timeout(PROBE_TIMEOUT, has_gone(&hub, &link.peer.member.addr)) => refused.unwrap_or(false),
    };
    let peer = link.peer_id().clone();
    count(&hub.tally.links_down);
    log::info!(node = %hub.name, %peer, refused, "link down");
    (hub.events)(NetEvent::LinkDown { peer, refused });
    hub.remove(&link);
}

/// Whether the peer's port refuses connections.
async fn has_gone(hub: &Hub, addr: &str) -> bool {
    let seen = hub.seen.at(addr).map(|seen| seen.to_string());
    let addr = seen.as_deref().unwrap_or(addr);
    if let Ok(addr) = addr.parse() {
        hub.reaches(addr).await;
    }
    is_refused(addr).await
}
