//! The load that a member reports in each ping, for admission control, rebalancing, exports,
//! imports and alarms. No membership rule reads it.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::codec::is_default;
use super::memory::Usage;
use super::sends::pause::PauseReport;
use super::types::{ActorKind, ClusterId, NodeName};

/// The load of one member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Its memory usage.
    pub memory: Usage,
    /// The activity of its actors.
    pub actors: Activity,
    /// The exports that it runs or pauses for. None if it has nothing to report.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pause: Option<PauseReport>,
    /// For how many more milliseconds an import through it counts as running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub import_ms: u64,
    /// The latest rebalance request for which its moves keep timing out; 0 if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stalled_rebalance: u64,
    /// The members that its cluster has lost. None if it knows of no loss.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost: Option<LostMembers>,
    /// The latest restore point that it knows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_point: Option<RestorePointAge>,
    /// Whether it could not take over the copies of another member, or is about to stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lacks_capacity: bool,
}

/// The age of a cluster's latest restore point.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RestorePointAge {
    /// The cluster of the point.
    pub cluster: ClusterId,
    /// Counts the reported points. The greatest is in force.
    pub revision: u64,
    /// The age when the ping was sent.
    pub age_ms: u64,
}

/// The former members that the cluster lacks. Of two reports, the greater one is in force.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct LostMembers {
    /// Counts the changes of this report.
    pub revision: u64,
    /// The members of each role that have vanished without leaving.
    pub groups: Vec<(MemberRole, LostGroup)>,
    /// The members that have handed over, and are expected back. The oldest comes first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stopped: Vec<StoppedNode>,
}

/// A member that has stopped gracefully, or has stepped out.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct StoppedNode {
    /// Its name.
    pub name: NodeName,
    /// When the cluster went on without it, as Unix time.
    pub since_ms: u64,
    /// Whether its disk had failed.
    pub has_stepped_out: bool,
}

/// The work that a member does for its cluster. Only a node with the same role replaces it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct MemberRole {
    /// False for a frontend, which hosts no actor type.
    pub is_host: bool,
    /// Whether the member has a store.
    pub has_disk: bool,
}

/// The lost members of one role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct LostGroup {
    /// How many members have the role when none is missing.
    pub full_size: usize,
    /// Each name, with the Unix time of the loss in milliseconds. The oldest comes first.
    pub nodes: Vec<(NodeName, u64)>,
}

/// The inputs that one member gives to rebalancing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    /// How many busy actors of each type it owns.
    pub busy: Vec<(ActorKind, u64)>,
    /// Whether it serves with all copies in place, and is not asked to leave.
    pub is_available: bool,
    /// Whether it rebalances automatically, and has seen the same members for long enough.
    pub is_stable: bool,
    /// A hash of the releases of the application and of this crate. It differs between members
    /// during a rolling upgrade.
    pub release: u64,
    /// How many actors it has moved.
    pub moves: u64,
    /// The number of the operator's rebalance request that it waits for; 0 if there is none.
    pub asks: u64,
    /// The latest such request for which it has nothing to move.
    pub answers: u64,
    /// Its jobs. No field can follow, since this default does not serialize as a zero byte.
    #[serde(default, skip_serializing_if = "is_default")]
    pub jobs: JobLoad,
}

/// Identifies a job type by its actor type and its name.
pub type JobTypeId = (ActorKind, SmolStr);

/// The jobs of one member that have a permit, or wait for one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct JobLoad {
    /// How many there are, without those that wait for the limit of their type.
    pub count: u32,
    /// How many it runs at a time. 0 if it does not rebalance automatically.
    pub max: u32,
    /// How many there are of each type that has a limit, with those that wait.
    pub of_types: Vec<(JobTypeId, u32)>,
}

impl JobLoad {
    /// The queue of a job type with that limit: how many jobs wait ahead of a new one. If it is
    /// negative, so many more could run.
    pub fn queue_len(&self, id: &JobTypeId, max: u32) -> i64 {
        let of_type = self.of_types.iter().find(|it| it.0 == *id);
        let of_type = i64::from(of_type.map_or(0, |it| it.1)) - i64::from(max);
        of_type.max(i64::from(self.count) - i64::from(self.max))
    }
}
