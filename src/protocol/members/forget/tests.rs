//! Tests what an operator's `forget` does.

use crate::protocol::members::tests::*;

#[test]
fn a_living_node_is_not_forgotten() {
    let mut net = Net::cluster(2);
    for (token, forgotten, failure) in [
        (1, name(1), Failure::Alive(name(1))),
        (2, name(0), Failure::Myself),
        (3, name(4), Failure::Unknown(name(4))),
    ] {
        net.input(
            0,
            Input::Forget {
                names: vec![forgotten],
                token,
            },
        );
        assert_eq!(net.answer(token), Some(Err(failure)));
    }
}

#[test]
fn forget_lets_the_survivor_of_two_go_on() {
    let mut net = Net::cluster(2);
    net.power_off(1);
    net.run(3_000);
    net.input(
        0,
        Input::Forget {
            names: vec![name(1)],
            token: 5,
        },
    );
    assert_eq!(net.answer(5), Some(Ok(())));
    assert_eq!((net.seen_by(0), net.status(0)), (vec![0], Status::Alone));
    net.sims.push(Net::boot(member(2, 1)));
    net.connect(2, 0, 6);
    net.until(1_000, "a pair", |net| net.serving(&[0, 2]));
    assert_eq!(
        net.sims[2].node.view().cluster,
        net.sims[0].installed[0].cluster
    );
}

#[test]
fn a_survivor_goes_on_without_those_that_are_forgotten() {
    let mut net = Net::cluster(3);
    net.power_off(0);
    net.power_off(1);
    net.run(3_000);
    for (gone, token) in [(0, 5), (1, 6)] {
        let names = vec![name(gone)];
        net.input(2, Input::Forget { names, token });
    }
    assert_eq!((net.answer(6), net.seen_by(2)), (Some(Ok(())), vec![2]));
    net.sims.push(Net::boot(member(3, 1)));
    net.connect(3, 2, 7);
    net.until(2_000, "a pair", |net| net.serving(&[2, 3]));
    assert_eq!((net.answer(5), net.losses.len()), (Some(Ok(())), 1));
}

#[test]
fn a_cluster_begins_without_those_that_are_forgotten() {
    let mut net = listed(3);
    net.power_off(1);
    net.run(2_000);
    let names = vec![name(1)];
    net.input(2, Input::Forget { names, token: 5 });
    net.until(2_000, "a pair", |net| net.serving(&[0, 2]));
    assert_eq!(net.answer(5), Some(Ok(())));
    net.restart(1, 2);
    net.sims[1].list(3);
    net.until(8_000, "it comes all the same", |net| {
        net.serving(&[0, 1, 2])
    });
}

#[test]
fn a_member_is_forgotten_on_whatever_node_an_operator_says_so() {
    let mut net = Net::cluster(3);
    net.power_off(1);
    net.power_off(2);
    net.sims.push(Net::boot(member(3, 1)));
    net.link(3, 0);
    net.run(3_000);
    assert_eq!(net.status(0), Status::Suspended);
    let names = vec![name(1), name(2)];
    assert_eq!(net.sims[3].node.waiting_for(), names, "it says for whom");
    net.input(3, Input::Forget { names, token: 7 });
    net.until(5_000, "both go on", |net| net.serving(&[0, 3]));
}
