//! The built-in commands. Each is a clap definition and a function, side by side in the file of its
//! noun. The shell, the command line, the help and the completions all use that definition, so the
//! doc comments of the clap types are the text of `help`.
//!
//! To add a command:
//!
//! 1. Add a variant to the enum of its noun, and an arm to that enum's `run`.
//! 2. Add a row to `docs/reference/commands.md`.
//!
//! Its function returns data. Only a new shape of data needs a variant in `reply.rs`, and its text
//! in `text/mod.rs`. If the command changes nothing, [`Command::reach`] may say so. An argument
//! completes if its field is called `node`, `actor_type`, or after that `key` or `prefix`.
//!
//! | file | nouns |
//! | --- | --- |
//! | `cluster.rs` | `cluster` |
//! | `node.rs` | `node`, and the commands about the node that is asked |
//! | `actor.rs` | `actor`, and `whereis` |
//! | `tenant.rs` | `tenant` |
//! | `diagnosis.rs` | `alarm`, `method`, `send`, `handler` |
//! | `work.rs` | `job`, `dead-letter` |
//! | `upgrades.rs` | `type`, `unreadable` |
//! | `backup.rs` | `backup`; the module `backup` has the functions, since they run outside a node |

pub(crate) mod actor;
pub(crate) mod backup;
pub(crate) mod cluster;
mod diagnosis;
pub(crate) mod node;
pub(crate) mod reply;
mod tenant;
mod upgrades;
mod work;

use clap::Subcommand;
use futures_util::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};

use self::actor::{ActorCommand, ActorName};
use self::backup::BackupCommand;
use self::cluster::ClusterCommand;
use self::diagnosis::{AlarmCommand, HandlerCommand, MethodCommand, SendCommand};
use self::node::NodeCommand;
use self::reply::CommandResult;
use self::tenant::TenantCommand;
use self::upgrades::{TypeCommand, UnreadableCommand};
use self::work::{DeadLetterCommand, JobCommand};
use crate::node::Node;

/// The short names that some commands have in the shell.
pub(crate) const ALIASES: [(&str, [&str; 2]); 18] = [
    ("accept_loss", ["cluster", "accept-loss"]),
    ("call", ["actor", "call"]),
    ("connect", ["node", "connect"]),
    ("delete", ["actor", "delete"]),
    ("discard", ["unreadable", "discard"]),
    ("erase", ["cluster", "erase"]),
    ("export", ["cluster", "export"]),
    ("forget", ["node", "forget"]),
    ("import", ["cluster", "import"]),
    ("keys", ["actor", "list"]),
    ("leave", ["node", "leave"]),
    ("migrate", ["type", "migrate"]),
    ("read", ["actor", "read"]),
    ("rebalance", ["cluster", "rebalance"]),
    ("resume_imported", ["cluster", "resume-import"]),
    ("stop_all", ["cluster", "stop"]),
    ("top", ["actor", "top"]),
    ("versions", ["type", "versions"]),
];

// In the order of `help`.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Checks, stops, exports or erases the whole cluster
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Shows what needs an operator
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Finds, shows, calls or deletes actors
    #[command(subcommand)]
    Actor(ActorCommand),
    /// Deletes all actors of a tenant
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Shows the figures of methods
    #[command(subcommand)]
    Method(MethodCommand),
    /// Shows the handlers that are slow
    #[command(subcommand)]
    Handler(HandlerCommand),
    /// Shows the sends that wait
    #[command(subcommand)]
    Send(SendCommand),
    /// Lists, runs or ends jobs
    #[command(subcommand)]
    Job(JobCommand),
    /// Lists, retries or discards failed work
    #[command(subcommand)]
    DeadLetter(DeadLetterCommand),
    /// Adds or removes nodes; 'cluster status' lists them
    #[command(subcommand)]
    Node(NodeCommand),
    /// Writes, checks or restores backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Lists or migrates actor types
    #[command(subcommand)]
    Type(TypeCommand),
    /// Lists or discards what a release cannot read
    #[command(subcommand)]
    Unreadable(UnreadableCommand),
    /// Shows the members and this node's state
    View,
    /// Shows actors, memory, queues and refusals
    ///
    /// Shows how many actors this node has, including backups and passivated ones, and how many
    /// bytes of requests are queued on it. Its memory is what it uses, may use, and would need
    /// after a failover. Then come its refused writes, its busy and moved actors, the counts of its
    /// network, and the lag and the size of its disk. In a healthy cluster, of the network's counts
    /// only accepted, unfinished, refused_duplicate, links_up and links_down grow.
    #[command(after_long_help = node::counters_help())]
    Counters,
    /// Waits until all replicas are on disk
    ///
    /// Ends when this node serves, and all replicas are in place and on disk. After a minute it
    /// fails, and says what is missing. Before you stop a node, use 'node ok-to-stop', which also
    /// checks that the service continues.
    #[command(name = "wait_safe")]
    WaitSafe,
    /// Shows an actor's node, keepers and version
    Whereis(ActorName),
}

/// The scope of a command. It tells the command line whether it may choose the node to ask.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    /// The command changes no cluster, so it also runs while the cluster of a node is unknown.
    Reads,
    /// The command changes the cluster, through any member.
    Changes,
    /// As `Changes`, through a member that has survived a loss.
    Recovers,
    /// The command applies to the node that is asked.
    OneNode,
}

impl Command {
    /// Runs the command on a node. `is_interactive` says that a person has typed it.
    pub(crate) fn run(self, node: &Node, is_interactive: bool) -> BoxFuture<'_, CommandResult> {
        match self {
            Self::Cluster(command) => command.run(node).boxed(),
            Self::Alarm(command) => command.run(node).boxed(),
            Self::Actor(command) => command.run(node, is_interactive).boxed(),
            Self::Tenant(command) => command.run(node).boxed(),
            Self::Method(command) => command.run(node).boxed(),
            Self::Handler(command) => command.run(node).boxed(),
            Self::Send(command) => command.run(node).boxed(),
            Self::Job(command) => command.run(node).boxed(),
            Self::DeadLetter(command) => command.run(node).boxed(),
            Self::Node(command) => command.run(node).boxed(),
            Self::Backup(_) => async { Err(backup::not_in_shell()) }.boxed(),
            Self::Type(command) => command.run(node).boxed(),
            Self::Unreadable(command) => command.run(node).boxed(),
            Self::View => async { Ok(node::view(node)) }.boxed(),
            Self::Counters => async { Ok(node::counters(node)) }.boxed(),
            Self::WaitSafe => node::wait_safe(node).boxed(),
            Self::Whereis(actor) => actor::whereis(node, actor).boxed(),
        }
    }

    pub(crate) fn reach(&self) -> Reach {
        match self {
            Self::Cluster(ClusterCommand::Status(_))
            | Self::Alarm(AlarmCommand::List(_))
            | Self::Actor(ActorCommand::List(_) | ActorCommand::Top { .. })
            | Self::Actor(
                ActorCommand::Show { .. } | ActorCommand::Read(_) | ActorCommand::Rows(_),
            )
            | Self::Method(MethodCommand::List { .. })
            | Self::Handler(HandlerCommand::List(_))
            | Self::Send(SendCommand::List(_))
            | Self::Job(JobCommand::List(_))
            | Self::DeadLetter(DeadLetterCommand::List { .. })
            | Self::Node(NodeCommand::OkToStop { node: Some(_), .. })
            | Self::Backup(BackupCommand::Create(_))
            | Self::Type(TypeCommand::List(_) | TypeCommand::Versions(_))
            | Self::Unreadable(UnreadableCommand::List(_)) => Reach::Reads,
            Self::Node(NodeCommand::Connect { .. } | NodeCommand::Leave { .. })
            | Self::Node(NodeCommand::OkToStop { node: None, .. })
            | Self::Unreadable(UnreadableCommand::Discard { .. }) => Reach::OneNode,
            Self::Backup(BackupCommand::Recover(_)) => Reach::Recovers,
            _ => Reach::Changes,
        }
    }
}
