//! The client of a stage. It creates, rewards and deletes players, and never retries.

use std::time::Instant;

use statekeeper_harness::ledger::{Fate, Ledger};
use statekeeper_harness::load::{Outcome, outcome_of};
use statekeeper_harness::node::Node;
use statekeeper_harness::rng::Rng;

/// Sends one random request to a node, and records its outcome.
///
/// # Panics
/// The node gives an answer that no node may give.
pub(super) fn request(ledger: &mut Ledger, node: &Node, rng: &mut Rng) {
    let mut player = rng.between(0, ledger.player_count() as u64) as usize;
    let is_new = rng.percent(10) || !ledger.is_open(player);
    if is_new {
        player = ledger.add_player();
    }
    let is_deletion = !is_new && rng.percent(15) && ledger.may_delete(player);
    let line = match is_deletion {
        true => ledger.delete(player),
        false => ledger.reward(player),
    };
    let Ok(answer) = node.try_ask(&line) else {
        return ledger.record(player, Fate::Open, 0);
    };
    let acknowledged = Fate::Ordinary(Instant::now());
    let (fate, total) = match outcome_of(&answer.join("\n")) {
        Outcome::Total(total) => (acknowledged, total),
        Outcome::Refused(_) => (Fate::Refused, 0),
        Outcome::Unknown(_) => (Fate::Open, 0),
        Outcome::Wrong(text) if is_deletion && text == "deleted" => (acknowledged, 0),
        // The next check shows whether the player should have existed.
        Outcome::Wrong(text) if is_deletion && text.starts_with("error: there is no player") => {
            (Fate::Refused, 0)
        }
        Outcome::Wrong(text) if text.starts_with("error: refused, ") => (Fate::Refused, 0),
        Outcome::Wrong(text) => panic!("'{line}' was answered with: {text}"),
    };
    ledger.record(player, fate, total);
}
