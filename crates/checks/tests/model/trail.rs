//! Records the events on the way to a state, for the situations that leave no trace in it.

use std::hash::{Hash, Hasher};

use statekeeper_protocol::engine::{CallAnswer, Msg};

/// An event that some scenario is about.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    CachedReply,
    KeeperReply,
    Redirect,
    Want,
    /// An actor gets a request that is on probation.
    Probation,
    Quarantine,
    /// An actor recognises a write that it has applied.
    Dedup,
    /// An actor handles a request that has bypassed the shard.
    DirectCall,
    /// A member that lacks memory does not keep a copy.
    RefusedCopy,
    /// A move passivates its actor.
    Move,
    /// A leaver stops after its barrier.
    Exit,
}

/// A set of marks. No step and no invariant reads it, so it does not distinguish states.
#[derive(Clone, Copy, Eq, Debug, Default)]
pub(crate) struct Trail(u16);

impl Trail {
    pub(crate) fn has(self, mark: Mark) -> bool {
        self.0 & 1 << mark as u16 != 0
    }

    pub(crate) fn mark(&mut self, mark: Mark) {
        self.mark_if(true, mark);
    }

    pub(crate) fn mark_if(&mut self, has_happened: bool, mark: Mark) {
        self.0 |= u16::from(has_happened) << mark as u16;
    }

    /// Records that a message arrives.
    pub(crate) fn record(&mut self, msg: &Msg) {
        match msg {
            Msg::CachedReply { .. } => self.mark(Mark::CachedReply),
            Msg::KeeperReply { .. } => self.mark(Mark::KeeperReply),
            Msg::Want { .. } => self.mark(Mark::Want),
            Msg::Reply {
                answer: CallAnswer::Elsewhere(_),
                ..
            } => self.mark(Mark::Redirect),
            _ => {}
        }
    }
}

impl PartialEq for Trail {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Hash for Trail {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
