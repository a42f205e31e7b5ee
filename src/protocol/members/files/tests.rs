//! Tests what a node writes into its membership record, and what it concludes from the other
//! records on its machine.

use crate::protocol::members::tests::*;

#[test]
fn a_restarted_node_finds_whom_it_knows_from_its_file() {
    let mut net = Net::cluster(3);
    for gone in [0, 1] {
        net.kill(gone);
    }
    for gone in [0, 1] {
        let memory = net.sims[gone].memory.clone();
        net.restart(gone, 2);
        net.sims[gone].node = net.sims[gone].node.clone().with_memory(&memory);
    }
    // The third node is unreachable for a while. The other two must not bootstrap a cluster without
    // it.
    net.isolate(&[2], &[0, 1]);
    net.run(5_000);
    assert_eq!(
        (net.status(0), net.status(1)),
        (Status::Joining, Status::Joining)
    );
    net.partitions.clear();
    net.until(8_000, "all are back", |net| net.serving(&[0, 1, 2]));
}

#[test]
fn a_node_writes_down_whom_it_follows_before_it_says_so() {
    breaks(Defect::FileLater, |planted| {
        let mut a = Alone::listed(1, planted);
        let b = member(1, 1);
        a.step(Input::LinkUp(b.clone()));
        let view = View::alone(ClusterId(7), b.clone());
        let hello = Hello {
            view: Some(view),
            ..empty_hello(Role::Member)
        };
        let out = a.hear(&b, Msg::Hello(Box::new(hello)));
        let sent = out.iter().position(|e| {
            matches!(
                e,
                Effect::Send {
                    msg: Msg::Join { .. },
                    ..
                }
            )
        });
        let written = out.iter().position(|e| match e {
            Effect::Remember(memory) => memory.known.contains(&b),
            _ => false,
        });
        assert!(sent.is_some(), "{out:?}");
        written.is_some_and(|written| Some(written) < sent)
    });
}

#[test]
fn a_node_asks_those_of_its_machine_that_were_in_its_cluster() {
    breaks(Defect::NeighboursUnasked, |planted| {
        let mut a = Alone::listed(1, planted);
        a.node.recall(Mark {
            epoch: Epoch(17),
            cluster: ClusterId(7),
        });
        a.step(Input::Neighbours(vec![
            neighbour(1, true),
            neighbour(2, false),
        ]));
        a.node.waiting_for() == [name(1)]
    });
}
