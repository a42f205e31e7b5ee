//! The incarnations that have certainly ended. They never vote again, and no vote waits for their
//! leases.
//!
//! Rule: **Known dead** (views).
//!
//! Silence and broken links do not prove a death. A member is known dead if a later incarnation
//! answers at its address, it has sent a farewell, its guardian has witnessed its end, an operator
//! vouches for its end (`forget.rs`), it has lost the lock on its membership record (`files.rs`),
//! or another member knows one of these things.
//!
//! [`Dead`] owns the list. It reads the view and the links.

use super::links::LinkedPeers;
use crate::protocol::types::{Member, NodeId};
use crate::protocol::view::View;

/// The most deaths that a node remembers. Beyond that, it evicts the oldest entry that is not a
/// member of the view.
pub(super) const DEAD_MAX: usize = 256;

/// The dead, in the order in which this node learnt of them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Dead(Vec<NodeId>);

impl Dead {
    /// Records a death, and returns whether it is new. The node `me` ignores reports of its own
    /// death.
    pub(super) fn add(&mut self, id: NodeId, me: &NodeId, view: &View) -> bool {
        if id == *me || self.contains(&id) {
            return false;
        }
        self.0.push(id);
        if self.0.len() > DEAD_MAX
            && let Some(first) = self.0.iter().position(|id| !view.contains(id))
        {
            self.0.remove(first);
        }
        true
    }

    pub(super) fn contains(&self, id: &NodeId) -> bool {
        self.0.contains(id)
    }

    pub(super) fn ids(&self) -> &[NodeId] {
        &self.0
    }

    /// The members that are not yet proven dead although a later incarnation is linked. The later
    /// incarnation may claim any address, so this node has to check who answers at the member's
    /// address.
    pub(super) fn unproven(&self, view: &View, links: &LinkedPeers) -> Vec<Member> {
        let is_replaced = |member: &&Member| {
            let mut incarnations = links.incarnations_of(&member.id.name);
            !self.contains(&member.id) && incarnations.any(|linked| *linked > member.id)
        };
        view.members.iter().filter(is_replaced).cloned().collect()
    }
}

/// The member whose process is gone because `peer`, a later incarnation of its name, has answered
/// at its address.
pub(super) fn replaced_by(peer: &NodeId, view: &View) -> Option<NodeId> {
    let old = &view.named(&peer.name)?.id;
    (old < peer).then(|| old.clone())
}

#[cfg(test)]
mod tests;
