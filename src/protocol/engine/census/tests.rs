//! Tests how the members list their keys.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg, Page, Selection};
use crate::protocol::types::{Key, Kind};

const TOKEN: u64 = 7;
const END: u64 = u64::MAX;

fn list(selection: &Selection) -> Input {
    Input::List {
        token: TOKEN,
        kind: Kind(1),
        from: 0,
        selection: Box::new(selection.clone()),
    }
}

fn question(to: u64, selection: &Selection) -> Msg {
    Msg::ListKeys {
        token: TOKEN,
        kind: Kind(1),
        from: 0,
        to: Some(to),
        selection: Some(Box::new(selection.clone())),
    }
}

fn page(to: u64, names: &[&str], count: Option<u64>) -> Page {
    let keys = names.iter().map(|name| Key::new(Kind(1), *name)).collect();
    Page { to, keys, count }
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
    let (mut part, all) = (Fixture::of("a@h"), Selection::default());
    part.put("b@h", 1, 1, "1");
    let nothing = answer(END, &[], Some(0));
    part.step(list(&all));
    assert_eq!(part.hear("b@h", nothing.clone()), []);
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    part.done_by(&["b@h", "c@h"]);
    assert_eq!(part.hear("c@h", nothing.clone()), []);
    assert_eq!(part.step(Input::Tick), to_b(question(END, &all)));
    assert_eq!(
        part.hear("b@h", nothing),
        listed(END, &[part.key.name()], 1)
    );
}

#[test]
fn no_name_travels_for_a_count() {
    let mut part = Fixture::of("a@h");
    part.put("b@h", 1, 1, "1");
    assert_eq!(
        part.hear("b@h", question(END, &counting())),
        to_b(answer(END, &[], Some(1)))
    );
}

#[test]
fn only_counts_of_one_range_are_added() {
    let mut part = Fixture::of("a@h");
    part.step(list(&counting()));
    let of_all = answer(END, &[], Some(100));
    part.hear("b@h", of_all.clone());
    assert_eq!(
        part.hear("c@h", answer(500, &[], Some(3))),
        to_b(question(500, &counting()))
    );
    assert_eq!(part.hear("b@h", of_all), []);
    assert_eq!(
        part.hear("b@h", answer(500, &[], Some(4))),
        listed(500, &[], 7)
    );
}

#[test]
fn the_node_that_lists_selects_for_a_member_of_the_release_before() {
    let mut part = Fixture::of("a@h");
    part.step(list(&Selection {
        prefix: "a".to_owned(),
        after: "a1".to_owned(),
        most: Some(1),
    }));
    part.hear("b@h", answer(END, &["a4", "b1", "a1", "a2"], None));
    assert_eq!(
        part.hear("c@h", answer(END, &["a3"], Some(5))),
        listed(END, &["a2"], 7)
    );
}
