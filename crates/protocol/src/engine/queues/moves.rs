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
//!   described in `passivation.rs`: when it owes no answer and its keepers have the state, timers
//!   included. A deferred request has not reached the actor, and is routed like any other waiting
//!   request.
//! - *An old grant stays void.* `passivation.rs` assumes that no request waits for a key on the
//!   node that owns it. Deferred requests do wait there, so they count as having arrived after the
//!   passivation.
//! - *A reservation is only advice.* It changes which member the home names for an ownerless key,
//!   as for a claimant that does not host the type. If the reservation is lost, late or wrong, the
//!   actor is activated on another member.
//! - *The delay is bounded.* If the actor is not idle within [`DRAIN_TICKS`], or the view changes,
//!   it gets the deferred requests and stays.
//!
//! [`Moves`] owns the keys that are about to leave this node, and the reservations of this home.

use std::collections::BTreeMap;

use crate::types::{Key, NodeId};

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
pub(crate) struct Moves {
    draining: Targets,
    reserved: Targets,
}

impl Moves {
    /// Defers the requests for an owned key from now on.
    pub(crate) fn begin(&mut self, key: &Key, to: NodeId, tick: u64) {
        if self.draining.len() < MOVES_MAX {
            self.draining.entry(key.clone()).or_insert((to, tick));
        }
    }

    /// Whether the requests for `key` are deferred.
    #[inline]
    pub(crate) fn is_draining(&self, key: &Key) -> bool {
        !self.draining.is_empty() && self.draining.contains_key(key)
    }

    /// Ends the drain of a key. Returns its target.
    pub(crate) fn end(&mut self, key: &Key) -> Option<NodeId> {
        self.draining.remove(key).map(|(to, _)| to)
    }

    /// Drops the expired reservations, and ends the drains that have timed out. Returns the keys of
    /// those drains.
    pub(crate) fn expire(&mut self, tick: u64) -> Vec<Key> {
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
    pub(crate) fn clear(&mut self) -> Vec<Key> {
        std::mem::take(self).draining.into_keys().collect()
    }

    /// Records, at the home, which member should own `key` next.
    pub(crate) fn reserve(&mut self, key: Key, to: NodeId, tick: u64) {
        if self.reserved.len() < MOVES_MAX {
            self.reserved.insert(key, (to, tick));
        }
    }

    /// The member that should own `key` next.
    pub(crate) fn reserved_for(&self, key: &Key) -> Option<&NodeId> {
        self.reserved.get(key).map(|(to, _)| to)
    }

    /// Drops the reservation of a key that is granted.
    pub(crate) fn granted(&mut self, key: &Key) {
        self.reserved.remove(key);
    }
}

#[cfg(test)]
mod tests {
    //! Tests how an actor moves, and when it stays.

    use super::{DRAIN_TICKS, RESERVED_TICKS};
    use crate::engine::tests::*;
    use crate::engine::{Input, Msg};
    use crate::types::Epoch;

    /// The owner a, which is asked to move its actor to c before the keeper has the latest version.
    fn draining() -> Fixture {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let (key, gen_, to) = (shard.key.clone(), Epoch(1), id("c@h"));
        shard.step(Input::Move { key, gen_, to });
        shard
    }

    #[test]
    fn deferred_requests_follow_the_actor_once_it_is_backed_up() {
        let mut shard = draining();
        assert_eq!(shard.ask(2, request(2)), []);
        assert_eq!(shard.passivate(), []);
        shard.acked("b@h", 1);
        assert!(matches!(
            sent_to("c@h", &shard.passivate())[..],
            [Msg::Forward { .. }]
        ));
        assert_eq!(grants(&shard.claimed("b@h")), 0);
        assert_eq!(grants(&shard.claimed("c@h")), 1);
    }

    #[test]
    fn an_actor_gets_its_deferred_requests_after_some_ticks_or_with_a_view() {
        let ticks = vec![Input::Tick; DRAIN_TICKS as usize];
        let install = Input::Install(view(2, &["a@h", "b@h", "c@h"]));
        for inputs in [ticks, vec![install]] {
            let mut shard = draining();
            shard.ask(2, request(2));
            let effects = Vec::from_iter(inputs.into_iter().flat_map(|it| shard.step(it)));
            assert_eq!(runs(&effects), 1);
            assert!(!shard.engine.is_moving(&shard.key));
        }
    }

    #[test]
    fn a_reservation_expires() {
        let mut shard = draining();
        shard.acked("b@h", 1);
        shard.passivate();
        (0..RESERVED_TICKS).for_each(|_| drop(shard.step(Input::Tick)));
        assert_eq!(grants(&shard.claimed("b@h")), 1);
    }
}
