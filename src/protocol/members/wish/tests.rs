//! Tests the choice of the desired view.

use crate::protocol::members::tests::*;

#[test]
fn an_even_split_suspends_both_sides_and_heals_without_eviction() {
    let mut net = Net::cluster(4);
    let epoch = net.sims[0].node.view().epoch;
    net.isolate(&[0, 1], &[2, 3]);
    net.run(10_000);
    assert!((0..4).all(|p| net.status(p) == Status::Suspended));
    net.partitions.clear();
    net.until(3_000, "four again", |net| net.serving(&[0, 1, 2, 3]));
    assert_eq!(net.sims[0].node.view().epoch, epoch);
}

/// A lost node restarts and asks to join before the others have evicted its previous incarnation.
#[test]
fn nobody_is_admitted_with_a_view_that_may_bring_a_loss_to_accept() {
    let mut node = five_that_refuse().sims[0].node.clone();
    let back = member(3, 2);
    asks_to_join(&mut node, &back, &back);
    for lost in [3, 4] {
        step(&mut node, Input::Died(member(lost, 1).id));
        let next = node
            .vote()
            .agreement()
            .desired()
            .expect("it proposes the next view");
        assert!(!next.contains(&back.id), "it would not know of the loss");
    }
}
