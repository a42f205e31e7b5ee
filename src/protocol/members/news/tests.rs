//! Tests how a node learns that it was voted out.

use crate::protocol::members::tests::*;

#[test]
fn a_node_evicted_while_alive_comes_back_as_a_new_incarnation() {
    let mut net = Net::cluster(3);
    net.isolate(&[2], &[0, 1]);
    net.until(4_000, "an eviction", |net| net.serving(&[0, 1]));
    assert_eq!(net.status(2), Status::Suspended);
    assert_eq!(
        net.seen_by(2),
        [0, 1, 2],
        "it keeps its state until it learns of its eviction"
    );
    net.partitions.clear();
    net.until(3_000, "three again", |net| net.serving(&[0, 1, 2]));
    assert_eq!(net.sims[2].node.me().id.incarnation, 2);
}

#[test]
fn a_stopped_process_that_resumes_comes_back_as_a_new_incarnation() {
    let mut net = Net::cluster(3);
    net.sims[0].stopped = true;
    net.until(4_000, "an eviction", |net| net.serving(&[1, 2]));
    net.sims[0].stopped = false;
    net.until(3_000, "three again", |net| net.serving(&[0, 1, 2]));
    assert_eq!(net.sims[0].node.me().id.incarnation, 2);
}

#[test]
fn a_node_gives_its_data_up_only_when_a_living_member_says_so() {
    breaks(Defect::NotAskedBack, |planted| {
        let net = Net::cluster(3);
        let mut node = net.sims[2].node.clone();
        node.plant(planted);
        let (from, epoch) = (member(1, 1).id, node.view().epoch);
        let view = node.view().next(&[member(2, 1).id], None, &[]);
        let mut hear = |asked| {
            let (from, view, mut out) = (from.clone(), view.clone(), Vec::new());
            let msg = Msg::ViewIs { view, asked };
            node.handle(Millis(net.now), Input::Message { from, msg }, &mut out);
            out
        };
        let asks = hear(Epoch(0)) == [send(&from, Msg::ViewWanted { epoch })];
        assert!(!asks || hear(epoch).contains(&Effect::Rejoin(member(2, 2))));
        asks
    });
}
