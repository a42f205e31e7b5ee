//! Tests when a node answers clients.

use crate::protocol::members::tests::*;

#[test]
fn a_node_alone_serves_nobody() {
    let mut net = Net::new(1);
    net.run(5_000);
    assert_eq!(net.status(0), Status::Alone);
    assert_eq!(net.sims[0].installed, []);
    assert_eq!(net.sims[0].node.leased_until(), Millis(0));
}

#[test]
fn a_minority_suspends_and_continues_after_a_short_partition() {
    let mut net = Net::cluster(3);
    let epoch = net.sims[0].node.view().epoch;
    net.isolate(&[2], &[0, 1]);
    net.run(1_300);
    assert_eq!(net.status(2), Status::Suspended);
    assert_eq!(net.status(0), Status::Serving);
    net.partitions.clear();
    net.until(500, "three again", |net| net.serving(&[0, 1, 2]));
    assert_eq!(net.sims[0].node.view().epoch, epoch, "nobody was evicted");
}
