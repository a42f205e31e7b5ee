//! Tests what happens to a call whose node died while it had the call.

use std::collections::BTreeSet;

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{
    BarrierProgress, CallAnswer, Effect, Engine, Input, Msg, Report, Request, Room,
};
use crate::protocol::types::{Epoch, NodeName, RequestId};

const ALL: [&str; 5] = ["a@h", "b@h", "c@h", "d@h", "e@h"];

/// The shard of e in a view of a, b, c, d and e, which rank in this order. It has forwarded these
/// requests to b, with the tokens 1, 2, and so on. The clients' tokens are the numbers of the
/// requests.
fn with_requests_at_b(numbers: &[u64]) -> Fixture {
    let mut shard = Fixture::in_view("e@h", view(1, &ALL), ranked(&ALL));
    let pending_max = PENDING_MAX.max(numbers.len());
    shard.engine = Engine::new(id("e@h"), view(1, &ALL), 1, pending_max, 0);
    for n in numbers {
        let request = Request {
            payload: data("call"),
            ..request(u128::from(*n))
        };
        shard.ask_with(Some("b@h"), *n, request);
    }
    shard
}

fn install(shard: &mut Fixture, epoch: u64, members: &[&str]) -> Vec<Effect> {
    shard.step(Input::Install(view(epoch, members)))
}

/// Completes the barrier of the view in all shards of the node.
fn sync(shard: &mut Fixture, members: &[&str]) -> Vec<Effect> {
    let mut effects = shard.done_by(members);
    let epoch = shard.engine.epoch();
    effects.extend(shard.step(Input::Synced(epoch)));
    effects
}

/// The tokens and the requests that were forwarded, with their receivers.
fn forwards(effects: &[Effect]) -> Vec<(&str, u64, &Request)> {
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send {
            to,
            msg: Msg::Forward { token, request, .. },
        } => Some((to.name.as_str(), *token, request)),
        _ => None,
    });
    sent.collect()
}

fn answer(shard: &mut Fixture, from: &str, token: u64, answer: CallAnswer) -> Vec<Effect> {
    shard.hear(from, Msg::Reply { token, answer })
}

#[test]
fn a_request_that_was_with_a_dead_node_waits_until_all_copies_are_in_place() {
    let mut shard = with_requests_at_b(&[7]);
    let survivors = ["a@h", "c@h", "d@h", "e@h"];
    let effects = install(&mut shard, 2, &survivors);
    assert_eq!(forwards(&effects), []);
    assert_eq!(answers(&effects), []);
    // A later request is routed at once.
    let effects = shard.ask(8, request(8));
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
    // This shard has its copies in place, but other shards may not.
    let effects = shard.done_by(&["a@h", "c@h", "d@h"]);
    assert!(has_progress(&effects, BarrierProgress::Complete));
    assert_eq!(forwards(&effects), []);
    let effects = shard.step(Input::Synced(Epoch(1)));
    assert_eq!(effects, [], "that was the view before");
    let effects = shard.step(Input::Synced(Epoch(2)));
    let [("a@h", token, request)] = forwards(&effects)[..] else {
        panic!("it goes to one more node: {effects:?}");
    };
    assert!(request.again && request.id == Some(RequestId(7)));
    let effects = answer(&mut shard, "a@h", token, CallAnswer::Reply(data("seven")));
    assert_eq!(answers(&effects), [reply(7, "seven")]);
}

#[test]
fn a_request_on_probation_avoids_the_node_of_its_client_if_another_one_can_run_it() {
    let names = ["a@h", "b@h", "c@h"];
    // The key would be owned by its home, which is the client's node.
    let mut shard = Fixture::of("a@h");
    shard.ask_with(Some("b@h"), 7, request(7));
    install(&mut shard, 2, &["a@h", "c@h"]);
    let effects = sync(&mut shard, &["c@h"]);
    assert!(matches!(forwards(&effects)[..], [("c@h", ..)]));
    // If that node names this one as the owner, the request runs here.
    let token = forwards(&effects)[0].1;
    shard.ask(8, request(8));
    let effects = answer(&mut shard, "c@h", token, CallAnswer::Elsewhere(id("a@h")));
    assert_eq!(runs(&effects), 1);

    // Nobody else hosts the type.
    let mut hosted = hosted_by(&["a@h", "b@h"]);
    let mut shard = Fixture::in_view("a@h", hosted.clone(), ranked(&names));
    shard.ask_with(Some("b@h"), 7, request(7));
    hosted.epoch = Epoch(2);
    hosted.members.retain(|member| member.id != id("b@h"));
    shard.step(Input::Install(hosted));
    assert_eq!(runs(&sync(&mut shard, &["c@h"])), 1);
}

#[test]
fn a_request_on_probation_runs_locally_if_the_other_node_is_short_of_memory() {
    let mut shard = Fixture::of("a@h");
    let short = vec![id("c@h")];
    shard.step(Input::Room(Box::new(Room {
        short,
        ..Room::default()
    })));
    shard.ask_with(Some("b@h"), 7, request(7));
    install(&mut shard, 2, &["a@h", "c@h"]);
    let token = forwards(&sync(&mut shard, &["c@h"]))[0].1;
    let owner = id("a@h");
    let named = Msg::OwnerIs {
        key: shard.key.clone(),
        owner: owner.clone(),
    };
    assert_eq!(sent_to("c@h", &shard.claimed("c@h")), [&named]);
    assert_eq!(
        runs(&answer(
            &mut shard,
            "c@h",
            token,
            CallAnswer::Elsewhere(owner)
        )),
        1
    );
}

#[test]
fn after_the_second_death_the_server_answers_and_its_handler_never_gets_the_request() {
    let mut shard = with_requests_at_b(&[7]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    let effects = sync(&mut shard, &["a@h", "c@h", "d@h"]);
    assert!(matches!(forwards(&effects)[..], [("a@h", ..)]));
    // The request is quarantined now, and need not wait.
    let effects = install(&mut shard, 3, &["c@h", "d@h", "e@h"]);
    assert!(matches!(
        sent_to("c@h", &effects)[..],
        [Msg::Claim { .. }, ..]
    ));
    let key = shard.key.clone();
    let owner = id("d@h");
    let effects = shard.hear("c@h", Msg::OwnerIs { key, owner });
    let [("d@h", _, request)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(request.quarantined(), Some(("b@h, a@h", &b"call"[..])));
    assert!(request.again && request.id == Some(RequestId(7)));
    // If one more node dies meanwhile, the request is not blamed.
    let effects = install(&mut shard, 4, &["c@h", "e@h"]);
    assert!(matches!(
        sent_to("c@h", &effects)[..],
        [Msg::Claim { .. }, ..]
    ));
}

#[test]
fn requests_on_probation_are_sent_one_at_a_time() {
    let mut shard = with_requests_at_b(&[7, 8, 9]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    let effects = sync(&mut shard, &["a@h", "c@h", "d@h"]);
    let [("a@h", first, _)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    let effects = answer(&mut shard, "a@h", first, CallAnswer::Reply(data("7")));
    let [("a@h", second, request)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(request.id, Some(RequestId(8)));
    // A slow handler does not block the last request for ever.
    let ticks: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
    let third = |(_, token, request): &(&str, u64, &Request)| {
        *token != second && request.id == Some(RequestId(9))
    };
    assert!(forwards(&ticks).iter().any(third), "{ticks:?}");
}

/// Their clients time out after ten seconds, and the other shards wait for this shard's turn to
/// end.
#[test]
fn a_thousand_slow_requests_on_probation_are_all_sent_after_a_second() {
    let numbers = Vec::from_iter(1..=1_000);
    let mut shard = with_requests_at_b(&numbers);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    let mut tried = BTreeSet::new();
    let mut record = |effects: &[Effect]| {
        let ids = forwards(effects).into_iter().map(|(.., r)| r.id);
        tried.extend(ids);
        tried.len()
    };
    assert_eq!(record(&sync(&mut shard, &["a@h", "c@h", "d@h"])), 1);
    let mut counts = (0..10).map(|_| record(&shard.step(Input::Tick)));
    let before_last = counts.by_ref().take(9).last();
    assert!(before_last < Some(5), "first, each is alone");
    assert_eq!(counts.next(), Some(numbers.len()));
    (0..3).for_each(|_| drop(shard.step(Input::Tick)));
    assert!(
        !shard.engine.has_requests_on_probation(),
        "it is the next shard's turn"
    );
    // After another death, the requests are again sent one at a time.
    install(&mut shard, 3, &["a@h", "d@h", "e@h"]);
    assert_eq!(forwards(&sync(&mut shard, &["a@h", "d@h"])).len(), 1);
}

#[test]
fn no_trial_follows_one_whose_node_may_be_dead() {
    let mut shard = with_requests_at_b(&[7, 8]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    sync(&mut shard, &["a@h", "c@h", "d@h"]);
    shard.engine.unlinked(&id("a@h"));
    let is_next = |(.., request): &(&str, u64, &Request)| request.id == Some(RequestId(8));
    let ticks: Vec<Effect> = (0..20).flat_map(|_| shard.step(Input::Tick)).collect();
    assert!(!forwards(&ticks).iter().any(is_next), "{ticks:?}");
    // The node is alive: only its connection was lost.
    let effects = shard.step(Input::Linked);
    assert!(forwards(&effects).iter().any(is_next), "{effects:?}");
}

#[test]
fn the_death_of_the_second_node_quarantines_only_the_requests_that_it_had() {
    let mut shard = with_requests_at_b(&[7, 8]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    sync(&mut shard, &["a@h", "c@h", "d@h"]);
    install(&mut shard, 3, &["c@h", "d@h", "e@h"]);
    let effects = sync(&mut shard, &["c@h", "d@h"]);
    let [("c@h", _, request)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(request.id, Some(RequestId(8)));
    assert_eq!(request.quarantined(), None);
}

#[test]
fn a_request_on_probation_waits_again_after_another_death() {
    let mut shard = with_requests_at_b(&[7]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    sync(&mut shard, &["a@h", "c@h", "d@h"]);
    // The node that has the request survives, but copies are missing again.
    let effects = install(&mut shard, 3, &["a@h", "d@h", "e@h"]);
    assert_eq!(forwards(&effects), []);
    let effects = sync(&mut shard, &["a@h", "d@h"]);
    let [("a@h", _, request)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(request.quarantined(), None);
}

#[test]
fn a_node_that_leaves_properly_has_died_with_nothing() {
    let mut shard = with_requests_at_b(&[7]);
    let effects = shard.step(Input::Install(leaving(2, &ALL, &["b@h"])));
    assert!(matches!(
        sent_to("a@h", &effects)[..],
        [Msg::Claim { .. }, ..]
    ));
}

/// The previous view does not mark a node as leaving if too few others would stay to hold all
/// copies.
#[test]
fn a_request_on_probation_goes_to_a_third_node_if_the_second_leaves_gracefully() {
    let mut shard = with_requests_at_b(&[7]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    sync(&mut shard, &["a@h", "c@h", "d@h"]);
    shard.engine.record_leavers(vec![id("a@h")]);
    install(&mut shard, 3, &["c@h", "d@h", "e@h"]);
    let effects = sync(&mut shard, &["c@h", "d@h"]);
    let [("c@h", _, request)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(request.quarantined(), None);
}

#[test]
fn a_timer_is_not_on_probation_after_graceful_leaves() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut shard = Fixture::in_view("c@h", view(1, &names), ranked(&names));
    for (epoch, gone) in [(2, 1), (3, 2)] {
        shard.engine.record_leavers(vec![id(names[gone - 1])]);
        install(&mut shard, epoch, &names[gone..]);
        shard.done_by(&["b@h", "d@h"]);
    }
    // The actor's timer was due at time 5.
    shard.put("d@h", 3, 1, "\u{2}\u{3}\u{5}\0\0");
    let due = shard.engine.due_timers(5_000).pop();
    assert_eq!(due.expect("the timer is due").dead, []);
}

#[test]
fn a_cancelled_request_on_probation_is_forgotten() {
    let mut shard = with_requests_at_b(&[7]);
    install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    let key = shard.key.clone();
    shard.step(Input::Cancel { key, token: 7 });
    assert_eq!(forwards(&sync(&mut shard, &["a@h", "c@h", "d@h"])), []);
}

#[test]
fn a_quarantined_request_keeps_the_id_of_its_client() {
    let once = RequestId(5);
    let payload = [&<[u8; 16]>::from(once)[..], b"call"].concat();
    let request = || Request {
        payload: payload.clone().into(),
        once: true,
        ..request(1)
    };
    let dead = ["a@h", "b@h"].map(NodeName::new);
    let mut quarantined = request();
    assert_eq!(quarantined.quarantined(), None);
    quarantined.quarantine(&dead);
    assert_eq!(quarantined.quarantined(), Some(("a@h, b@h", &b"call"[..])));
    assert_eq!(quarantined.ids(), request().ids());
    let mut brief = request();
    brief.quarantine_briefly();
    assert_eq!(brief.quarantined(), Some(("", &b""[..])));
    assert_eq!(brief.ids(), request().ids());
    let long = NodeName::new("ä".repeat(200));
    let mut quarantined = request();
    quarantined.quarantine(&[long]);
    assert!(
        quarantined
            .quarantined()
            .is_some_and(|(names, call)| names.len() == 254 && call == b"call")
    );
}

/// The home of the key was its owner, and died when the actor's timer fired.
#[test]
fn a_timer_that_crashed_its_home_is_on_probation_at_the_next_home() {
    let mut shard = Fixture::of("b@h");
    // The actor's timer is due at time 5.
    shard.put("a@h", 1, 1, "\u{2}\u{3}\u{5}\0\0");
    assert_eq!(shard.engine.due_timers(4), []);
    install(&mut shard, 2, &["b@h", "c@h"]);
    let [due] = &shard.engine.due_timers(6)[..] else {
        panic!("the timer is due");
    };
    assert_eq!(due.dead, [NodeName::new("a@h")]);
    let mut effects = Vec::new();
    let timer_call = request(1);
    shard
        .engine
        .ask_on_probation(7, due.clone(), timer_call, &mut effects);
    assert_eq!(effects, []);
    assert_eq!(shard.engine.due_timers(5_000), [], "it waits");
    // c has acknowledged the copy that it lacked.
    shard.hear(
        "c@h",
        Msg::HoldAck {
            key: shard.key.clone(),
            gen_: Epoch(1),
            ver: 1,
        },
    );
    let effects = sync(&mut shard, &["c@h"]);
    assert!(
        matches!(forwards(&effects)[..], [("c@h", ..)]),
        "{effects:?}"
    );
    assert_eq!(shard.engine.due_timers(9_000), [], "it is there");
}

/// Two of three nodes have died. The last one has no backups, and serves nobody. But it knows
/// enough to answer the client.
#[test]
fn the_last_node_tells_the_client_that_its_call_has_ended_two_others() {
    let last = |state: &'static str| {
        let mut shard = Fixture::of("c@h");
        shard.ask_with(Some("b@h"), 7, request(7));
        shard.ask_with(Some("b@h"), 8, request(8));
        install(&mut shard, 2, &["a@h", "c@h"]);
        shard.put("a@h", 1, 1, state);
        let effects = sync(&mut shard, &["a@h"]);
        assert!(
            matches!(forwards(&effects)[..], [("a@h", ..)]),
            "{effects:?}"
        );
        install(&mut shard, 3, &["c@h"]);
        answers(&shard.step(Input::Refuse))
    };
    let answers = last("\u{0}\0\0");
    let [
        (8, CallAnswer::Unknown),
        (7, CallAnswer::Quarantined(request)),
    ] = &answers[..]
    else {
        panic!("{answers:?}");
    };
    assert_eq!(request.1.quarantined(), Some(("b@h, a@h", &b""[..])));
    // A state that cannot be deserialized here may include the request.
    let unread = last("?");
    assert_eq!(unread, [(8, CallAnswer::Unknown), (7, CallAnswer::Unknown)]);
}

/// Each time, the actor runs on its home, so no surviving node counts the deaths.
#[test]
fn a_timer_that_is_still_there_after_two_losses_ends_without_its_call() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let due = |is_repaired: bool| {
        let mut shard = Fixture::in_view("c@h", view(1, &names), ranked(&names));
        // The actor's timer is due at time 5.
        let timed = "\u{2}\u{3}\u{5}\0\0";
        install(&mut shard, 2, &names[1..]);
        if is_repaired {
            shard.done_by(&["b@h", "d@h"]);
        }
        shard.put("b@h", 2, 1, timed);
        assert_eq!(shard.engine.due_timers(6), [], "b is the home");
        install(&mut shard, 3, &names[2..]);
        let due = shard.engine.due_timers(5_000).pop();
        (shard, due.expect("the timer is due"))
    };
    let (mut shard, timer_call) = due(true);
    assert_eq!(timer_call.dead, ["a@h", "b@h"].map(NodeName::new));
    shard
        .engine
        .ask_on_probation(7, timer_call, request(1), &mut Vec::new());
    // The new home asks all members what they have.
    let (key, report) = (shard.key.clone(), Report::Nothing);
    let effects = shard.hear("d@h", Msg::Report { key, report });
    let run = effects.iter().find_map(|effect| match effect {
        Effect::Run { request, .. } => Some(request),
        _ => None,
    });
    let run = run.expect("a quarantined request runs at once");
    assert!(
        run.quarantined()
            .is_some_and(|(dead, _)| dead == "a@h, b@h")
    );
    // Before the barrier, no node has retried the call.
    assert_eq!(due(false).1.dead, [NodeName::new("a@h")]);
}

#[test]
fn a_request_that_came_after_the_death_goes_on_at_once() {
    let mut shard = with_requests_at_b(&[7]);
    // The connection to b ends before the next view is decided.
    shard.engine.unlinked(&id("b@h"));
    shard.ask_with(Some("b@h"), 8, request(8));
    let effects = install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
    assert!(matches!(
        sent_to("a@h", &effects)[..],
        [Msg::Claim { .. }, ..]
    ));
    let (key, owner) = (shard.key.clone(), id("c@h"));
    let effects = shard.hear("a@h", Msg::OwnerIs { key, owner });
    let [("c@h", _, request)] = forwards(&effects)[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(request.id, Some(RequestId(8)));
}
