//! A cluster whose links all pass through proxies that delay them.

use std::net::{Ipv4Addr, TcpListener};
use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::{Fleet, Role};
use statekeeper_harness::delay::{DelayProxy, LinkDelay};
use statekeeper_harness::process::free_port;

/// How long the last send may take after the clients have stopped.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A free port, and a proxy in front of it.
pub(super) fn proxied_port(delay: LinkDelay) -> Res<(u16, DelayProxy)> {
    let (listener, port) = (TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?, free_port()?);
    let proxy = DelayProxy::start(listener, (Ipv4Addr::LOCALHOST, port).into(), delay)?;
    Ok((port, proxy))
}

/// The nodes of `node.rs`, and their proxies.
pub(super) struct Zones {
    pub(super) fleet: Fleet,
    proxies: Vec<DelayProxy>,
}

impl Zones {
    /// Starts that many nodes with that idle timeout, and waits until they serve.
    pub(super) fn start(nodes: usize, delay: LinkDelay, idle: Duration) -> Res<Self> {
        let proxied = (0..nodes).map(|_| proxied_port(delay));
        let (ports, proxies): (Vec<_>, Vec<_>) = proxied.collect::<Res<_>>()?;
        let pairs = ports.iter().zip(&proxies);
        let pairs = Vec::from_iter(pairs.map(|(port, proxy)| (*port, proxy.addr.port())));
        let settings = format!("{} {}", idle.as_millis(), serde_json::to_string(&pairs)?);
        let mut fleet = Fleet::start(Role::new("zones", settings), 0)?;
        for _ in 0..nodes {
            fleet.add()?;
        }
        fleet.settle()?;
        fleet.order_all(|_| "wait-safe".into(), "done")?;
        Ok(Self { fleet, proxies })
    }

    /// The bytes that the nodes have exchanged so far.
    pub(super) fn bytes(&self) -> u64 {
        self.proxies.iter().map(DelayProxy::bytes).sum()
    }

    /// Waits for that many sends, and returns their latencies in milliseconds.
    pub(super) fn deliveries(&mut self, count: usize) -> Res<Vec<f64>> {
        let (mut latencies, began) = (Vec::new(), Instant::now());
        while latencies.len() < count {
            if began.elapsed() > DELIVERY_TIMEOUT {
                return Err("some sends do not arrive".into());
            }
            sleep(Duration::from_millis(100));
            let arrived = self.fleet.gather::<Vec<f64>>(|_| "deliveries".into())?;
            latencies.extend(arrived.concat());
        }
        Ok(latencies)
    }
}
