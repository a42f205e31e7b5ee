//! The public errors, one enum for each operation. Every message includes what to do next.

mod call;
mod nodes;

use std::fmt;
use std::io;
use std::path::PathBuf;

use crate::log::unlinked;
use crate::protocol::membership::CommandFailure;
use crate::protocol::types::NodeName;
use crate::util::advice::RECOVER;

pub use call::{AnswerError, CallError, Crash, Outcome};
pub(crate) use nodes::{as_strs, names, waits_for};

/// Why a node could not start. Nothing was left behind.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    /// The program has not said whether the node has a disk.
    #[error(
        "the program must say whether this node has a disk: call NodeBuilder::disk to keep the actors when all nodes end, or NodeBuilder::no_disk to lose them then"
    )]
    DiskNotChosen,
    /// Another cause, for example a data directory that is not usable.
    #[error("cannot start: {0}")]
    Other(String),
}

/// Why a node has stopped. None of its tasks runs any more, and the process can start another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stopped {
    /// The node left, because [`Node::leave`](crate::Node::leave) was called or its last handle was
    /// dropped. This is the result of the leave.
    #[error("this node has left")]
    Left(Result<(), Failure>),
    /// An internal ractor actor or the network failed because of a bug in this crate, or was
    /// killed, and the node stopped as a result.
    #[error(
        "this node has stopped after an internal failure: {0}; start it again, the other members have all that was acknowledged"
    )]
    Failed(String),
    /// At a cold start, the records on disk did not fit into [memory](crate::guide::memory). The
    /// disk is unchanged, and the text says how much the node needs.
    #[error("this node has stopped: too little memory for a cold start: {0}")]
    TooLittleMemory(String),
    /// The node has a disk and a member has none, or the reverse, and it has not chosen
    /// [write-behind](crate::NodeBuilder::write_behind). It has not joined.
    #[error("this node does not start: {0}")]
    DiskMismatch(String),
}

/// Why a node could not be connected. Both sides continue as before.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
#[non_exhaustive]
pub enum Failure {
    /// The nodes are members of different clusters.
    Established,
    /// Another live node has this node's name.
    NameInUse,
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
    /// The stores of these nodes may have the only copy of some actors, so nobody was forgotten.
    NeededStores(Vec<NodeName>),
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
                "the two nodes belong to different clusters, which share no history: to move a node, type 'node leave' on it, and start it again with --connect and the name of a node of the other cluster"
            }
            Self::NameInUse => {
                "a living member of that cluster already has this node's name; start this node under another name"
            }
            Self::NoAnswer => "the peer did not answer in time; try again",
            Self::Waits(names) => &waits_for(names),
            Self::Unknown(name) => &format!(
                "this node knows nobody called {name}; 'view' lists the members and whom it waits for (in the shell; on the command line, use 'cluster status')"
            ),
            Self::Ambiguous(name) => {
                &format!("several nodes are called {name}; type the whole name, as 'view' shows it")
            }
            Self::Myself => "a node cannot forget itself; use 'node leave'",
            Self::Alive(name) => &format!("{name} is alive: stop it first, or let it 'node leave'"),
            Self::NeededStores(nodes) => &format!(
                "nothing was done, since only the stores of {} may have some actors; start these nodes with their data directories; {RECOVER}; without a backup, add --accept-loss, and those actors start anew{}",
                names(nodes),
                unlinked::old_stores(&as_strs(nodes))
                    .map_or_default(|warning| format!("; {warning}"))
            ),
            Self::NoLoss => "there is no possible loss that waits to be accepted",
            Self::NotMember => "this node is not in a cluster",
            Self::NotHandedOver => {
                "left without handing over, since the time ran out or too few members answered or had the memory; keep its data directory until 'cluster status' shows no problem"
            }
            Self::Overtaken => "the view changed meanwhile; look at 'view' and try again",
        };
        f.write_str(text)
    }
}

/// Why an operation that needs the disks of the cluster failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// These members have no [disk](crate::NodeBuilder::disk). Nothing was done.
    #[error("there is no disk on {}; start all nodes with one (NodeBuilder::disk, or testing::solo; in the binary, without --no-disk)", names(.0))]
    NoDisk(Vec<NodeName>),
    /// The disks of these members accept no writes. Nothing was done.
    #[error("the disk accepts no writes on {}; see the log there, and make room or stop that node first; if it is so on all nodes, only 'cluster export' saves the actors", names(.0))]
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
#[non_exhaustive]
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
