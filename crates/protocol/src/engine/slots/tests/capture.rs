//! Tests a home's answers to a backup, and the bounds of change tracking.

use super::{loaded, loads, with_stubs};
use crate::defect::{Defect, breaks};
use crate::engine::tests::{Fixture, id, is_refusal, ranked, sent_to, view};
use crate::engine::{
    Capture, CapturePage, Effect, FETCH_HASHES_MAX, Headroom, Input, Msg, Page, Selection,
};
use crate::outage::{Absent, Outage};
use crate::placement::mix;
use crate::stub::tests::large;
use crate::types::{ActorKind, Epoch};

const MINUTE_TICKS: usize = 600;

fn ask(shard: &mut Fixture, capture: Capture) -> Vec<Effect> {
    let request = Msg::ListKeys {
        token: 1,
        kind: ActorKind(0),
        from: 0,
        to: None,
        selection: Some(Box::new(Selection::of_capture(capture))),
    };
    shard.hear("b@h", request)
}

fn page_in(effects: &[Effect]) -> Page {
    match &sent_to("b@h", effects)[..] {
        [Msg::Keys { page, .. }] => page.clone(),
        _ => panic!("{effects:?}"),
    }
}

/// The answer to a scan that must load nothing.
fn answer(shard: &mut Fixture, capture: Capture) -> CapturePage {
    let effects = ask(shard, capture);
    assert_eq!(effects.len(), 1, "{effects:?}");
    *page_in(&effects).capture.expect("a capture")
}

fn since(shard: &mut Fixture, earlier: &CapturePage) -> CapturePage {
    answer(shard, Capture::Changes(Some(earlier.cursors.clone())))
}

fn tick(shard: &mut Fixture, ticks: usize) {
    for _ in 0..ticks {
        shard.step(Input::Tick);
    }
}

#[test]
fn a_fetch_loads_only_its_page_and_changes_nothing() {
    let headroom = Headroom {
        for_page: Some(crate::SHARDS * large(b'a').len() * 5 / 2),
        ..Headroom::default()
    };
    let mut shard = with_stubs(6, headroom);
    let start = answer(&mut shard, Capture::Changes(None));
    let versions = answer(&mut shard, Capture::Versions).versions;
    assert_eq!(versions.len(), 6);
    let hashes = Vec::from_iter(versions.iter().step_by(2).map(|listed| listed.key.hash()));
    let reads = loads(ask(&mut shard, Capture::Hashes(hashes.clone())));
    assert_eq!(reads.len(), 2);
    let mut effects = Vec::new();
    for read in reads {
        effects = shard.step(loaded(read, Some(large(b'a'))));
    }
    let page = page_in(&effects);
    let fetched = page.backups.iter().flatten().map(|actor| actor.key.hash());
    assert_eq!(Vec::from_iter(fetched.chain([page.to])), hashes);

    let read = loads(ask(&mut shard, Capture::Hashes(vec![page.to]))).remove(0);
    shard.step(loaded(read, None));
    assert_eq!(shard.engine.offload_counts().damaged, 1);
    assert_eq!(answer(&mut shard, Capture::Versions).versions, versions);
    let changes = since(&mut shard, &start);
    assert!(changes.changed.is_empty() && !changes.has_lapsed);
}

#[test]
fn a_tombstone_is_flagged_and_its_removal_is_a_change() {
    breaks(Defect::RemovalUntracked, |planted| {
        let mut shard = Fixture::of("a@h");
        shard.engine.plant(planted);
        shard.hear("b@h", shard.hold(1, 2, "\0"));
        let start = answer(&mut shard, Capture::Changes(None));
        assert!(answer(&mut shard, Capture::Versions).versions[0].is_tombstone);
        let erase = Msg::Erase {
            key: shard.key.clone(),
            gen_: Epoch(1),
            ver: 2,
        };
        shard.hear("b@h", erase);
        since(&mut shard, &start).changed == [shard.key.hash()]
    });
}

#[test]
fn an_unavailable_key_is_not_absent_whatever_its_home_has() {
    const FIVE: [&str; 5] = ["a@h", "b@h", "c@h", "d@h", "e@h"];
    let absent = |name| Absent {
        incarnation: id(name),
        store: None,
        changes: 1,
        until: Epoch(1),
        is_forgotten: false,
        back: None,
        has_all: false,
    };
    let outage = Outage {
        since: Epoch(2),
        base: Epoch(1),
        rankings: vec![view(1, &FIVE).ranking()],
        absent: ["d@h", "e@h"].map(absent).into(),
    };
    let mut next = view(2, &FIVE[..3]);
    next.continue_outage(outage.since, Some(outage));
    let without_witness = ["d@h", "e@h", "a@h", "b@h", "c@h"];
    for (ranking, record, unavailable, listed) in [
        (without_witness, None, 1, 0),
        (without_witness, Some((1, "old")), 1, 0),
        (without_witness, Some((1, "\0")), 1, 0),
        (without_witness, Some((2, "proven")), 0, 1),
        (["d@h", "e@h", "b@h", "c@h", "a@h"], None, 0, 0),
        (FIVE, None, 0, 0),
    ] {
        let mut shard = Fixture::in_view("a@h", view(1, &FIVE), ranked(&ranking));
        shard.step(Input::Install(next.clone()));
        if let Some((gen_, state)) = record {
            shard.hear("b@h", shard.hold(gen_, 1, state));
        }
        shard.done_by(&["b@h", "c@h"]);
        let capture = Capture::Hashes(vec![shard.key.hash()]);
        let page = page_in(&ask(&mut shard, capture));
        let counts = [
            page.capture.expect("a capture").unavailable.len(),
            page.backups.expect("backups").len(),
            answer(&mut shard, Capture::Versions).versions.len(),
        ];
        assert_eq!(
            counts,
            [unavailable, listed, listed],
            "{ranking:?} {record:?}"
        );
    }
}

#[test]
fn old_changes_expire_and_the_set_ends_after_the_last_request() {
    let mut shard = Fixture::of("a@h");
    shard.put("b@h", 1, 1, "1");
    let untracked_bytes = shard.engine.stored_bytes();
    let first = answer(&mut shard, Capture::Changes(None));
    let mut latest = first.clone();
    for ver in 2..6 {
        shard.put("b@h", 1, ver, "1");
        tick(&mut shard, 4 * MINUTE_TICKS);
        latest = since(&mut shard, &latest);
        assert_eq!(latest.changed, [shard.key.hash()]);
    }
    assert!(since(&mut shard, &first).has_lapsed);
    assert!(shard.engine.stored_bytes() > untracked_bytes);
    tick(&mut shard, 5 * MINUTE_TICKS);
    assert_eq!(shard.engine.stored_bytes(), untracked_bytes);
    assert!(since(&mut shard, &latest).has_lapsed);
}

#[test]
fn only_too_many_removed_keys_of_this_home_drop_the_set() {
    // This node is the home of a third of the keys.
    for (keys, has_lapsed) in [(100, false), (40_000, false), (60_000, true)] {
        let mut shard = Fixture::of("a@h");
        let start = answer(&mut shard, Capture::Changes(None));
        for change in 0..60_000 {
            let changes = shard.engine.slots().changes();
            changes.note(mix(change % keys), Defect::RemovalUntracked);
        }
        tick(&mut shard, 1);
        assert!(shard.engine.stored_bytes() < 600_000);
        assert_eq!(since(&mut shard, &start).has_lapsed, has_lapsed, "{keys}");
    }
}

#[test]
fn a_capture_needs_valid_hashes() {
    let mut shard = Fixture::of("a@h");
    for hashes in [
        vec![2, 1],
        vec![1, 1],
        Vec::from_iter(0..=FETCH_HASHES_MAX as u64),
    ] {
        assert!(is_refusal(&ask(&mut shard, Capture::Hashes(hashes))));
    }
}
