//! The public errors, one enum for each operation. Every message includes what to do next.

use std::fmt;
use std::io;
use std::path::PathBuf;

use crate::log::unlinked;
use crate::protocol::blob::VALUE_BYTES_MAX;
use crate::protocol::history::EVENT_BYTES_MAX;
use crate::protocol::membership::CommandFailure;
use crate::protocol::snapshot::BACKUP_BYTES_MAX;
use crate::protocol::tables::ROW_BYTES_MAX;
use crate::protocol::types::NodeName;

/// Why a node could not start. Nothing was left behind.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node's name is not `NAME` or `NAME@HOST`.
    #[error("'{name}' is not a node name: {reason}")]
    Name {
        /// The name as given.
        name: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A running node of this user on this machine has that name.
    #[error(
        "a node called {name} already runs here (process {pid}); choose another name, or stop it first"
    )]
    NameInUse {
        /// The name.
        name: NodeName,
        /// The process that has it.
        pid: u32,
    },
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {addr}: {reason}; choose another address with --listen ADDR:PORT")]
    Listen {
        /// The address.
        addr: String,
        /// The error from the operating system.
        reason: io::Error,
    },
    /// The cookie file cannot be used.
    #[error("cookie file {}: {reason}", path.display())]
    Cookie {
        /// The file.
        path: PathBuf,
        /// What is wrong with it, and what to do.
        reason: String,
    },
    /// The timings contradict each other.
    #[error("timings: {0}")]
    Timings(&'static str),
    /// Too few or too many backups.
    #[error("an actor has 1 to {0} backups; give another number (Config::backups, --backups)")]
    Backups(usize),
    /// The limit of waiting bytes is too small for the largest call.
    #[error(
        "at least {0} bytes must be able to wait; give more (Config::waiting_bytes_max, --waiting-bytes)"
    )]
    Waiting(usize),
    /// Two actor types have the same name, or names with the same hash.
    #[error("actor type {0} is registered twice, or its name collides with another's; rename it")]
    Registered(&'static str),
    /// Another cause, for example a data directory that is not usable.
    #[error("cannot start: {0}")]
    Other(String),
}

/// Why a node has stopped. None of its tasks runs any more, and the process can start another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stopped {
    /// The node left, because [`Node::leave`](crate::Node::leave) was called or its last handle was
    /// dropped. This is the result of the leave.
    #[error("this node has left")]
    Left(Result<(), Failure>),
    /// An internal ractor actor or the network failed because of a bug in this crate, or was
    /// killed, and the node stopped as a result. A cold start also fails if the records on disk do
    /// not fit into [memory](crate::guide::memory).
    #[error("{}", failed_text(.0))]
    Failed(String),
}

/// The prefix of the reason when a cold start lacks memory. Applications match [`Stopped`]
/// exhaustively, so it cannot get a variant for this.
pub(crate) const TOO_LITTLE_MEMORY: &str = "too little memory for a cold start";

fn failed_text(reason: &str) -> String {
    match reason.starts_with(TOO_LITTLE_MEMORY) {
        true => format!("this node has stopped: {reason}"),
        false => format!(
            "this node has stopped after an internal failure: {reason}; start it again, the other members have all that was acknowledged"
        ),
    }
}

/// Why a node could not be connected. Both sides continue as before.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Not a node name, or no node of that name is known on this machine.
    #[error("{0}")]
    Address(String),
    /// The node itself.
    #[error("this is {0} itself; name another node")]
    Myself(NodeName),
    /// Nothing answers at the address, or the process that answers is not a node.
    #[error("cannot reach {peer}: {reason}")]
    Unreachable {
        /// The node, as the caller named it.
        peer: String,
        /// The reason, and what to do.
        reason: String,
    },
    /// The two do not have the same cookie.
    #[error("{peer} refused the cookie: give both nodes the same cookie file")]
    Cookie {
        /// The node, as the caller named it.
        peer: String,
    },
    /// The two nodes could not join into one cluster.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// This node is [solo](crate::NodeBuilder::solo).
    #[error("this node is solo, and has no network; start it without 'solo'")]
    Solo,
    /// The node has stopped.
    #[error("this node has stopped")]
    Stopped,
}

/// Why an operator's command failed or timed out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Failure {
    /// The nodes are members of different clusters.
    Established,
    /// Another live node has this node's name.
    NameInUse,
    /// No longer returned: a cluster adopts a new cluster config once all members are started with
    /// it.
    Different,
    /// The peer went away, or did not admit this node in time.
    NoAnswer,
    /// The command waits for nodes that are missing.
    Waits(Vec<NodeName>),
    /// This node knows no node of that name.
    Unknown(NodeName),
    /// Nodes on several hosts have that short name.
    Ambiguous(NodeName),
    /// A node cannot forget itself.
    Myself,
    /// The named node is alive.
    Alive(NodeName),
    /// There is no possible loss to accept.
    NoLoss,
    /// This node is alone already, or is leaving.
    NotMember,
    /// The node stopped without handing over all its actors, because the time ran out, or too few
    /// members answered or had enough memory.
    NotHandedOver,
    /// The command was abandoned: this node left or began a new incarnation first, or too many
    /// commands were pending.
    Overtaken,
}

impl Failure {
    pub(crate) fn of(failure: CommandFailure) -> Self {
        match failure {
            CommandFailure::Established => Self::Established,
            CommandFailure::NameInUse => Self::NameInUse,
            CommandFailure::NoAnswer => Self::NoAnswer,
            CommandFailure::Waits(names) => Self::Waits(names),
            CommandFailure::Unknown(name) => Self::Unknown(name),
            CommandFailure::Ambiguous(name) => Self::Ambiguous(name),
            CommandFailure::Myself => Self::Myself,
            CommandFailure::Alive(name) => Self::Alive(name),
            CommandFailure::NoLoss => Self::NoLoss,
            CommandFailure::NotMember => Self::NotMember,
            CommandFailure::NotHandedOver => Self::NotHandedOver,
            CommandFailure::Overtaken => Self::Overtaken,
        }
    }
}

impl std::error::Error for Failure {}

/// If the command waits for nodes, the message explains why they are not linked at this moment.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Established => {
                "the two nodes belong to different clusters, which share no history: to move a node, type 'leave' on it, and start it again with --connect and the name of a node of the other cluster"
            }
            Self::NameInUse => {
                "a living member of that cluster already has this node's name; start this node under another name"
            }
            Self::Different => {
                "the nodes were started with different --lease, --promise, --backups or --on-possible-loss; start all with the same"
            }
            Self::NoAnswer => "the peer did not answer in time; try again",
            Self::Waits(names) => &waits_for(names),
            Self::Unknown(name) => &format!(
                "this node knows nobody called {name}; 'view' lists the members and whom it waits for (in the shell; on the command line, use 'cluster status')"
            ),
            Self::Ambiguous(name) => {
                &format!("several nodes are called {name}; type the whole name, as 'view' shows it")
            }
            Self::Myself => "a node cannot forget itself; use 'leave'",
            Self::Alive(name) => &format!("{name} is alive: stop it first, or let it 'leave'"),
            Self::NoLoss => "there is no possible loss that waits to be accepted",
            Self::NotMember => "this node is not in a cluster",
            Self::NotHandedOver => {
                "left without handing over, since the time ran out or too few members answered or had the memory: the others have all that was acknowledged, unless they are lost too"
            }
            Self::Overtaken => "the view changed meanwhile; look at 'view' and try again",
        };
        f.write_str(text)
    }
}

/// Describes whom a node waits for, why, and what to do about it.
pub(crate) fn waits_for(names: &[NodeName]) -> String {
    unlinked::waits_for(names.iter().map(NodeName::as_str))
}

/// Why an operation that needs the disks of the cluster failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// These members have no [disk](crate::NodeBuilder::disk). Nothing was done.
    #[error("there is no disk on {}; start all nodes with one (NodeBuilder::disk, or testing::solo; in the binary, without --no-disk, or --cluster with --keep)", names(.0))]
    NoDisk(Vec<NodeName>),
    /// The disks of these members accept no writes. Nothing was done.
    #[error("the disk accepts no writes on {}; see the log there, and make room or stop that node first; if it is so on all nodes, only 'export' saves the actors", names(.0))]
    GivenUp(Vec<NodeName>),
    /// The nodes have stopped, and this one could not write its last changes.
    #[error(
        "this node has stopped, and its disk lacks the last changes; the other disks have them, unless their logs say the same"
    )]
    NotWritten,
    /// No node should be stopped yet. The message explains why, and what to do.
    #[error("not safe yet: {0}")]
    NotSafe(String),
}

/// Why a shell cannot attach to a running node, or got no answer.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// No node of that name runs on this machine, as this user.
    #[error("no node called {name} runs here; {}", others(running))]
    NotRunning {
        /// The name as given.
        name: String,
        /// The nodes that run.
        running: Vec<NodeName>,
    },
    /// Several nodes with that short name run here, under different host names.
    #[error(
        "several nodes are called {name}; type the whole name: {}",
        names(running)
    )]
    Ambiguous {
        /// The name as given.
        name: String,
        /// The nodes with that name.
        running: Vec<NodeName>,
    },
    /// The node is no longer running. The command was not carried out.
    #[error("{0} does not run any more")]
    Gone(NodeName),
    /// The node is running, but does not respond. The command was not carried out.
    #[error("{0} does not answer: its process is stopped, or hangs; nothing was carried out")]
    Silent(NodeName),
    /// The node ended, or closed the connection, before it answered. The command may or may not
    /// have been carried out.
    #[error("no answer from {name}, the outcome is unknown: {reason}")]
    Broken {
        /// The node.
        name: NodeName,
        /// What happened.
        reason: String,
    },
    /// There is no list of the running nodes, or none of them has a link to the requested one. The
    /// message explains why.
    #[error("{0}")]
    Registry(String),
}

fn others(running: &[NodeName]) -> String {
    match running {
        [] => "no other does either, as this user and with this STATEKEEPER_DATA".to_owned(),
        running => format!("there are: {}", names(running)),
    }
}

/// Why a call has no answer. [`outcome`](Self::outcome) reports whether it was carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// This node is in no cluster, so nothing could be replicated. Not carried out.
    #[error(
        "this node is alone: start another one, or 'connect' it to one, since a backup needs two"
    )]
    Alone,
    /// Too few members answer for a quorum, or the request needs a disk, a repair or the end of a
    /// restore, which the message names. Not carried out.
    #[doc(alias = "no quorum")]
    #[error("suspended: {}", waits_for(.0))]
    Suspended(Vec<NodeName>),
    /// This node waits for others that are running, but have a different cookie. Not carried out.
    #[error("suspended: another cookie is in use on {}; start all nodes with the same cookie file", names(.0))]
    OtherCookie(Vec<NodeName>),
    /// More nodes were lost at once than the backups cover, and no operator has accepted the loss
    /// yet. Not carried out. With disks, only the calls and lists that need the [missing
    /// nodes](crate::ViewInfo::missing_nodes) fail, and only until those nodes are back. If it
    /// names no node, the actor may be [damaged](crate::guide::disks#damage) on all disks, or
    /// one of its [tables](crate::guide::tables#unreadable-tables) may have lost a page.
    #[error("refused, something may be lost{} nodes with disks bring it back when they start, so try again later; 'backup recover' restores it from a backup, and 'accept_loss' goes on without it", cause_of_loss(.0))]
    PossibleLoss(Vec<NodeName>),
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
    /// Too many requests are already waiting ([backpressure](crate::guide::overload)), or the
    /// actor's outbox has no capacity for the handler's [sends](crate::Context::send). This try was
    /// not carried out.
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
        "overloaded, try again: too many requests wait for the actor or on this node, or too many sends in the actor's outbox"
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
    /// No member of the cluster hosts the actor type. Or the state or the call belongs to another
    /// [release](crate::guide::migrations) of the application, which this node or the actor's node
    /// does not run. Not carried out.
    ///
    /// During a deploy, HTTP reports this error in place of 404 for what only another release may
    /// have:
    ///
    /// - an unknown or private method in a typed API, while the members differ in the methods or
    ///   the `VERSION` of that type;
    /// - a type that this node neither exposes nor hosts, while another member hosts both that type
    ///   and one of this node's types.
    ///
    /// While the members differ in that way, the HTTP API and the shell also report it for a call
    /// that their node does not know. For a type with methods or with `PUBLIC_CALLS`, it replaces
    /// every `bad_call`.
    ///
    /// If such a request has an `Idempotency-Key`, its outcome is `unknown`, since an upgraded node
    /// may have applied an earlier try. Nodes do not announce their routes. So a method or a type
    /// that a release only begins to expose still gets 404 on old nodes.
    #[error(
        "no node of the cluster hosts this actor type, or its state or the call needs another release; start a node that has it, or finish the upgrade, and try again"
    )]
    NotHosted,
    /// The call or the state cannot be serialized or deserialized, or is larger than
    /// [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX). The state did not change.
    #[error("not carried out: {0}")]
    Codec(String),
    /// The call was carried out, but its answer cannot be deserialized, or has been evicted from
    /// the dedup window: see [`Server::with_id`](crate::Server::with_id).
    #[error("carried out, but the answer is lost: {0}")]
    Answer(String),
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
            Self::Unknown { .. } | Self::Lost => Outcome::Unknown,
            Self::Answer(_) => Outcome::Done,
            Self::Alone
            | Self::Suspended(_)
            | Self::OtherCookie(_)
            | Self::PossibleLoss(_)
            | Self::Leaving
            | Self::Crashed(_)
            | Self::Failed(_)
            | Self::Loop
            | Self::Overloaded
            | Self::Full
            | Self::Key(_)
            | Self::NotHosted
            | Self::Codec(_) => Outcome::NotDone,
        }
    }

    /// Whether the same call may succeed later, or on another node: the cause is in the cluster,
    /// not in the call or its handler.
    #[doc(alias = "retryable", alias = "transient")]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Crashed(_)
            | Self::Failed(_)
            | Self::Key(_)
            | Self::Codec(_)
            | Self::Answer(_) => false,
            Self::Alone
            | Self::Suspended(_)
            | Self::OtherCookie(_)
            | Self::PossibleLoss(_)
            | Self::Leaving
            | Self::Loop
            | Self::Unknown { .. }
            | Self::Lost
            | Self::Overloaded
            | Self::Full
            | Self::NotHosted => true,
        }
    }

    /// The HTTP status that a web server should return for this error.
    ///
    /// | status | when | the client or the load balancer |
    /// | --- | --- | --- |
    /// | 400 | the key is invalid | changes the request |
    /// | 413 | the call, or what its handler stores, sends or replies, is too large | sends less |
    /// | 500 | the handler failed or crashed, or a value cannot be deserialized | does not retry |
    /// | 503 | not done, and [temporary](Self::is_temporary) | retries on any node, with the same id |
    /// | 504 | the outcome is unknown | retries with the same id |
    ///
    /// For the status 413, a handler must return the error of a size limit unchanged, or add text
    /// only before it. A stored state that cannot be read keeps the status 500.
    ///
    /// To report a client error, a handler [refuses](crate::ReplyTo::refuse) the call, and your own
    /// error type decides the status.
    pub fn http_status(&self) -> u16 {
        match self {
            Self::Key(_) => 400,
            Self::Codec(reason) | Self::Failed(reason) if is_size_limit(reason) => 413,
            _ if self.outcome() == Outcome::Unknown => 504,
            _ if self.is_temporary() => 503,
            _ => 500,
        }
    }
}

/// Whether a call has failed at one of this crate's size limits. A failure travels as text, also
/// from the nodes of earlier releases, so these texts must not change. Only the end is compared,
/// since a key or a handler's own context may come first.
fn is_size_limit(reason: &str) -> bool {
    let endings: [&str; 10] = [
        &format!(" bytes, and the limit is {VALUE_BYTES_MAX}"),
        &format!(" bytes, and the limit is {BACKUP_BYTES_MAX}"),
        &format!(" bytes, and the limit is {EVENT_BYTES_MAX}; split it"),
        " bytes; emit the rest in a later call",
        &format!(" bytes, and the limit is {ROW_BYTES_MAX}; split it"),
        " bytes; edit the rest in a later call",
        "; remove rows, or spread them over several actors",
        "; send a key in place of the data",
        " an outbox holds; send the rest in a later call",
        "; let a job fetch its data with a call",
    ];
    endings.iter().any(|ending| reason.ends_with(ending))
}

/// Names the nodes whose data may be lost. Without names, the actor is damaged, or only other nodes
/// know them.
fn cause_of_loss(nodes: &[NodeName]) -> String {
    match nodes {
        [] => ": if no node is missing, all copies of this actor are damaged or its table has lost a page, and 'unreadable' on one of the nodes lists it with advice; otherwise".to_owned(),
        nodes => format!(" with {}:", names(nodes)),
    }
}

/// The full names, since nodes on different hosts often share a short one.
pub(crate) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> String {
    Vec::from_iter(nodes.into_iter().map(NodeName::as_str)).join(", ")
}

/// The report of a crash, as a supervisor prints it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("{kind} '{key}' on {node} crashed: {reason}")]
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_tells_nodes_of_one_short_name_apart() {
        let nodes = || vec![NodeName::new("app@h2")];
        let (name, running) = ("app".to_owned(), nodes());
        for text in [
            DiskError::NoDisk(nodes()).to_string(),
            DiskError::GivenUp(nodes()).to_string(),
            CallError::OtherCookie(nodes()).to_string(),
            CallError::PossibleLoss(nodes()).to_string(),
            CallError::Suspended(nodes()).to_string(),
            AttachError::Ambiguous { name, running }.to_string(),
            others(&nodes()),
        ] {
            assert!(text.contains("app@h2"), "{text}");
        }
    }
}
