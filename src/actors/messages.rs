//! The messages in the inboxes of a node's actors.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::disk::Contents;
use crate::net::Arrival;
use crate::protocol::blob::Blob;
use crate::protocol::disks;
use crate::protocol::engine::{Ran, Request, Selection, Stock};
use crate::protocol::members::Failure;
use crate::protocol::part::Cast;
use crate::protocol::types::{Epoch, Key, Kind, Member, NodeId, NodeName};
use crate::protocol::view::View;

use super::calls::Port;
use super::cutting::Job;
use super::instance::Instance;
use super::listing::Local;
use super::load::Queued;

/// A message to a part of the key space.
pub(crate) enum ToPart {
    /// A client calls a server.
    Call {
        port: Port,
        key: Key,
        request: Request,
        queued: Queued,
    },
    /// A client asks where a server is.
    Locate {
        port: Port,
        key: Key,
        queued: Queued,
    },
    /// A client lists the keys of a kind whose hashes are `from` or greater.
    List {
        port: Port,
        kind: Kind,
        from: u64,
        selection: Box<Selection>,
    },
    /// An import is done with a server, which may go to rest now.
    Rest(Key),
    /// A server has handled the oldest call in its queue.
    Ran { server: Arc<Instance>, ran: Ran },
    /// A server has answered a call in its queue before its turn.
    AnsweredEarly {
        server: Arc<Instance>,
        request: Request,
        reply: Blob,
    },
    /// A server has handled a call that a client of this node made directly, not through the part.
    Served {
        server: Arc<Instance>,
        port: Port,
        request: Request,
        ran: Ran,
        queued: Queued,
    },
    /// A handler has cast calls. They leave when all keepers have this version of the server.
    Casts {
        server: Arc<Instance>,
        ver: u64,
        casts: Vec<Cast>,
        queued: Queued,
    },
    /// A handler waits until all keepers have this version of its server.
    AwaitBackup {
        server: Arc<Instance>,
        ver: u64,
        port: oneshot::Sender<()>,
    },
    /// A server without a ractor actor crashed, or was killed.
    Ended(Arc<Instance>),
    /// A server's backoff is over.
    Restart { key: Key, gen_: Epoch },
    /// A frame of a peer.
    Frame { from: NodeId, bytes: Arrival },
    /// A peer has answered the frames of the other parts: this part may now send it a frame that needs an answer.
    MayAsk,
    /// The connection to a peer ended, and the frames in flight are lost.
    LinkDown { peer: NodeId },
    /// A peer was connected.
    LinkUp,
    /// The node has a lease again.
    Leased,
    /// A view was decided.
    Install {
        view: View,
        /// The nodes that are not in it because they handed over and left.
        left: Vec<NodeId>,
    },
    /// All parts of the node have completed the barrier of this epoch, so that all copies are in place. The parts get this one
    /// after the other.
    Calm(Epoch),
    /// The thread of the disk wants the next records of a cut.
    Cut(Box<Job>),
    /// The next view goes on from the disks, and this is what our disk has for the part.
    Restore(Box<Stock>),
    /// No disk can bring back a copy from before this epoch.
    Purged(Epoch),
    /// Time passed.
    Tick,
    /// The part accepts no new calls, and reports when none is left.
    Quiesce(oneshot::Sender<()>),
    /// The part rings no more timers, and reports when no call is left. It still accepts calls.
    Mute(oneshot::Sender<()>),
    /// The part rejects the calls that have not started, since this node does not serve.
    Refuse,
    /// Lists the servers of a kind. Only one list is made at a time.
    LocalServers {
        kind: Kind,
        port: oneshot::Sender<Vec<Local>>,
    },
    /// Kills a server. The answer is false if the server does not live here.
    Kill {
        key: Key,
        port: oneshot::Sender<bool>,
    },
    /// See [`Input::DropSurplus`](crate::protocol::part::Input::DropSurplus). The shard answers when it has taken the step.
    DropSurplus(oneshot::Sender<()>),
    /// This life of the node is over: the part forgets everything, and goes on as another node.
    Dissolve { me: NodeId, view: View },
}

/// The end of an operator's command.
pub(crate) type CommandPort = oneshot::Sender<Result<(), Failure>>;

/// A message to the membership.
pub(crate) enum ToMembers {
    /// Time passed.
    Tick,
    /// Somebody asks whether this actor answers.
    Respond(oneshot::Sender<()>),
    /// A connection is ready.
    LinkUp(Member),
    /// A connection ended.
    LinkDown { peer: NodeId, refused: bool },
    /// Nobody listens at the address of a name.
    DialRefused { name: NodeName, addr: Arc<str> },
    /// The guardian of another node reports that the node's process has ended.
    Died(NodeId),
    /// A peer knows a later life of this node's name.
    Stale { known: u64 },
    /// An encoded message of a peer.
    Control { from: NodeId, bytes: Arrival },
    /// A node answers at the address of a name.
    Answered { called: NodeName, peer: Member },
    /// The barrier of one part went on.
    Progress {
        part: usize,
        epoch: Epoch,
        complete: bool,
    },
    /// A part wants the view after that one, with the same members.
    Renew(Epoch),
    /// A message about the disks.
    Disk(ToDisks),
    /// The operator connects a linked peer.
    Connect { peer: NodeId, port: CommandPort },
    /// The operator forgets names.
    Forget {
        names: Vec<NodeName>,
        port: CommandPort,
    },
    /// The operator accepts a possible loss.
    AcceptLoss { port: CommandPort },
    /// The operator wants the node to leave, perhaps for good.
    Leave { for_good: bool, port: CommandPort },
    /// The node stops without having handed over all its data. The membership says farewell to the others, so that they need
    /// not wait for this node.
    Farewell {
        for_good: bool,
        port: oneshot::Sender<()>,
    },
}

/// A message to the actor that drives the rules of the disks.
pub(crate) enum ToDisks {
    Input(disks::Input),
    /// The folder was read. None if that has failed.
    Loaded(Option<Box<Loaded>>),
    /// The records do not fit into the memory, for this reason. The node must stop.
    TooLarge(String),
    /// A client has an answer to a call that was made in the epoch `since`, and waits until it is on all disks.
    Sure {
        since: Epoch,
        port: oneshot::Sender<bool>,
    },
}

/// All that a folder has.
pub(crate) struct Loaded {
    pub(super) contents: Contents,
    /// The records of each part.
    pub(super) stocks: Vec<Stock>,
    /// The records of the previous stores, for each part.
    pub(super) previous: Vec<Stock>,
    /// How many servers of each type `stocks` have.
    pub(super) servers: BTreeMap<Kind, u64>,
}

impl Loaded {
    pub(super) fn new(contents: Contents, stocks: Vec<Stock>, previous: Vec<Stock>) -> Self {
        let mut servers = BTreeMap::new();
        stocks.iter().for_each(|stock| stock.count(&mut servers));
        Self {
            contents,
            stocks,
            previous,
            servers,
        }
    }
}
