//! The replies of the commands. They are data: `text/` makes their lines.
//!
//! Shells and nodes of adjacent releases read them by name. So a variant or a field keeps its name,
//! and a further field needs a default.

use rmpv::Value;
use serde::{Deserialize, Serialize};

use crate::info::Whereis;
use crate::inspect::work::{DeadLetter, JobInfo, SlowHandler, WaitingSends};
use crate::inspect::{
    ActorDetails, ClusterStatus, Listing, MethodStats, OnNode, TopActor, TypeInfo,
};
use crate::node::admin::error::AdminError;
use crate::node::unreadable::Unreadable;
use crate::protocol::types::NodeName;
use crate::vitals::Alarm;

pub(crate) type CommandResult = Result<CommandReply, AdminError>;

/// The result of a command, as data. The module `text` turns it into lines.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CommandReply {
    Done,
    Connected,
    Deleted,
    Discarded,
    /// The node has left for good.
    Left,
    /// The nodes are forgotten, but the cluster still waits for these others.
    StillWaiting(Vec<NodeName>),
    /// All replicas are on disk. The warning says why the next stop could still end the service.
    Safe(Option<String>),
    /// So many dead letters run again.
    Retried(usize),
    /// Figures with their names.
    Counts(Vec<(String, u64)>),
    /// A state or a reply.
    Value(Value),
    Whereis(Whereis),
    Report(Box<CommandReport>, Format),
    /// Text for people: the help, the progress of an erasure, or an application's answer.
    Lines(Vec<String>),
    /// The shell must run the command itself, since it has the file, or fetches many records.
    ForShell,
}

/// The data of a command that has `--json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CommandReport {
    Status(ClusterStatus),
    Alarms(Listing<OnNode<Alarm>>),
    Keys(ListedKeys),
    Top(Listing<TopActor>),
    Actor(Box<WholeActor>),
    Methods(Listing<MethodStats>),
    Handlers(Listing<OnNode<SlowHandler>>),
    Sends(Listing<OnNode<WaitingSends>>),
    Jobs(Listing<OnNode<JobInfo>>),
    DeadLetters(Listing<DeadLetter>),
    Types(Listing<TypeInfo>),
    Versions(VersionCounts),
    Unreadable(Listing<OnNode<Unreadable>>),
}

// The form in which a report is printed.
#[derive(Clone, Copy, Debug, clap::Args, Serialize, Deserialize)]
pub(crate) struct Format {
    /// Print one JSON document, whose fields stay in later releases
    #[arg(long = "json")]
    pub(crate) is_json: bool,
}

impl Format {
    pub(super) fn reply(self, report: CommandReport) -> CommandResult {
        Ok(CommandReply::Report(Box::new(report), self))
    }
}

impl CommandReply {
    pub(super) fn counts<'a>(counts: impl IntoIterator<Item = (&'a str, u64)>) -> Self {
        let owned = |(name, count): (&str, u64)| (name.to_owned(), count);
        Self::Counts(counts.into_iter().map(owned).collect())
    }
}

/// The keys of a type that begin with a prefix.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListedKeys {
    pub(crate) actor_type: String,
    pub(crate) prefix: String,
    /// The listing lacks no key before its last one.
    pub(crate) keys: Listing<String>,
    pub(crate) has_more: bool,
}

/// The document of `actor show --json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WholeActor {
    #[serde(flatten)]
    pub(crate) details: ActorDetails,
    pub(crate) state: Option<Value>,
    pub(crate) state_error: Option<String>,
    pub(crate) events: Vec<LatestEvent>,
    pub(crate) events_error: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LatestEvent {
    pub(crate) number: u64,
    pub(crate) time_ms: u64,
    pub(crate) value: Value,
}

/// The document of `type versions --json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VersionCounts {
    #[serde(flatten)]
    pub(crate) versions: Listing<VersionCount>,
    /// The number of states that no disk can read.
    pub(crate) damaged: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VersionCount {
    pub(crate) actor_type: String,
    pub(crate) version: u32,
    pub(crate) count: u64,
}
