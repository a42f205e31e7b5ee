//! The effects of the engine, and the trait that receives them.

use super::super::blob::Blob;
use super::super::stub::Stub;
use super::super::types::{Epoch, Key, NodeId};
use super::messages::Msg;
use super::request::{CallAnswer, Located, Request};
use super::selection::Page;

/// The progress of the barrier of an epoch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum BarrierProgress {
    /// This node's copies are in place, and it has sent `Done`.
    Sent,
    /// On all members, only offloaded records lack copies: see `epoch/resident.rs`. This comes
    /// before or after `Sent`, or not at all.
    Resident,
    /// Every member's copies are in place: this node has authority over all keys whose home it is,
    /// and has dropped its surplus records.
    Complete,
}

/// The urgency of a read. The driver lets no read wait in a queue behind a less urgent one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ReadPriority {
    /// The scrub or a repair needs the snapshot.
    Background,
    /// A key scan, such as an export, waits for it.
    Scan,
    /// An activation waits for it, here or on a peer.
    Client,
}

/// An action that the driver of a shard must execute.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Send this message in the current epoch.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        msg: Msg,
    },
    /// Send `to` the copy of the key that it lacks (see
    /// [`Engine::copy_of`](super::Engine::copy_of)) when the connection has capacity. The copy then
    /// coalesces all updates up to that moment.
    Copy {
        /// The node that is to keep the copy.
        to: NodeId,
        /// The key.
        key: Key,
        /// Whether a client waits for the copy, or for the memory that its acknowledgement frees.
        /// Other copies may go later.
        awaited: bool,
    },
    /// Send the repair copy of the key, and no further offer of it.
    Wanted {
        /// The node that has asked for the copy.
        by: NodeId,
        /// The key.
        key: Key,
    },
    /// Ask `to`, after the copy of the key, to write that copy to its disk.
    Sync {
        /// The keeper.
        to: NodeId,
        /// The key.
        key: Key,
    },
    /// The disks have more of this key, for which the shard holds outputs.
    OnDisk(Key),
    /// Begin the next checkpoint as soon as possible.
    WantCheckpoint,
    /// Begin a commit for this shard as soon as possible, or else a checkpoint.
    WantCommit,
    /// Read the snapshot of this stub, and respond with [`Input::Loaded`](super::Input::Loaded)
    /// or [`Input::LoadDeferred`](super::Input::LoadDeferred).
    Load(Box<(Key, Stub)>, ReadPriority),
    /// No member can read the version of this key that this node has.
    Lost(Key),
    /// Start an actor with this state. An empty state means a new actor.
    Start {
        /// The key.
        key: Key,
        /// The generation, which identifies this actor to the shard.
        gen_: Epoch,
        /// The state.
        data: Blob,
    },
    /// Pass this request to the actor, after all earlier ones.
    Run {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
        /// The request.
        request: Request,
    },
    /// Stop the actor: it now runs elsewhere, or is passivated.
    Stop {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
    },
    /// The answer to a client of this node.
    Answer {
        /// The request's token.
        token: u64,
        /// The answer.
        answer: CallAnswer,
    },
    /// The answer to a client's locate query.
    Found {
        /// The query's token.
        token: u64,
        /// The answer.
        found: Option<Located>,
    },
    /// The next page of a client's key scan.
    Listed {
        /// The scan's token.
        token: u64,
        /// The keys.
        page: Page,
    },
    /// The node of this actor reports that the actor has changed.
    Changed(Key),
    /// Only watch requests wait for this passivated actor, whose home this node is.
    Watched(Key),
    /// This home has granted the record with this generation and version.
    Granted(Key, (Epoch, u64)),
    /// The peer is in an older epoch: send it our view.
    ShowView(NodeId),
    /// The peer is in a later epoch: ask it for its view.
    WantView(NodeId),
    /// The barrier has advanced (see [`BarrierProgress`]).
    Progress(Epoch, BarrierProgress),
    /// An invariant of the protocol is violated: a bug in this code. The text states what happened
    /// and what was expected.
    Broken(String),
    /// We dropped a message that no correct member sends: its sender is broken or malicious.
    Refused {
        /// The sender.
        from: NodeId,
        /// A description of the message and of what was expected.
        reason: String,
    },
}

/// Receives the effects of the engine. Copies and answers are frequent, so they have their own
/// methods, which need not build an [`Effect`].
pub trait Effects {
    /// Receives any effect.
    fn push(&mut self, effect: Effect);

    /// Receives an [`Effect::Copy`].
    fn copy(&mut self, to: &NodeId, key: &Key, awaited: bool) {
        self.push(Effect::Copy {
            to: to.clone(),
            key: key.clone(),
            awaited,
        });
    }

    /// Receives an [`Effect::Answer`].
    fn answer(&mut self, token: u64, answer: CallAnswer) {
        self.push(Effect::Answer { token, answer });
    }
}

impl dyn Effects + '_ {
    /// Emits an [`Effect::Send`].
    pub(super) fn send(&mut self, to: &NodeId, msg: Msg) {
        let to = to.clone();
        self.push(Effect::Send { to, msg });
    }

    /// Emits an [`Effect::Refused`].
    #[cold]
    pub(super) fn refuse(&mut self, from: &NodeId, reason: String) {
        let from = from.clone();
        self.push(Effect::Refused { from, reason });
    }
}

impl Effects for Vec<Effect> {
    fn push(&mut self, effect: Effect) {
        self.push(effect);
    }
}
