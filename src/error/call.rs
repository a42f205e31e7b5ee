//! The error of a call: its cause, its outcome, and its HTTP status.

use std::fmt;

use crate::log::{key_hash, replace_key};
use crate::protocol::codec::is_default;
use crate::protocol::limit::LimitError;
use crate::protocol::types::NodeName;

use super::nodes::{names, waits_for};

/// Why a call has no answer. [`outcome`](Self::outcome) reports whether it was carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// This node is in no cluster, so nothing could be replicated. Not carried out.
    #[error(
        "this node is alone: start another one, or 'node connect' it to one, since replicas need two"
    )]
    Alone,
    /// Too few members answer for a quorum, or the node still waits for these nodes or their
    /// stores. Not carried out.
    #[doc(alias = "no quorum")]
    #[error("suspended: {}", waits_for(.0))]
    Suspended(Vec<NodeName>),
    /// The answer needs the disks of these nodes, which [accept no
    /// writes](crate::guide::disks#a-full-or-hung-disk). Not carried out.
    #[error("suspended: the answer must be durable, and a disk accepts no writes on {}; try again, also on another node; if that lasts, follow 'cluster status'", names(.0))]
    DiskFailed(Vec<NodeName>),
    /// A listing would be incomplete, since replicas are being repaired. Calls work meanwhile.
    #[error(
        "suspended: no listing is complete until the offloaded actors have all their replicas again; calls work meanwhile; list again when 'wait_safe' has succeeded"
    )]
    Repairing,
    /// The cluster, or this actor's table, is being [restored](crate::guide::recovery) from a
    /// backup. Not carried out.
    #[error(
        "suspended: the cluster is in restore mode, or this actor is still being restored; try again when that has ended; see 'alarm list'"
    )]
    Restoring,
    /// This node waits for others that are running, but have a different cookie. Not carried out.
    #[error("suspended: another cookie is in use on {}; start all nodes with the same cookie file", names(.0))]
    OtherCookie(Vec<NodeName>),
    /// More nodes were lost at once than the backups cover, and no operator has accepted the loss
    /// yet. Not carried out. With disks, only the calls and lists that need the [missing
    /// nodes](crate::ViewInfo::missing_nodes) fail, and only until those nodes are back.
    #[error("refused, something may be lost{}: nodes with disks bring it back when they start, so try again later; 'backup recover' restores it from a backup, and 'cluster accept-loss' goes on without it", with_nodes(.0))]
    PossibleLoss(Vec<NodeName>),
    /// The actor is [damaged](crate::guide::disks#damage) on all disks, or one of its
    /// [tables](crate::guide::tables#unreadable-tables) has lost a page. Not carried out.
    #[error(
        "refused: all copies of this actor are damaged, or its table has lost a page; 'unreadable list' shows it with advice"
    )]
    Damaged,
    /// This node is leaving or has left. Not carried out; call another node.
    #[error("this node is leaving; ask another node")]
    Leaving,
    /// The actor crashed while it handled the call. It restarts with its state from before the
    /// call. No duplicate of the call is carried out later: a retry with the same request id gets
    /// the same report.
    #[error("{0}")]
    Crashed(Crash),
    /// The handler returned this error. The state is unchanged, and no duplicate of the call is
    /// carried out later.
    #[error("the call failed: {0}")]
    Failed(String),
    /// An earlier call with this id has failed or was refused, and the actor has forgotten why. Not
    /// carried out. A new attempt needs a new id.
    #[error("the call failed: the reason is forgotten, many calls came since")]
    FailureForgotten,
    /// An earlier call with this [id](crate::Server::with_id) had another method, or another value
    /// for an argument. Not carried out.
    #[doc(alias = "key_reused")]
    #[error("not carried out: an earlier call with this id had another method or other arguments, and {}; give this call a new id", fate(*.was_applied))]
    IdReused {
        /// False if the earlier call has failed or was refused.
        was_applied: bool,
    },
    /// The program has asked for something that cannot work: a change in a read, a durable call
    /// without disks, an option that a [request](crate::ActorRequest) cannot honour, a bad name for
    /// a timer or a job, or more of those than an actor may have. Not carried out.
    #[error("not carried out: {0}")]
    Invalid(String),
    /// A job has called its actor, although its attempt is no longer the latest. Not carried out.
    #[error("not carried out: the job was cancelled or replaced, or a later attempt has begun")]
    Superseded,
    /// Deadlock: a handler called an actor that waits for this handler's answer, perhaps through
    /// others. Not carried out. If the actors called each other at the same moment, only one of the
    /// calls fails, and a retry succeeds.
    #[doc(alias = "deadlock")]
    #[error(
        "deadlock: the call would come back to an actor that waits for it; try again if they called each other by chance, otherwise use 'cast', or answer first"
    )]
    Loop,
    /// The call timed out. It may or may not have been carried out: a retry with the same id is
    /// safe (see [`Server::with_id`](crate::Server::with_id)).
    #[doc(alias = "timeout")]
    #[error(
        "no answer within {timeout_ms} ms: the outcome is unknown; ask again, with the same request id to be safe"
    )]
    Unknown {
        /// How long the client waited.
        timeout_ms: u64,
    },
    /// The node that held the call went away, or dropped the call, before it answered. The call may
    /// or may not have been carried out.
    #[error(
        "the answer got lost: the outcome is unknown; ask again, with the same request id to be safe"
    )]
    Lost,
    /// The method has run, but its [later reply](crate::Context::later) will not come. Its deadline
    /// has passed, the actor was deleted, the cluster was restored, or the reply is forgotten. The
    /// work that the method began may or may not have ended, and a retry cannot tell.
    #[error(
        "the method has run, but its later reply has expired or was evicted, or its actor was deleted: the outcome is unknown; read the actor to learn it, since a retry cannot tell"
    )]
    Abandoned,
    /// Too many requests are already waiting ([backpressure](crate::guide::overload)), or the
    /// actor's outbox has no capacity for the handler's [sends](crate::Context::send), perhaps
    /// because of its [dead letters](crate::guide::errors#dead-letters). Or its node has none now
    /// for its [tables](crate::guide::tables) or events, or the actor has none for another
    /// [id](crate::GenServer::ID_WINDOW). This try was not carried out.
    ///
    /// An actor refuses a call that would time out in its mailbox, and estimates that wait from its
    /// recent handlers. So a burst that fits is admitted, and a single handler that hangs causes
    /// timeouts, not refusals. The estimate covers all methods of the actor. After slow calls, a
    /// burst of quick ones may be refused: give it a longer timeout.
    ///
    /// Calls and casts get half of a busy actor's time. Timers, sends and jobs share the other
    /// half, so they can overtake calls.
    #[doc(alias = "backpressure")]
    #[error(
        "overloaded, try again: too many requests wait for the actor or on this node, or the actor has too many ids, or too many sends in its outbox"
    )]
    Overloaded,
    /// The call would create an actor or grow a state, and there is no capacity: a node is out of
    /// [memory](crate::guide::memory), or has reached its limit of actors. Reads, deletes and
    /// writes that do not grow a state still work, but see
    /// [`NodeBuilder::disk_max`](crate::NodeBuilder::disk_max) if a disk is full. Not carried out.
    #[doc(alias = "out of memory")]
    #[error(
        "no room for a new name or a larger state: a node is at its limit of memory or of actors; delete some, start more nodes, raise the limit on all, or free the disks that have an alarm"
    )]
    Full,
    /// The key is empty, longer than 255 bytes, or has control characters. Not carried out.
    #[error("bad name: {0}")]
    Key(&'static str),
    /// No member of the cluster hosts the actor type. Not carried out.
    #[error(
        "no node of the cluster hosts this actor type; start a node that has it, and try again"
    )]
    NotHosted,
    /// The state or the call belongs to another [release](crate::guide::migrations) of the
    /// application, which this node or the actor's node does not run. Not carried out.
    ///
    /// During a deploy, HTTP reports this error in place of 404 for what only another release may
    /// have:
    ///
    /// - an unknown or private method in a typed API, while the members differ in the methods, the
    ///   arguments or the `VERSION` of that type;
    /// - a type that this node neither exposes nor hosts, while another member hosts both that type
    ///   and one of this node's types.
    ///
    /// While the members differ in that way, the HTTP API and the shell also report it for a call
    /// or an argument that their node does not know. For a type with methods or with
    /// `PUBLIC_CALLS`, it replaces every `bad_call`.
    ///
    /// If such a request has an `Idempotency-Key`, its outcome is `unknown`, since an upgraded node
    /// may have applied an earlier try. Nodes do not announce their routes. So a method or a type
    /// that a release only begins to expose still gets 404 on old nodes.
    #[error(
        "the actor's state or the call needs another release; finish the upgrade, and try again"
    )]
    OtherRelease,
    /// The call, or what its handler stores, sends or replies, exceeds a [size
    /// limit](crate::guide::limits). Not carried out.
    #[error("not carried out: {0}")]
    TooLarge(String),
    /// The call or the state cannot be serialized or deserialized. The state did not change.
    #[error("not carried out: {0}")]
    Codec(String),
    /// The call was carried out, but the caller cannot have its answer.
    #[error("carried out, but the answer is lost: {0}")]
    Answer(AnswerError),
}

/// Why a call that was carried out has no answer: see [`CallError::Answer`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnswerError {
    /// The handler has returned [`Answer::NONE`](crate::Answer::NONE).
    #[error("the handler gave none")]
    NotGiven,
    /// The answer has been evicted from the dedup window: see
    /// [`Server::with_id`](crate::Server::with_id).
    #[error("the actor keeps only its latest answers")]
    Forgotten,
    /// The answer cannot be deserialized.
    #[error("{0}")]
    Unreadable(String),
}

/// What became of a call that has no answer: see [`CallError::outcome`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// This try has not changed its actor, and never will. An earlier try with the same id, through
    /// another handle, may have.
    NotDone,
    /// The call may have been carried out, or may still be. A retry is safe only [with the same
    /// id](crate::Server::with_id).
    Unknown,
    /// The call was carried out. Only its answer is missing.
    Done,
}

impl CallError {
    /// Whether the call was carried out. This refers only to the actor that was called: side
    /// effects of its handler elsewhere are not undone.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unknown { .. } | Self::Lost | Self::Abandoned => Outcome::Unknown,
            Self::Answer(_) => Outcome::Done,
            _ => Outcome::NotDone,
        }
    }

    /// Whether the same call may succeed later, or on another node: the cause is in the cluster,
    /// not in the call or its handler.
    #[doc(alias = "retryable", alias = "transient")]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Crashed(_)
            | Self::Failed(_)
            | Self::FailureForgotten
            | Self::IdReused { .. }
            | Self::Invalid(_)
            | Self::Superseded
            | Self::Abandoned
            | Self::Key(_)
            | Self::TooLarge(_)
            | Self::Codec(_)
            | Self::Answer(_) => false,
            Self::Alone
            | Self::Suspended(_)
            | Self::DiskFailed(_)
            | Self::Repairing
            | Self::Restoring
            | Self::Damaged
            | Self::OtherCookie(_)
            | Self::PossibleLoss(_)
            | Self::Leaving
            | Self::Loop
            | Self::Unknown { .. }
            | Self::Lost
            | Self::Overloaded
            | Self::Full
            | Self::NotHosted
            | Self::OtherRelease => true,
        }
    }

    /// Whether the cluster asks the caller to wait: for memory, a queue, a disk, its members or a
    /// restore. Timers, sends and jobs do so without a time limit.
    pub(crate) fn is_back_pressure(&self) -> bool {
        matches!(
            self,
            Self::Overloaded
                | Self::Full
                | Self::DiskFailed(_)
                | Self::Restoring
                | Self::Repairing
                | Self::Suspended(_)
                | Self::PossibleLoss(_)
                | Self::OtherCookie(_)
                | Self::Alone
                | Self::Leaving
        )
    }

    /// The HTTP status that a web server should return for this error.
    ///
    /// | status | when | the client or the load balancer |
    /// | --- | --- | --- |
    /// | 400 | the key is invalid | changes the request |
    /// | 413 | the call, or what its handler stores, sends or replies, is too large | sends less |
    /// | 422 | another call had this id | uses a new id |
    /// | 500 | the handler failed or crashed, a value cannot be deserialized, or a reply is abandoned | does not retry |
    /// | 503 | not done, and [temporary](Self::is_temporary) | retries on any node, with the same id |
    /// | 504 | the outcome is unknown | retries with the same id |
    ///
    /// To report a client error, a handler [refuses](crate::ReplyTo::refuse) the call, and your own
    /// error type decides the status.
    pub fn http_status(&self) -> u16 {
        match self {
            Self::Key(_) => 400,
            Self::TooLarge(_) => 413,
            Self::IdReused { .. } => 422,
            Self::Abandoned => 500,
            _ if self.outcome() == Outcome::Unknown => 504,
            _ if self.is_temporary() => 503,
            _ => 500,
        }
    }

    /// The call was carried out, but its answer cannot be read or converted.
    pub(crate) fn unreadable_answer(reason: impl fmt::Display) -> Self {
        Self::Answer(AnswerError::Unreadable(reason.to_string()))
    }

    /// Says of which value the reason of a [`Codec`](Self::Codec), a [`TooLarge`](Self::TooLarge)
    /// or an [`Invalid`](Self::Invalid) speaks, as in "the state of 'a'".
    pub(crate) fn about(mut self, what: impl fmt::Display) -> Self {
        if let Self::Codec(reason) | Self::TooLarge(reason) | Self::Invalid(reason) = &mut self {
            *reason = format!("{what}: {reason}");
        }
        self
    }

    /// The message without the words about the outcome, for a report that has its own.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Failed(reason)
            | Self::Invalid(reason)
            | Self::TooLarge(reason)
            | Self::Codec(reason) => reason.clone(),
            other => other.to_string(),
        }
    }
}

impl From<LimitError> for CallError {
    fn from(error: LimitError) -> Self {
        match error {
            LimitError::TooLarge(reason) => Self::TooLarge(reason),
            LimitError::TooMany(reason) => Self::Invalid(reason),
        }
    }
}

/// What became of the first call with a reused id.
fn fate(was_applied: bool) -> &'static str {
    if was_applied {
        "was applied"
    } else {
        "has failed"
    }
}

/// Names the nodes whose data may be lost, if this node knows them.
fn with_nodes(nodes: &[NodeName]) -> String {
    match nodes {
        [] => String::new(),
        nodes => format!(" with {}", names(nodes)),
    }
}

/// The report of a crash, as a supervisor prints it. Its text has the key
/// [as the log has it](crate::GenServer::LOG_KEYS).
#[derive(Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[non_exhaustive]
pub struct Crash {
    /// The actor type.
    pub kind: String,
    /// The actor's key.
    pub key: String,
    /// The node on which the actor ran. For a poison message, the names of the nodes that were lost
    /// during its attempts.
    pub node: String,
    /// The panic message and its source location; or a statement that the processes ended.
    pub reason: String,
    /// Whether the text has a hash in place of the key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) hashes_key: bool,
}

impl Crash {
    /// The key as the log may show it.
    pub(crate) fn logged_key(&self) -> String {
        if self.hashes_key {
            key_hash(&self.key)
        } else {
            self.key.clone()
        }
    }
}

/// Like the text, this has no key that the log must not have, since `unwrap` prints it.
impl fmt::Debug for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Crash").field(&self.to_string()).finish()
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, node, .. } = self;
        let key = self.logged_key();
        let reason = replace_key(&self.reason, &self.key, &key);
        write!(f, "{kind} '{key}' on {node} crashed: {reason}")
    }
}
