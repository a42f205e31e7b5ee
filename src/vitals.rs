//! The metrics and alarms that a node reports to a monitoring system.

use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::info::STEPPED_OUT;
use crate::protocol::load::RepositoryStatus;
use crate::protocol::load::StoppedNode;
use crate::protocol::types::NodeName;
use crate::util::advice::Finding;
use crate::util::clock::{self, Utc};

/// The metrics of one node at one moment: see [`Node::vitals`](crate::Node::vitals). Counters start
/// at zero when the node starts.
#[doc(alias = "metrics")]
// Nodes of adjacent releases read these fields by name.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Vitals {
    /// Whether the node is [ready](crate::Node::is_ready).
    pub is_ready: bool,
    /// The number of its view.
    pub epoch: u64,
    /// How many members that view has.
    pub members: u64,
    /// How many backups each actor should have.
    pub backups: u64,
    /// The remaining lease: how long the node may answer without hearing from the others. None if
    /// it is solo.
    pub lease_ms: Option<u64>,
    /// How many nodes it has seen join.
    pub nodes_joined: u64,
    /// How many nodes it has seen vanish without leaving.
    pub nodes_lost: u64,
    /// The active actors on this node.
    #[doc(alias = "active", alias = "passivate")]
    pub awake: u64,
    /// Its copies of passivated actors.
    #[doc(alias = "passivated", alias = "passivate")]
    pub at_rest: u64,
    /// Its copies of actors that run on other nodes. When a new node takes over as their keeper,
    /// this one may still hold an older copy. So all nodes together may keep more copies than there
    /// are backups.
    #[doc(alias = "replicas")]
    pub kept: u64,
    /// How many of all these are known to be under-replicated: they lack a copy on another node.
    /// Zero unless a change of the membership is being repaired.
    #[doc(alias = "under-replicated")]
    pub copies_missing: u64,
    /// The calls of its clients that wait for an answer.
    pub waiting_calls: u64,
    /// See [`Node::waiting_bytes`](crate::Node::waiting_bytes).
    pub waiting_bytes: u64,
    /// How often an actor has crashed here.
    pub crashes: u64,
    /// The lag of its disk, which has all changes that are older than this. None if it has no disk.
    #[doc(alias = "lag")]
    pub disk_behind_ms: Option<u64>,
    /// How many bytes its records on the disk take.
    pub disk_bytes: Option<u64>,
    /// The calls of its clients, by actor type. Empty until
    /// [`Node::count_calls`](crate::Node::count_calls) is called.
    pub calls: Vec<CallCounts>,
    /// Its alarms.
    pub alarms: Vec<Alarm>,
    /// How many bytes of [memory](crate::guide::memory) its process uses. Freed memory that the
    /// allocator keeps does not count.
    pub memory_used: u64,
    /// Its memory budget. None if the system reports no limit.
    pub memory_max: Option<u64>,
    /// The anonymous resident memory of its process. None if that is not measured.
    pub memory_resident: Option<u64>,
    /// The memory of its serialized states and copies, with their dedup windows.
    pub memory_stored: u64,
    /// The memory that the passivation of all its actors would free, at least.
    pub memory_active: u64,
    /// The memory that the node would need, without active actors, after the loss of the member
    /// from which it would take over the most.
    pub memory_after_failover: u64,
    /// How many calls it has refused with [`CallError::Full`](crate::CallError::Full).
    pub writes_refused: u64,
    /// See [`Config::actors_max`](crate::config::Config::actors_max).
    pub actors_max: u64,
    /// How many bytes its records on the disk may take. None if it has no disk.
    pub disk_max: Option<u64>,
    /// How many bytes a state may have.
    pub state_max: u64,
    /// The largest state of each actor type that it hosts, among those that it owns or keeps.
    pub largest_states: Vec<LargestState>,
    /// How many of its actors were called repeatedly, and in the last 30 seconds, or have a job.
    pub busy: u64,
    /// How many actors it has [moved](crate::guide::nodes#placement) to other nodes.
    pub moves: u64,
    /// How many [sends](crate::Context::send) of its actors were handled by their receivers.
    /// An `or_else` call is a send too. A send may be counted again after a failover, or if its
    /// sender was activated on another node meanwhile.
    pub sends_delivered: u64,
    /// How many were refused, or failed for good.
    pub sends_refused: u64,
    /// How many of the refused ones had no `or_else` call, and so became dead letters or were
    /// ignored.
    pub sends_dropped: u64,
    /// How many were under way at a loss of data, so that they may be lost or repeated. The
    /// receiver's node may count them too.
    pub sends_in_doubt: u64,
    /// How many are in the outboxes of its active actors: see
    /// [`Node::waiting_sends`](crate::Node::waiting_sends).
    pub sends_waiting: u64,
    /// The age of the oldest of those. Zero if none waits.
    pub sends_oldest_ms: u64,
    /// How many [jobs](crate::Job) it runs: see [`Node::jobs`](crate::Node::jobs).
    pub jobs_running: u64,
    /// How many more wait for their turn, or for their next attempt.
    pub jobs_waiting: u64,
    /// The most that it runs at a time.
    pub jobs_max: u64,
    /// The age of the oldest that runs or waits. Zero if there is none.
    pub jobs_oldest_ms: u64,
    /// The highest number of an attempt among those.
    pub jobs_highest_attempt: u64,
    /// How many attempts it has begun.
    pub job_attempts: u64,
    /// How many of those have returned an error or panicked.
    pub job_errors: u64,
    /// How many jobs have ended with their result.
    pub jobs_completed: u64,
    /// How many have ended with the call of [`Job::failed`](crate::Job::failed).
    pub jobs_failed: u64,
    /// How many became dead letters, because their last call has failed.
    pub jobs_dropped: u64,
    /// How many items [`Node::unreadable`](crate::Node::unreadable) lists.
    pub unreadable: u64,
    /// How many of its copies of passivated actors are
    /// [offloaded](crate::guide::memory#offloading), and so only on its disk.
    pub offloaded: u64,
    /// The bytes of these copies.
    pub offloaded_bytes: u64,
    /// How many of them it cannot read, and has not yet fetched from another node.
    pub offloaded_damaged: u64,
    /// Its reads of offloaded copies.
    pub loads: LoadCounts,
    /// How far its background work is behind. This is the longest delay of a timer that waits for
    /// memory, of a send, or of a job that waits for its turn.
    #[doc(alias = "lag")]
    pub work_behind_ms: u64,
    /// See [`Node::missing_members`](crate::Node::missing_members).
    pub missing_members: Vec<MissingMember>,
    /// The median latency of its last five fsyncs, or the age of the running one if that is more.
    /// Zero after an idle minute. None if it has no disk.
    pub disk_sync_ms: Option<u64>,
    /// How many bytes its records can reach: [`disk_max`](Self::disk_max), or less if the disk
    /// lacks the space. None if it has no disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_capacity: Option<u64>,
    /// The highest age among the [`repositories`](Self::repositories). None if none has a point.
    #[doc(alias = "backup")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_point_age_ms: Option<u64>,
    /// The estimated memory of the [tables](crate::guide::tables) that it has loaded.
    pub memory_tables: u64,
    /// How many loads of tables it has begun.
    pub table_loads: u64,
    /// How many [dead letters](crate::Node::dead_letters) the actors have whose home it is.
    pub dead_letters: u64,
    /// The repositories that `backup create` has written to, until `backup forget`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repositories: Vec<RepositoryInfo>,
}

/// A repository with [restore points](crate::guide::backup) of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepositoryInfo {
    /// Its directory, or its remote without credentials.
    pub location: String,
    /// Its id in hexadecimal. Directories of two machines may have the same path.
    pub id: String,
    /// The age of its latest point without a mark. None if it has none, or they are gone.
    pub restore_point_age_ms: Option<u64>,
}

impl RepositoryInfo {
    pub(crate) fn new(status: &RepositoryStatus) -> Self {
        Self {
            location: status.report.location.clone(),
            id: format!("{:016x}", status.report.id),
            restore_point_age_ms: status.present_point_age_ms(),
        }
    }
}

/// A former member that the cluster lacks: see
/// [`Node::missing_members`](crate::Node::missing_members).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MissingMember {
    /// Its full name.
    pub node: NodeName,
    /// When the cluster went on without it, in milliseconds since 1970.
    pub since_ms: u64,
}

/// One line, as shells show it.
impl fmt::Display for MissingMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "missing: {} since {}", self.node, Utc(self.since_ms))
    }
}

/// A former member that has handed over, and is expected back: see
/// [`Node::stopped_members`](crate::Node::stopped_members).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoppedMember {
    /// Its full name.
    pub node: NodeName,
    /// When the cluster went on without it, in milliseconds since 1970.
    pub since_ms: u64,
    /// Whether it has [stepped out](crate::guide::disks#a-full-or-hung-disk) by itself, since its
    /// disk had failed.
    pub has_stepped_out: bool,
}

impl StoppedMember {
    pub(crate) fn new(stopped: &StoppedNode) -> Self {
        Self {
            node: stopped.name.clone(),
            since_ms: stopped.since_ms,
            has_stepped_out: stopped.has_stepped_out,
        }
    }

    /// Its state in `cluster status`.
    pub(crate) fn state(&self) -> &'static str {
        if self.has_stepped_out {
            STEPPED_OUT
        } else {
            "stopped"
        }
    }

    /// What has happened, and what to do.
    pub(crate) fn finding(&self) -> Finding {
        let (node, since) = (&self.node, Utc(self.since_ms));
        if self.has_stepped_out {
            Finding::new(
                format!("{node} stepped out at {since}, since its disk accepted no writes"),
                "follow its own alarm, and it returns by itself",
            )
        } else {
            Finding::new(
                format!("{node} stopped at {since}"),
                format!("start it again; if it is gone for good, run 'node forget {node}'"),
            )
        }
    }
}

/// One line, as shells show it.
impl fmt::Display for StoppedMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} since {}",
            self.state(),
            self.node,
            Utc(self.since_ms)
        )
    }
}

/// The reads of offloaded copies on one node: for calls, repairs, exports and the scrub.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LoadCounts {
    /// A latency histogram of all reads, with the buckets of [`CallCounts::timed`].
    pub timed: Vec<u64>,
    /// Their total latency.
    pub timed_us: u64,
    /// How many have found damage.
    pub failed: u64,
}

/// The largest state of one actor type on one node. Growth on that node counts at once. Backups,
/// and states that have shrunk, count within ten minutes, and within seconds if the node has few
/// records.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LargestState {
    /// The name of the actor type.
    pub server_type: String,
    /// The size of the serialized state.
    pub bytes: u64,
}

/// The calls, reads and deletions that one node's clients have made to one actor type. Casts and
/// the calls of handlers do not count.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CallCounts {
    /// The name of the actor type.
    pub server_type: String,
    /// How many have begun.
    pub calls: u64,
    /// How many of them have failed, and [were not done](crate::Outcome::NotDone).
    pub not_done: u64,
    /// How many of them have ended with an [unknown](crate::Outcome::Unknown) outcome.
    pub unknown: u64,
    /// A latency histogram of every eighth call. Each entry counts the calls that took up to the
    /// corresponding bound in [`TIMES`](Self::TIMES), and more than the previous bound. The last
    /// entry counts those that took longer.
    pub timed: Vec<u64>,
    /// The total latency of the timed calls.
    pub timed_us: u64,
}

impl CallCounts {
    /// The bucket bounds of [`timed`](Self::timed). They never change, since nodes of other
    /// releases read the counts.
    pub const TIMES: &[Duration] = &[
        Duration::from_micros(25),
        Duration::from_micros(100),
        Duration::from_micros(250),
        Duration::from_micros(500),
        Duration::from_millis(1),
        Duration::from_micros(2_500),
        Duration::from_millis(5),
        Duration::from_millis(10),
        Duration::from_millis(25),
        Duration::from_millis(100),
        Duration::from_millis(500),
        Duration::from_secs(1),
        Duration::from_secs(5),
    ];
}

/// A condition that needs an operator's attention, for as long as it lasts: see
/// [`Node::alarms`](crate::Node::alarms).
#[doc(alias = "alert")]
// A further field needs `serde(default)`: older nodes do not send it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Alarm {
    /// The kind of the alarm.
    pub kind: AlarmKind,
    /// The cause of the alarm, and the advice for an operator.
    pub text: String,
    /// When its cause began, in milliseconds since 1970.
    pub since_ms: u64,
}

impl Alarm {
    /// When its cause began.
    pub fn since(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.since_ms)
    }

    pub(crate) fn new(kind: AlarmKind, text: String) -> Self {
        let since_ms = clock::now_ms();
        Self {
            kind,
            text,
            since_ms,
        }
    }
}

/// One line, as shells show it.
impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, since) = (self.kind.name(), Utc(self.since_ms));
        write!(f, "{name} since {since}: {}", self.text)
    }
}

/// The kinds of alarms. The guide to [monitoring](crate::guide::monitoring#alarms) explains what to
/// do about each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AlarmKind {
    /// The node is not serving, since it reaches too few others for a quorum.
    #[doc(alias = "no quorum")]
    NoMajority,
    /// More nodes have vanished at once than the backups cover.
    PossibleLoss,
    /// Some actors are under-replicated: they have fewer copies than they should.
    #[doc(alias = "under-replicated")]
    CopyMissing,
    /// The disk of this node accepts no writes.
    DiskFull,
    /// The disk of this node is more than five seconds behind.
    DiskBehind,
    /// The queues of this node are more than half full.
    #[doc(alias = "backpressure")]
    TooMuchWaits,
    /// The members were started with different cluster configs.
    OptionsDiffer,
    /// The memory that passivation cannot free is above 70 % of the budget.
    MemoryHigh = 8,
    /// The memory is full, and writes that create or grow a state are refused.
    MemoryFull,
    /// This node could not take over its share of a lost node, in memory or on its disk.
    NoFailoverRoom,
    /// This node has reached 80 % of its limit of actors.
    ActorsNearLimit,
    /// The records on the disk take 80 % of their limit.
    DiskNearLimit,
    /// A state is larger than 3 MiB.
    StateNearLimit,
    /// The certificate of the HTTP server expires soon, or has expired.
    CertificateExpiry,
    /// A [send](crate::Context::send) of an actor on this node has waited for 30 seconds.
    SendsStuck,
    /// A handler on this node has run for longer than the
    /// [call timeout](crate::config::Config::call_timeout).
    SlowHandler,
    /// Within the last hour, this node has dropped a send or a timer as a
    /// [poison message](crate::guide::errors#poison-messages), since a member knows no dead
    /// letters.
    PoisonMessage,
    /// This node is the home of actors whose timers, sends and jobs are paused, after a failed
    /// import or a restore from another cluster.
    ImportPaused,
    /// This node has found something stored that the running release
    /// [cannot read](crate::Node::unreadable).
    Unreadable,
    /// Timers, sends or jobs wait for memory, and are more than 30 seconds behind.
    WorkBehind,
    /// This node keeps refusing calls, since an actor or its processors are
    /// [overloaded](crate::guide::overload), or too many pages of tables and events wait.
    Overloaded,
    /// The disk of this node keeps taking more than half a second to load offloaded actors.
    LoadsSlow,
    /// This node fails to load offloaded actors, with an error that is no sign of damage.
    LoadsFailing,
    /// A member was lost and is still [missing](crate::Node::missing_members), or has been
    /// [stopped](crate::Node::stopped_members) for five minutes.
    MemberMissing,
    /// The fsyncs of this node keep taking a second or more.
    DiskSlow,
    /// The cluster refuses all calls until a restore from a backup has ended.
    RestoreMode,
    /// Within the last hour, this node has found damage in the log of its store.
    StoreDamaged,
    /// This node is the home of actors with [dead letters](crate::Node::dead_letters).
    DeadLetters,
    /// A repository gets no usable [restore point](crate::guide::backup), or its service has
    /// stopped.
    BackupFailing,
    /// An alarm from a node of a later release.
    #[serde(other)]
    // Serde needs this variant last. Its discriminant is public, so it stays 7.
    Other = 7,
}

impl AlarmKind {
    /// All kinds that a node of this release raises.
    pub const ALL: &[Self] = &[
        Self::NoMajority,
        Self::PossibleLoss,
        Self::CopyMissing,
        Self::DiskFull,
        Self::MemoryFull,
        Self::DiskBehind,
        Self::TooMuchWaits,
        Self::OptionsDiffer,
        Self::NoFailoverRoom,
        Self::MemoryHigh,
        Self::ActorsNearLimit,
        Self::DiskNearLimit,
        Self::StateNearLimit,
        Self::CertificateExpiry,
        Self::SendsStuck,
        Self::SlowHandler,
        Self::PoisonMessage,
        Self::ImportPaused,
        Self::Unreadable,
        Self::DeadLetters,
        Self::WorkBehind,
        Self::Overloaded,
        Self::LoadsSlow,
        Self::LoadsFailing,
        Self::MemberMissing,
        Self::DiskSlow,
        Self::RestoreMode,
        Self::StoreDamaged,
        Self::BackupFailing,
    ];

    /// Its name in the log, in metrics and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoMajority => "no_majority",
            Self::PossibleLoss => "possible_loss",
            Self::CopyMissing => "copy_missing",
            Self::DiskFull => "disk_full",
            Self::DiskBehind => "disk_behind",
            Self::TooMuchWaits => "too_much_waits",
            Self::OptionsDiffer => "options_differ",
            Self::MemoryHigh => "memory_high",
            Self::MemoryFull => "memory_full",
            Self::NoFailoverRoom => "no_failover_room",
            Self::ActorsNearLimit => "actors_near_limit",
            Self::DiskNearLimit => "disk_near_limit",
            Self::StateNearLimit => "state_near_limit",
            Self::CertificateExpiry => "certificate_expiry",
            Self::SendsStuck => "sends_stuck",
            Self::SlowHandler => "slow_handler",
            Self::PoisonMessage => "poison_message",
            Self::ImportPaused => "import_paused",
            Self::Unreadable => "unreadable",
            Self::WorkBehind => "work_behind",
            Self::Overloaded => "overloaded",
            Self::LoadsSlow => "loads_slow",
            Self::LoadsFailing => "loads_failing",
            Self::MemberMissing => "member_missing",
            Self::DiskSlow => "disk_slow",
            Self::RestoreMode => "restore_mode",
            Self::StoreDamaged => "store_damaged",
            Self::DeadLetters => "dead_letters",
            Self::BackupFailing => "backup_failing",
            Self::Other => "other",
        }
    }
}
