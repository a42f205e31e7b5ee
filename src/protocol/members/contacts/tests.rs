//! Tests which names a node learns and forgets.

use crate::protocol::members::tests::*;

#[test]
fn a_node_learns_the_names_that_others_know() {
    breaks(Defect::NamesNotGossiped, |planted| {
        let mut a = Alone::listed(2, planted);
        let (b, known) = (member(1, 1), vec![member(2, 5)]);
        a.step(Input::LinkUp(b.clone()));
        a.hear(
            &b,
            Msg::Hello(Box::new(Hello {
                known,
                ..empty_hello(Role::Looking)
            })),
        );
        a.serials = 1;
        a.follow(&b);
        !a.has_bootstrapped() && a.node.waiting_for() == [name(2)]
    });
}

#[test]
fn the_listed_name_of_a_service_stands_for_all_nodes_that_answer_there() {
    let service = Member::new(NodeId::new("app@tasks", 0), "tasks:1");
    let listed = service.id.name.clone();
    let memory = MembershipRecord {
        latest: None,
        known: vec![service],
    };
    let mut node = Net::boot(member(1, 1)).node.with_memory(&memory);
    step(&mut node, Input::Tick);
    assert_eq!(node.waiting_for(), std::slice::from_ref(&listed));
    for peer in [member(1, 1), member(2, 1), member(3, 1)] {
        let called = listed.clone();
        step(&mut node, Input::Answered { called, peer });
    }
    assert_eq!(node.waiting_for(), [name(2), name(3)]);
}

#[test]
fn members_forget_a_name_that_nobody_has_met() {
    let mut net = Net::cluster(3);
    net.kill(2);
    net.restart(2, 2);
    // Its list has a misspelt name, or that of a machine that is gone.
    net.sims[2].list(5);
    net.until(9_000, "it is back", |net| net.serving(&[0, 1, 2]));
    net.run(2_000);
    let knows = |place: usize| {
        let contacts = &net.sims[place].node.contacts().contacts;
        contacts.contains_key(&name(4))
    };
    assert!(!knows(0) && !knows(1));
    assert!(knows(2), "its operator has named it");
}

#[test]
fn a_name_that_its_list_has_no_more_is_no_longer_waited_for() {
    let mut net = listed(3);
    // By mistake, the third node's list has one name too many.
    net.sims[2].list(4);
    net.run(3_000);
    for place in 0..3 {
        assert_eq!(net.sims[place].node.waiting_for(), [name(3)]);
    }
    net.restart(2, 2);
    net.sims[2].list(3);
    net.until(8_000, "they begin without it", |net| {
        net.serving(&[0, 1, 2])
    });
}
