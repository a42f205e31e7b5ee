//! Memory pressure: the rules of a shard for members that run out of memory. `protocol/memory.rs`
//! decides which members those are.
//!
//! Rule: **Full members** (memory).
//!
//! - *A keeper refuses what does not fit.* It does not acknowledge the copy, as if the copy were lost. So the barrier stays incomplete, a
//!   further loss is reported as a possible loss, and no copy is dropped for it. The cluster is *degraded*.
//! - *A home refuses a new key* if a member that would store it is full, and leaves no record behind.
//! - *A member that is short of memory activates only the keys whose first host it is.* That member has the record already.
//! - *A degraded cluster answers reads.* The reply to a call that changed nothing does not wait for a keeper that refuses copies.
//! - *A version that a client has read never vanishes silently.* It needs so many copies that their
//!   loss, together with the members that are already lost, would be reported as a possible loss.
//!   The members forget a loss only when a barrier is complete, and the owner does not send `Done`
//!   before its keepers have the version that was read.
//! - *All other replies wait for all keepers:* the replies to a write and to its retry, and the
//!   reply to a read if no member is lost, or if the owner got the key after it had sent `Done`.
//! - *A full member drops its surplus records before the barrier*, or a new member would not help: see `slots/sweep.rs`.
//!
//! [`Room`] is the driver's latest memory status. [`Lost`] owns the members that were lost since
//! this node last sent `Done`.

use super::layout::Layout;
use crate::protocol::site::{self, Site};
use crate::protocol::types::{Key, NodeId};
use crate::protocol::view::View;

/// Which members lack memory, and how much this shard may still take. The default sets no limit.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Room {
    /// The members that passivate actors to save memory.
    pub short: Vec<NodeId>,
    /// The members on which no state may grow.
    pub full: Vec<NodeId>,
    /// The members that accept no copy of a key that is new to them.
    pub refusing: Vec<NodeId>,
    /// How many more bytes the copies of keys that are new here may take. The last accepted copy
    /// may exceed this amount.
    pub for_copies: Option<usize>,
    /// The same for later versions of local records, for tombstones, and for the reports of a key
    /// recovery.
    pub for_updates: Option<usize>,
}

impl Room {
    /// Converts both remaining amounts into absolute limits, for a shard that uses `bytes` now.
    pub(super) fn above(mut self, bytes: usize) -> Self {
        let limit = |room: usize| bytes.saturating_add(room);
        (self.for_copies, self.for_updates) =
            (self.for_copies.map(limit), self.for_updates.map(limit));
        self
    }

    /// Whether a shard that uses `bytes` accepts one more copy. Only valid for a result of
    /// [`above`](Self::above).
    pub(super) fn takes(&self, me: &NodeId, bytes: usize, is_new_key: bool) -> bool {
        match is_new_key {
            true => self.for_copies.is_none_or(|max| bytes < max) && !self.refusing.contains(me),
            false => self.for_updates.is_none_or(|max| bytes < max),
        }
    }

    /// Whether `key` cannot be created, since a member that would store it is full.
    pub(super) fn is_full_for(&self, layout: &Layout, key: &Key) -> bool {
        !self.full.is_empty() && layout.top(key).any(|id| self.full.contains(id))
    }
}

/// The members that were lost since this node last sent `Done`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Lost {
    members: Vec<(NodeId, Option<Site>)>,
    /// The leavers that may have handed over their keys. Any other leaver counts as lost when it
    /// goes, since no barrier completes without this node.
    may_have_left: Vec<NodeId>,
}

impl Lost {
    /// Records the losses between two views, as `members/copies.rs` does. `is_restored`: whether
    /// `view` resumes from the disks.
    pub(super) fn install(&mut self, before: &View, view: &View, is_restored: bool) {
        if let Some(restored) = view.restored().filter(|_| is_restored) {
            self.restart(view);
            self.members
                .extend(restored.missing.iter().map(|id| (id.clone(), None)));
        } else if before.cluster != view.cluster {
            self.restart(view);
            self.members.extend_from_slice(view.vanished());
        } else {
            let is_lost = |id| !view.contains(id) && !self.may_have_left.contains(id);
            let gone = before.members.iter().filter(|it| is_lost(&it.id));
            self.members.extend(gone.map(|it| (it.id.clone(), it.site)));
        }
    }

    /// Forgets all losses before that view.
    pub(super) fn restart(&mut self, view: &View) {
        self.members.clear();
        self.may_have_left.clone_from(&view.leaving);
    }

    /// Whether the members would report a possible loss if `holders` were lost, too.
    pub(super) fn would_report(&self, layout: &Layout, holders: &[&NodeId]) -> bool {
        let members = layout.view().members.iter().map(|it| (&it.id, it.site));
        let lost = || self.members.iter().map(|(_, site)| *site);
        let held = members.clone().filter(|(id, _)| holders.contains(id));
        let gone: Option<Vec<Site>> = held.map(|(_, site)| site).chain(lost()).collect();
        let all: Option<Vec<Site>> = members.map(|(_, site)| site).chain(lost()).collect();
        let sites = gone.zip(all);
        self.members.len() + holders.len() > layout.backups()
            && !sites.is_some_and(|(gone, all)| site::survives(layout.backups(), &gone, &all))
    }
}

#[cfg(test)]
mod tests;
