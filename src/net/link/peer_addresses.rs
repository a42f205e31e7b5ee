//! A cache of the addresses at which peers were actually seen. It helps when a peer advertises an
//! address that is unreachable from here: a short host name that only the peer can resolve, or its
//! machine's former address.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;

use crate::util::sync::lock;

/// The capacity of the cache. At this limit it is cleared, and the next links refill it.
const PEERS_MAX: usize = 1_024;

/// Maps the address that a peer advertises (`HOST:PORT`) to the one at which it was last seen.
#[derive(Debug, Default)]
pub(crate) struct SeenAddresses(Mutex<HashMap<String, SocketAddr>>);

impl SeenAddresses {
    /// Records that the peer that advertises `addr` was reached at `at`, or is known to be there.
    pub(crate) fn record(&self, addr: &str, at: SocketAddr) {
        let mut seen = lock(&self.0);
        if seen.len() >= PEERS_MAX && !seen.contains_key(addr) {
            seen.clear();
        }
        seen.insert(addr.to_owned(), at);
    }

    /// Records the IP address from which the peer that advertises `addr` has connected. It usually
    /// listens there on its advertised port. `own` is the address at which it reached us. Two nodes
    /// of one machine can advertise the same port, so a result equal to `own` is ignored.
    pub(crate) fn record_from(&self, addr: &str, from: IpAddr, own: Option<SocketAddr>) {
        // A connection to any loopback address comes from 127.0.0.1, where another node may listen.
        let is_loopback = |it: SocketAddr| it.ip().is_loopback();
        if from.to_canonical().is_loopback() && addr.parse().is_ok_and(is_loopback) {
            return;
        }
        let port = addr.rsplit(':').next().and_then(|port| port.parse().ok());
        let at = port.map(|port| SocketAddr::new(from.to_canonical(), port));
        let own = own.map(|own| SocketAddr::new(own.ip().to_canonical(), own.port()));
        if let Some(at) = at.filter(|at| Some(*at) != own) {
            self.record(addr, at);
        }
    }

    /// Drops a cached address at which something other than the peer that advertises `addr`
    /// answers.
    pub(crate) fn forget(&self, addr: &str, at: Option<SocketAddr>) {
        let mut seen = lock(&self.0);
        if at.is_some() && seen.get(addr).copied() == at {
            seen.remove(addr);
        }
    }

    /// Where the peer that advertises this address was seen.
    pub(crate) fn at(&self, addr: &str) -> Option<SocketAddr> {
        lock(&self.0).get(addr).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_where_it_came_from_at_the_port_that_it_names() {
        let seen = SeenAddresses::default();
        let (from, own) = (
            "::ffff:10.0.0.3".parse().unwrap(),
            "10.0.0.3:21500".parse().ok(),
        );
        seen.record_from("web-3:21500", from, own);
        assert_eq!(seen.at("web-3:21500"), None, "it is our own");
        seen.record_from("web-3:21500", from, "10.0.0.1:21500".parse().ok());
        assert_eq!(seen.at("web-3:21500"), "10.0.0.3:21500".parse().ok());
        seen.record("web-3:21500", "10.0.0.4:31500".parse().unwrap());
        assert_eq!(seen.at("web-3:21500"), "10.0.0.4:31500".parse().ok());
        assert_eq!(seen.at("web-4:21500"), None);
        seen.forget("web-3:21500", "10.0.0.9:1".parse().ok());
        assert!(seen.at("web-3:21500").is_some());
        seen.forget("web-3:21500", "10.0.0.4:31500".parse().ok());
        assert_eq!(seen.at("web-3:21500"), None);
    }

    #[test]
    fn there_are_never_more_than_some() {
        let seen = SeenAddresses::default();
        for port in 0..2 * PEERS_MAX as u16 {
            seen.record_from(&format!("h:{port}"), "10.0.0.1".parse().unwrap(), None);
        }
        assert!(lock(&seen.0).len() <= PEERS_MAX);
    }
}
