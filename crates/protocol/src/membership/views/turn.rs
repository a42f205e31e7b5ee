//! Decides when this node proposes its desired view. Backoff by rank and jitter keep duelling
//! proposers from outbidding each other for ever (livelock).
//!
//! Rule: **Proposer's turn** (views).
//!
//! ```text
//!   a view is desired ──────────┐
//!                               ├─ the later ─▶ + rank × retry ─▶ + retry + jitter ─▶ …
//!   rival last seen ─▶ + retry ─┘               propose           try again
//! ```
//!
//! [`ProposerTurn`] owns these times. It reads the facts and the agreement, draws the jitter from
//! the RNG, and returns a [`Move`].

use super::desired_view::DesiredView;
use crate::agreement::{self, Agreement};
use crate::membership::facts::Facts;
use crate::membership::rng::Rng;
use crate::types::Millis;
use crate::view::View;

/// What this node does with its proposal now.
pub(crate) enum Move {
    /// Begin a proposal under a new ballot.
    Propose(View),
    /// Retransmit the proposal to the members that have not answered.
    Resend,
    /// Abandon the proposal, if there is one.
    Abandon,
}

/// The times that decide when this node proposes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ProposerTurn {
    /// Since when this node has wanted a view change.
    desired_since: Option<Millis>,
    /// When the last Prepare or Accept of another proposer arrived.
    rival_seen: Option<Millis>,
    /// When this node retries its own proposal.
    retry_at: Millis,
}

impl ProposerTurn {
    /// The move that is due, given this node's desired view.
    #[must_use]
    pub(crate) fn next_move(
        &mut self,
        facts: &Facts,
        agreement: &Agreement,
        desired: Option<DesiredView>,
        rng: &mut Rng,
    ) -> Option<Move> {
        let Some(desired) = desired else {
            self.desired_since = None;
            return (!agreement.voted()).then_some(Move::Abandon);
        };
        let (now, retry) = (facts.now, facts.timings().retry);
        let since = *self.desired_since.get_or_insert(now);
        let (due, next) = if !agreement.proposing() {
            // A rival gets time to finish. Then the others take turns by rank.
            let start = self.rival_seen.map_or(since, |at| since.max(at + retry));
            let others = Millis(retry.0.saturating_mul(desired.rank as u64));
            (start + others, Move::Propose(desired.view))
        } else if agreement.desired() != Some(&desired.view) {
            // The desired view has changed, and the old proposal would evict the wrong member.
            (now, Move::Propose(desired.view))
        } else if agreement.outbid() {
            (self.retry_at, Move::Propose(desired.view))
        } else {
            (self.retry_at, Move::Resend)
        };
        if now < due {
            return None;
        }
        self.retry_at = now + retry + Millis(rng.below(retry.0 * 2 / 3 + 1));
        Some(next)
    }

    /// Records the time if a Paxos message shows that its sender is proposing.
    pub(crate) fn on_step(&mut self, now: Millis, step: &agreement::Msg) {
        match step {
            agreement::Msg::Prepare { .. } | agreement::Msg::Accept { .. } => {
                self.rival_seen = Some(now);
            }
            agreement::Msg::Promise { .. } | agreement::Msg::Accepted { .. } => {}
        }
    }

    /// Resets the times for a new view, in which nobody has proposed yet.
    pub(crate) fn install(&mut self) {
        (self.desired_since, self.rival_seen) = (None, None);
    }

    pub(crate) fn wants_change(&self) -> bool {
        self.desired_since.is_some()
    }
}

#[cfg(test)]
mod tests {
    //! Tests when a node proposes.

    use crate::membership::tests::*;

    /// At first a member reports only that it does not hear the dead one. For a moment the others
    /// may want to evict either of the two.
    #[test]
    fn a_death_that_is_witnessed_while_something_else_is_proposed_is_acted_on_at_once() {
        let mut net = Net::cluster(3);
        net.unlink(1, 2, true);
        net.run(5);
        assert!(net.sims[0].node.vote().agreement().proposing());
        net.power_off(1);
        witness(&mut net, 1, &[0, 2]);
        let ms = net.until(3_000, "an eviction", |net| net.serving(&[0, 2]));
        assert!(ms < 100, "{ms}");
    }

    #[test]
    fn a_proposer_that_dies_is_taken_over() {
        let mut net = Net::cluster(5);
        net.power_off(4);
        // The proposer dies too, right after it has proposed the eviction.
        net.until(4_000, "a vote", |net| {
            net.sims[1].node.vote().agreement().voted()
        });
        net.power_off(0);
        net.until(6_000, "the others take over", |net| net.serving(&[1, 2, 3]));
    }
}
