//! The configuration of a node: its name, the address where it listens, the shared secret, the
//! timings and the limits.

// Reads the memory limit of the container or machine, from which some defaults follow.
pub(crate) mod memory;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::StartError;

pub use crate::protocol::membership::{OnPossibleLoss, Timings};
pub use crate::protocol::types::Millis;

/// The ports from which a node chooses by default. The first one is also the port on which nodes of
/// other machines are expected to listen.
pub const PORTS: std::ops::RangeInclusive<u16> = 21_500..=21_999;

/// The configuration of a node. Begin with [`Config::new`], and assign fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// `NAME` or `NAME@HOST`; the host defaults to the machine's short host name.
    pub name: String,
    /// Where to listen; loopback and the first free port of [`PORTS`] if not given. A restarted
    /// node then takes its old port again.
    pub listen: Option<SocketAddr>,
    /// The seed nodes to form a cluster with, as `NAME`, `NAME@HOST` or `NAME@HOST:PORT`. Give all
    /// nodes the same list: a node skips its own name. A cluster bootstraps when all of them are
    /// present, but does not wait for nodes of this machine that are not running. After that, a
    /// node that starts joins the remaining nodes.
    #[doc(alias = "seed nodes", alias = "discovery")]
    pub connect: Vec<String>,
    /// The data directory, through which this user's nodes on this machine discover each other, and
    /// in which each node finds its cluster after a restart. The default is the variable
    /// `STATEKEEPER_DATA`, or else `~/.local/state/statekeeper`. It must be on this machine, and
    /// should survive a reboot.
    #[doc(alias = "data directory")]
    pub data: Option<PathBuf>,
    /// The file with the shared secret. The default is `~/.statekeeper.cookie`, created at the
    /// first start. Its group may read a file that belongs to another user, or is mounted
    /// read-only. Keep other users out of that group, since the cookie gives full access.
    #[doc(alias = "shared secret")]
    pub cookie_file: Option<PathBuf>,
    /// Whether a crash writes a file with the call and the state before it: see
    /// [`testing::replay`](crate::testing::replay). Only a debug build does so by default, since
    /// arguments such as passwords are stored nowhere else.
    ///
    /// During an upgrade, a poison message may have no dead letter. It then gets a file regardless.
    pub crash_files: bool,
    /// Whether the operator has forbidden even that file.
    pub(crate) forbids_crash_files: bool,
    /// Whether the log has keys in place of their [hashes](crate::GenServer::LOG_KEYS), except
    /// secret ones.
    pub log_keys: bool,
    /// The release of your application, for crash files, the first line of the log, and metrics.
    pub release: String,
    /// The command that runs this node's guardian: a program that calls
    /// [`guardian::watch`](crate::guardian::watch), and its arguments. Without a guardian, the
    /// other nodes must wait for this node's lease to expire after its process crashes.
    pub guardian: Option<Vec<OsString>>,
    /// How many backups (replicas) each actor has, each on a different node: 1 to 7. A cluster
    /// adopts a new number once all its nodes were started with it. The same holds for
    /// [`on_possible_loss`](Self::on_possible_loss), and for the lease and the promise in
    /// [`timings`](Self::timings). So change them with a rolling restart.
    #[doc(alias = "replicas", alias = "replication factor")]
    pub backups: usize,
    /// The heartbeat interval, the lease duration, the failure detector's timeout and similar
    /// timings.
    ///
    /// The lease must last at least three heartbeats, and the suspicion at least one lease. The
    /// promise must last at least 1.2 times the lease, for clock drift, so change both together. A
    /// suspicion that is shorter than the promise does not speed up a failover.
    #[doc(alias = "heartbeat", alias = "failure detector")]
    pub timings: Timings,
    /// What the survivors do when more nodes are lost at once than the backups cover.
    pub on_possible_loss: OnPossibleLoss,
    /// The timeout of a call. After it, the call's outcome is unknown. A call that would wait for
    /// longer is [refused](crate::guide::overload).
    pub call_timeout: Duration,
    /// The idle timeout. An actor that gets no call for this long is passivated: it stops, its
    /// records stay, and the next request, on any node, reactivates it. Zero disables passivation
    /// of idle actors.
    #[doc(alias = "passivate", alias = "passivation", alias = "idle timeout")]
    pub idle: Duration,
    /// How many actors this node may hold, as owner or as keeper, before it refuses new ones
    /// ([`CallError::Full`](crate::CallError::Full)). Existing actors keep working. Each node
    /// enforces the limit for the keys whose home it is. So a node that gets all the calls may own
    /// this many actors from each home.
    ///
    /// With one backup and even load, the cluster holds half this many actors for each node.
    /// Deleted actors and refused keys count for about ten minutes more.
    pub actors_max: usize,
    /// The most active actors on this node. Beyond that, some are passivated early, before their
    /// [`idle`](Self::idle) timeout.
    #[doc(alias = "active_max", alias = "passivate", alias = "passivation")]
    pub awake_max: usize,
    /// Backpressure: the most requests that may wait on this node, divided equally among the
    /// shards. Each of the node's threads may exceed this by one request. Further requests are
    /// refused as overloaded.
    ///
    /// The mailbox of one actor holds a 64th of this many calls, and at least 64. Its timers, sends
    /// and jobs may queue as many again.
    #[doc(alias = "backpressure")]
    pub waiting_max: usize,
    /// Backpressure: the most bytes of requests, replies and messages that may wait in all queues
    /// of this node, divided equally among the shards. A request counts about 0.5 KiB more than its
    /// call. Requests that would exceed this are refused as overloaded, whoever sent them. At least
    /// [`WAITING_BYTES_MIN`]. Network buffers are not included: the [memory
    /// budget](crate::guide::memory) limits them. Nor are the replies that other nodes have not
    /// acknowledged yet: beyond half as many bytes, actors delay their queued calls.
    #[doc(alias = "backpressure")]
    pub waiting_bytes_max: usize,
}

/// The minimum of [`Config::waiting_bytes_max`]: each shard must have capacity for a call and a
/// reply of the largest size.
pub const WAITING_BYTES_MIN: usize = 64 * 1024 * 1024;

/// The minimum memory of an active actor and of its record, as `benches/memory.rs` measures it.
/// Used for the defaults in a container.
const ACTIVE_BYTES: usize = 12 * 1024;
const RECORD_BYTES: usize = 256;

/// The most backups of one actor.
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
    /// If the memory of this process is limited, as in a container, three defaults scale with the
    /// limit: `actors_max` takes at most half of it, `awake_max` a quarter, and `waiting_bytes_max`
    /// an eighth. That assumes small states. Larger ones reach the [memory
    /// budget](crate::guide::memory) first.
    pub fn new(name: impl Into<String>) -> Self {
        Self::within(memory::limit().unwrap_or(usize::MAX), name)
    }

    /// The defaults for a node that may use this many bytes of memory.
    pub(crate) fn within(memory: usize, name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            listen: None,
            connect: Vec::new(),
            data: None,
            cookie_file: None,
            crash_files: cfg!(debug_assertions),
            forbids_crash_files: false,
            log_keys: false,
            release: String::new(),
            guardian: None,
            backups: 1,
            timings: Timings::default(),
            on_possible_loss: OnPossibleLoss::default(),
            call_timeout: Duration::from_secs(10),
            idle: Duration::from_secs(600),
            actors_max: (memory / 2 / RECORD_BYTES).min(10_000_000),
            awake_max: (memory / 4 / ACTIVE_BYTES).min(200_000),
            waiting_max: 100_000,
            waiting_bytes_max: (memory / 8).clamp(WAITING_BYTES_MIN, 256 * 1024 * 1024),
        }
    }

    /// Validates the configuration.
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
                "the suspicion must not come before the lease ends; raise it too (--suspicion)",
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
