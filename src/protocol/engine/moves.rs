//! Actor migration: moves an actor to a chosen member. A move is a passivation followed by an
//! activation, so it needs no new way to change the owner.
//!
//! ```text
//!   owner                                 home                      target
//!     │ defers new requests until the actor is idle and backed up
//!     │── Reserve, Hold ───────────────────▶│                          │
//!     │── Claim ───────────────────────────▶│                          │
//!     │◀─ OwnerIs(target) ──────────────────┤                          │
//!     │── Forward: the deferred requests ───┼─────────────────────────▶│
//!     │                                     │◀─ Claim ─────────────────┤
//!     │                                     │── Grant ────────────────▶│
//! ```
//!
//! Rule: **Move** (placement).
//!
//! - *A key has at most one owner, and no call is lost.* The owner passivates the actor as
//!   described in `rest.rs`: when it owes no answer and its keepers have the state, timers
//!   included. A deferred request has not reached the actor, and is routed like any other waiting
//!   request.
//! - *An old grant stays void.* `rest.rs` assumes that no request waits for a key on the node that
//!   owns it. Deferred requests do wait there, so they count as having arrived after the
//!   passivation.
//! - *A reservation is only advice.* It changes which member the home names for an ownerless key,
//!   as for a claimant that does not host the type. If the reservation is lost, late or wrong, the
//!   actor is activated on another member.
//! - *The delay is bounded.* If the actor is not idle within [`DRAIN_TICKS`], or the view changes,
//!   it gets the deferred requests and stays.
//!
//! [`Moves`] owns the keys that are about to leave this node, and the reservations of this home.

use std::collections::BTreeMap;

use crate::protocol::types::{Key, NodeId};

/// The drain timeout: for how many ticks an owner defers the requests of an actor that is to move.
const DRAIN_TICKS: u64 = 3;

/// For how many ticks a home keeps a reservation.
const RESERVED_TICKS: u64 = 20;

/// The most draining keys, and the most reservations. Further ones are dropped.
const MOVES_MAX: usize = 4_096;

/// Keys, each with its target and the tick at which the target was chosen.
type Targets = BTreeMap<Key, (NodeId, u64)>;

/// The moves that concern this node, in this epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Moves {
    draining: Targets,
    reserved: Targets,
}

impl Moves {
    /// Defers the requests for an owned key from now on.
    pub(super) fn begin(&mut self, key: &Key, to: NodeId, tick: u64) {
        if self.draining.len() < MOVES_MAX {
            self.draining.entry(key.clone()).or_insert((to, tick));
        }
    }

    /// Whether the requests for `key` are deferred.
    #[inline]
    pub(super) fn is_draining(&self, key: &Key) -> bool {
        !self.draining.is_empty() && self.draining.contains_key(key)
    }

    /// Ends the drain of a key. Returns its target.
    pub(super) fn end(&mut self, key: &Key) -> Option<NodeId> {
        self.draining.remove(key).map(|(to, _)| to)
    }

    /// Drops the expired reservations, and ends the drains that have timed out. Returns the keys of
    /// those drains.
    pub(super) fn expire(&mut self, tick: u64) -> Vec<Key> {
        self.reserved
            .retain(|_, (_, since)| tick < *since + RESERVED_TICKS);
        let mut keys = Vec::new();
        self.draining.retain(|key, (_, since)| {
            let is_late = tick >= *since + DRAIN_TICKS;
            keys.extend(is_late.then(|| key.clone()));
            !is_late
        });
        keys
    }

    /// Drops all moves. Returns the keys whose requests were deferred.
    pub(super) fn clear(&mut self) -> Vec<Key> {
        std::mem::take(self).draining.into_keys().collect()
    }

    /// Records, at the home, which member should own `key` next.
    pub(super) fn reserve(&mut self, key: Key, to: NodeId, tick: u64) {
        if self.reserved.len() < MOVES_MAX {
            self.reserved.insert(key, (to, tick));
        }
    }

    /// The member that should own `key` next.
    pub(super) fn reserved_for(&self, key: &Key) -> Option<&NodeId> {
        self.reserved.get(key).map(|(to, _)| to)
    }

    /// Drops the reservation of a key that is granted.
    pub(super) fn granted(&mut self, key: &Key) {
        self.reserved.remove(key);
    }
}

#[cfg(test)]
mod tests;
