//! What a part wants from its driver.

use super::super::blob::Blob;
use super::super::engine::{Answer, Located, Page, Progress, Request};
use super::super::types::{Epoch, Key, NodeId};

/// A call that nobody waits for.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Cast {
    /// The server that gets the call.
    pub key: Key,
    /// The call.
    pub request: Request,
}

/// When a part wants its next input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deadline {
    /// It wants [`Input::Heal`](super::Input::Heal) as soon as nothing else waits: a new view needs more copies, and the peers have room.
    Now,
    /// It wants nothing before the next [`Input::Tick`](super::Input::Tick).
    Tick,
}

/// An action that a part wants its driver to carry out. A `token` is that of an input.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Effect {
    /// Answer a client.
    Answer { token: u64, answer: Answer },
    /// Tell a client where a server is. None: there is no such server.
    Found { token: u64, found: Option<Located> },
    /// Give a client the next keys.
    Listed { token: u64, page: Page },
    /// Ask for the version of this server again, if clients wait for its changes.
    Changed(Key),

    /// Start a server in the generation `gen_`, in place of any other of its key. [`Backup::read`](super::Backup::read) takes `data` and `ver`.
    Start {
        key: Key,
        gen_: Epoch,
        ver: u64,
        data: Blob,
    },
    /// Pass this request to the server, after all earlier ones.
    Run {
        key: Key,
        gen_: Epoch,
        request: Request,
    },
    /// End the server: it lives elsewhere now, or is at rest.
    Stop { key: Key, gen_: Epoch },
    /// Let the server answer reads of the version `ver` by itself, while the node has the lease of the installed view.
    Readable { key: Key, gen_: Epoch, ver: u64 },
    /// Offer the server for rest now, unless it is busy: it has no state.
    Stateless { key: Key, gen_: Epoch },

    /// Make this call as a client inside of the node, through the part of its key, after all earlier casts.
    Cast(Cast),
    /// Log that the casts of a handler of this server were dropped, since too many wait.
    CastsDropped(Key),
    /// Let a handler go on: all keepers have the version that it waited for.
    BackedUp { token: u64 },
    /// Tell a handler that it waits in vain: its server lives elsewhere, or too many wait.
    NotBackedUp { token: u64 },

    /// Stop waiting for this peer to acknowledge our last frame.
    GaveUp(NodeId),
    /// Send the installed view to this peer, which is in an older epoch.
    ShowView(NodeId),
    /// Ask this peer for its view, which is of a later epoch.
    WantView(NodeId),
    /// Tell the membership how far the barrier of this epoch is.
    Progress(Epoch, Progress),
    /// Ask the membership for the view after this epoch, with the same members, so that the records of deleted servers can go.
    Renew(Epoch),
    /// Give the next part of the node [`Input::Calm`](super::Input::Calm). So a node mostly sends one suspect at a time, and if another node
    /// dies with it, no other suspect has to be blamed.
    TurnOver(Epoch),

    /// Log that an invariant of the protocol does not hold: a defect of ours.
    Broken(String),
    /// Log that we dropped a message that no correct member sends. The `reason` says what arrived, and what was expected.
    Refused { from: NodeId, reason: String },
}
