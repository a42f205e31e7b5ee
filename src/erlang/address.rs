//! Binds the Erlang listener to the address at which Erlang looks for this node: that of the host
//! in its name. On Debian, the machine's own name is 127.0.1.1, not 127.0.0.1.
//!
//! DNS may lack a new container's name, or still have the address of its predecessor. The node's
//! start cannot wait for that, since a platform may publish a name only once the node is ready. So
//! the listener begins on loopback, and moves when the host has an address that can be bound.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::host::dns;
use crate::host::names::short_host;
use crate::log::repeats::Repeats;
use crate::log::warn;
use crate::protocol::types::NodeName;

/// How long the node's start waits for the first lookup.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The initial backoff between two lookups, and its cap. The backoff doubles each time.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// A host whose address could not be bound yet.
pub(super) struct PendingHost {
    node: NodeName,
    warnings: Repeats,
}

/// Why the listener is not at its host's address.
enum Unbound {
    NoAddress(String),
    NotLocal(String),
}

/// Binds to the host's address, or else to loopback. In that case it also returns the host, to be
/// [resolved again](PendingHost::bind_later).
///
/// # Errors
/// The host is an IPv4 address of another machine, which no later lookup changes.
pub(super) async fn bind(node: &NodeName) -> Result<(TcpListener, Option<PendingHost>), String> {
    let pending = PendingHost {
        node: node.clone(),
        warnings: Repeats::new(),
    };
    let unbound = match timeout(FIRST_LOOKUP_TIMEOUT, pending.try_to_bind(0)).await {
        Ok(Ok(socket)) => return Ok((socket, None)),
        Ok(Err(unbound)) => unbound,
        Err(_) => Unbound::NoAddress("DNS has not answered yet".to_owned()),
    };
    if pending.host().parse::<Ipv4Addr>().is_ok() {
        return Err(pending.explain(&unbound));
    }
    pending.warn(&unbound);
    let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let socket =
        socket.map_err(|error| format!("cannot listen for Erlang on loopback: {error}"))?;
    Ok((socket, Some(pending)))
}

impl PendingHost {
    /// Resolves the host with backoff, until its address can be bound. Keeps `port` if it is free
    /// there.
    pub(super) async fn bind_later(&self, port: u16) -> TcpListener {
        let mut backoff = BACKOFF_MIN;
        loop {
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
            match self.try_to_bind(port).await {
                Ok(socket) => return socket,
                Err(unbound) => self.warn(&unbound),
            }
        }
    }

    async fn try_to_bind(&self, port: u16) -> Result<TcpListener, Unbound> {
        let found = dns::lookup(&format!("{}:0", self.host())).await;
        let found = found.map_err(Unbound::NoAddress)?;
        let mut unbound = Unbound::NoAddress("it has only IPv6".to_owned());
        for ip in found.iter().filter(|it| it.is_ipv4()).map(SocketAddr::ip) {
            let addrs = [port, 0].map(|port| SocketAddr::new(ip, port));
            match TcpListener::bind(&addrs[..]).await {
                Ok(socket) => return Ok(socket),
                Err(error) => unbound = Unbound::NotLocal(format!("{ip}: {error}")),
            }
        }
        Err(unbound)
    }

    fn warn(&self, unbound: &Unbound) {
        // Erlang also falls back to loopback if the machine's own name does not resolve.
        if matches!(unbound, Unbound::NoAddress(_)) && self.host() == short_host() {
            return;
        }
        let text = self.explain(unbound);
        if self.warnings.pass(&text).is_some() {
            warn!(node = %self.node, "Erlang nodes cannot find this node, which keeps looking up its host: {text}");
        }
    }

    fn explain(&self, unbound: &Unbound) -> String {
        let host = self.host();
        let fact = match unbound {
            Unbound::NoAddress(why) => format!("the host {host} has no IPv4 address ({why})"),
            Unbound::NotLocal(why) => format!(
                "Erlang would look for the host {host} where this node cannot listen ({why})"
            ),
        };
        format!("{fact}; give the node a host of this machine, as in NAME@localhost")
    }

    fn host(&self) -> &str {
        let name = self.node.as_str().split_once('@');
        name.expect("a node has a host").1
    }
}
