//! The command line: flags, environment variables and subcommands. Doc comments on the fields of
//! the clap types are the text of `--help`.
//!
//! | file | job |
//! | --- | --- |
//! | `node.rs`, `http.rs` | the options of the node, and of its HTTP server |
//! | `values.rs` | the parsers of their values |
//! | `parser.rs` | parses the command line, together with the application's own flags |
//! | `compat.rs` | retired variables, and names that the application has taken |
//! | `admin.rs` | the shell's two-word commands, as subcommands |
//! | `near_miss.rs` | the names of nodes that are mistyped commands |
//! | `usage.rs` | the usage lines, and the texts of `-h` and `--help` |

pub(crate) mod admin;
mod compat;
pub(crate) mod http;
mod near_miss;
pub(crate) mod node;
pub(crate) mod parser;
#[cfg(test)]
mod tests;
pub(crate) mod usage;
mod values;

use std::path::PathBuf;
use std::time::Duration;

use crate::NodeBuilder;
use clap::{Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use self::admin::AdminCommand;
use self::http::HttpOptions;
use self::node::NodeOptions;
use self::usage::{DISKS, LOAD, LOCAL_CLUSTER, PROCESS, TOOLS};
use self::values::number;
use crate::app::erlang::ErlangOptions;
use crate::app::process::init;

/// The flags, variables and subcommands of a node, as a clap struct. They are those of the binary
/// `statekeeper`: `--help` lists them.
///
/// Use it as the argument of your setup function, or flatten it into a struct with flags of your
/// own: see [`main`](crate::app::main).
#[derive(Clone, Debug, Parser)]
#[command(about = None, long_about = None)]
#[group(skip)]
pub struct Options {
    /// What to do instead of starting a node.
    #[command(subcommand)]
    pub(crate) task: Option<Task>,

    /// The node's name: NAME or NAME@HOST; HOST defaults to this machine's short host name
    #[arg(
        id = "node-name",
        help_heading = None::<&str>,
        value_name = "NODE_NAME",
        required_unless_present_any = ["cluster", "remsh", "eval", "export_stores", "print_openapi", "statekeeper-print-typescript"],
        conflicts_with_all = ["cluster", "remsh"]
    )]
    pub(crate) name: Option<String>,

    #[command(flatten)]
    pub(crate) node: NodeOptions,

    #[command(flatten)]
    pub(crate) http: HttpOptions,

    #[command(flatten)]
    pub(crate) erlang: ErlangOptions,

    /// Attach a shell to a running node instead of starting one: to a node of yours on this
    /// machine, or through that node to any other of its cluster. 'quit' detaches, and the node
    /// keeps running
    #[arg(help_heading = TOOLS, long, value_name = "NODE_NAME", conflicts_with = "cluster")]
    pub(crate) remsh: Option<String>,

    /// With --remsh: run one command on that node, print its result, and exit; the exit code is 0
    /// if it succeeded
    #[arg(help_heading = TOOLS, long, value_name = "COMMAND")]
    pub(crate) eval: Option<String>,

    /// Export the stores of stopped nodes to standard output, instead of starting a node. Each DIR
    /// is a data directory, a NAME.disk in it, or one directory of records. No file is changed
    #[arg(help_heading = TOOLS, long, value_name = "DIR", num_args = 1.., conflicts_with_all = ["node-name", "cluster", "remsh", "eval"])]
    pub(crate) export_stores: Vec<PathBuf>,

    /// Print the OpenAPI document of the application's typed API, instead of starting a node
    #[arg(help_heading = TOOLS, long, conflicts_with_all = ["node-name", "cluster", "remsh", "eval", "export_stores"])]
    pub(crate) print_openapi: bool,

    /// Print a TypeScript client for the application's typed API, instead of starting a node
    #[arg(
        help_heading = TOOLS,
        id = "statekeeper-print-typescript",
        long = "print-typescript",
        conflicts_with_all = ["node-name", "cluster", "remsh", "eval", "export_stores", "print_openapi"]
    )]
    pub(crate) print_typescript: bool,

    /// Start N nodes, app_node1 to app_nodeN, on this machine, join them, and run app_node1's
    /// shell; leaving the shell stops them all
    #[arg(help_heading = LOCAL_CLUSTER, long, value_name = "N", value_parser = |text: &str| number::<u8>(text, 2..=9))]
    pub(crate) cluster: Option<u8>,

    /// No shell: run until SIGTERM or SIGINT, then shut down gracefully. Implied if standard input
    /// is closed or /dev/null, or if the node is started in the background of a terminal; --remsh
    /// attaches a shell
    #[arg(help_heading = PROCESS, long, env = "STATEKEEPER_NO_SHELL", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_shell: bool,

    /// If standard input is not a terminal, run its lines concurrently, up to 64 at once. Each line
    /// of a result or an error starts with the number of its input line and '-', the last one with
    /// the number and ':'. A failed command does not change the exit code
    #[arg(help_heading = PROCESS, long, env = "STATEKEEPER_CONCURRENT", hide_env_values = true, conflicts_with = "no_shell", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) concurrent: bool,

    /// With --cluster: start empty, and set the stores of the last run aside
    #[arg(help_heading = LOCAL_CLUSTER, id = "statekeeper-fresh", long = "fresh", conflicts_with = "remsh")]
    pub(crate) is_fresh: bool,

    /// With --cluster: restore the actors of the last run, which is the default
    #[arg(hide = true, long, conflicts_with_all = ["remsh", "statekeeper-fresh"])]
    pub(crate) keep: bool,

    /// Demand that the changes from the shell, the HTTP APIs and Erlang are durable: refuse them
    /// if a member has no disk, and wait for the disks despite write-behind or an older member
    #[arg(help_heading = DISKS, id = "statekeeper-durable", long = "durable", env = "STATEKEEPER_DURABLE", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) is_durable: bool,

    /// Answer this node's clients before their changes are on disk. The end of all nodes then loses
    /// acknowledged writes: the last second, or all since a disk has failed
    #[arg(help_heading = DISKS, id = "statekeeper-write-behind", long = "write-behind", env = "STATEKEEPER_WRITE_BEHIND", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) is_write_behind: bool,

    /// Actors share a few ractor actors instead of having one each. They need a fraction of the
    /// memory, and ractor does not show them. Nodes may differ in this flag
    #[arg(help_heading = LOAD, long, env = "STATEKEEPER_SHARE_ACTORS", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) share_actors: bool,

    /// Host no actors: forward all requests to the nodes that do. This node keeps backups and
    /// votes like any other
    #[arg(help_heading = LOAD, id = "statekeeper-no-actors", long = "no-actors", env = "STATEKEEPER_NO_ACTORS", hide_env_values = true, conflicts_with = "cluster", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) no_actors: bool,

    /// The number of worker threads [default: the number of processors of the machine or its
    /// container]. If several equally loaded nodes share a machine, give each its share; but with
    /// one thread, a handler that blocks it stops the whole node
    #[arg(help_heading = PROCESS, long, value_name = "N", env = "STATEKEEPER_THREADS", hide_env_values = true,
          value_parser = |text: &str| number::<usize>(text, 1..=1024))]
    pub(crate) threads: Option<usize>,

    /// The level of the log on stderr [default: warn, or RUST_LOG; a service also logs cluster
    /// events]
    #[arg(help_heading = PROCESS,
        long,
        value_name = "LEVEL",
        env = "STATEKEEPER_LOG",
        hide_env_values = true
    )]
    pub(crate) log: Option<Level>,

    /// The format of the log: text, or one JSON object per line
    #[arg(help_heading = PROCESS,
        long,
        value_name = "FORMAT",
        env = "STATEKEEPER_LOG_FORMAT",
        hide_env_values = true,
        default_value = "text"
    )]
    pub(crate) log_format: LogFormat,

    /// For the nodes of --cluster: exit when standard input closes, so that none outlives its
    /// parent
    #[arg(long, hide = true)]
    pub(crate) tied: bool,

    #[command(flatten)]
    _end: EndOfOptions,
}

// Resets the help heading, for the flags that an application declares after ours.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = None::<&str>)]
#[group(skip)]
struct EndOfOptions {}

// Subcommands that start no node. A doc comment would replace the description of the application.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Task {
    /// Explain the options, or a command of the shell
    Help {
        /// A command of the shell
        #[arg(value_name = "COMMAND", num_args = 0..=2)]
        command: Vec<String>,
    },
    /// Report whether your nodes on this machine serve
    ///
    /// The exit code is 0 only if all do. With a name, report on that node alone
    Status {
        /// The node's name
        #[arg(value_name = "NODE_NAME")]
        node: Option<String>,
        /// Print JSON
        #[arg(id = "statekeeper-json", long = "json")]
        is_json: bool,
    },
    /// Print a completion script for a shell; source it there
    Completions {
        /// The shell
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
    /// Reproduce the crash of an actor
    Replay {
        /// The crash file, as named in the log
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    // `admin.rs` adds these to the definition, as far as the application has left their names.
    #[command(skip)]
    Admin(Box<AdminCommand>),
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
    /// Also what each actor does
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

/// How a killed node is restarted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestartMethod {
    /// The node cannot be restarted: it is the first node of `--cluster`, and all others exit with
    /// it.
    Never,
    /// By the first node of `--cluster`.
    ByParent,
    /// By systemd or a container runtime.
    ByService,
    /// By an operator.
    ByHand,
}

impl Options {
    /// Whether `--durable` was given. It applies to the shell, the HTTP APIs and Erlang. Your own
    /// routes decide for themselves, with [`Server::durable`](crate::Server::durable).
    pub const fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// How the node of this process is restarted.
    #[doc(hidden)]
    pub fn restart_method(&self) -> RestartMethod {
        let is_service = std::env::var_os("NOTIFY_SOCKET").is_some() || init::is_container();
        match () {
            () if self.cluster.is_some() => RestartMethod::Never,
            () if self.tied => RestartMethod::ByParent,
            () if is_service => RestartMethod::ByService,
            () => RestartMethod::ByHand,
        }
    }

    /// Whether the process runs a node, and not a subcommand or an attached shell.
    pub(crate) const fn starts_node(&self) -> bool {
        self.name.is_some() || self.cluster.is_some()
    }

    /// A builder for the node called `name`, with these options applied.
    pub(crate) fn builder(&self, name: &str, release: &str) -> NodeBuilder {
        let mut builder = self.node.builder(name, release).drain(self.drain());
        if self.is_fresh || self.is_ephemeral() {
            builder = builder.begin_anew();
        }
        if self.is_write_behind {
            builder = builder.write_behind();
        }
        if self.node.no_disk {
            builder.no_disk()
        } else {
            builder.disk()
        }
    }

    /// Whether the node belongs to `--cluster` with `--no-disk`. Such a node looks for no earlier
    /// cluster, and no node waits for it after it has left.
    pub(crate) const fn is_ephemeral(&self) -> bool {
        self.is_of_local_cluster() && self.node.no_disk
    }

    /// How long the node keeps serving after it is asked to shut down.
    pub(crate) fn drain(&self) -> Duration {
        self.http.drain(self.cluster.is_some())
    }

    const fn is_of_local_cluster(&self) -> bool {
        self.cluster.is_some() || self.tied
    }
}
