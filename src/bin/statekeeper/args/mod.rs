//! Command-line flags and environment variables, and the node configuration built from them. Doc
//! comments on the clap types are the text of `--help`. `usage.rs` adds its usage lines and
//! examples.

pub(crate) mod usage;

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use statekeeper::config::Millis;
use statekeeper::config::{Config, OnPossibleLoss, Timings, WAITING_BYTES_MIN};
use statekeeper::{Node, NodeBuilder};

use crate::args::usage::{USAGES, after_help, short_program, usage};
use crate::erlang;
use crate::language::pasted::{self, is_blank};
use crate::option_values::{Delay, address, bytes, milliseconds, number};
use crate::process::executable;
use crate::web::options::Options;

/// The only argument of a guardian process. Nodes spawn their guardians themselves.
pub(crate) const GUARDIAN: &str = "--guardian";

/// Starts a node with its shell: stateful actors whose state survives their node.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "statekeeper",
    version,
    max_term_width = 110,
    disable_help_subcommand = true,
    subcommand_negates_reqs = true
)]
pub(crate) struct Args {
    /// What to do instead of starting a node.
    #[command(subcommand)]
    pub(crate) task: Option<Task>,

    /// The node's name: NAME or NAME@HOST; HOST defaults to this machine's short host name
    #[arg(
        value_name = "NODE_NAME",
        required_unless_present_any = ["cluster", "remsh", "eval", "export_stores"],
        conflicts_with_all = ["cluster", "remsh"]
    )]
    pub(crate) name: Option<String>,

    /// Attach a shell to a running node instead of starting one: to a node of yours on this
    /// machine, or through that node to any other of its cluster. 'quit' detaches, and the node
    /// keeps running
    #[arg(long, value_name = "NODE_NAME", conflicts_with = "cluster")]
    pub(crate) remsh: Option<String>,

    /// With --remsh: run one command on that node, print its result, and exit; the exit code is 0
    /// if it succeeded
    #[arg(long, value_name = "COMMAND")]
    pub(crate) eval: Option<String>,

    /// Export the stores of stopped nodes to standard output, instead of starting a node. Each DIR
    /// is a data directory, a NAME.disk in it, or one directory of records. No file is changed
    #[arg(long, value_name = "DIR", num_args = 1.., conflicts_with_all = ["name", "cluster", "remsh", "eval"])]
    pub(crate) export_stores: Vec<PathBuf>,

    /// Start N nodes, app_node1 to app_nodeN, on this machine, join them, and run app_node1's
    /// shell; leaving the shell stops them all
    #[arg(long, value_name = "N", value_parser = |text: &str| number::<u8>(text, 2..=9))]
    pub(crate) cluster: Option<u8>,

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
    #[arg(long, visible_alias = "bootstrap-expect", value_name = "N", env = "STATEKEEPER_BEGIN_WITH", hide_env_values = true,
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

    /// The zone of this machine, such as a data centre. Each player has a backup on another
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
    #[arg(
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

    /// How many backups each player has, each on another node: 1 to 7; takes effect once all nodes
    /// were started with it
    #[arg(
        long,
        value_name = "N",
        env = "STATEKEEPER_BACKUPS", hide_env_values = true,
        default_value_t = 1,
        value_parser = |text: &str| number::<usize>(text, 1..=7)
    )]
    pub(crate) backups: usize,

    /// What to do when more nodes fail at once than the backups cover: continue with the remaining
    /// data (with disks, the players of the missing nodes wait for them), or refuse all requests
    /// until 'accept_loss'; takes effect once all nodes were started with it
    #[arg(
        long,
        value_name = "POLICY",
        env = "STATEKEEPER_ON_POSSIBLE_LOSS",
        hide_env_values = true,
        default_value = "continue"
    )]
    pub(crate) on_possible_loss: LossPolicy,

    /// Give up on the disks of missing nodes after this many milliseconds, so that players stored
    /// only there start afresh; for caches and sessions [default: wait for the nodes, or for
    /// 'forget']
    #[arg(long, value_name = "MS", env = "STATEKEEPER_GIVE_UP_AFTER", hide_env_values = true,
        value_parser = |text: &str| number::<u64>(text, 0..=u64::MAX))]
    pub(crate) give_up_after: Option<u64>,

    /// No shell: run until SIGTERM or SIGINT, then shut down gracefully. Implied if standard input
    /// is closed or /dev/null, or if the node is started in the background of a terminal; --remsh
    /// attaches a shell
    #[arg(long, env = "STATEKEEPER_NO_SHELL", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_shell: bool,

    /// No guardian process beside the node: if the node crashes, the others wait until its lease
    /// has expired
    #[arg(long, env = "STATEKEEPER_NO_GUARDIAN", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_guardian: bool,

    /// No persistence: when all nodes have stopped, all players are gone. Without this flag, each
    /// node writes its records to its data directory, at most a second late
    #[arg(long, env = "STATEKEEPER_NO_DISK", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_disk: bool,

    /// With --cluster: persist the players for the next run, and restore those of the last run.
    /// Without this flag, such a cluster starts empty and has no disks
    #[arg(long, conflicts_with = "remsh")]
    pub(crate) keep: bool,

    /// How many bytes the records on disk may take, such as 10GiB, at least 1 MiB; at this limit
    /// the node continues without its disk, and reports that [default: 32 GiB]
    #[arg(long, value_name = "BYTES", env = "STATEKEEPER_DISK_MAX", hide_env_values = true,
        value_parser = |text: &str| bytes::<u64>(text, 1))]
    pub(crate) disk_max: Option<u64>,

    /// Make rewards and deletions durable: reply only when they are on disk, so that no power loss
    /// undoes them; each waits for an fsync on all disks
    #[arg(long, visible_alias = "durable", env = "STATEKEEPER_SURE", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) sure: bool,

    /// Do not save the player and the request of a crash to a file; 'replay' needs that file to
    /// reproduce the crash
    #[arg(long, env = "STATEKEEPER_NO_CRASH_FILES", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_crash_files: bool,

    /// If standard input is not a terminal, run its lines concurrently, up to 64 at once. Each line
    /// of a result or an error starts with the number of its input line and '-', the last one with
    /// the number and ':'. A failed command does not change the exit code
    #[arg(long, env = "STATEKEEPER_CONCURRENT", hide_env_values = true, conflicts_with = "no_shell", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) concurrent: bool,

    /// The level of the log on stderr [default: warn, or RUST_LOG; a service also logs cluster
    /// events]
    #[arg(
        long,
        value_name = "LEVEL",
        env = "STATEKEEPER_LOG",
        hide_env_values = true
    )]
    pub(crate) log: Option<Level>,

    /// The format of the log: text, or one JSON object per line
    #[arg(
        long,
        value_name = "FORMAT",
        env = "STATEKEEPER_LOG_FORMAT",
        hide_env_values = true,
        default_value = "text"
    )]
    pub(crate) log_format: LogFormat,

    /// How often every member is pinged, in milliseconds
    #[arg(long, value_name = "MS", env = "STATEKEEPER_HEARTBEAT", hide_env_values = true, default_value_t = Timings::default().heartbeat.0,
          value_parser = |text: &str| milliseconds(text, 1))]
    pub(crate) heartbeat: u64,

    /// How long the reply to a ping is valid, in milliseconds: without valid replies from a
    /// majority, a node stops serving. A new lease or promise takes effect once all nodes were
    /// started with it
    #[arg(long, value_name = "MS", env = "STATEKEEPER_LEASE", hide_env_values = true, default_value_t = Timings::default().lease.0,
          value_parser = |text: &str| milliseconds(text, 1))]
    pub(crate) lease: u64,

    /// How long a node promises not to evict another one, in milliseconds; longer than the lease,
    /// to allow for clock drift [default: lease and a quarter]
    #[arg(long, value_name = "MS", env = "STATEKEEPER_PROMISE", hide_env_values = true, value_parser = |text: &str| milliseconds(text, 1))]
    pub(crate) promise: Option<u64>,

    /// The failure detector's timeout: how long a member may be silent before it counts as lost, in
    /// milliseconds
    #[arg(long, value_name = "MS", env = "STATEKEEPER_SUSPICION", hide_env_values = true, default_value_t = Timings::default().suspicion.0,
          value_parser = |text: &str| milliseconds(text, 1))]
    pub(crate) suspicion: u64,

    /// How long a request waits, for example for a failover, before it times out with an unknown
    /// outcome, in milliseconds
    #[arg(long, value_name = "MS", env = "STATEKEEPER_CALL_TIMEOUT", hide_env_values = true, default_value_t = 10_000,
          value_parser = |text: &str| milliseconds(text, 1))]
    pub(crate) call_timeout: u64,

    /// After how many milliseconds without a request a player is passivated: it remains as records
    /// on its keepers' nodes until the next request activates it; 0: never
    #[arg(
        long,
        value_name = "MS",
        env = "STATEKEEPER_IDLE",
        hide_env_values = true,
        default_value_t = 600_000,
        value_parser = |text: &str| milliseconds(text, 0)
    )]
    pub(crate) idle: u64,

    /// Players share a few ractor actors instead of having one each. This needs a fraction of the
    /// memory, but a player that computes for long may delay others. Nodes may differ in this flag
    #[arg(long, env = "STATEKEEPER_SHARE_ACTORS", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) share_actors: bool,

    /// Host no players: forward all requests to the nodes that do. This node keeps backups and
    /// votes like any other
    #[arg(long, env = "STATEKEEPER_NO_PLAYERS", hide_env_values = true, conflicts_with = "cluster", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_players: bool,

    /// The number of worker threads [default: the number of processors of the machine or its
    /// container]. If several equally loaded nodes share a machine, give each its share; but with
    /// one thread, a player that computes for long blocks the whole node
    #[arg(long, value_name = "N", env = "STATEKEEPER_THREADS", hide_env_values = true,
          value_parser = |text: &str| number::<usize>(text, 1..=1024))]
    pub(crate) threads: Option<usize>,

    /// The memory budget of this node, such as 512MiB or 2G, at least 64 MiB. Near it, players are
    /// passivated, and then writes that create or grow a state are refused. With --cluster it is
    /// the budget of each node [default: the limit of its container, or else the machine's memory]
    #[arg(long, value_name = "SIZE", env = "STATEKEEPER_MEMORY_MAX", hide_env_values = true,
          value_parser = |text: &str| bytes::<u64>(text, 64))]
    pub(crate) memory_max: Option<u64>,

    /// Refuse writes that create or grow a state as soon as the other nodes would lack the memory
    /// to take over from a lost one; without this flag, that only raises an alarm. Takes effect if
    /// any node was started with it
    #[arg(long, env = "STATEKEEPER_RESERVE_FOR_FAILOVER", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) reserve_for_failover: bool,

    /// For how many seconds the membership must be stable before busy players move, to their
    /// callers or to nodes with less load; never: they move only on the command 'rebalance', and
    /// this takes effect if any node was started with it [default: 30]
    #[arg(
        long,
        value_name = "SECONDS|never",
        env = "STATEKEEPER_REBALANCE_AFTER",
        hide_env_values = true
    )]
    pub(crate) rebalance_after: Option<Delay>,

    /// The limit on this node's players, active or passivated, and backups together. Beyond it new
    /// players are refused, and existing ones keep working. In a container, the default uses at
    /// most half of its memory
    #[arg(long, value_name = "N", env = "STATEKEEPER_PLAYERS_MAX", hide_env_values = true,
          default_value_t = Config::new("").actors_max,
          value_parser = |text: &str| number::<usize>(text, 4..=u64::MAX))]
    pub(crate) players_max: usize,

    /// The limit on this node's active players. Beyond it some are passivated early. In a
    /// container, the default uses at most a quarter of its memory
    #[arg(long, visible_alias = "active-max", value_name = "N", env = "STATEKEEPER_AWAKE_MAX", hide_env_values = true,
          default_value_t = Config::new("").awake_max,
          value_parser = |text: &str| number::<usize>(text, 4..=u64::MAX))]
    pub(crate) awake_max: usize,

    /// How many bytes of requests, replies and messages may be queued on this node, at least 64
    /// MiB; the excess is refused with 'overloaded, try again'. In a container, the default is at
    /// most an eighth of its memory
    #[arg(long, value_name = "BYTES", env = "STATEKEEPER_WAITING_BYTES", hide_env_values = true,
          default_value_t = Config::new("").waiting_bytes_max,
          value_parser = |text: &str| bytes::<usize>(text, WAITING_BYTES_MIN as u64 >> 20))]
    pub(crate) waiting_bytes: usize,

    /// For the nodes of --cluster: exit when standard input closes, so that none outlives its
    /// parent
    #[arg(long, hide = true)]
    pub(crate) tied: bool,

    #[command(flatten)]
    pub(crate) http: Options,

    #[command(flatten)]
    pub(crate) erlang: erlang::ErlangOptions,
}

/// Subcommands that start no node.
#[derive(Clone, PartialEq, Eq, Debug, Subcommand)]
pub(crate) enum Task {
    /// Explain the options, or a command of the shell
    Help {
        /// A command of the shell
        #[arg(value_name = "COMMAND")]
        command: Option<String>,
    },
    /// Report in one line whether a node of yours on this machine serves; the exit code is 0 only
    /// if it does. Without a name, report on all nodes that run here
    Status {
        /// The node's name
        #[arg(value_name = "NODE_NAME")]
        node: Option<String>,
    },
    /// Print a completion script for a shell; source it there
    Completions {
        /// The shell
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
    /// Reproduce the crash of a player
    Replay {
        /// The crash file, as named in the log
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// The policy after a possible loss of data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum LossPolicy {
    /// Continue with the remaining data
    Continue,
    /// Refuse all requests until an operator accepts the loss
    Refuse,
}

/// The log level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Level {
    /// Nothing
    Off,
    /// Broken invariants
    Error,
    /// Also refused and dropped requests or messages, and cluster events
    Warn,
    /// Also changes of views and of ownership
    Info,
    /// Also what each player does
    Debug,
    /// Everything
    Trace,
}

impl Level {
    /// The level's name on the command line.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

/// The log format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

impl Args {
    /// Parses a command line whose first word is the binary's name.
    ///
    /// # Errors
    /// clap's error. A request for help is an error, too.
    pub(crate) fn read(line: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let line = line.into_iter().map(pasted::argument);
        let args = Self::from_arg_matches_mut(&mut definition().try_get_matches_from(line)?)?;
        let is_node = args.name.is_some() || args.cluster.is_some() || args.remsh.is_some();
        if args.task.is_some() && (is_node || args.eval.is_some() || !args.export_stores.is_empty())
        {
            let why = "a command such as 'status' comes first, and starts no node";
            return Err(definition().error(ErrorKind::ArgumentConflict, why));
        }
        if args.eval.is_some() && args.remsh.is_none() {
            let why = "--eval needs --remsh NODE_NAME: it runs a command on a running node";
            return Err(definition().error(ErrorKind::MissingRequiredArgument, why));
        }
        if (args.keep || args.sure)
            && args.remsh.is_none()
            && args.task.is_none()
            && !args.has_disk()
        {
            let why = "--keep and --sure need a disk: leave out --no-disk, and give --cluster with --keep";
            return Err(definition().error(ErrorKind::ArgumentConflict, why));
        }
        Ok(args)
    }

    /// A builder for the node called `name`, with these options applied.
    pub(crate) fn builder(&self, name: &str) -> NodeBuilder {
        let mut builder = Node::builder(self.config(name))
            .begin_with(self.begin_with.unwrap_or_default())
            .drain(self.drain())
            .zone(self.zone.clone().unwrap_or_default());
        if let Some(addr) = &self.advertise {
            builder = builder.advertise(addr);
        }
        if self.has_disk() {
            builder = builder.disk();
        }
        if let Some(bytes) = self.disk_max {
            builder = builder.disk_max(bytes);
        }
        if let Some(ms) = self.give_up_after {
            builder = builder.give_up_after(Duration::from_millis(ms));
        }
        if let Some(bytes) = self.memory_max {
            builder = builder.memory_max(bytes);
        }
        if self.reserve_for_failover {
            builder = builder.reserve_for_failover();
        }
        match self.rebalance_after {
            Some(Delay::Seconds(seconds)) => {
                builder.rebalance_after(Duration::from_secs(seconds.into()))
            }
            Some(Delay::Never) => builder.never_rebalance(),
            None => builder,
        }
    }

    /// The configuration of the node called `name`.
    pub(crate) fn config(&self, name: &str) -> Config {
        let mut config = Config::new(name);
        config.listen = self.listen;
        let list = self.connect.iter().map(|peer| peer.trim_matches(is_blank));
        let list = list.filter(|peer| !peer.is_empty());
        config.connect = list.map(str::to_owned).collect();
        config.data.clone_from(&self.data);
        config.crash_files = !self.no_crash_files;
        config.release = env!("CARGO_PKG_VERSION").to_owned();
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
        config.actors_max = self.players_max;
        config.awake_max = self.awake_max;
        config.waiting_bytes_max = self.waiting_bytes;
        config
    }

    /// Whether the node belongs to `--cluster` without `--keep`. Such a node looks for no earlier
    /// cluster, and no node waits for it after it has left.
    pub(crate) const fn is_ephemeral(&self) -> bool {
        (self.cluster.is_some() || self.tied) && !self.keep
    }

    /// How long the node keeps serving after it is asked to shut down.
    pub(crate) fn drain(&self) -> Duration {
        self.http.drain(self.cluster.is_some())
    }

    const fn has_disk(&self) -> bool {
        !self.no_disk && !self.is_ephemeral()
    }

    /// The command line for a child node of `--cluster` with the same settings as this one.
    pub(crate) fn for_child(&self, name: &str) -> Vec<OsString> {
        let timings = self.timings();
        let mut line: Vec<OsString> = [name, "--no-shell", "--tied"].map(OsString::from).to_vec();
        let mut option = |option: &str, value: OsString| line.extend([option.into(), value]);
        if let Some(file) = &self.cookie_file {
            option("--cookie-file", file.clone().into());
        }
        if let Some(file) = &self.erlang.cookie_file {
            option("--erlang-cookie-file", file.clone().into());
        }
        if let Some(dir) = &self.data {
            option("--data", dir.clone().into());
        }
        if let Some(level) = self.log {
            option("--log", level.as_str().into());
        }
        if let Some(threads) = self.threads {
            option("--threads", threads.to_string().into());
        }
        if let Some(bytes) = self.disk_max {
            option("--disk-max", bytes.to_string().into());
        }
        if let Some(ms) = self.give_up_after {
            option("--give-up-after", ms.to_string().into());
        }
        if let Some(bytes) = self.memory_max {
            option("--memory-max", bytes.to_string().into());
        }
        if let Some(delay) = self.rebalance_after {
            option("--rebalance-after", delay.to_string().into());
        }
        for (name, value) in [
            ("--backups", self.backups as u64),
            ("--heartbeat", timings.heartbeat.0),
            ("--lease", timings.lease.0),
            ("--promise", timings.promise.0),
            ("--suspicion", timings.suspicion.0),
            ("--call-timeout", self.call_timeout),
            ("--idle", self.idle),
            ("--players-max", self.players_max as u64),
            ("--awake-max", self.awake_max as u64),
            ("--waiting-bytes", self.waiting_bytes as u64),
        ] {
            option(name, value.to_string().into());
        }
        if self.on_possible_loss == LossPolicy::Refuse {
            line.extend(["--on-possible-loss".into(), "refuse".into()]);
        }
        for (flag, given) in [
            ("--no-guardian", self.no_guardian),
            ("--no-crash-files", self.no_crash_files),
            ("--share-actors", self.share_actors),
            ("--reserve-for-failover", self.reserve_for_failover),
            // Only the first node serves the HTTP API, regardless of the environment.
            ("--no-http", true),
            ("--log-format=json", self.log_format == LogFormat::Json),
            ("--erlang", self.erlang.is_on),
            ("--keep", self.keep),
            ("--sure", self.sure),
        ] {
            if given {
                line.push(flag.into());
            }
        }
        line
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

/// The clap definition of the command line.
pub(crate) fn definition() -> Command {
    Args::command()
        .bin_name(short_program())
        .override_usage(usage())
        .after_help(after_help())
        .mut_subcommands(|task| {
            // The default usage would also list the options set by environment variables.
            let is_for_task = |usage: &&&str| usage.split(' ').next() == Some(task.get_name());
            match USAGES.iter().find(is_for_task) {
                Some(usage) => task.override_usage(format!("{} {usage}", short_program())),
                None => task,
            }
        })
        .mut_args(|arg| {
            let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|v| v.is_empty());
            // Compose files and the like forward unset variables as empty ones.
            match arg.get_env().is_some_and(is_empty) {
                true => arg.env(None::<&'static str>),
                false => arg,
            }
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::usage::error_text;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        let words = std::iter::once("start.sh").chain(line.split_whitespace());
        Args::read(words.map(OsString::from))
    }

    #[test]
    fn the_definition_is_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn a_command_in_the_place_of_a_name_starts_no_node() {
        let status = |node: &str| Task::Status {
            node: Some(node.into()),
        };
        let task = |line| parse(line).unwrap().task;
        assert_eq!(task("status"), Some(Task::Status { node: None }));
        assert_eq!(task("status a"), Some(status("a")));
        assert_eq!(task("status help"), Some(status("help")));
        assert_eq!(task("help"), Some(Task::Help { command: None }));
        let data_dir = |line| parse(line).unwrap().data;
        assert_eq!(data_dir("status --data /x"), Some("/x".into()));
        assert_eq!(data_dir("--data /x status a"), Some("/x".into()));
        assert!(error_text(parse("replay").unwrap_err()).contains("FILE"));
        assert_eq!(task("help@host"), None);
        assert_eq!(task("a --connect help,status"), None);
    }

    #[test]
    fn the_defaults_are_the_librarys() {
        let config = parse("a").unwrap().config("a");
        let default = Config::new("a");
        assert_eq!(config.timings, default.timings);
        assert_eq!(config.backups, default.backups);
        assert_eq!(config.call_timeout, default.call_timeout);
        assert_eq!(config.idle, default.idle);
        assert_eq!(config.actors_max, default.actors_max);
        assert_eq!(config.awake_max, default.awake_max);
        assert_eq!(config.waiting_bytes_max, default.waiting_bytes_max);
    }

    #[test]
    fn an_alias_parses_like_its_flag() {
        let parsed = |option: &str| {
            let args = parse(&format!("a --connect b {option}")).unwrap();
            format!("{args:?}")
        };
        for (alias, flag) in [
            ("--durable", "--sure"),
            ("--active-max 40", "--awake-max 40"),
            ("--bootstrap-expect 3", "--begin-with 3"),
        ] {
            assert_eq!(parsed(alias), parsed(flag));
            assert_ne!(parsed(alias), parsed(""), "{alias} has no effect");
        }
    }

    #[test]
    fn a_promise_follows_its_lease() {
        assert_eq!(
            parse("a --lease 2000").unwrap().config("a").timings.promise,
            Millis(2500)
        );
        assert_eq!(
            parse("a --lease 2000 --promise 2100")
                .unwrap()
                .config("a")
                .timings
                .promise,
            Millis(2100)
        );
    }

    #[test]
    fn a_node_name_or_a_cluster_but_not_both() {
        assert!(parse("").is_err());
        assert!(parse("--cluster 3").is_ok());
        assert!(parse("a --cluster 3").is_err());
        assert!(parse("--cluster 1").is_err());
        assert!(parse("--cluster 10").is_err());
    }

    #[test]
    fn bad_arguments_always_show_the_usage() {
        for line in [
            "",
            "a b",
            "a --bogus",
            "a --listen x",
            "a --log loud",
            "a --backups 0",
            "a --waiting-bytes 1000",
            "a --idle soon",
            "a --threads 0",
            "--cluster 3 --listen 127.0.0.1:1",
            "--eval view",
            "a --eval view",
            "a --remsh b",
            "a status",
            "--export-stores",
            "a --export-stores x",
            "--export-stores x --remsh a",
            "--remsh a status b",
            "--cluster 3 replay x",
        ] {
            let text = error_text(parse(line).unwrap_err());
            assert!(text.contains(" NODE_NAME [OPTIONS]"), "{line}: {text}");
        }
    }

    #[test]
    fn a_bad_number_is_answered_with_the_good_ones() {
        let text = |line| error_text(parse(line).unwrap_err());
        for (line, wanted) in [
            ("a --backups two", "give a number from 1 to 7"),
            ("a --threads 1.", "give a number from 1 to 1024"),
            ("a --disk-max 500kB", "give at least 1MiB"),
            ("a --waiting-bytes 63M", "give at least 64MiB"),
            ("a --memory-max 63M", "give at least 64MiB"),
            ("a --memory-max 1.5G", "a whole number of bytes, MiB, GiB"),
            (
                "a --rebalance-after 5m",
                "give a whole number of seconds, or 'never'",
            ),
            ("a --awake-max 3", "give a number, at least 4"),
            ("a --idle 5m", "give a number of milliseconds, at least 0"),
            ("a --lease 0", "give a number of milliseconds, at least 1"),
            ("--cluster 300", "give a number from 2 to 9"),
        ] {
            assert!(text(line).contains(wanted), "{}", text(line));
        }
    }

    #[test]
    fn an_unknown_option_is_no_value_but_may_be_misspelt() {
        let text = |line| error_text(parse(line).unwrap_err());
        assert!(
            !text("--status").contains("as a value"),
            "{}",
            text("--status")
        );
        assert!(text("a --backup 2").contains("'--backups'"));
    }

    #[test]
    fn a_child_of_a_cluster_gets_the_same_options() {
        let args = parse(
            "--cluster 3 --lease 2000 --log info --backups 2 --cookie-file /x --call-timeout 7 --idle 0 --waiting-bytes 99999999 --on-possible-loss refuse --share-actors --threads 3",
        )
        .unwrap();
        let line = args.for_child("app_node2");
        let child = Args::read(std::iter::once(OsString::from("start.sh")).chain(line)).unwrap();
        assert!(child.no_shell && child.tied && child.share_actors);
        assert_eq!(child.name.as_deref(), Some("app_node2"));
        assert_eq!(child.threads, args.threads);
        let (ours, theirs) = (args.config("n"), child.config("n"));
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    }

    #[test]
    fn a_child_of_a_cluster_gets_the_same_budget_and_moves_players_alike() {
        for (text, delay) in [("7", Delay::Seconds(7)), ("never", Delay::Never)] {
            let line = "--cluster 3 --memory-max 2Gi --reserve-for-failover --rebalance-after";
            let line = parse(&format!("{line} {text}")).unwrap().for_child("b");
            let child = Args::read(["start.sh".into()].into_iter().chain(line)).unwrap();
            assert_eq!(child.memory_max, Some(2 << 30));
            assert_eq!(child.rebalance_after, Some(delay));
            assert!(child.reserve_for_failover);
        }
    }
}
