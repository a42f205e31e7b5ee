//! The effects of a part, and the trait that takes them.

use super::super::blob::Blob;
use super::super::types::{Epoch, Key, NodeId};
use super::messages::{Answer, Located, Msg, Request};
use super::selection::Page;

/// How far the barrier of an epoch is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Progress {
    /// This node's copies are in place, and it told the others.
    Sent,
    /// Every member's copies are in place: authority is whole, and surplus records are gone.
    Complete,
}

/// An action that a part wants its driver to carry out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Send this in the current epoch.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        msg: Msg,
    },
    /// Send `to` the copy of the key that it lacks (see [`Engine::copy_of`](super::Engine::copy_of)), when the connection has
    /// room. The copy then has all updates up to this moment.
    Copy {
        /// The node that is to keep the copy.
        to: NodeId,
        /// The key.
        key: Key,
        /// Whether a client waits for the copy. Other copies may go later.
        awaited: bool,
    },
    /// Start a server with that state (empty: a new one).
    Start {
        /// The key.
        key: Key,
        /// The generation, which names this server towards the part.
        gen_: Epoch,
        /// The state.
        data: Blob,
    },
    /// Pass this request to the server, after all earlier ones.
    Run {
        /// The key.
        key: Key,
        /// The generation of the server.
        gen_: Epoch,
        /// The request.
        request: Request,
    },
    /// End the server: it lives elsewhere now, or is at rest.
    Stop {
        /// The key.
        key: Key,
        /// The generation of the server.
        gen_: Epoch,
    },
    /// The answer to a client of this node.
    Answer {
        /// The request's token.
        token: u64,
        /// The answer.
        answer: Answer,
    },
    /// The answer to a client that asked where a server is.
    Found {
        /// The question's token.
        token: u64,
        /// The answer.
        found: Option<Located>,
    },
    /// The next keys for a client that lists them.
    Listed {
        /// The list's token.
        token: u64,
        /// The keys.
        page: Page,
    },
    /// The node of this server says that the server has changed.
    Changed(Key),
    /// The peer is in an older epoch: send it my view.
    ShowView(NodeId),
    /// The peer is in a later epoch: ask it for its view.
    WantView(NodeId),
    /// The barrier went on (see [`Progress`]).
    Progress(Epoch, Progress),
    /// An invariant of the protocol does not hold: a defect of ours. The text says what happened and what was expected.
    Broken(String),
    /// We dropped a message that no correct member sends: its sender is broken or malicious.
    Refused {
        /// The sender.
        from: NodeId,
        /// What arrived, and what was expected.
        reason: String,
    },
}

/// Takes the effects of a part. Copies and answers are frequent, so they have methods of their own, which need not build an
/// [`Effect`].
pub trait Effects {
    /// Takes any effect.
    fn push(&mut self, effect: Effect);

    /// Takes an [`Effect::Copy`].
    fn copy(&mut self, to: &NodeId, key: &Key, awaited: bool) {
        self.push(Effect::Copy {
            to: to.clone(),
            key: key.clone(),
            awaited,
        });
    }

    /// Takes an [`Effect::Answer`].
    fn answer(&mut self, token: u64, answer: Answer) {
        self.push(Effect::Answer { token, answer });
    }
}

impl dyn Effects + '_ {
    /// Takes an [`Effect::Send`].
    pub(super) fn send(&mut self, to: &NodeId, msg: Msg) {
        let to = to.clone();
        self.push(Effect::Send { to, msg });
    }

    /// Takes an [`Effect::Refused`].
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
