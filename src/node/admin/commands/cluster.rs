//! The commands about the whole cluster.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::reply::{CommandReply, CommandReport, CommandResult, Format};
use crate::error::DiskError;
use crate::node::Node;
use crate::node::admin::error::AdminError;

/// Without `--wait`, `cluster erase` waits this long for its end, and then reports its progress.
const ERASE_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum ClusterCommand {
    /// Shows the nodes and all problems; begin here
    ///
    /// Says how many nodes serve, shows each node, and lists each problem with what to do next. It
    /// also works without a quorum. On the command line, it exits with 1 if no node serves.
    Status(Format),
    /// Spreads the busy actors now, and waits
    ///
    /// Makes all members move busy actors to their callers, or to nodes with less load. It also
    /// works with --rebalance-after never. After five minutes it fails, and says what to do.
    Rebalance,
    /// Stops all nodes, losing nothing
    ///
    /// All members write everything to their disks, and exit. When all are restarted, they restore
    /// it. If a member has no disk, or one that accepts no writes, no node stops. A member that is
    /// frozen or cut off may miss the order, so check that each process has ended.
    Stop,
    /// Writes all actors into a new file
    ///
    /// Writes each actor as one line of JSON, while the cluster keeps serving.
    Export {
        /// A new file on the machine of this shell, or - for standard output
        file: String,
    },
    /// Restores the actors of an export
    ///
    /// Creates the actors of a file that 'cluster export' has written, in any cluster.
    Import(ImportArguments),
    /// Starts the work that an import has paused
    ///
    /// Starts the timers, sends and jobs that a restore from another cluster, or a failed import,
    /// has left paused. They have their external effects, also in a staging copy. After a failed
    /// import, an actor that is missing starts afresh when they reach it, so repeat it if you can.
    ResumeImport,
    /// Continues although data may be lost
    ///
    /// Resumes service if the nodes refuse requests because data may be lost, or wait for the disks
    /// of missing nodes. Actors that were stored only there start afresh. If the nodes already
    /// serve, it clears their notice POSSIBLE LOSS. If you have a backup, use 'backup recover'
    /// instead, which keeps clients away until the actors are restored.
    AcceptLoss,
    /// Removes deleted data from all disks
    ///
    /// Rewrites, on all nodes, every file that has deleted or overwritten data. It changes no
    /// actor's state, and calls go on. It runs in the background for a quarter of an hour or more.
    Erase(EraseArguments),
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct ImportArguments {
    /// A file on the machine of this shell, or - for standard input
    pub(crate) file: String,
    /// Give existing actors the state and the work of the file
    #[arg(long = "replace")]
    pub(crate) replaces: bool,
    /// Import what a truncated or incomplete export has
    #[arg(long = "allow-incomplete")]
    pub(crate) allows_incomplete: bool,
    /// Let an unreadable state replace a readable one. States of a later schema version, or of a
    /// type without a host, are never checked
    #[arg(long = "allow-unreadable")]
    pub(crate) allows_unreadable: bool,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct EraseArguments {
    /// Wait for the result
    #[arg(long = "wait")]
    waits: bool,
    /// Begin nothing, but show the progress or the result of this node's last erasure
    #[arg(long = "status")]
    only_reports: bool,
    /// Delete crash files and the stores that were set aside, instead of listing them
    #[arg(long = "delete-old", conflicts_with = "only_reports")]
    deletes_old: bool,
}

impl ClusterCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        match self {
            Self::Status(format) => {
                format.reply(CommandReport::Status(node.inspect().status().await))
            }
            Self::Rebalance => {
                let rebalanced = node.rebalance().await.map_err(AdminError::new)?;
                Ok(CommandReply::counts([("moved", rebalanced.moved)]))
            }
            Self::Stop => stop(node).await,
            Self::Export { .. } | Self::Import(_) => Ok(CommandReply::ForShell),
            Self::ResumeImport => {
                let count = node.resume_imported().await.map_err(|error| {
                    format!(
                        "some actors may still be paused: {error}; fix that, and repeat this command"
                    )
                })?;
                Ok(CommandReply::counts([("resumed", count as u64)]))
            }
            Self::AcceptLoss => {
                node.accept_loss().await.map_err(AdminError::new)?;
                Ok(CommandReply::Done)
            }
            Self::Erase(arguments) => erase(node, arguments).await,
        }
    }
}

async fn stop(node: &Node) -> CommandResult {
    match node.stop_all().await {
        Ok(()) => Ok(CommandReply::Done),
        Err(error @ DiskError::NoDisk(_)) => {
            Err(format!("{error}; no node has stopped; SIGTERM stops a node without a disk").into())
        }
        Err(error) => Err(AdminError::new(error)),
    }
}

async fn erase(node: &Node, arguments: EraseArguments) -> CommandResult {
    if !arguments.only_reports {
        node.begin_erasure(arguments.deletes_old).await?;
    }
    let ended = node.shared.erasure.ended();
    if arguments.waits {
        ended.await;
    } else if !arguments.only_reports {
        let _ = timeout(ERASE_WAIT, ended).await;
    }
    Ok(CommandReply::Lines(node.erasure_status().await?))
}
