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
    /// expire.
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
    },
    /// Restores the cluster, or some actors
    ///
    /// Without --key or --prefix, it restores all actors, and calls fail meanwhile.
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
    /// The newest point without a mark at or before this time, such as 2027-01-01T14:05:00Z
    /// [default: now]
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
    /// For how many minutes each point is kept [default: 2880]
    #[arg(long, value_name = "N")]
    pub(crate) keep_minutes: Option<u32>,
    /// For how many hours one point of each hour is kept [default: 168]
    #[arg(long, value_name = "N")]
    pub(crate) keep_hours: Option<u32>,
    /// For how many days one point of each day is kept, at least 1 [default: 30]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(crate) keep_days: Option<u32>,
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
    /// The actor type of --key or --prefix
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) actor_type: Option<String>,
    /// Restore only the actor with this key, of one --type
    #[arg(long, conflicts_with = "prefix")]
    pub(crate) key: Option<String>,
    /// Restore only the keys that begin so, of one --type or of all
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Also restore states that this release cannot read
    #[arg(long = "allow-unreadable")]
    pub(crate) allows_unreadable: bool,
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
    /// Also restore states that this release cannot read
    #[arg(long = "allow-unreadable")]
    pub(crate) allows_unreadable: bool,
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
