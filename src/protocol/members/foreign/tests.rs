//! Tests the rules that keep two clusters apart after their nodes have met, and simulates such
//! meetings between restarts.

use crate::protocol::members::tests::*;

const THEIRS: u64 = 8;

/// Connects the members of one cluster, which all show the same view.
fn meet_cluster(a: &mut Alone, cluster: u64, epoch: u64, places: &[usize]) {
    let members: Vec<Member> = places.iter().map(|place| member(*place, 3)).collect();
    for peer in &members {
        a.step(Input::LinkUp(peer.clone()));
        let view = View {
            members: members.clone(),
            epoch: Epoch(epoch),
            ..View::alone(ClusterId(cluster), peer.clone())
        };
        let hello = Hello {
            latest: Some(view.mark()),
            view: Some(view),
            known: members.clone(),
            ..empty_hello(Role::Member)
        };
        a.hear(peer, Msg::Hello(Box::new(hello)));
    }
}

/// Advances time, while all links stay up.
fn wait(a: &mut Alone, ms: u64) {
    for _ in 0..ms / 100 {
        a.now = a.now + Millis(100);
        a.step(Input::Tick);
    }
}

#[test]
fn a_node_that_looks_for_its_cluster_does_not_join_another_one() {
    breaks(Defect::ForeignFollowed, |planted| {
        let mut a = back(planted);
        meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
        wait(&mut a, 9_000);
        a.node.facts().role == Role::Looking && a.node.waiting_for() == [name(1)]
    });
}

#[test]
fn a_node_learns_no_names_and_no_epochs_from_another_cluster() {
    breaks(Defect::ForeignFollowed, |planted| {
        let mut a = back(planted);
        meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
        let names: Vec<NodeName> = a
            .node
            .own_hello()
            .known
            .into_iter()
            .map(|m| m.id.name)
            .collect();
        a.node.contacts().latest() == Some(mark(OURS, 5)) && names == [name(0), name(1)]
    });
}

#[test]
fn a_node_joins_another_cluster_when_nobody_of_its_own_is_left() {
    let forgotten = |a: &mut Alone| {
        let names = vec![name(1)];
        a.step(Input::Forget { names, token: 1 });
    };
    let stopped = |a: &mut Alone| {
        a.step(Input::Neighbours(vec![neighbour(1, false)]));
    };
    let moved = |a: &mut Alone| meet_cluster(a, THEIRS, 100, &[1, 2, 3]);
    let cases: [&dyn Fn(&mut Alone); 3] = [&forgotten, &stopped, &moved];
    for (number, happens) in cases.into_iter().enumerate() {
        let mut a = back(Planted::NONE);
        meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
        happens(&mut a);
        wait(&mut a, 9_000);
        assert!(
            matches!(a.node.facts().role, Role::Following(_)),
            "case {number}"
        );
    }
}

/// As if the node had left permanently, and had then been started with a list of b and c.
#[test]
fn a_node_without_a_memory_joins_the_cluster_that_its_list_names() {
    let mut a = Alone::listed(3, Planted::NONE);
    meet_cluster(&mut a, THEIRS, 99, &[3, 4]);
    wait(&mut a, 9_000);
    assert_eq!(
        a.node.facts().role,
        Role::Looking,
        "whatever others call it"
    );
    assert_eq!(a.node.waiting_for(), [name(1), name(2)]);
    meet_cluster(&mut a, OURS, 5, &[1, 2]);
    wait(&mut a, 2_000);
    assert!(matches!(&a.node.facts().role, Role::Following(b) if b.name == name(1)));
}

/// All listed nodes have restarted and follow the last member, which also waits for this node.
#[test]
fn a_node_without_a_memory_joins_the_cluster_to_which_its_list_is_on_its_way_back() {
    let mut a = Alone::listed(2, Planted::NONE);
    let (b, d) = (member(1, 1), member(3, 3));
    meet_cluster(&mut a, THEIRS, 9, &[3]);
    a.step(Input::LinkUp(b.clone()));
    let hello = Hello {
        latest: Some(mark(THEIRS, 9)),
        ..empty_hello(Role::Following(d.id.clone()))
    };
    a.hear(&b, Msg::Hello(Box::new(hello)));
    wait(&mut a, 9_000);
    assert_eq!(a.node.facts().role, Role::Following(d.id));
}

/// The list is out of date: c is in another cluster now, and sends its hello first.
#[test]
fn of_two_clusters_on_its_list_a_node_joins_the_one_that_has_more_of_it() {
    let mut a = Alone::listed(4, Planted::NONE);
    meet_cluster(&mut a, THEIRS, 99, &[2, 4]);
    wait(&mut a, 3_000);
    assert_eq!(
        a.node.facts().role,
        Role::Looking,
        "the others on the list have some time"
    );
    meet_cluster(&mut a, OURS, 5, &[1, 3]);
    wait(&mut a, 2_000);
    assert!(matches!(&a.node.facts().role, Role::Following(b) if b.name == name(1)));
}

#[test]
fn an_operator_of_the_other_cluster_can_call_a_node_that_has_no_memory() {
    let mut a = Alone::listed(2, Planted::NONE);
    let d = member(3, 1);
    meet_member(&mut a, &d, THEIRS, 9);
    wait(&mut a, 9_000);
    assert_eq!(a.node.facts().role, Role::Looking);
    let hello = Hello {
        serial: 2,
        view: Some(View::alone(ClusterId(THEIRS), d.clone())),
        wants: vec![name(0)],
        ..empty_hello(Role::Member)
    };
    a.hear(&d, Msg::Hello(Box::new(hello)));
    wait(&mut a, 6_000);
    assert_eq!(a.node.facts().role, Role::Following(d.id));
}

#[test]
fn a_node_of_another_cluster_is_not_waited_for_but_asked() {
    let mut a = back(Planted::NONE);
    // The list predates the move of c.
    let known = vec![member(2, 0)];
    let latest = Some(mark(OURS, 5));
    a.node = a
        .node
        .clone()
        .with_memory(&MembershipRecord { latest, known });
    a.meet(&member(1, 2));
    assert_eq!(a.node.waiting_for(), [name(2)]);
    meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
    a.follow(&member(1, 2));
    assert!(!a.has_bootstrapped());
    assert_eq!(
        a.node.waiting_for(),
        [name(2)],
        "it has not seen the invitation"
    );
    let c = member(2, 3);
    let seen = vec![(a.node.me().id.clone(), a.invites())];
    let view = View::alone(ClusterId(THEIRS), c.clone());
    let hello = Hello {
        serial: 2,
        latest: Some(view.mark()),
        view: Some(view),
        seen,
        ..empty_hello(Role::Member)
    };
    a.hear(&c, Msg::Hello(Box::new(hello)));
    assert!(a.has_bootstrapped());
    assert_eq!(a.node.view().cluster, ClusterId(OURS));
}

#[test]
fn nodes_of_two_lost_clusters_that_have_one_list_bootstrap_one_cluster() {
    let mut net = two_clusters(Planted::NONE);
    (0..5).for_each(|place| net.kill(place));
    for place in 0..5 {
        net.start_again(place, &[0, 1, 2, 3, 4], Planted::NONE);
    }
    net.until(20_000, "one cluster", |net| net.serving(&[0, 1, 2, 3, 4]));
}

/// Nodes a and b were one cluster, c and d another. Node a bootstraps a cluster for all four, but
/// admits only b before it crashes.
#[test]
fn nodes_of_two_lost_clusters_stay_together_if_the_bootstrap_leader_dies_early() {
    let mut net = Net::new(4);
    for (from, to) in [(1, 0), (3, 2)] {
        net.connect(from, to, from as u64);
        net.until(4_000, "a pair", |net| net.serving(&[to, from]));
    }
    (0..4).for_each(|place| net.kill(place));
    for place in 0..4 {
        net.start_again(place, &[0, 1, 2, 3], Planted::NONE);
    }
    net.sync = false;
    net.until(9_000, "b is admitted", |net| net.seen_by(1) == [0, 1]);
    net.kill(0);
    net.sync = true;
    net.run(3_000);
    net.start_again(0, &[0, 1, 2, 3], Planted::NONE);
    net.until(20_000, "one cluster", |net| net.serving(&[0, 1, 2, 3]));
}

/// Starts nodes with `list` and without their membership records, as in replaced containers. Each
/// listens for members first.
fn replace(net: &mut Net, places: &[usize], list: &[usize]) {
    for place in places {
        net.sims[*place].memory = MembershipRecord::default();
        net.start_again(*place, list, Planted::NONE);
        net.sims[*place].node.facts_mut().joined = Millis(net.now);
    }
}

#[test]
fn members_that_lost_their_files_come_back_to_those_that_their_list_does_not_name() {
    for leaves in [false, true] {
        breaks(Defect::NamesNotGossiped, |planted| {
            let mut net = Net::cluster(4);
            net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
            for (place, others) in [(0, vec![1, 2, 3]), (1, vec![2, 3])] {
                if leaves {
                    let (for_good, token) = (false, place as u64);
                    net.input(place, Input::Leave { for_good, token });
                    net.until(4_000, "the leave", |net| net.answer(token).is_some());
                } else {
                    net.kill(place);
                }
                net.until(4_000, "the others go on", |net| net.serving(&others));
            }
            replace(&mut net, &[0, 1], &[0, 1]);
            net.run(20_000);
            net.serving(&[0, 1, 2, 3])
        });
    }
}

/// Node a moves: it leaves permanently, and is started with a list that names no member.
#[test]
fn whoever_left_for_good_is_not_wanted_back_even_if_a_member_did_not_hear_it() {
    for unheard in [None, Some(1), Some(2), Some(3)] {
        let mut net = Net::cluster(4);
        let (for_good, token) = (true, 9);
        net.input(0, Input::Leave { for_good, token });
        net.until(1_000, "it is marked", |net| {
            (1..4).all(|place| !net.sims[place].node.view().leaving.is_empty())
        });
        unheard
            .iter()
            .for_each(|place| net.isolate(&[0], &[*place]));
        net.until(4_000, "the leave", |net| net.answer(9).is_some());
        net.until(4_000, "the others go on", |net| net.serving(&[1, 2, 3]));
        net.partitions.clear();
        replace(&mut net, &[0], &[4]);
        net.run(20_000);
        assert_eq!(net.status(0), Status::Joining, "{unheard:?}");
        assert!(net.serving(&[1, 2, 3]), "{unheard:?}");
    }
}

/// Nodes of the two clusters meet, and are restarted one by one while others pause. Returns whether
/// the clusters stay separate.
fn stay_two(seed: u64, planted: Planted) -> bool {
    let mut net = two_clusters(planted);
    net.rng = seed;
    let clusters = [vec![0, 1, 2], vec![3, 4]];
    let apart = |net: &Net| {
        clusters.iter().all(|cluster| {
            let mut seen = cluster.iter().flat_map(|place| net.seen_by(*place));
            seen.all(|place| cluster.contains(&place))
        })
    };
    for round in 0..5 {
        let (one, other) = (net.draw(3), 3 + net.draw(2));
        match net.draw(3) {
            0 => net.connect(one, other, 100 + round),
            1 => net.connect(other, one, 100 + round),
            _ => net.link(one, other),
        }
        net.run(500);
        let cluster = &clusters[net.draw(2)];
        let restarted = cluster[net.draw(cluster.len())];
        net.kill(restarted);
        let waits = net.draw(3_000) as u64;
        net.run(waits);
        let others: Vec<usize> = cluster
            .iter()
            .copied()
            .filter(|p| *p != restarted)
            .collect();
        others
            .iter()
            .for_each(|place| net.sims[*place].stopped = true);
        // A node of the other cluster may reach the restarted node first.
        net.start_again(restarted, &[], planted);
        if net.draw(2) == 0 {
            net.link(if restarted < 3 { other } else { one }, restarted);
        }
        let pause = net.draw(1_800) as u64;
        net.run(pause);
        others
            .iter()
            .for_each(|place| net.sims[*place].stopped = false);
        for _ in 0..20 {
            net.run(500);
            if !apart(&net) {
                return false;
            }
            if clusters.iter().all(|cluster| net.serving(cluster)) {
                break;
            }
        }
        assert!(
            clusters.iter().all(|cluster| net.serving(cluster)),
            "seed {seed}, round {round}"
        );
    }
    true
}

#[test]
fn two_clusters_whose_nodes_have_met_stay_two_through_all_restarts() {
    breaks(Defect::ForeignFollowed, |planted| {
        (1..13).all(|seed| stay_two(seed, planted))
    });
}
