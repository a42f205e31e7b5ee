//! The flags and variables that configure the node itself, and the [`NodeBuilder`] made from them.
//! Doc comments on the fields are the text of `--help`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::{Config, Millis, OnPossibleLoss, Timings, WAITING_BYTES_MIN};
use crate::{Node, NodeBuilder};
use clap::ValueEnum;

use super::usage::{DISKS, FAILURES, LOAD, PROCESS};
use super::values::{Delay, address, bytes, milliseconds, number};
use crate::app::process::executable;

/// The only argument of a guardian process. Nodes spawn their guardians themselves.
pub(crate) const GUARDIAN: &str = "--guardian";

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Network")]
#[group(skip)]
pub(crate) struct NodeOptions {
    /// Where to listen, an IP address and a port [default: 127.0.0.1 and the first free port of
    /// 21500 to 21999]
    #[arg(
        long,
        value_name = "ADDR:PORT",
        env = "STATEKEEPER_LISTEN",
        hide_env_values = true,
        value_parser = address,
        conflicts_with = "cluster"
    )]
    pub(crate) listen: Option<SocketAddr>,

    /// Form a cluster with these nodes; may be repeated, or be a comma-separated list. Give all
    /// nodes the same list. Without a port, a node is found by name on this machine, and at port
    /// 21500 on others
    #[arg(
        long,
        value_name = "NAME[@HOST[:PORT]]",
        env = "STATEKEEPER_CONNECT",
        hide_env_values = true,
        value_delimiter = ',',
        conflicts_with = "cluster"
    )]
    pub(crate) connect: Vec<String>,

    /// Bootstrap a cluster once N nodes are present, this one included, whatever their names: for
    /// replicas behind one name, which come and go. Give each replica the total number of replicas
    /// [default: all nodes of --connect bootstrap it]
    #[arg(id = "statekeeper-bootstrap-expect", long = "bootstrap-expect", value_name = "N", env = "STATEKEEPER_BOOTSTRAP_EXPECT", hide_env_values = true,
          conflicts_with = "cluster", requires = "connect", value_parser = |text: &str| number::<usize>(text, 2..=1000))]
    pub(crate) begin_with: Option<usize>,

    /// The address at which other nodes reach this one, if it differs from the listen address, as
    /// behind published ports [default: its host name, or the address at which they have seen it]
    #[arg(
        long,
        value_name = "HOST[:PORT]",
        env = "STATEKEEPER_ADVERTISE",
        hide_env_values = true,
        conflicts_with = "cluster"
    )]
    pub(crate) advertise: Option<String>,

    /// The zone of this machine, such as a data centre. Each actor has a backup on another
    /// machine, and in another zone, if one exists
    #[arg(
        long,
        value_name = "NAME",
        env = "STATEKEEPER_ZONE",
        hide_env_values = true,
        conflicts_with = "cluster"
    )]
    pub(crate) zone: Option<String>,

    /// The data directory, through which this user's nodes on this machine find each other, and
    /// each finds its cluster after a restart [default: ~/.local/state/statekeeper]
    #[arg(help_heading = DISKS,
        long,
        value_name = "DIR",
        env = "STATEKEEPER_DATA",
        hide_env_values = true,
        global = true
    )]
    pub(crate) data: Option<PathBuf>,

    /// The file with the secret that all nodes share; it must be readable only by you, or be a
    /// container secret [default: ~/.statekeeper.cookie, created at the first start]
    #[arg(
        long,
        value_name = "FILE",
        env = "STATEKEEPER_COOKIE_FILE",
        hide_env_values = true
    )]
    pub(crate) cookie_file: Option<PathBuf>,

    /// How many backups each actor has, each on another node: 1 to 7; takes effect once all nodes
    /// were started with it
    #[arg(help_heading = FAILURES,
        long,
        value_name = "N",
        env = "STATEKEEPER_BACKUPS", hide_env_values = true,
        default_value_t = 1,
        value_parser = |text: &str| number::<usize>(text, 1..=7)
    )]
    pub(crate) backups: usize,

    /// What to do when more nodes fail at once than the backups cover: continue with the remaining
    /// data (with disks, the actors of the missing nodes wait for them), or refuse all requests
    /// until 'cluster accept-loss'; takes effect once all nodes were started with it
    #[arg(help_heading = FAILURES,
        long,
        value_name = "POLICY",
        env = "STATEKEEPER_ON_POSSIBLE_LOSS",
        hide_env_values = true,
        default_value = "continue"
    )]
    pub(crate) on_possible_loss: LossPolicy,

    /// Give up on the disks of missing nodes after this time, so that actors stored only there
    /// start afresh; for caches and sessions [default: wait for the nodes, or for an operator]
    #[arg(help_heading = DISKS, long, value_name = "DURATION", env = "STATEKEEPER_GIVE_UP_AFTER", hide_env_values = true,
        value_parser = |text: &str| milliseconds(text, 0..=u64::MAX))]
    pub(crate) give_up_after: Option<u64>,

    /// No guardian process beside the node: if the node crashes, the others wait until its lease
    /// has expired
    #[arg(help_heading = FAILURES, long, env = "STATEKEEPER_NO_GUARDIAN", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_guardian: bool,

    /// How long the platform lets this node stop before it kills the process. Running jobs may
    /// finish until 9s before that, and a node without any stops at once. At least --http-drain
    /// plus 7s [default: --http-drain plus 9s]
    #[arg(help_heading = FAILURES, id = "statekeeper-stop-time", long = "stop-time", value_name = "DURATION", env = "STATEKEEPER_STOP_TIME", hide_env_values = true,
        value_parser = |text: &str| milliseconds(text, 7_000..=86_400_000))]
    pub(crate) stop_time: Option<u64>,

    /// No persistence: when all nodes have stopped, all actors are gone. Without this flag, each
    /// write is in the data directories of two nodes before its reply
    #[arg(help_heading = DISKS, long, env = "STATEKEEPER_NO_DISK", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_disk: bool,

    /// How many bytes the records on disk may take, such as 10GiB, at least 1 MiB; at this limit
    /// its disk counts as failed, and it raises an alarm [default: 32 times the memory budget,
    /// and at least 32 GiB]
    #[arg(help_heading = DISKS, long, value_name = "BYTES", env = "STATEKEEPER_DISK_MAX", hide_env_values = true,
        value_parser = |text: &str| bytes::<u64>(text, 1))]
    pub(crate) disk_max: Option<u64>,

    /// Save the state and the request of a crash to a file, with which 'replay' reproduces it; the
    /// file has user data [default: only in a debug build, or if the program asks for it]
    #[arg(help_heading = DISKS, id = "statekeeper-crash-files", long = "crash-files", env = "STATEKEEPER_CRASH_FILES", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) crash_files: bool,

    /// Save no such files, even with --crash-files
    #[arg(help_heading = DISKS, long, env = "STATEKEEPER_NO_CRASH_FILES", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_crash_files: bool,

    /// Write the keys of actors to the log; they may be personal data [default: their hashes,
    /// unless the program asks for keys]
    #[arg(help_heading = PROCESS, id = "statekeeper-log-keys", long = "log-keys", env = "STATEKEEPER_LOG_KEYS", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) log_keys: bool,

    /// How often every member is pinged
    #[arg(help_heading = FAILURES, long, value_name = "DURATION", env = "STATEKEEPER_HEARTBEAT", hide_env_values = true, default_value = "200ms",
          value_parser = |text: &str| milliseconds(text, 1..=u64::MAX))]
    pub(crate) heartbeat: u64,

    /// How long the reply to a ping is valid: without valid replies from a majority, a node stops
    /// serving. A new lease or promise takes effect once all nodes were started with it
    #[arg(help_heading = FAILURES, long, value_name = "DURATION", env = "STATEKEEPER_LEASE", hide_env_values = true, default_value = "1s",
          value_parser = |text: &str| milliseconds(text, 1..=u64::MAX))]
    pub(crate) lease: u64,

    /// How long a node promises not to evict another one; longer than the lease, to allow for clock
    /// drift [default: lease and a quarter]
    #[arg(help_heading = FAILURES, long, value_name = "DURATION", env = "STATEKEEPER_PROMISE", hide_env_values = true, value_parser = |text: &str| milliseconds(text, 1..=u64::MAX))]
    pub(crate) promise: Option<u64>,

    /// The failure detector's timeout: how long a member may be silent before it counts as lost
    #[arg(help_heading = FAILURES, long, value_name = "DURATION", env = "STATEKEEPER_SUSPICION", hide_env_values = true, default_value = "2s",
          value_parser = |text: &str| milliseconds(text, 1..=u64::MAX))]
    pub(crate) suspicion: u64,

    /// How long a request waits, for example for a failover, before it times out with an unknown
    /// outcome
    #[arg(help_heading = FAILURES, long, value_name = "DURATION", env = "STATEKEEPER_CALL_TIMEOUT", hide_env_values = true, default_value = "10s",
          value_parser = |text: &str| milliseconds(text, 1..=u64::MAX))]
    pub(crate) call_timeout: u64,

    /// After how long without a request an actor is passivated: it remains as records on its
    /// keepers' nodes until the next request activates it; 0: never
    #[arg(help_heading = LOAD,
        long,
        value_name = "DURATION",
        env = "STATEKEEPER_IDLE",
        hide_env_values = true,
        default_value = "10m",
        value_parser = |text: &str| milliseconds(text, 0..=u64::MAX)
    )]
    pub(crate) idle: u64,

    /// The memory budget of this node, such as 512MiB or 2G, at least 64 MiB. Near it, actors are
    /// passivated and offloaded to the disk, and then writes that create or grow a state are
    /// refused. With --cluster it is the budget of each node [default: the limit of its container,
    /// or else the machine's memory]
    #[arg(help_heading = LOAD, long, value_name = "SIZE", env = "STATEKEEPER_MEMORY_MAX", hide_env_values = true,
          value_parser = |text: &str| bytes::<u64>(text, 64))]
    pub(crate) memory_max: Option<u64>,

    /// Refuse writes that create or grow a state as soon as the other nodes would lack the memory
    /// to take over from a lost one; without this flag, that only raises an alarm. Takes effect if
    /// any node was started with it
    #[arg(help_heading = LOAD, long, env = "STATEKEEPER_RESERVE_FOR_FAILOVER", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) reserve_for_failover: bool,

    /// How long the membership must be stable before busy actors move, to their callers or to nodes
    /// with less load; never: they move only on the command 'cluster rebalance', and this takes
    /// effect if any node was started with it. A bare number is seconds [default: 30s]
    #[arg(help_heading = LOAD,
        long,
        value_name = "DURATION|never",
        env = "STATEKEEPER_REBALANCE_AFTER",
        hide_env_values = true
    )]
    pub(crate) rebalance_after: Option<Delay>,

    /// At this many actors and replicas, the node refuses new actors whose keys hash to it;
    /// existing ones keep working. A node that gets all calls can hold several times as many, so
    /// limit memory with --memory-max. In a container, the default is sized for half of its memory
    #[arg(help_heading = LOAD, id = "statekeeper-actors-max", long = "actors-max", value_name = "N", env = "STATEKEEPER_ACTORS_MAX", hide_env_values = true,
          default_value_t = Config::new("").actors_max,
          value_parser = |text: &str| number::<usize>(text, 4..=u64::MAX))]
    pub(crate) actors_max: usize,

    /// The limit on this node's active actors. Beyond it some are passivated early. In a
    /// container, the default uses at most a quarter of its memory
    #[arg(help_heading = LOAD, id = "statekeeper-active-max", long = "active-max", value_name = "N", env = "STATEKEEPER_ACTIVE_MAX", hide_env_values = true,
          default_value_t = Config::new("").awake_max,
          value_parser = |text: &str| number::<usize>(text, 4..=u64::MAX))]
    pub(crate) awake_max: usize,

    /// How many jobs this node runs at a time; further ones wait [default: 10000]
    #[arg(help_heading = LOAD, long, value_name = "N", env = "STATEKEEPER_JOBS_MAX", hide_env_values = true,
          value_parser = |text: &str| number::<usize>(text, 1..=u64::MAX))]
    pub(crate) jobs_max: Option<usize>,

    /// How many bytes of requests, replies and messages may be queued on this node, at least 64
    /// MiB; the excess is refused with 'overloaded, try again'. In a container, the default is at
    /// most an eighth of its memory
    #[arg(help_heading = LOAD, long, value_name = "BYTES", env = "STATEKEEPER_WAITING_BYTES", hide_env_values = true,
          default_value_t = Config::new("").waiting_bytes_max,
          value_parser = |text: &str| bytes::<usize>(text, WAITING_BYTES_MIN as u64 >> 20))]
    pub(crate) waiting_bytes: usize,
}

/// The policy after a possible loss of data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum LossPolicy {
    /// Continue with the remaining data
    Continue,
    /// Refuse all requests until an operator accepts the loss
    Refuse,
}

impl NodeOptions {
    /// A builder for the node called `name`, with these options applied. It has no disk yet.
    pub(crate) fn builder(&self, name: &str, release: &str) -> NodeBuilder {
        let mut builder = Node::builder(self.config(name, release))
            .begin_with(self.begin_with.unwrap_or_default())
            .zone(self.zone.clone().unwrap_or_default());
        if let Some(addr) = &self.advertise {
            builder = builder.advertise(addr);
        }
        if let Some(bytes) = self.disk_max {
            builder = builder.disk_max(bytes);
        }
        if let Some(ms) = self.give_up_after {
            builder = builder.give_up_after(Duration::from_millis(ms));
        }
        if let Some(ms) = self.stop_time {
            builder = builder.stop_time(Duration::from_millis(ms));
        }
        if let Some(bytes) = self.memory_max {
            builder = builder.memory_max(bytes);
        }
        if self.reserve_for_failover {
            builder = builder.reserve_for_failover();
        }
        if let Some(count) = self.jobs_max {
            builder = builder.jobs_max(count);
        }
        match self.rebalance_after {
            Some(Delay::After(delay)) => builder.rebalance_after(delay),
            Some(Delay::Never) => builder.never_rebalance(),
            None => builder,
        }
    }

    pub(super) fn config(&self, name: &str, release: &str) -> Config {
        let mut config = Config::new(name);
        config.listen = self.listen;
        let list = self.connect.iter().map(|peer| peer.trim());
        let list = list.filter(|peer| !peer.is_empty());
        config.connect = list.map(str::to_owned).collect();
        config.data.clone_from(&self.data);
        config.crash_files = (config.crash_files || self.crash_files) && !self.no_crash_files;
        config.forbids_crash_files = self.no_crash_files;
        config.log_keys = self.log_keys;
        config.release = release.to_owned();
        config.cookie_file.clone_from(&self.cookie_file);
        config.backups = self.backups;
        config.timings = self.timings();
        config.on_possible_loss = match self.on_possible_loss {
            LossPolicy::Continue => OnPossibleLoss::Continue,
            LossPolicy::Refuse => OnPossibleLoss::Refuse,
        };
        config.guardian = self.guardian();
        config.call_timeout = Duration::from_millis(self.call_timeout);
        config.idle = Duration::from_millis(self.idle);
        config.actors_max = self.actors_max;
        config.awake_max = self.awake_max;
        config.waiting_bytes_max = self.waiting_bytes;
        config
    }

    /// The command that runs this same executable as the node's guardian.
    fn guardian(&self) -> Option<Vec<OsString>> {
        // A guardian of another release might not understand its node.
        (!self.no_guardian).then(|| vec![executable::running().into(), GUARDIAN.into()])
    }

    fn timings(&self) -> Timings {
        Timings {
            heartbeat: Millis(self.heartbeat),
            lease: Millis(self.lease),
            promise: Millis(
                self.promise
                    .unwrap_or(self.lease.saturating_add(self.lease / 4)),
            ),
            suspicion: Millis(self.suspicion),
            ..Timings::default()
        }
    }
}
