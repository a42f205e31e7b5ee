//! Tests when a node proposes.

use crate::protocol::members::tests::*;

/// At first a member reports only that it does not hear the dead one. For a moment the others may
/// want to evict either of the two.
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
