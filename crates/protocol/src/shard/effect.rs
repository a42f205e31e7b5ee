//! The effects of a shard: the actions that its driver must perform.

use super::super::blob::Blob;
use super::super::engine::{BarrierProgress, CallAnswer, Located, Page, ReadPriority, Request};
use super::super::stub::Stub;
use super::super::types::{DurabilityMode, Epoch, Key, NodeId};

/// A fire-and-forget call.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Cast {
    /// The actor that gets the call.
    pub key: Key,
    /// The call.
    pub request: Request,
}

/// When a shard needs its next input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deadline {
    /// The shard needs [`Input::Repair`](super::Input::Repair) as soon as no other input is
    /// pending: a new view needs more copies, and the peers have capacity.
    Now,
    /// The shard needs nothing before the next [`Input::Tick`](super::Input::Tick).
    Tick,
}

/// An action that the driver must perform for a shard. A `token` comes from an earlier input.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Effect {
    /// Answer a client.
    Answer { token: u64, answer: CallAnswer },
    /// Report the location of an actor to a client. None: the actor does not exist.
    Found { token: u64, found: Option<Located> },
    /// Give a client the next page of keys.
    Listed { token: u64, page: Page },
    /// Ask for the version of this actor again, if clients wait for its changes.
    Changed(Key),

    /// Start an actor in generation `gen_`, replacing any other with its key.
    /// [`Backup::read`](super::Backup::read) takes `data` and `ver`.
    Start {
        key: Key,
        gen_: Epoch,
        ver: u64,
        data: Blob,
    },
    /// Pass this request to the actor, after all earlier ones.
    Run {
        key: Key,
        gen_: Epoch,
        request: Request,
    },
    /// Stop the actor: it has moved, or is passivated.
    Stop { key: Key, gen_: Epoch },
    /// Let the actor answer reads of version `ver` by itself, while the node has the lease of the
    /// installed view. That holds for reads in `mode`, or in a weaker one.
    Readable {
        key: Key,
        gen_: Epoch,
        ver: u64,
        mode: DurabilityMode,
    },
    /// Offer the actor for passivation now, unless it is busy. It has no state.
    Stateless { key: Key, gen_: Epoch },

    /// Make this call as an internal client of the node, through the shard of its key, after all
    /// earlier casts.
    Cast(Cast),
    /// Log that the casts of a handler of this actor were dropped: too many are held back, or
    /// they need a failed disk.
    CastsDropped(Key),
    /// Resume a handler: all keepers have the version that it waited for.
    BackedUp { token: u64 },
    /// Fail a handler's wait: its actor has moved, too many wait, or it needs a failed disk.
    NotBackedUp { token: u64 },

    /// Have the next checkpoint begin as soon as possible, since a barrier waits for it.
    WantCheckpoint,
    /// Have a commit for this shard begin as soon as possible, since outputs wait for it. A
    /// checkpoint serves as well.
    WantCommit,
    /// Read the snapshot of this stub, and respond with [`Input::Loaded`](super::Input::Loaded)
    /// or [`Input::LoadDeferred`](super::Input::LoadDeferred).
    Load(Box<(Key, Stub)>, ReadPriority),
    /// Report that this node is the home of a key whose latest version no member can read.
    Lost(Key),

    /// Stop waiting for this peer to acknowledge our oldest frame, which has timed out.
    FrameTimedOut(NodeId),
    /// Send the installed view to this peer, which is in an older epoch.
    ShowView(NodeId),
    /// Ask this peer for its view, which is of a later epoch.
    WantView(NodeId),
    /// Report the progress of this epoch's barrier to the membership.
    Progress(Epoch, BarrierProgress),
    /// Ask the membership for the view after this epoch, with the same members, so that tombstones
    /// can be dropped.
    Renew(Epoch),
    /// Give the next shard of the node [`Input::Synced`](super::Input::Synced). So a node mostly
    /// sends one possible poison message at a time, and two of them do not crash two nodes at once.
    TurnOver(Epoch),

    /// Log that a protocol invariant is violated, which is a bug in statekeeper.
    Broken(String),
    /// Log that we dropped a message that no correct member sends. `reason` says what arrived and
    /// what was expected.
    Refused { from: NodeId, reason: String },
}
