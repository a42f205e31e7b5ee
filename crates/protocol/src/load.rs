//! The load that a member reports in each ping, for admission control, rebalancing, exports,
//! imports, backups and alarms. No membership rule reads it.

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
    /// Only release 0.2.19 sets this, and reads it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_point: Option<RestorePointAge>,
    /// Whether it could not take over the copies of another member, or is about to stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lacks_capacity: bool,
    /// The backups of its cluster. None if no command has reported any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: Option<BackupStatus>,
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

/// The reports of the `backup` commands about one cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The id of the cluster in a backup.
    pub cluster: ClusterId,
    /// Its repositories, including the forgotten ones.
    pub repositories: Vec<RepositoryStatus>,
    /// The result of its restores.
    pub restored: RestoredData,
}

/// The latest report about one repository.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RepositoryStatus {
    /// The report.
    pub report: RepositoryReport,
    /// Counts the reports. The greatest is in force.
    pub revision: u64,
    /// The age of the report.
    pub age_ms: u64,
    /// The age that the latest point without a mark had at that report.
    pub point_age_ms: Option<u64>,
    /// Whether an operator has forgotten the repository, or another one has replaced it.
    pub is_forgotten: bool,
}

/// A command's description of its repository. The id and the location identify it together, since
/// a copy has the same id, and a directory of another machine may have the same path.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RepositoryReport {
    /// The id of the repository. 0 until it has had a point of this cluster.
    pub id: u64,
    /// Its name on the command line, without credentials.
    pub location: String,
    /// A hash of the whole name and of the command's machine.
    pub place: u64,
    /// Whether the command keeps running, and so keeps reporting.
    pub is_service: bool,
    /// Why the repository gets no usable point.
    pub problem: Option<RepositoryProblem>,
}

/// The reason why a repository gets no usable point.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum RepositoryProblem {
    /// It had points of this cluster, and no longer has them.
    Gone,
    /// It has only the points of another cluster.
    OtherCluster,
    /// Several attempts in a row have failed.
    Failing,
    /// Its latest point may lack data.
    Marked,
}

/// The origin of a cluster's restored actors. Of two reports, the greater one is in force.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct RestoredData {
    /// Counts the changes of this report.
    pub revision: u64,
    /// The latest other cluster whose point was restored as a whole. 0 if there is none.
    pub from_cluster: u64,
    /// Whether a restore has held timers, sends or jobs, and nobody has resumed them.
    pub has_held_work: bool,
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

impl RepositoryStatus {
    /// The age of the latest point without a mark.
    pub fn present_point_age_ms(&self) -> Option<u64> {
        Some(self.point_age_ms?.saturating_add(self.age_ms))
    }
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
