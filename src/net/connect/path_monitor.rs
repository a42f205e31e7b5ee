//! The path monitor: fails a link over to a [relay](super::relay) while the direct path is silent,
//! and back when that path works again.
//!
//! A peer that has been silent for a while is pinged, since not every link carries regular traffic.
//! If it stays silent, either the path is broken or the peer is hung, and the two look alike from
//! here. So we look for a relay only if we hear another peer, and that peer relays only if it hears
//! the silent one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::dial::agree;
use super::reach::reach;
use super::relay::find_relay;
use crate::log;
use crate::net::auth::handshake::ConnectionPurpose;
use crate::net::link::hub::Hub;
use crate::net::link::state::{Link, Stage};

/// The minimum lifetime of a relayed link, and the interval at which the direct path is retried.
/// This damps flapping: each switch loses the frames in flight.
const RELAY_MIN: Duration = match cfg!(test) {
    true => Duration::from_millis(500),
    false => Duration::from_secs(10),
};

/// The longest normal gap between checks, even when the node is idle. A longer one means that this
/// node stalled.
const CHECK_GAP_MAX: Duration = Duration::from_millis(250);

/// Monitors the paths of one node's links.
pub(crate) struct PathMonitor {
    hub: Arc<Hub>,
    /// The time of the last check.
    last: Instant,
    /// Whether the last check was late.
    is_late: bool,
}

impl PathMonitor {
    pub(crate) fn new(hub: &Arc<Hub>) -> Self {
        Self {
            hub: Arc::clone(hub),
            last: Instant::now(),
            is_late: false,
        }
    }

    /// Checks all links.
    pub(crate) fn check(&mut self) {
        let (hub, links) = (&self.hub, self.hub.links());
        let silence = hub.config.silence;
        // A late check pings too, so that the answers can arrive before the next check.
        for link in links.iter().filter(|link| link.silence() > silence / 2) {
            hub.ask_for_time(link);
        }
        let since = std::mem::replace(&mut self.last, Instant::now()).elapsed();
        let was_late = std::mem::replace(&mut self.is_late, since > CHECK_GAP_MAX.max(silence / 2));
        if self.is_late && !was_late {
            // This node itself has stalled, and has yet to read what arrived meanwhile.
            return;
        }
        let mut others = links.iter().filter(|link| hub.hears_directly(link));
        let hears_others = others.next().is_some();
        for link in links {
            let is_due = match link.is_relayed {
                true => link.age() > RELAY_MIN,
                false => hears_others && link.silence() > silence,
            };
            if link.stage() == Stage::Up && is_due && link.begins_search() {
                tokio::spawn(search(Arc::clone(hub), link));
            }
        }
    }
}

/// Looks for the other path to a peer, relayed or direct, and replaces the link if there is one.
async fn search(hub: Arc<Hub>, link: Arc<Link>) {
    let member = &link.peer.member;
    let path = async {
        match link.is_relayed {
            true => Some((
                reach(&hub, &member.addr).await.ok()?,
                ConnectionPurpose::Link,
            )),
            false => find_relay(&hub, &member.id.name, &member.addr).await,
        }
    };
    let found = timeout(hub.config.dial_timeout, async {
        let Some((socket, purpose)) = path.await else {
            return;
        };
        // After a stall of this node, the peer may only now have answered a ping.
        if hub.hears_directly(&link) {
            return;
        }
        let name = Some(member.id.name.as_str());
        let agreed = agree(&hub, name, &member.addr, socket, purpose, Some(link.id)).await;
        if let Err(error) = agreed {
            log::debug!(node = %hub.name, peer = %member.id, "the other path gives no link: {error}");
        }
    });
    // On timeout the link stays as it is, unless both sides have already agreed on the new one.
    let _ = found.await;
    sleep(if link.is_relayed {
        RELAY_MIN
    } else {
        hub.config.silence
    })
    .await;
    link.ends_search();
}
