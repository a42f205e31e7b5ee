//! Resolves duplicate connections, as after a simultaneous open or a reconnect. Pure rules, which
//! are the same at both ends, decide which link between two nodes stays. This file also detects
//! stale incarnations.
//!
//! The initiator decides, because only it can know that a link is half-open: dead at its own end
//! while the acceptor still has it. If both nodes dial at once, the link that the lower name
//! initiated stays.

use std::collections::{HashMap, VecDeque};

use super::handshake::{HandshakeVerdict, NodeIdentity};
use super::refusal::HandshakeRefusal;
use crate::protocol::types::NodeName;

/// How many names have their incarnation remembered. Beyond that, the oldest entry is dropped.
const KNOWN_MAX: usize = 1024;

/// A link that this end already has to the peer's name. It need not be ready yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Existing {
    /// The link's id.
    pub(super) id: u64,
    /// Whether it is ready.
    pub(super) up: bool,
    /// Whether this end initiated it.
    pub(super) outbound: bool,
    /// Whether it was registered after the new attempt began. If so, the other end may not have
    /// known about it.
    pub(super) newer: bool,
}

/// What to do with a new link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The new link replaces the existing one.
    Take,
    /// The existing one stays.
    Keep,
}

/// The acceptor's first decision. `existing` must be a link to the same incarnation of the peer: a
/// link to an older incarnation never stays.
pub(super) fn verdict(
    me: &NodeName,
    peer: &NodeName,
    existing: Option<Existing>,
) -> HandshakeVerdict {
    match existing {
        Some(existing) if existing.outbound && !existing.up && me < peer => {
            HandshakeVerdict::Refuse(HandshakeRefusal::AlreadyConnected)
        }
        existing => HandshakeVerdict::Accept {
            at: None,
            have: existing.map(|existing| existing.id),
        },
    }
}

/// The initiator's decision. `have` is the link that the acceptor reported.
pub(super) fn commit(
    me: &NodeName,
    peer: &NodeName,
    existing: Option<Existing>,
    have: Option<u64>,
) -> Choice {
    let Some(existing) = existing else {
        return Choice::Take;
    };
    if have == Some(existing.id) {
        return Choice::Keep;
    }
    match (existing.up, existing.outbound) {
        // The link was up here before we dialled. So the acceptor had it, and has lost it.
        (true, _) if !existing.newer => Choice::Take,
        (true, _) => Choice::Keep,
        // The existing link is another dial of ours, and as good as this one.
        (false, true) => Choice::Keep,
        (false, false) => by_name(me < peer),
    }
}

/// The acceptor's decision after the initiator has committed. `have` is the link that the acceptor
/// reported to the initiator.
pub(super) fn accept(
    me: &NodeName,
    peer: &NodeName,
    existing: Option<Existing>,
    have: Option<u64>,
) -> Choice {
    match existing {
        None => Choice::Take,
        // The initiator knew that we have this link, and has lost its own end of it.
        Some(existing) if have == Some(existing.id) => Choice::Take,
        // The initiator also dialled the existing link, and now prefers the new one.
        Some(existing) if !existing.outbound => Choice::Take,
        Some(_) => by_name(peer < me),
    }
}

fn by_name(initiator_is_lower: bool) -> Choice {
    if initiator_is_lower {
        Choice::Take
    } else {
        Choice::Keep
    }
}

/// The latest known incarnation of each name.
#[derive(Debug, Default)]
pub(super) struct KnownIncarnations {
    incarnations: HashMap<NodeName, (u64, u64)>,
    order: VecDeque<NodeName>,
}

impl KnownIncarnations {
    /// Remembers the peer's incarnation, unless it is stale.
    ///
    /// # Errors
    /// The known incarnation, if the peer's is lower, or equal but from another process.
    pub(super) fn admit(&mut self, identity: &NodeIdentity) -> Result<(), u64> {
        let id = &identity.member.id;
        if let Some((incarnation, boot)) = self.incarnations.get_mut(&id.name) {
            if id.incarnation < *incarnation
                || (id.incarnation == *incarnation && identity.boot != *boot)
            {
                return Err(*incarnation);
            }
            (*incarnation, *boot) = (id.incarnation, identity.boot);
            return Ok(());
        }
        if self.order.len() == KNOWN_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.incarnations.remove(&oldest);
        }
        self.order.push_back(id.name.clone());
        self.incarnations
            .insert(id.name.clone(), (id.incarnation, identity.boot));
        Ok(())
    }
}

#[cfg(test)]
#[path = "arbiter_tests.rs"]
mod tests;
