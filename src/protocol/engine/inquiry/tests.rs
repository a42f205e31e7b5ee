//! Tests key recovery: a home without authority asks all members about a key.

use crate::protocol::blob::Blob;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg, Report};
use crate::protocol::types::{ClusterId, Epoch};
use crate::protocol::view::View;

/// The shard of a, which has just joined b, c and d, and is the home of the key. The barrier is not
/// complete.
fn new_home() -> Fixture {
    let key = ranked(&["a@h", "b@h", "c@h", "d@h"]);
    let alone = View::alone(ClusterId(9), member("a@h"));
    let mut shard = Fixture::in_view("a@h", alone, key);
    shard.step(Input::Install(view(5, &["a@h", "b@h", "c@h", "d@h"])));
    shard
}

fn copy(gen_: u64, ver: u64, state: &'static str) -> Report {
    Report::Copy {
        gen_: Epoch(gen_),
        ver,
        data: data(state),
    }
}

fn report_requests(effects: &[Effect]) -> usize {
    let sent = ["b@h", "c@h", "d@h"].map(|to| sent_to(to, effects));
    let asked = |msg: &&&Msg| matches!(msg, Msg::RecoverKey { .. });
    sent.iter().flatten().filter(asked).count()
}

#[test]
fn a_home_without_authority_grants_the_newest_of_what_all_members_report() {
    let mut shard = new_home();
    assert_eq!(report_requests(&shard.claimed("d@h")), 3);
    shard.reported("b@h", copy(3, 7, "7"));
    shard.reported("b@h", copy(3, 7, "7"));
    assert_eq!(grants(&shard.reported("d@h", Report::Nothing)), 0);
    // The claimant repeats its claim. The home then asks only the member that has not reported.
    assert_eq!(report_requests(&shard.claimed("d@h")), 1);
    let effects = shard.reported("c@h", copy(3, 6, "6"));
    let granted = Msg::Grant {
        key: shard.key.clone(),
        gen_: Epoch(5),
        ver: 7,
        data: data("7"),
        passivations: 0,
    };
    assert!(sent_to("d@h", &effects).contains(&&granted), "{effects:?}");
    // Now the home knows the owner, and need not ask again.
    let effects = shard.claimed("b@h");
    let named = Msg::OwnerIs {
        key: shard.key.clone(),
        owner: id("d@h"),
    };
    assert_eq!(sent_to("b@h", &effects), [&named]);
}

#[test]
fn a_member_that_was_not_connected_is_asked_when_it_is() {
    let mut shard = new_home();
    shard.claimed("d@h");
    shard.reported("b@h", Report::Nothing);
    assert_eq!(report_requests(&shard.step(Input::Linked)), 2);
}

#[test]
fn an_owner_that_reports_need_not_wait_for_the_others() {
    let mut shard = new_home();
    shard.claimed("d@h");
    shard.ask(1, request(1));
    let effects = shard.reported("c@h", Report::Owner);
    let named = Msg::OwnerIs {
        key: shard.key.clone(),
        owner: id("c@h"),
    };
    assert_eq!(sent_to("d@h", &effects), [&named]);
    assert!(matches!(
        sent_to("c@h", &effects)[..],
        [Msg::Forward { .. }]
    ));
}

#[test]
fn a_home_without_authority_owns_what_no_member_has() {
    let mut shard = new_home();
    assert_eq!(report_requests(&shard.ask(1, request(1))), 3);
    for member in ["b@h", "c@h"] {
        assert_eq!(runs(&shard.reported(member, Report::Nothing)), 0);
    }
    assert_eq!(runs(&shard.reported("d@h", Report::Nothing)), 1);
    // A report that arrives after the end of the key recovery changes nothing.
    assert_eq!(shard.reported("d@h", Report::Nothing), []);
}

#[test]
fn a_member_reports_what_it_has_unless_a_live_owner_does() {
    let all = ["a@h", "b@h", "c@h", "d@h"];
    let report = |shard: &mut Fixture| {
        let key = shard.key.clone();
        let effects = shard.hear("a@h", Msg::RecoverKey { key });
        match &sent_to("a@h", &effects)[..] {
            [Msg::Report { report, .. }] => report.clone(),
            other => panic!("{other:?}"),
        }
    };
    let mut keeper = Fixture::in_view("b@h", view(1, &all), ranked(&all));
    assert_eq!(report(&mut keeper), Report::Nothing);
    keeper.put("a@h", 1, 4, "4");
    assert_eq!(report(&mut keeper), Report::Nothing);
    keeper.step(Input::Install(view(2, &["b@h", "c@h", "d@h"])));
    keeper.step(Input::Install(view(3, &all)));
    assert_eq!(report(&mut keeper), copy(1, 4, "4"));

    let mut owner = Fixture::in_view("c@h", view(1, &all), ranked(&all));
    owner.ask(1, request(1));
    let grant = Msg::Grant {
        key: owner.key.clone(),
        gen_: Epoch(1),
        ver: 0,
        data: Blob::EMPTY,
        passivations: 0,
    };
    owner.hear("a@h", grant);
    assert_eq!(report(&mut owner), Report::Owner);
}

/// The home of a key, whose record names d as the owner. But d has passivated the actor since. All
/// nodes that had its copies were lost before this node knew that the barrier was complete.
fn home_with_a_record_from_before_the_passivation() -> Fixture {
    let all = ["a@h", "b@h", "c@h", "d@h"];
    let mut shard = Fixture::in_view("c@h", view(1, &["c@h", "d@h"]), ranked(&all));
    shard.put("d@h", 1, 3, "3");
    shard.step(Input::Install(view(2, &all)));
    shard.step(Input::Install(view(3, &["c@h", "d@h"])));
    shard
}

#[test]
fn a_home_grants_a_left_over_copy_to_the_owner_that_has_nothing() {
    let mut shard = home_with_a_record_from_before_the_passivation();
    assert_eq!(report_requests(&shard.claimed("d@h")), 1);
    assert_eq!(grants(&shard.reported("d@h", Report::Nothing)), 1);
    assert_eq!(shard.engine.audit(), Ok(()));
}

#[test]
fn a_home_with_authority_asks_the_owner_that_claims_what_it_should_have() {
    let mut shard = home_with_a_record_from_before_the_passivation();
    shard.done_by(&["d@h"]);
    assert!(shard.engine.is_complete());
    assert_eq!(report_requests(&shard.claimed("d@h")), 1);
    shard.reported("d@h", Report::Nothing);
    assert_eq!(grants(&shard.claimed("d@h")), 1);
    // A late duplicate of this report does not undo the grant of this epoch.
    shard.put("d@h", 3, 4, "4");
    shard.reported("d@h", Report::Nothing);
    assert_eq!(shard.claimed("d@h"), []);
    assert_eq!(shard.engine.audit(), Ok(()));
}

#[test]
fn what_was_reported_under_an_earlier_view_does_not_count() {
    let mut shard = new_home();
    shard.claimed("d@h");
    shard.reported("b@h", Report::Nothing);
    shard.step(Input::Install(view(6, &["a@h", "b@h", "c@h", "d@h"])));
    assert_eq!(report_requests(&shard.claimed("d@h")), 3);
}
