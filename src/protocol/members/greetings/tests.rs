//! Tests how hellos are received and retransmitted.

use crate::protocol::members::tests::*;

#[test]
fn a_number_that_no_cluster_reaches_is_not_continued() {
    let mut a = Alone::listed(2, Planted::NONE);
    let b = member(1, 1);
    let absurd = Mark {
        epoch: Epoch((1 << 48) - 1),
        cluster: ClusterId(7),
    };
    a.step(Input::LinkUp(b.clone()));
    a.hear(
        &b,
        Msg::Hello(Box::new(Hello {
            latest: Some(absurd),
            ..empty_hello(Role::Looking)
        })),
    );
    (a.serials, a.latest) = (1, Some(absurd));
    a.follow(&b);
    assert!(a.has_bootstrapped());
    assert!(a.node.view().epoch < absurd.epoch);
}

#[test]
fn a_hello_is_retransmitted() {
    let mut a = Alone::listed(3, Planted::NONE);
    let b = member(1, 1);
    a.meet(&b);
    let is_hello = |e: &Effect| {
        matches!(
            e,
            Effect::Send {
                msg: Msg::Hello(_),
                ..
            }
        )
    };
    let mut count = 0;
    for _ in 0..11 {
        a.now = a.now + Millis(200);
        count += a.step(Input::Tick).iter().filter(|e| is_hello(e)).count();
    }
    assert!((2..4).contains(&count), "{count}");
}
