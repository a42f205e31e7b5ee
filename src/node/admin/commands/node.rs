//! The commands that add and remove nodes, and those about the node that is asked.

use std::time::Duration;

use clap::Subcommand;
use serde::{Deserialize, Serialize};

use super::reply::{CommandReply, CommandResult};
use crate::error::Failure;
use crate::net::Counters;
use crate::node::Node;
use crate::node::admin::error::AdminError;
use crate::node::admin::stop_error::StopCheckError;
use crate::protocol::types::NodeName;
use crate::util::duration::parse_seconds;

/// The timeout of `wait_safe`, after which it reports what is still missing.
const SAFE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum NodeCommand {
    /// Joins this node and another
    ///
    /// Joins the two into one cluster. One connection to any member suffices.
    Connect {
        /// The other node
        #[arg(value_name = "NAME[@HOST[:PORT]]")]
        node: String,
    },
    /// Checks whether a node may stop now
    ///
    /// Prints ok if both the data and the service are safe without that node. Otherwise it fails
    /// with the reason. Stop only one node after each check.
    OkToStop {
        /// Any member [default: the node that is asked]
        node: Option<String>,
        /// Wait this long for the reason to end
        #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
        wait: Option<Duration>,
        /// For a rollback: accept that a node that has started later cannot read a stored value
        #[arg(long = "allow-unreadable")]
        allows_unreadable: bool,
    },
    /// Decommissions this node for good
    ///
    /// Hands everything over to the other nodes, leaves the cluster, sets the store aside, and ends
    /// the node. For a restart, send SIGTERM instead: the others then expect the node back.
    Leave {
        /// Leave even if fewer than two nodes remain, which cannot serve
        #[arg(long = "force")]
        is_forced: bool,
    },
    /// Vouches that nodes are gone for good
    ///
    /// No node then waits for them or for their stores. This is refused if only their stores
    /// may have some actors. Then start those nodes, or use 'backup recover', which keeps
    /// clients away until the actors are restored.
    Forget {
        /// The nodes
        #[arg(value_name = "NAME", required = true)]
        node: Vec<String>,
        /// Without a backup: let the actors that only their stores have start anew
        #[arg(long = "accept-loss")]
        accepts_loss: bool,
    },
}

impl NodeCommand {
    pub(super) async fn run(self, asked: &Node) -> CommandResult {
        match self {
            Self::Connect { node } => {
                asked.connect(&node).await.map_err(AdminError::new)?;
                Ok(CommandReply::Connected)
            }
            Self::OkToStop {
                node,
                wait,
                allows_unreadable,
            } => {
                let node = node.as_deref().unwrap_or(asked.name().as_str());
                match asked.ok_to_stop(node, wait.unwrap_or_default()).await {
                    Err(StopCheckError::Unreadable { .. }) if allows_unreadable => {}
                    checked => checked.map_err(AdminError::new)?,
                }
                Ok(CommandReply::Done)
            }
            Self::Leave { is_forced } => {
                if !is_forced {
                    asked.check_leave()?;
                }
                left(asked.leave_for_good().await)
            }
            Self::Forget { node, accepts_loss } => forget(asked, &node, accepts_loss).await,
        }
    }
}

/// The reply for a node that has left.
pub(crate) fn left(result: Result<(), Failure>) -> CommandResult {
    match result {
        // A sole node has no peer to hand over to.
        Ok(()) | Err(Failure::NotMember) => Ok(CommandReply::Left),
        Err(failure) => Err(format!("not handed over: {failure}").into()),
    }
}

/// The command has also worked if only other nodes are still awaited.
async fn forget(node: &Node, names: &[String], accepts_loss: bool) -> CommandResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let is_named = |node: &NodeName| {
        let mut names = names.iter();
        names.any(|name| node.is_called(name) || node.short() == *name)
    };
    let forgotten = if accepts_loss {
        node.abandon(&names).await
    } else {
        node.forget(&names).await
    };
    match forgotten {
        Ok(()) => Ok(CommandReply::Done),
        Err(Failure::Waits(awaited)) if !awaited.is_empty() && !awaited.iter().any(is_named) => {
            Ok(CommandReply::StillWaiting(awaited))
        }
        Err(failure) => Err(AdminError::new(failure)),
    }
}

pub(super) async fn wait_safe(node: &Node) -> CommandResult {
    node.wait_safe(SAFE_MAX).await.map_err(AdminError::new)?;
    Ok(CommandReply::Safe(node.stop_warning()))
}

/// The state comes last, since scripts take it and all later lines for what is wrong.
pub(super) fn view(node: &Node) -> CommandReply {
    let view = node.view();
    let mut lines = view.identity_lines();
    lines.extend(view.member_lines());
    lines.extend(node.stopped_members().iter().map(ToString::to_string));
    lines.extend(node.missing_members().iter().map(ToString::to_string));
    lines.extend(node.disks().iter().map(ToString::to_string));
    lines.extend(view.state_lines());
    lines.extend(view.advice());
    CommandReply::Lines(lines)
}

pub(super) fn counters(node: &Node) -> CommandReply {
    let vitals = node.vitals();
    let mut counts = vec![
        ("actors", node.actor_count() as u64),
        ("waiting_bytes", node.waiting_bytes() as u64),
        ("memory_used", vitals.memory_used),
    ];
    counts.extend(vitals.memory_max.map(|bytes| ("memory_max", bytes)));
    counts.extend([
        ("memory_after_failover", vitals.memory_after_failover),
        ("writes_refused", vitals.writes_refused),
        ("busy", vitals.busy),
        ("moves", vitals.moves),
    ]);
    counts.extend(node.counters().named());
    if let Some((behind, bytes)) = node.own_disk().and_then(|disk| disk.behind.zip(disk.bytes)) {
        counts.push(("disk_behind_ms", behind.as_millis() as u64));
        counts.push(("disk_bytes", bytes));
    }
    CommandReply::counts(counts)
}

pub(super) fn counters_help() -> String {
    let lines = Counters::described().map(|(name, about)| format!("{name}: {about}\n"));
    lines.collect()
}
