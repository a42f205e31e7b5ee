//! Tests the key scan.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg, Page, Selection};
use crate::protocol::types::{ActorKind, Epoch, Key};

const TOKEN: u64 = 7;
const END: u64 = u64::MAX;

fn list(selection: &Selection) -> Input {
    Input::List {
        token: TOKEN,
        kind: ActorKind(1),
        from: 0,
        selection: Box::new(selection.clone()),
    }
}

fn question(to: u64, selection: &Selection) -> Msg {
    Msg::ListKeys {
        token: TOKEN,
        kind: ActorKind(1),
        from: 0,
        to: Some(to),
        selection: Some(Box::new(selection.clone())),
    }
}

fn page(to: u64, names: &[&str], count: Option<u64>) -> Page {
    let keys = names
        .iter()
        .map(|name| Key::new(ActorKind(1), *name))
        .collect();
    Page {
        is_incomplete: false,
        to,
        keys,
        count,
        backups: None,
    }
}

fn answer(to: u64, names: &[&str], count: Option<u64>) -> Msg {
    Msg::Keys {
        token: TOKEN,
        page: page(to, names, count),
    }
}

fn listed(to: u64, names: &[&str], count: u64) -> [Effect; 1] {
    [Effect::Listed {
        token: TOKEN,
        page: page(to, names, Some(count)),
    }]
}

fn to_b(msg: Msg) -> [Effect; 1] {
    [Effect::Send { to: id("b@h"), msg }]
}

fn counting() -> Selection {
    Selection {
        most: Some(0),
        ..Selection::default()
    }
}

#[test]
fn keys_are_listed_when_all_members_have_answered_in_one_view() {
    let (mut shard, all) = (Fixture::of("a@h"), Selection::default());
    shard.put("b@h", 1, 1, "1");
    let nothing = answer(END, &[], Some(0));
    shard.step(list(&all));
    assert_eq!(shard.hear("b@h", nothing.clone()), []);
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    shard.done_by(&["b@h", "c@h"]);
    assert_eq!(shard.hear("c@h", nothing.clone()), []);
    assert_eq!(shard.step(Input::Tick), to_b(question(END, &all)));
    assert_eq!(
        shard.hear("b@h", nothing),
        listed(END, &[shard.key.name()], 1)
    );
}

#[test]
fn no_name_travels_for_a_count() {
    let mut shard = Fixture::of("a@h");
    shard.put("b@h", 1, 1, "1");
    assert_eq!(
        shard.hear("b@h", question(END, &counting())),
        to_b(answer(END, &[], Some(1)))
    );
}

#[test]
fn only_counts_of_one_range_are_added() {
    let mut shard = Fixture::of("a@h");
    shard.step(list(&counting()));
    let of_all = answer(END, &[], Some(100));
    shard.hear("b@h", of_all.clone());
    assert_eq!(
        shard.hear("c@h", answer(500, &[], Some(3))),
        to_b(question(500, &counting()))
    );
    assert_eq!(shard.hear("b@h", of_all), []);
    assert_eq!(
        shard.hear("b@h", answer(500, &[], Some(4))),
        listed(500, &[], 7)
    );
}

#[test]
fn the_node_that_lists_selects_for_a_member_of_the_release_before() {
    let mut shard = Fixture::of("a@h");
    shard.step(list(&Selection {
        prefix: "a".to_owned(),
        after: "a1".to_owned(),
        most: Some(1),
        backups: false,
    }));
    shard.hear("b@h", answer(END, &["a4", "b1", "a1", "a2"], None));
    assert_eq!(
        shard.hear("c@h", answer(END, &["a3"], Some(5))),
        listed(END, &["a2"], 7)
    );
}

#[test]
fn backups_are_listed_only_if_each_member_sends_them() {
    let none = Msg::Keys {
        token: TOKEN,
        page: Page::of_backups(END, Vec::new()),
    };
    for (of_c, count) in [
        (none.clone(), Some(1)),
        (answer(END, &[], Some(0)), None),
        (answer(END, &[], None), None),
    ] {
        let mut shard = Fixture::of("a@h");
        shard.put("b@h", 1, 1, "1");
        shard.step(list(&Selection::backups()));
        shard.hear("b@h", none.clone());
        let [Effect::Listed { page, .. }] = &shard.hear("c@h", of_c)[..] else {
            panic!("all have answered");
        };
        assert_eq!(page.backups.as_ref().map(Vec::len), count);
    }
}

#[test]
fn large_backups_shorten_their_range_but_never_to_nothing() {
    let mut keys = ["a", "b", "c"].map(|name| Key::new(ActorKind(1), name));
    keys.sort_by_key(Key::hash);
    for (len, count, to) in [
        (100, 3, END),
        (400_000, 2, keys[2].hash()),
        (4 << 20, 1, keys[1].hash()),
    ] {
        let data = vec![1; len];
        let all = keys
            .iter()
            .rev()
            .map(|key| (key.clone(), Epoch(1), 1, &data[..]));
        let page = Page::of_backups(END, all.collect());
        let listed: Vec<Key> = page
            .backups
            .into_iter()
            .flatten()
            .map(|it| it.key)
            .collect();
        assert_eq!((&listed[..], page.to), (&keys[..count], to));
    }
}

#[test]
#[cfg(debug_assertions)]
fn a_home_lists_nothing_before_its_barrier() {
    use crate::protocol::defect::{Defect, Planted};
    for (planted, answers) in [(Planted::NONE, 0), (Defect::ListBeforeBarrier.into(), 1)] {
        let mut shard = Fixture::of("a@h");
        shard.engine.plant(planted);
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert_eq!(
            shard
                .hear("b@h", question(END, &Selection::backups()))
                .len(),
            answers
        );
    }
}

#[test]
fn a_member_whose_backups_are_long_under_way_is_asked_again_ever_more_rarely() {
    let mut shard = Fixture::of("a@h");
    shard.step(list(&Selection::backups()));
    let is_question = |effect: &Effect| {
        matches!(
            effect,
            Effect::Send {
                msg: Msg::ListKeys { .. },
                ..
            }
        )
    };
    let asks = |_: &u64| shard.step(Input::Tick).iter().any(is_question);
    assert_eq!(
        (1..90).filter(asks).collect::<Vec<_>>(),
        [5, 10, 20, 40, 80]
    );
}
