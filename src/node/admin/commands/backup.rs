//! The definitions of the `backup` commands. `backup/command.rs` runs them.

use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use serde::{Deserialize, Serialize};

use super::reply::Format;
use crate::node::admin::error::AdminError;
use crate::util::advice::program;
use crate::util::duration::parse_seconds;

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum BackupCommand {
    /// Writes a restore point, or one each minute
    ///
    /// Writes a restore point of the running cluster. With --every or a --keep option, old points
    /// expire. It refuses a repository whose points are gone, or are those of another cluster.
    Create(CreateArguments),
    /// Lists the restore points
    ///
    /// Lists the points of all clusters, the oldest first. It needs no node.
    List {
        #[command(flatten)]
        repository: RepositoryName,
        #[command(flatten)]
        format: Format,
    },
    /// Checks the files of a restore point
    ///
    /// Reads a point, and fails if a file is missing or damaged. It needs no node.
    Verify {
        #[command(flatten)]
        point: PointName,
        /// Check every point
        #[arg(long = "all", conflicts_with_all = ["at", "point"])]
        checks_all: bool,
    },
    /// Writes a restore point as an export
    ///
    /// Writes the actors of a point as 'cluster export' does. It needs no node.
    Export {
        #[command(flatten)]
        point: PointName,
        /// A new file, or - for standard output
        file: String,
        /// Write one line for each state, each event and each live row, for queries. No import
        /// reads those
        #[arg(long = "rows")]
        writes_rows: bool,
        #[command(flatten)]
        selection: SelectionArguments,
    },
    /// Deletes old points, or changes the retention
    ///
    /// Applies the retention to the points of each cluster, and prints those that expire. The
    /// repository stores a --keep option for all later commands. It needs no node, and works in a
    /// full repository.
    Expire {
        #[command(flatten)]
        repository: RepositoryName,
        #[command(flatten)]
        keep: KeepArguments,
        /// List the points that would expire, and change nothing
        #[arg(long = "dry-run")]
        is_dry_run: bool,
    },
    /// Ends the alerts of a repository
    ///
    /// The cluster reports the age of each repository that has had one of its points. Forget one
    /// that gets no further points. No file is deleted.
    Forget {
        /// Its location or its id, as 'cluster status' shows them
        #[arg(value_name = "REPO")]
        repository: String,
    },
    /// Restores the cluster, or some actors
    ///
    /// Without --tenant, --key or --prefix, it restores all actors, and calls fail meanwhile. In
    /// another cluster than that of the point, the restored timers, sends and jobs stay paused.
    Restore(RestoreArguments),
    /// Recovers after the loss of too many stores
    ///
    /// Stops waiting for lost stores, and restores a point while calls fail. It needs --whole or
    /// --merge.
    Recover(RecoverArguments),
    /// Ends restore mode without finishing
    ///
    /// Lets the cluster serve again after an interrupted restore or recovery. Some actors may be
    /// restored and others not, and after a recovery lost ones start from init or an older replica.
    /// So repeat that command if you can.
    Abort,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct RepositoryName {
    /// The repository: a directory, or rclone:REMOTE:PATH
    #[arg(value_name = "REPO")]
    pub(crate) location: String,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct PointName {
    #[command(flatten)]
    pub(crate) repository: RepositoryName,
    /// The newest point without a mark at or before this time, such as 2027-01-01T14:05:00Z, or
    /// as git or systemd shows it [default: now]
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<String>,
    /// The point with this id in 'backup list'
    #[arg(long, value_name = "ID", conflicts_with = "at")]
    pub(crate) point: Option<String>,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct CreateArguments {
    #[command(flatten)]
    pub(crate) repository: RepositoryName,
    /// Write further points at this interval, until the command is stopped
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    pub(crate) every: Option<Duration>,
    /// Store all actors in the first point, and not only the changes
    #[arg(long = "full")]
    pub(crate) is_full: bool,
    /// Write the point although the earlier ones are gone, or are of another cluster
    #[arg(long = "begin-anew", conflicts_with = "every")]
    pub(crate) begins_anew: bool,
    #[command(flatten)]
    pub(crate) keep: KeepArguments,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct KeepArguments {
    /// For how many minutes each point is kept [default: as stored, or 2880]
    #[arg(long, value_name = "N")]
    pub(crate) keep_minutes: Option<u32>,
    /// For how many hours one point of each hour is kept [default: as stored, or 168]
    #[arg(long, value_name = "N")]
    pub(crate) keep_hours: Option<u32>,
    /// For how many days one point of each day is kept, at least 1 [default: as stored, or 30]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_days: Option<u32>,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct SelectionArguments {
    /// Only the key NAME, and the keys that continue with the separator, in all types
    #[arg(long, value_name = "NAME", requires = "separator")]
    #[arg(conflicts_with_all = ["actor_type", "key", "prefix"])]
    pub(crate) tenant: Option<String>,
    /// The sign that follows the name of --tenant in its other keys, such as : or /
    #[arg(long, value_name = "SIGN", requires = "tenant")]
    pub(crate) separator: Option<char>,
    /// The actor type of --key or --prefix
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) actor_type: Option<String>,
    /// Only the actor with this key, of one --type
    #[arg(long, conflicts_with = "prefix")]
    pub(crate) key: Option<String>,
    /// Only the keys that begin so, of one --type or of all
    #[arg(long)]
    pub(crate) prefix: Option<String>,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct SafetyArguments {
    /// Replace actors although the point is of another cluster, which has this id
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    pub(crate) from_cluster: Option<u64>,
    /// Also restore states that this release cannot read, and actors that lack pages
    #[arg(long = "allow-unreadable")]
    pub(crate) allows_unreadable: bool,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    pub(crate) point: PointName,
    /// Overwrite existing actors. A whole restore also deletes those that the point lacks
    #[arg(long = "replace")]
    pub(crate) replaces: bool,
    /// List the changes, and make none
    #[arg(long = "dry-run")]
    pub(crate) is_dry_run: bool,
    #[command(flatten)]
    pub(crate) selection: SelectionArguments,
    /// Delete the actors of --tenant or --prefix that the point lacks
    #[arg(long = "remove-newer")]
    pub(crate) removes_newer: bool,
    /// Keep those, although the restored actors may not know them
    #[arg(long = "keep-newer", conflicts_with = "removes_newer")]
    pub(crate) keeps_newer: bool,
    #[command(flatten)]
    pub(crate) safety: SafetyArguments,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct RecoverArguments {
    /// Return all actors to the point. Sends stay exactly once
    #[arg(long = "whole")]
    pub(crate) is_whole: bool,
    /// Keep the newer of each surviving actor and its backup. A send can be lost or repeated
    #[arg(long = "merge", conflicts_with = "is_whole")]
    pub(crate) merges: bool,
    #[command(flatten)]
    pub(crate) point: PointName,
    #[command(flatten)]
    pub(crate) safety: SafetyArguments,
}

/// The answer of a node to such a command.
pub(super) fn not_in_shell() -> AdminError {
    AdminError::new(format!(
        "nothing was done: this command runs in a process of its own; in another terminal, see \
         '{} backup --help'",
        program()
    ))
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = Some(parse_seconds(text)?).filter(|interval| !interval.is_zero());
    interval.ok_or_else(|| "give an interval, such as 1m; omit --every for one point".to_owned())
}

fn parse_cluster(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16).map_err(|_| "give the id that 'backup list' shows as CLUSTER")
}
