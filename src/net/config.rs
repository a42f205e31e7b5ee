//! The configuration of the network layer.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::auth::cookie::Cookie;
use super::partitions::Partitions;
use crate::config::PORTS;

/// The configuration of the network layer.
#[derive(Clone, Debug)]
pub(crate) struct NetConfig {
    /// The address to listen on. The default is loopback, with one of `ports`.
    pub(crate) listen: Option<SocketAddr>,
    /// The ports to choose from.
    pub(crate) ports: RangeInclusive<u16>,
    /// The address that this name had before. We take it again if it is free: see
    /// [`NameClaim::before`](crate::host::registry::NameClaim::before).
    pub(crate) before: Option<SocketAddr>,
    /// The ports to leave to other names: see
    /// [`Registry::ports_of_others`](crate::host::registry::Registry::ports_of_others).
    pub(crate) avoid: Vec<u16>,
    /// The shared secret.
    pub(crate) cookie: Cookie,
    /// The timeout of a dial, until its link is up.
    pub(crate) dial_timeout: Duration,
    /// How long a peer may be silent before we look for another path to it. Healthy peers send much
    /// more often.
    pub(crate) silence: Duration,
    /// The network partitions that a test has injected.
    pub(crate) partitions: Option<Arc<Partitions>>,
}

impl NetConfig {
    /// The defaults.
    pub(crate) fn new(cookie: Cookie) -> Self {
        let dial_timeout = Duration::from_secs(5);
        Self {
            listen: None,
            ports: PORTS,
            before: None,
            avoid: Vec::new(),
            cookie,
            dial_timeout,
            silence: Duration::from_millis(600),
            partitions: None,
        }
    }
}
