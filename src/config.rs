//! The configuration of a node: its name, the address where it listens, the shared secret, the timings and the limits.

pub(crate) mod memory;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::StartError;

pub use crate::protocol::members::{OnPossibleLoss, Timings};
pub use crate::protocol::types::Millis;

/// The ports that a node chooses from by itself. The first one is also the port that other machines are expected to listen on.
pub const PORTS: std::ops::RangeInclusive<u16> = 21_500..=21_999;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// `NAME` or `NAME@HOST`; the host defaults to the machine's short host name.
    pub name: String,
    /// Where to listen; loopback and the first free port of [`PORTS`] if not given.
    pub listen: Option<SocketAddr>,
    /// The nodes to form a cluster with, as `NAME`, `NAME@HOST` or `NAME@HOST:PORT`. Give all nodes the same list: a node skips
    /// its own name. A cluster begins when all of them are there; nobody waits for nodes of this machine that do not run. After
    /// that, a node that starts joins the nodes that are left.
    pub connect: Vec<String>,
    /// The directory in which this user's nodes on this machine find each other, and in which each node finds its cluster after
    /// a restart. If not given, it is the variable `STATEKEEPER_DATA`, or else `~/.local/state/statekeeper`. It has to be on this machine, and
    /// should survive a reboot.
    pub data: Option<PathBuf>,
    /// The file of the shared secret; `~/.statekeeper.cookie` if not given, made at the first start.
    pub cookie_file: Option<PathBuf>,
    /// Whether a crash leaves a file, with the state before and the call: see [`testing::replay`](crate::testing::replay).
    pub crash_files: bool,
    /// The release of your application, for these files.
    pub release: String,
    /// How to run this node's guardian: a program, which calls [`guardian::watch`](crate::guardian::watch), and its arguments.
    /// Without a guardian, after a crash of this process the others wait until its lease has run out.
    pub guardian: Option<Vec<OsString>>,
    /// How many backups each server has, each on another node: 1 to 7. A cluster takes another number over when all its nodes were
    /// started with it; the same is true for [`on_possible_loss`](Self::on_possible_loss), and for the lease and the promise in
    /// [`timings`](Self::timings). So restart one node after the other.
    pub backups: usize,
    /// Heartbeat, lease, suspicion and the like.
    pub timings: Timings,
    /// What the survivors do when more nodes vanished at once than the backups survive.
    pub on_possible_loss: OnPossibleLoss,
    /// How long a call waits for its reply. After that, its outcome is unknown.
    pub call_timeout: Duration,
    /// A server that gets no call for this long goes to rest: the server ends, its records stay, and the next request, on any
    /// node, brings it back. Zero: no server goes to rest for being idle.
    pub idle: Duration,
    /// How many servers this node may have, owned or as backups, before it refuses new ones
    /// ([`CallError::Full`](crate::CallError::Full)). Existing servers go on. Each node decides this for its share of all names.
    /// So a node that gets all the calls may have this many servers from each node's share.
    pub actors_max: usize,
    /// The most servers that are awake on this node. When there are more, some go to rest early, even if they have not been
    /// [`idle`](Self::idle) for long.
    pub awake_max: usize,
    /// The most requests that wait on this node, in equal shares for the parts of the key space. The node's threads may exceed
    /// this by one request each. Further requests are refused as overloaded.
    pub waiting_max: usize,
    /// The most bytes of requests, replies and messages that wait on this node, in all its queues together, in equal shares for
    /// the parts of the key space. A request counts some 0.5 KiB more than its call. Requests that would exceed this are
    /// refused as overloaded, whoever sent them. At least [`WAITING_BYTES_MIN`]. Data on its way to or from other nodes is not
    /// included: up to 64 MiB to each node, and up to 112 MiB from it.
    pub waiting_bytes_max: usize,
}

/// The least [`Config::waiting_bytes_max`]: each part of the key space must have room for a call and its reply of the largest
/// size.
pub const WAITING_BYTES_MIN: usize = 64 * 1024 * 1024;

/// What a server and its record take at least, as `benches/memory.rs` measures it: for the defaults in a container.
const AWAKE_BYTES: usize = 12 * 1024;
const RECORD_BYTES: usize = 256;

/// The most backups of one server.
const BACKUPS_MAX: usize = 7;

impl From<&str> for Config {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for Config {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

impl Config {
    /// The defaults for a node of that name.
    ///
    /// If the memory of this process is limited, as in a container, three of them follow the limit: `actors_max` takes at most half of
    /// it, `awake_max` a quarter, and `waiting_bytes_max` an eighth. That counts small states. Larger ones meet the
    /// [memory budget](crate::guide::memory) first.
    pub fn new(name: impl Into<String>) -> Self {
        Self::within(memory::limit().unwrap_or(usize::MAX), name)
    }

    /// The defaults for a node that may have so many bytes of memory.
    pub(crate) fn within(memory: usize, name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            listen: None,
            connect: Vec::new(),
            data: None,
            cookie_file: None,
            crash_files: true,
            release: String::new(),
            guardian: None,
            backups: 1,
            timings: Timings::default(),
            on_possible_loss: OnPossibleLoss::default(),
            call_timeout: Duration::from_secs(10),
            idle: Duration::from_secs(600),
            actors_max: (memory / 2 / RECORD_BYTES).min(10_000_000),
            awake_max: (memory / 4 / AWAKE_BYTES).min(200_000),
            waiting_max: 100_000,
            waiting_bytes_max: (memory / 8).clamp(WAITING_BYTES_MIN, 256 * 1024 * 1024),
        }
    }

    /// Checks that the values fit together.
    ///
    /// # Errors
    /// [`StartError::Timings`], [`StartError::Backups`] and [`StartError::Waiting`].
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let t = &self.timings;
        if t.heartbeat.0 == 0 {
            return Err(StartError::Timings("the heartbeat must be at least 1 ms"));
        }
        if t.lease.0 < 3 * t.heartbeat.0 {
            return Err(StartError::Timings(
                "the lease must last at least three heartbeats",
            ));
        }
        // The protocol tolerates a drift of 20 % between the rates of two clocks.
        if t.promise.0 * 5 < t.lease.0 * 6 {
            return Err(StartError::Timings(
                "the promise must last at least 1.2 times the lease",
            ));
        }
        if t.suspicion < t.lease {
            return Err(StartError::Timings(
                "the suspicion must not come before the lease ends",
            ));
        }
        if !(1..=BACKUPS_MAX).contains(&self.backups) {
            return Err(StartError::Backups(BACKUPS_MAX));
        }
        if self.waiting_bytes_max < WAITING_BYTES_MIN {
            return Err(StartError::Waiting(WAITING_BYTES_MIN));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_fit_into_the_memory_of_a_container() {
        const MIB: usize = 1 << 20;
        let defaults = |memory| {
            let config = Config::within(memory, "a");
            assert!(config.check().is_ok());
            let waiting = config.waiting_bytes_max / MIB;
            (config.actors_max, config.awake_max, waiting)
        };
        assert_eq!(defaults(usize::MAX), (10_000_000, 200_000, 256));
        assert_eq!(defaults(16_384 * MIB), (10_000_000, 200_000, 256));
        assert_eq!(defaults(1_024 * MIB), (2_097_152, 21_845, 128));
        assert_eq!(defaults(256 * MIB), (524_288, 5_461, 64));
    }
}
