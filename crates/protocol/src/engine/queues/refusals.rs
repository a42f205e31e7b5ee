//! Remembers the forwarded requests that this shard has answered before their turn.
//!
//! Rule: **Final refusals** (retries).
//!
//! No dedup window has such a request, and a retransmission may already be in flight. Its caller
//! learns that it was not executed, so the retransmission must not be executed either. It is not:
//!
//! - Within an epoch it has the same token and reaches the same node, unless that node redirects
//!   it. A node looks here before it redirects.
//! - A refusal leaves this list only by raising the high-water mark of its peer. A retransmission
//!   at or below the mark is refused too, with an unknown outcome.
//! - A new epoch voids the refusal and the retransmission alike.
//!
//! [`Refusals`] owns the list and the marks, and touches nothing else.

use std::collections::BTreeMap;

use crate::engine::request::CallAnswer;
use crate::types::NodeId;

/// The most refusals that are listed for one peer.
const REFUSED_MAX: usize = 1_024;

/// The refusals of the current epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Refusals(BTreeMap<NodeId, PeerRefusals>);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct PeerRefusals {
    by_token: BTreeMap<u64, CallAnswer>,
    /// The highest token that has left the list.
    mark: Option<u64>,
}

impl Refusals {
    pub(crate) fn insert(&mut self, peer: &NodeId, token: u64, answer: CallAnswer) {
        let of_peer = self.0.entry(peer.clone()).or_default();
        of_peer.by_token.insert(token, answer);
        if of_peer.by_token.len() > REFUSED_MAX {
            let oldest = of_peer.by_token.pop_first().map(|(token, _)| token);
            of_peer.mark = of_peer.mark.max(oldest);
        }
    }

    /// The answer to a request that was refused before, or may have been.
    pub(crate) fn get(&self, peer: &NodeId, token: u64, again: bool) -> Option<CallAnswer> {
        let of_peer = self.0.get(peer)?;
        let is_forgotten = again && Some(token) <= of_peer.mark;
        let listed = of_peer.by_token.get(&token).cloned();
        listed.or(is_forgotten.then_some(CallAnswer::Unknown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::tests::id;

    #[test]
    fn a_retransmission_up_to_the_high_water_mark_has_an_unknown_outcome() {
        let peer = id("a@h");
        let mut refusals = Refusals::default();
        // The late token 3 leaves the list at once, and must not lower the mark.
        for token in (10..).step_by(2).take(REFUSED_MAX + 1).chain([3]) {
            refusals.insert(&peer, token, CallAnswer::Refused);
        }
        assert_eq!(refusals.0[&peer].by_token.len(), REFUSED_MAX);
        for token in [3, 9, 10] {
            assert_eq!(refusals.get(&peer, token, true), Some(CallAnswer::Unknown));
        }
        assert_eq!(refusals.get(&peer, 12, true), Some(CallAnswer::Refused));
        assert_eq!(refusals.get(&peer, 11, true), None);
        assert_eq!(refusals.get(&peer, 9, false), None);
        assert_eq!(refusals.get(&id("b@h"), 10, true), None);
    }
}
