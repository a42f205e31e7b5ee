//! The health of the cluster and its nodes.

use serde::{Deserialize, Serialize};

use crate::info::ClusterDurability;
use crate::protocol::types::NodeName;
use crate::vitals::{Alarm, RepositoryInfo, StoppedMember};

use super::listing::{OnNode, UnansweredNode};
use super::problems::ClusterProblem;

/// The cluster as a whole.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The node that was asked.
    pub node: NodeName,
    /// The number of its view.
    pub epoch: u64,
    /// Whether `problem_count` is 0.
    pub is_healthy: bool,
    /// The number of `problems`, of the kinds of alarms, and of the nodes that do not serve or
    /// answer.
    pub problem_count: usize,
    /// How many of the nodes serve.
    pub serving: usize,
    /// Whether acknowledged writes are on the disks by default.
    pub durability: ClusterDurability,
    /// The nodes that have stopped or stepped out.
    pub stopped: Vec<StoppedMember>,
    /// The highest age among the `repositories`. None if none has a point.
    pub restore_point_age_ms: Option<u64>,
    /// The repositories that the asked node knows.
    #[serde(default)]
    pub repositories: Vec<RepositoryInfo>,
    /// The members, and the missing and the stopped nodes, sorted by name.
    pub nodes: Vec<NodeSummary>,
    /// The alarms of all nodes, the most severe first.
    pub alarms: Vec<OnNode<Alarm>>,
    /// The problems that may have no alarm.
    pub problems: Vec<ClusterProblem>,
    /// The work that is long, and may hang.
    pub notices: Vec<ClusterProblem>,
    /// The nodes whose problems are unknown.
    pub unanswered: Vec<UnansweredNode>,
}

/// One node of the cluster.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeSummary {
    pub node: NodeName,
    /// Its [`Status`](crate::Status) in lower case, `missing`, `stopped`, `stepped out` or
    /// `unreachable`. A node that has reported only its vitals is `serving` or `not ready`.
    pub state: String,
    /// None if it has not answered.
    #[serde(flatten)]
    pub figures: Option<NodeFigures>,
}

/// The releases and the load of one node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeFigures {
    /// The release of this library. Empty if the node has reported only its vitals.
    pub release: String,
    /// The release of the application, if it names one.
    pub application_release: String,
    /// Its active actors.
    pub active_actors: u64,
    /// All actors that it holds, as owner or as keeper.
    pub actors: u64,
    /// The memory that it uses.
    pub memory_bytes: u64,
    /// Its memory budget, if it has one.
    pub memory_max_bytes: Option<u64>,
    /// The lag of its disk, if it has one.
    pub disk_behind_ms: Option<u64>,
    /// How long an fsync of that disk takes.
    pub disk_sync_ms: Option<u64>,
}
