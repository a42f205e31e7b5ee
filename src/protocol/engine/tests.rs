//! Tests the rules of the data protocol, one sentence each, by messages to one part.

mod blanks;
mod inquiry;
mod lagging;
mod suspects;
mod sweep;

use super::super::blob::Blob;
use super::super::placement::Placement;
use super::super::types::{
    ClusterId, Epoch, Hosts, Key, Kind, Member, NodeId, NodeName, RequestId,
};
use super::super::view::View;
use super::healing::RESENT_AT_A_TICK;
use super::owner::KEY_SHARE;
use super::{Answer, Due, Effect, Engine, Input, Msg, Progress, Ran, Request};

const PENDING_MAX: usize = 4 * KEY_SHARE;

fn id(name: &str) -> NodeId {
    NodeId::new(name, 1)
}

fn member(name: &str) -> Member {
    Member::new(id(name), name)
}

fn view(epoch: u64, members: &[&str]) -> View {
    leaving(epoch, members, &[])
}

fn leaving(epoch: u64, members: &[&str], leaving: &[&str]) -> View {
    let mut members: Vec<Member> = members.iter().map(|name| member(name)).collect();
    members.sort();
    let leaving = leaving.iter().map(|name| id(name)).collect();
    View {
        cluster: ClusterId(1),
        epoch: Epoch(epoch),
        members,
        leaving,
        terms: Default::default(),
        later: Default::default(),
    }
}

/// Finds a key for which these names rank in this order. The order is the same in every view of some of them.
fn ranked(names: &[&str]) -> Key {
    let placement = Placement::of(&view(1, names));
    let wanted: Vec<NodeId> = names.iter().map(|name| id(name)).collect();
    let keys = (0..10_000).map(|n| Key::new(Kind(1), format!("key{n}")));
    let has_order = |key: &Key| placement.ranked(key).eq(&wanted);
    keys.into_iter()
        .find(has_order)
        .expect("some key has any order")
}

fn data(text: &'static str) -> Blob {
    Blob::from(text.as_bytes())
}

fn request(n: u128) -> Request {
    Request {
        id: Some(RequestId(n)),
        payload: Blob::EMPTY,
        again: false,
        once: false,
        span: 0,
    }
}

/// A part under test, with the key that the test is about.
struct Part {
    engine: Engine,
    key: Key,
    leased: bool,
}

impl Part {
    /// A member of a complete view of a, b and c, with a key that ranks them in this order.
    fn of(me: &str) -> Self {
        let names = ["a@h", "b@h", "c@h"];
        Self::in_view(me, view(1, &names), ranked(&names))
    }

    /// A request for the key, as another node forwards it.
    fn forward(&self, token: u64, request: Request) -> Msg {
        let key = self.key.clone();
        Msg::Forward {
            key,
            token,
            request,
        }
    }

    /// The part of b, which keeps `keys` keys that a owns. The key of the test is one of them.
    fn keeper_of(keys: usize) -> Self {
        let mut part = Self::of("b@h");
        let placement = Placement::of(&view(1, &["a@h", "b@h", "c@h"]));
        let names = (0..).map(|n| Key::new(Kind(1), format!("kept{n}")));
        let kept = names.filter(|key| placement.keepers(key, &id("a@h"), 1).eq([&id("b@h")]));
        for key in kept.take(keys) {
            part.key = key;
            part.put("a@h", 1, 1, "1");
        }
        part
    }

    fn in_view(me: &str, view: View, key: Key) -> Self {
        Self {
            engine: Engine::new(id(me), view, 1, PENDING_MAX, 0),
            key,
            leased: true,
        }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.engine.handle(self.leased, input, &mut out);
        self.engine.audit().expect("the books are right");
        out
    }

    fn ask(&mut self, token: u64, request: Request) -> Vec<Effect> {
        self.ask_with(None, token, request)
    }

    fn ask_with(&mut self, hint: Option<&str>, token: u64, request: Request) -> Vec<Effect> {
        self.step(Input::Request {
            token,
            key: self.key.clone(),
            request,
            hint: hint.map(id),
        })
    }

    fn hear(&mut self, from: &str, msg: Msg) -> Vec<Effect> {
        let epoch = self.engine.epoch();
        self.step(Input::Message {
            from: id(from),
            epoch,
            msg,
        })
    }

    /// A copy of the key without an owner.
    fn hold(&self, gen_: u64, ver: u64, state: &'static str) -> Msg {
        Msg::Hold {
            key: self.key.clone(),
            gen_: Epoch(gen_),
            ver,
            data: data(state),
        }
    }

    /// The copies that these effects send to the node `name`.
    fn copies_to(&self, name: &str, effects: &[Effect]) -> Vec<Msg> {
        let copies = effects.iter().filter_map(|effect| match effect {
            Effect::Copy { to, key, .. } if *to == id(name) => {
                Some(self.engine.copy_of(key, to)?.to_msg(key.clone()))
            }
            _ => None,
        });
        copies.collect()
    }

    /// The server handles its oldest request. `state` is the new state, if it changes.
    fn ran(&mut self, reply: &'static str, state: Option<&'static str>) -> Vec<Effect> {
        let gen_ = self.engine.owns(&self.key).expect("the key is owned");
        let ran = Ran::Done {
            reply: data(reply),
            data: state.map(data),
        };
        self.step(Input::Ran {
            key: self.key.clone(),
            gen_,
            ran,
        })
    }

    /// A keeper acknowledges a version of the owned key.
    fn acked(&mut self, from: &str, ver: u64) -> Vec<Effect> {
        let gen_ = self.engine.owns(&self.key).expect("the key is owned");
        self.hear(
            from,
            Msg::PutAck {
                key: self.key.clone(),
                gen_,
                ver,
            },
        )
    }

    fn claimed(&mut self, from: &str) -> Vec<Effect> {
        self.hear(
            from,
            Msg::Claim {
                key: self.key.clone(),
                rests: 0,
            },
        )
    }

    fn put(&mut self, from: &str, gen_: u64, ver: u64, state: &'static str) -> Vec<Effect> {
        self.hear(
            from,
            Msg::Put {
                key: self.key.clone(),
                gen_: Epoch(gen_),
                ver,
                data: data(state),
            },
        )
    }

    fn done_by(&mut self, names: &[&str]) -> Vec<Effect> {
        names
            .iter()
            .flat_map(|name| {
                self.hear(
                    name,
                    Msg::Done {
                        heard: true,
                        clean: true,
                    },
                )
            })
            .collect()
    }

    /// The owner of the key. One request has changed the state, and no keeper has acknowledged the new state.
    fn owner_of_an_unacked_version() -> Self {
        let mut part = Self::of("a@h");
        part.ask(1, request(1));
        part.ran("one", Some("1"));
        part
    }
}

fn answers(effects: &[Effect]) -> Vec<(u64, Answer)> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Answer { token, answer } => Some((*token, answer.clone())),
            _ => None,
        })
        .collect()
}

fn reply(token: u64, text: &'static str) -> (u64, Answer) {
    (token, Answer::Reply(data(text)))
}

/// The messages that were sent to the node `name`.
fn sent_to<'a>(name: &str, effects: &'a [Effect]) -> Vec<&'a Msg> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Send { to, msg } if *to == id(name) => Some(msg),
            _ => None,
        })
        .collect()
}

fn puts(effects: &[Effect]) -> Vec<&str> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Copy { to, .. } => Some(to.name.as_str()),
            _ => None,
        })
        .collect()
}

fn has_progress(effects: &[Effect], wanted: Progress) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::Progress(_, progress) if *progress == wanted))
}

fn runs(effects: &[Effect]) -> usize {
    effects
        .iter()
        .filter(|effect| matches!(effect, Effect::Run { .. }))
        .count()
}

fn starts(effects: &[Effect]) -> Vec<&Blob> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Start { data, .. } => Some(data),
            _ => None,
        })
        .collect()
}

fn grants(effects: &[Effect]) -> usize {
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send { msg, .. } => Some(msg),
        _ => None,
    });
    sent.filter(|msg| matches!(msg, Msg::Grant { .. })).count()
}

#[test]
fn a_home_with_authority_owns_what_nobody_owns() {
    let mut part = Part::of("a@h");
    let effects = part.ask(1, request(1));
    assert_eq!(starts(&effects), [&Blob::EMPTY]);
    assert_eq!(puts(&effects), ["b@h"]);
    assert_eq!(runs(&effects), 1);
}

#[test]
fn a_node_that_is_not_the_home_claims() {
    let mut part = Part::of("c@h");
    let effects = part.ask(1, request(1));
    assert_eq!(
        sent_to("a@h", &effects),
        [&Msg::Claim {
            key: part.key.clone(),
            rests: 0,
        }]
    );
}

/// A view of a, b and c, in which only these host a server type.
fn hosted_by(hosts: &[&str]) -> View {
    let mut view = view(1, &["a@h", "b@h", "c@h"]);
    for member in &mut view.members {
        if !hosts.contains(&member.id.name.as_str()) {
            member.hosts = Hosts::of(&[]).expect("no names are not too many");
        }
    }
    view
}

#[test]
fn a_node_that_does_not_host_the_type_is_sent_to_the_first_that_does() {
    let key = || ranked(&["a@h", "b@h", "c@h"]);
    for (hosts, first) in [(["a@h", "b@h"], "a@h"), (["b@h", "d@h"], "b@h")] {
        let mut home = Part::in_view("a@h", hosted_by(&hosts), key());
        let (key, owner) = (home.key.clone(), id(first));
        let answer = home.claimed("c@h");
        assert_eq!(sent_to("c@h", &answer), [&Msg::OwnerIs { key, owner }]);
    }
    // The home itself forwards its requests.
    let mut home = Part::in_view("a@h", hosted_by(&["c@h"]), key());
    let sent = home.ask(1, request(1));
    assert!(matches!(sent_to("c@h", &sent)[..], [Msg::Forward { .. }]));
    assert_eq!(grants(&home.claimed("c@h")), 1);
}

#[test]
fn a_type_that_nobody_hosts_is_refused_until_somebody_does() {
    let key = ranked(&["a@h", "b@h", "c@h"]);
    let mut b = Part::in_view("b@h", hosted_by(&[]), key);
    assert_eq!(answers(&b.ask(1, request(1))), [(1, Answer::NotHosted)]);
    // It may have been carried out before.
    let again = Request {
        again: true,
        ..request(2)
    };
    assert_eq!(answers(&b.ask(2, again)), [(2, Answer::Unknown)]);
    let mut next = hosted_by(&["c@h"]);
    next.epoch = Epoch(2);
    b.step(Input::Install(next));
    let sent = b.ask(3, request(3));
    assert!(matches!(sent_to("a@h", &sent)[..], [Msg::Claim { .. }]));
}

#[test]
fn a_reply_waits_for_the_ack_of_its_own_version() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(2));
    assert_eq!(answers(&part.ran("two", Some("2"))), []);
    assert_eq!(answers(&part.acked("b@h", 1)), [reply(1, "one")]);
    assert_eq!(answers(&part.acked("b@h", 2)), [reply(2, "two")]);
}

#[test]
fn an_ack_covers_all_versions_before_it() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(2));
    part.ran("two", Some("2"));
    assert_eq!(
        answers(&part.acked("b@h", 2)),
        [reply(1, "one"), reply(2, "two")]
    );
}

#[test]
fn an_ack_of_a_node_that_is_no_keeper_counts_for_nothing() {
    let mut part = Part::owner_of_an_unacked_version();
    assert_eq!(answers(&part.acked("c@h", 1)), []);
}

#[test]
fn an_ack_of_what_was_never_put_breaks_an_invariant() {
    let mut part = Part::owner_of_an_unacked_version();
    assert!(matches!(part.acked("b@h", 2)[..], [Effect::Refused { .. }]));
}

#[test]
fn a_read_waits_for_the_ack_of_the_version_that_it_saw() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(2));
    assert_eq!(answers(&part.ran("saw 1", None)), []);
    assert_eq!(
        answers(&part.acked("b@h", 1)),
        [reply(1, "one"), reply(2, "saw 1")]
    );
    part.ask(3, request(3));
    assert_eq!(answers(&part.ran("saw 1", None)), [reply(3, "saw 1")]);
}

#[test]
fn what_a_server_remembers_belongs_to_one_version() {
    let mut a = Part::owner_of_an_unacked_version();
    let (key, ver) = (a.key.clone(), 1);
    let gen_ = a.engine.owns(&key).expect("the key is owned");
    let state = |a: &Part| {
        a.engine
            .owned_state(&key)
            .map(|(_, ver, data)| (ver, data.clone()))
    };
    let before = state(&a);
    for (gen_, ver) in [(gen_, ver + 1), (gen_.next(), ver)] {
        assert!(!a.engine.remember((&key, gen_), ver, data("other")));
    }
    assert_eq!(state(&a), before);
    assert!(a.engine.remember((&key, gen_), ver, data("more")));
    assert_eq!(state(&a), Some((ver, data("more"))));
}

#[test]
fn the_home_rings_when_a_server_wants_a_call() {
    // The server wants it at the time 5.
    let timed = "\u{2}\u{3}\u{5}\0\0";
    let mut a = Part::of("a@h");
    a.ask(1, request(1));
    a.ran("1", Some(timed));
    let key = a.key.clone();
    let due = |key: &Key, dead: &[&str]| Due {
        key: key.clone(),
        dead: dead.iter().map(|name| NodeName::new(*name)).collect(),
    };
    assert_eq!(a.engine.due_timers(4), []);
    assert_eq!(a.engine.due_timers(5), [due(&key, &[])]);
    // Perhaps nobody heard it.
    assert_eq!(a.engine.due_timers(6), []);
    assert_eq!(a.engine.due_timers(5_000), [due(&key, &[])]);
    a.ask(2, request(2));
    a.ran("2", Some("\u{1}\0"));
    assert_eq!(a.engine.due_timers(u64::MAX), []);

    // The keeper is the next home.
    let mut b = Part::of("b@h");
    b.put("a@h", 1, 1, timed);
    assert_eq!(b.engine.due_timers(5), []);
    b.step(Input::Install(view(2, &["b@h", "c@h"])));
    // The first home may have died with the call.
    assert_eq!(b.engine.due_timers(5_000), [due(&key, &["a@h"])]);
}

#[test]
fn a_retry_of_an_unacked_operation_waits_for_that_ack() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(1));
    // The server remembers the request and its reply.
    assert_eq!(answers(&part.ran("one", None)), []);
    assert_eq!(
        answers(&part.acked("b@h", 1)),
        [reply(1, "one"), reply(2, "one")]
    );
}

#[test]
fn an_unacked_state_is_put_again() {
    let mut part = Part::owner_of_an_unacked_version();
    let again: Vec<Effect> = (0..3).flat_map(|_| part.step(Input::Tick)).collect();
    assert!(puts(&again).contains(&"b@h"));
    part.acked("b@h", 1);
    let after: Vec<Effect> = (0..3).flat_map(|_| part.step(Input::Tick)).collect();
    assert!(puts(&after).is_empty());
}

#[test]
fn a_grant_is_not_an_ack() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    let key = part.key.clone();
    let effects = part.hear(
        "a@h",
        Msg::Grant {
            key,
            gen_: Epoch(1),
            ver: 5,
            data: data("5"),
            rests: 0,
        },
    );
    assert_eq!(starts(&effects), [&data("5")]);
    assert_eq!(puts(&effects), ["a@h"]);
    assert_eq!(answers(&part.ran("saw 5", None)), []);
    assert_eq!(answers(&part.acked("a@h", 5)), [reply(1, "saw 5")]);
}

#[test]
fn a_second_grant_changes_nothing() {
    let mut part = Part::of("c@h");
    let grant = Msg::Grant {
        key: part.key.clone(),
        gen_: Epoch(1),
        ver: 0,
        data: Blob::EMPTY,
        rests: 0,
    };
    part.ask(1, request(1));
    part.hear("a@h", grant.clone());
    part.ran("one", Some("1"));
    assert_eq!(part.hear("a@h", grant), []);
    assert_eq!(
        part.engine.owned_state(&part.key),
        Some((Epoch(1), 1, &data("1")))
    );
}

#[test]
fn an_unconfirmed_grant_is_not_given_to_another() {
    let mut part = Part::of("a@h");
    part.claimed("b@h");
    let owner_is = Msg::OwnerIs {
        key: part.key.clone(),
        owner: id("b@h"),
    };
    assert_eq!(sent_to("c@h", &part.claimed("c@h")), [&owner_is]);
}

#[test]
fn a_lost_grant_is_given_again_to_the_same_node() {
    let mut part = Part::of("a@h");
    let first = part.claimed("b@h");
    assert!(matches!(sent_to("b@h", &first)[..], [Msg::Grant { .. }]));
    assert_eq!(part.claimed("b@h"), first);
}

#[test]
fn an_old_claim_of_a_confirmed_owner_is_ignored() {
    let mut part = Part::of("a@h");
    part.claimed("b@h");
    part.put("b@h", 1, 1, "1");
    assert_eq!(part.claimed("b@h"), []);
}

#[test]
fn the_home_forwards_to_the_owner_that_it_knows() {
    let mut part = Part::of("a@h");
    part.put("b@h", 1, 1, "1");
    let effects = part.ask(1, request(1));
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Forward { .. }]
    ));
}

#[test]
fn a_keeper_acknowledges_what_it_is_given_and_nothing_older() {
    let mut part = Part::of("b@h");
    let ack = Msg::PutAck {
        key: part.key.clone(),
        gen_: Epoch(1),
        ver: 2,
    };
    assert_eq!(sent_to("a@h", &part.put("a@h", 1, 2, "2")), [&ack]);
    assert_eq!(part.put("a@h", 1, 1, "1"), []);
    assert_eq!(sent_to("a@h", &part.put("a@h", 1, 2, "2")), [&ack]);
    assert_eq!(
        part.engine.record(&part.key),
        Some((Epoch(1), 2, &data("2")[..], Some(&id("a@h")), true))
    );
}

#[test]
fn a_put_of_an_older_generation_breaks_an_invariant() {
    let mut part = Part::of("b@h");
    part.put("a@h", 1, 2, "2");
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    part.put("a@h", 2, 3, "3");
    assert!(matches!(
        part.put("a@h", 1, 4, "4")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_put_to_an_owner_breaks_an_invariant() {
    let mut part = Part::owner_of_an_unacked_version();
    assert!(matches!(
        part.put("b@h", 1, 9, "9")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_node_without_lease_answers_nobody_and_answers_later() {
    let mut part = Part::owner_of_an_unacked_version();
    part.leased = false;
    assert_eq!(answers(&part.acked("b@h", 1)), []);
    assert_eq!(answers(&part.step(Input::Tick)), []);
    part.leased = true;
    assert_eq!(answers(&part.step(Input::Tick)), [reply(1, "one")]);
}

#[test]
fn a_node_without_peers_answers_nobody_and_its_barrier_completes() {
    let mut part = Part::owner_of_an_unacked_version();
    let effects = part.step(Input::Install(view(2, &["a@h"])));
    assert!(has_progress(&effects, Progress::Complete));
    assert_eq!(answers(&part.step(Input::Tick)), []);
    // When there is a new node, it must get a copy before the client gets the answer.
    assert_eq!(
        puts(&part.step(Input::Install(view(3, &["a@h", "c@h"])))),
        ["c@h"]
    );
    assert_eq!(answers(&part.acked("c@h", 1)), [reply(1, "one")]);
}

#[test]
fn requests_beyond_the_bound_are_refused_as_overloaded() {
    // This node does not own the key, so the requests wait for the home's answer.
    let mut part = Part::of("c@h");
    for n in 0..PENDING_MAX as u64 {
        assert_eq!(answers(&part.ask(n, request(n.into()))), []);
    }
    assert_eq!(
        answers(&part.ask(99, request(99))),
        [(99, Answer::Overloaded)]
    );
    // Each request that ends makes room for another one.
    part.step(Input::Cancel {
        key: part.key.clone(),
        token: 0,
    });
    assert_eq!(answers(&part.ask(100, request(100))), []);
}

#[test]
fn a_retry_of_what_is_still_in_hand_takes_its_place() {
    let mut part = Part::owner_of_an_unacked_version();
    let retry = Request {
        again: true,
        ..request(1)
    };
    assert_eq!(part.ask(2, retry.clone()), []);
    let forward = part.forward(5, retry);
    assert_eq!(part.hear("c@h", forward), []);
    // There is only one answer, and it goes to the origin of the latest try.
    let effects = part.acked("b@h", 1);
    assert_eq!(answers(&effects), []);
    let answer = Msg::Reply {
        token: 5,
        answer: Answer::Reply(data("one")),
    };
    assert_eq!(sent_to("c@h", &effects), [&answer]);
}

#[test]
fn a_retry_that_nobody_remembers_is_unknown() {
    let mut part = Part::of("a@h");
    part.ask(
        1,
        Request {
            again: true,
            ..request(1)
        },
    );
    let ran = Ran::Unknown;
    let effects = part.step(Input::Ran {
        key: part.key.clone(),
        gen_: Epoch(1),
        ran,
    });
    assert_eq!(answers(&effects), [(1, Answer::Unknown)]);
}

#[test]
fn numbers_that_cannot_be_are_not_believed() {
    let mut part = Part::of("b@h");
    assert!(matches!(
        part.put("a@h", 2, 1, "1")[..],
        [Effect::Refused { .. }]
    ));
    assert!(matches!(
        part.put("a@h", 1, u64::MAX, "1")[..],
        [Effect::Refused { .. }]
    ));
    assert_eq!(part.engine.record(&part.key), None);
}

#[test]
fn a_request_that_was_handled_before_gets_no_new_id_on_its_way() {
    for (again, has_id) in [(false, true), (true, false)] {
        let mut part = Part::of("b@h");
        let request = Request {
            payload: Blob::from(&[7; 20]),
            once: true,
            id: None,
            again,
            ..request(7)
        };
        let effects = part.ask_with(Some("c@h"), 1, request);
        let [Msg::Forward { request, .. }] = sent_to("c@h", &effects)[..] else {
            panic!("{effects:?}");
        };
        let once = request.ids().once;
        assert_eq!(once, Some(RequestId::from([7; 16])));
        assert_eq!(
            (request.id.is_some(), request.call()),
            (has_id, &[7; 4][..])
        );
    }
}

#[test]
fn a_server_can_answer_a_request_before_its_turn() {
    let mut part = Part::of("a@h");
    let again = Request {
        again: true,
        ..request(3)
    };
    for (token, request) in [(1, request(1)), (2, request(2)), (3, again.clone())] {
        part.ask(token, request);
    }
    let (key, mut answered) = (part.key.clone(), Vec::new());
    for request in [request(2), request(2), again] {
        let (server, no) = ((&key, Epoch(1)), data("no"));
        part.engine
            .answered_early(server, &request, no, &mut answered);
    }
    // Nobody knows how the first try of the last one ended.
    assert_eq!(answers(&answered), [reply(2, "no"), (3, Answer::Unknown)]);
    part.ran("one", None);
    assert_eq!(answers(&part.acked("b@h", 0)), [reply(1, "one")]);
}

#[test]
fn a_server_that_ends_leaves_its_requests_to_its_successor() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(2));
    let key = part.key.clone();
    let effects = part.step(Input::Exited {
        key: key.clone(),
        gen_: Epoch(1),
        again: true,
    });
    assert_eq!(effects, []);
    assert_eq!(runs(&part.ask(3, request(3))), 0);
    let effects = part.step(Input::Restart {
        key,
        gen_: Epoch(1),
    });
    assert_eq!(starts(&effects), [&data("1")]);
    assert_eq!(runs(&effects), 2);
}

#[test]
fn a_server_that_ended_is_started_by_the_next_request() {
    let mut part = Part::owner_of_an_unacked_version();
    let effects = part.step(Input::Exited {
        key: part.key.clone(),
        gen_: Epoch(1),
        again: false,
    });
    assert_eq!(effects, []);
    assert_eq!(starts(&part.ask(2, request(2))), [&data("1")]);
}

#[test]
fn what_a_server_of_another_generation_did_counts_for_nothing() {
    let mut part = Part::of("a@h");
    part.ask(1, request(1));
    let ran = Ran::Done {
        reply: data("old"),
        data: Some(data("old")),
    };
    assert_eq!(
        part.step(Input::Ran {
            key: part.key.clone(),
            gen_: Epoch(0),
            ran
        }),
        []
    );
}

#[test]
fn a_message_of_a_later_epoch_waits_for_its_view() {
    let mut part = Part::of("b@h");
    let msg = Msg::Put {
        key: part.key.clone(),
        gen_: Epoch(2),
        ver: 1,
        data: data("1"),
    };
    let effects = part.step(Input::Message {
        from: id("a@h"),
        epoch: Epoch(2),
        msg,
    });
    assert_eq!(effects, [Effect::WantView(id("a@h"))]);
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert!(sent_to("a@h", &effects).contains(&&Msg::PutAck {
        key: part.key.clone(),
        gen_: Epoch(2),
        ver: 1
    }));
}

#[test]
fn what_waits_for_a_view_of_another_line_is_void() {
    let mut part = Part::of("b@h");
    let msg = Msg::Put {
        key: part.key.clone(),
        gen_: Epoch(2),
        ver: 1,
        data: data("1"),
    };
    part.step(Input::Message {
        from: id("a@h"),
        epoch: Epoch(2),
        msg,
    });
    let forced = View {
        cluster: ClusterId(2),
        ..view(2, &["a@h", "b@h", "c@h"])
    };
    part.step(Input::Install(forced));
    assert_eq!(part.engine.record(&part.key), None);
}

#[test]
fn a_message_of_an_earlier_epoch_is_answered_with_the_view() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let msg = Msg::Claim {
        key: part.key.clone(),
        rests: 0,
    };
    let effects = part.step(Input::Message {
        from: id("a@h"),
        epoch: Epoch(1),
        msg,
    });
    assert_eq!(effects, [Effect::ShowView(id("a@h"))]);
}

#[test]
fn an_evicted_node_is_shown_the_view() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    let effects = part.put("a@h", 1, 1, "1");
    assert_eq!(effects, [Effect::ShowView(id("a@h"))]);
}

#[test]
fn an_earlier_view_is_not_installed() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(3, &["a@h", "b@h"])));
    assert_eq!(
        part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"]))),
        []
    );
    assert_eq!(part.engine.epoch(), Epoch(3));
}

#[test]
fn a_joiner_has_no_authority_before_its_first_barrier() {
    let key = ranked(&["a@h", "b@h", "c@h"]);
    let alone = View::alone(ClusterId(9), member("a@h"));
    let mut part = Part::in_view("a@h", alone, key.clone());
    part.step(Input::Install(view(5, &["a@h", "b@h", "c@h"])));
    assert_eq!(runs(&part.ask(1, request(1))), 0);
    assert_eq!(grants(&part.claimed("c@h")), 0);
    // The copy of another node arrives before the barrier completes, and the claims then get this state.
    part.hear("b@h", part.hold(3, 7, "7"));
    part.hear(
        "b@h",
        Msg::HoldAck {
            key: key.clone(),
            gen_: Epoch(3),
            ver: 7,
        },
    );
    let effects = part.done_by(&["b@h", "c@h"]);
    assert!(has_progress(&effects, Progress::Complete));
    let granted = starts(&effects) == [&data("7")]
        || sent_to("c@h", &effects)
            .iter()
            .any(|msg| matches!(msg, Msg::Grant { ver: 7, data, .. } if **data == *b"7"));
    assert!(granted, "{effects:?}");
}

#[test]
fn authority_is_kept_where_the_home_stays_the_home() {
    let mut part = Part::of("a@h");
    part.put("c@h", 1, 4, "4");
    part.step(Input::Install(view(2, &["a@h", "b@h"])));
    // The owner is gone, but the home stays the same, so it grants the key without waiting for the barrier.
    let effects = part.claimed("b@h");
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [
            Msg::Grant {
                ver: 4,
                gen_: Epoch(2),
                ..
            },
            ..
        ] | [
            ..,
            Msg::Grant {
                ver: 4,
                gen_: Epoch(2),
                ..
            }
        ]
    ));
}

#[test]
fn authority_that_was_interrupted_waits_for_the_barrier() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert_eq!(runs(&part.ask(1, request(1))), 0);
    assert_eq!(runs(&part.done_by(&["c@h"])), 1);
}

#[test]
fn a_claim_before_the_barrier_is_answered_after_it() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert_eq!(grants(&part.claimed("c@h")), 0);
    assert_eq!(grants(&part.claimed("c@h")), 0);
    assert_eq!(grants(&part.done_by(&["c@h"])), 1);
}

#[test]
fn what_is_not_in_place_is_sent_again_a_bounded_number_at_a_time() {
    let mut part = Part::keeper_of(RESENT_AT_A_TICK + 1);
    let all = RESENT_AT_A_TICK + 1;
    let heal = |part: &mut Part, first: Input| {
        let mut copies = part.step(first).len();
        while part.engine.is_healing() {
            let more = part.step(Input::Heal).len();
            assert!((1..RESENT_AT_A_TICK).contains(&more));
            copies += more;
        }
        copies
    };
    let install = Input::Install(view(2, &["b@h", "c@h"]));
    assert_eq!(heal(&mut part, install), all);
    assert_eq!(part.step(Input::Heal), []);
    for _ in 0..2 {
        assert_eq!(part.step(Input::Tick).len(), RESENT_AT_A_TICK);
    }
    // When a peer is connected again, all unacknowledged copies are sent again at once.
    assert_eq!(heal(&mut part, Input::Linked), all);
}

#[test]
fn who_sends_a_copy_has_it() {
    let mut part = Part::of("b@h");
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert!(!part.engine.done_sent());
    part.hear("c@h", part.hold(1, 1, "1"));
    assert!(part.engine.done_sent());
}

#[test]
fn records_are_dropped_only_when_the_barrier_completes() {
    let names = ["d@h", "a@h", "b@h", "c@h"];
    let key = ranked(&names);
    let mut part = Part::in_view("b@h", view(1, &["a@h", "b@h", "c@h"]), key.clone());
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &names)));
    assert!(part.engine.record(&key).is_some());
    part.done_by(&["a@h", "c@h"]);
    assert!(part.engine.record(&key).is_some());
    part.done_by(&["d@h"]);
    assert_eq!(part.engine.record(&key), None);
}

#[test]
fn a_record_without_an_owner_goes_where_such_records_live() {
    let mut part = Part::of("b@h");
    part.put("a@h", 1, 1, "1");
    let effects = part.step(Input::Install(view(2, &["b@h", "c@h"])));
    let hold = part.hold(1, 1, "1");
    assert_eq!(part.copies_to("c@h", &effects), [hold]);
    assert!(!has_progress(&effects, Progress::Sent));
    let effects = part.hear(
        "c@h",
        Msg::HoldAck {
            key: part.key.clone(),
            gen_: Epoch(1),
            ver: 1,
        },
    );
    assert!(has_progress(&effects, Progress::Sent));
}

#[test]
fn a_hold_never_replaces_a_later_version() {
    let mut part = Part::of("b@h");
    part.put("a@h", 1, 2, "2");
    part.hear("c@h", part.hold(1, 1, "1"));
    assert_eq!(
        part.engine.record(&part.key).map(|(_, ver, ..)| ver),
        Some(2)
    );
}

#[test]
fn a_grant_that_was_never_confirmed_is_forgotten_without_authority() {
    let names = ["d@h", "a@h", "b@h", "c@h"];
    let key = ranked(&names);
    let mut part = Part::in_view("a@h", view(1, &["a@h", "b@h", "c@h"]), key.clone());
    part.claimed("b@h");
    part.step(Input::Install(view(2, &names)));
    assert_eq!(
        part.engine.record(&key).map(|(.., owner, _)| owner),
        Some(None)
    );
}

#[test]
fn a_sync_waits_for_the_version_at_install_and_no_later_one() {
    let mut part = Part::owner_of_an_unacked_version();
    part.step(Input::Install(view(2, &["a@h", "c@h"])));
    part.ask(2, request(2));
    part.ran("two", Some("2"));
    assert!(!part.engine.done_sent());
    let effects = part.acked("c@h", 1);
    assert!(has_progress(&effects, Progress::Sent));
    assert_eq!(answers(&effects), [reply(1, "one")]);
}

#[test]
fn a_keeper_that_stays_need_not_acknowledge_again() {
    let mut part = Part::owner_of_an_unacked_version();
    part.acked("b@h", 1);
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h"])));
    assert_eq!(puts(&effects), Vec::<&str>::new());
    assert!(has_progress(&effects, Progress::Sent));
}

#[test]
fn a_done_is_said_again_until_it_is_heard() {
    let mut part = Part::of("b@h");
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert_eq!(
        sent_to("a@h", &effects),
        [&Msg::Done {
            heard: false,
            clean: true
        }]
    );
    part.done_by(&["a@h", "c@h"]);
    assert!(part.engine.is_complete());
    // A member that has not received the `Done` of this node says so, and gets it again.
    let effects = part.hear(
        "a@h",
        Msg::Done {
            heard: false,
            clean: true,
        },
    );
    assert_eq!(
        effects,
        [Effect::Send {
            to: id("a@h"),
            msg: Msg::Done {
                heard: true,
                clean: true
            }
        }]
    );
    assert_eq!(
        part.hear(
            "a@h",
            Msg::Done {
                heard: true,
                clean: true
            }
        ),
        []
    );
}

#[test]
fn a_leaver_keeps_its_last_version_as_a_record() {
    let mut part = Part::owner_of_an_unacked_version();
    let effects = part.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
    assert!(effects.contains(&Effect::Stop {
        key: part.key.clone(),
        gen_: Epoch(1)
    }));
    assert_eq!(
        part.engine.record(&part.key),
        Some((Epoch(1), 1, &data("1")[..], None, true))
    );
    let hold = part.hold(1, 1, "1");
    assert_eq!(part.copies_to("b@h", &effects), std::slice::from_ref(&hold));
    assert_eq!(part.copies_to("c@h", &effects), [hold]);
    assert_eq!(answers(&effects), []);
}

#[test]
fn what_a_leaver_applied_without_an_id_is_unknown() {
    let mut part = Part::of("a@h");
    part.ask(
        1,
        Request {
            id: None,
            payload: Blob::EMPTY,
            again: false,
            once: false,
            span: 0,
        },
    );
    part.ran("one", Some("1"));
    let effects = part.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
    assert_eq!(answers(&effects), [(1, Answer::Unknown)]);
}

#[test]
fn a_node_that_quiesces_refuses_its_clients_and_says_when_it_is_quiet() {
    let mut part = Part::owner_of_an_unacked_version();
    assert_eq!(part.step(Input::Quiesce), []);
    assert_eq!(answers(&part.ask(2, request(2))), [(2, Answer::Leaving)]);
    let effects = part.acked("b@h", 1);
    assert_eq!(answers(&effects), [reply(1, "one")]);
    assert_eq!(effects.last(), Some(&Effect::Quiet));
    assert_eq!(part.step(Input::Tick), []);
}

#[test]
fn a_node_that_quiesces_lets_its_peers_wait_for_the_next_view() {
    let mut part = Part::owner_of_an_unacked_version();
    part.step(Input::Quiesce);
    let forward = part.forward(5, request(5));
    assert_eq!(runs(&part.hear("c@h", forward)), 0);
    assert!(part.acked("b@h", 1).contains(&Effect::Quiet));
}

#[test]
fn a_node_that_quiesces_does_not_claim_what_it_owns() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    let grant = Msg::Grant {
        key: part.key.clone(),
        gen_: Epoch(1),
        ver: 7,
        data: data("7"),
        rests: 0,
    };
    part.hear("a@h", grant);
    part.step(Input::Quiesce);
    let forward = part.forward(5, request(5));
    part.hear("b@h", forward);
    // The home has not heard yet that this node owns the key, and would answer a claim with a new grant.
    let effects = part.step(Input::Linked);
    let claims = |msg: &&Msg| matches!(msg, Msg::Claim { .. });
    assert_eq!(sent_to("a@h", &effects).into_iter().find(claims), None);
}

#[test]
fn a_forwarded_request_has_an_id() {
    let mut part = Part::of("c@h");
    part.ask(
        1,
        Request {
            id: None,
            payload: data("x"),
            again: false,
            once: false,
            span: 0,
        },
    );
    let key = part.key.clone();
    let effects = part.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Forward {
            request: Request {
                id: Some(_),
                once: false,
                span: 1,
                ..
            },
            ..
        }]
    ));
    let without = Request {
        id: None,
        ..request(5)
    };
    let forward = part.forward(5, without);
    let effects = part.hear("b@h", forward);
    assert!(matches!(effects[..], [Effect::Refused { .. }]));
}

/// Has the part forward a request without an id to b, and returns the span of the forwarded request.
fn forwarded_span(part: &mut Part, token: u64) -> u16 {
    let without = Request {
        id: None,
        ..request(0)
    };
    let effects = part.ask_with(Some("b@h"), token, without);
    match sent_to("b@h", &effects)[..] {
        [Msg::Forward { request, .. }] => request.span,
        _ => panic!("it is not forwarded: {effects:?}"),
    }
}

#[test]
fn a_node_says_how_far_back_what_it_forwarded_is_not_over() {
    let mut part = Part::of("c@h");
    let answer = |token| Msg::Reply {
        token,
        answer: Answer::Reply(data("x")),
    };
    assert_eq!(forwarded_span(&mut part, 11), 1);
    assert_eq!(forwarded_span(&mut part, 12), 2);
    part.hear("b@h", answer(2));
    assert_eq!(forwarded_span(&mut part, 13), 3, "the first is open");
    part.hear("b@h", answer(1));
    assert_eq!(forwarded_span(&mut part, 14), 2, "the third is");
    let key = part.key.clone();
    part.step(Input::Cancel { key, token: 13 });
    assert_eq!(forwarded_span(&mut part, 15), 2, "it was given up");
    // Under a new view, the requests are forwarded again with the same spans.
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let spans: Vec<u16> = sent_to("b@h", &effects)
        .into_iter()
        .filter_map(|msg| match msg {
            Msg::Forward { request, .. } => Some(request.span),
            _ => None,
        })
        .collect();
    assert_eq!(spans, [1, 2]);
}

#[test]
fn only_the_node_of_the_client_forwards_a_request_and_hears_of_the_owner() {
    let owner = || id("b@h");
    let mut asked = Part::of("c@h");
    // This node does not own the key, and asks the home for the owner.
    let forward = asked.forward(5, request(5));
    let effects = asked.hear("a@h", forward);
    assert_eq!(answers(&effects), []);
    let key = asked.key.clone();
    let effects = asked.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: owner(),
        },
    );
    let elsewhere = |token| Msg::Reply {
        token,
        answer: Answer::Elsewhere(owner()),
    };
    assert_eq!(sent_to("a@h", &effects), [&elsewhere(5)]);
    assert_eq!(sent_to("b@h", &effects), [] as [&Msg; 0]);

    let mut of_client = Part::of("a@h");
    of_client.put("b@h", 1, 1, "1");
    of_client.ask_with(Some("c@h"), 7, request(5));
    let span = |effects: &[Effect]| match sent_to("b@h", effects)[..] {
        [
            Msg::Forward {
                token: 1, request, ..
            },
        ] => (request.id, request.again, request.span),
        _ => panic!("it is not forwarded: {effects:?}"),
    };
    let effects = of_client.hear("c@h", elsewhere(1));
    assert_eq!(span(&effects), (Some(RequestId(5)), false, 0));
    // The first node no longer has it.
    assert_eq!(of_client.hear("c@h", elsewhere(1)), []);
    let answer = Msg::Reply {
        token: 1,
        answer: Answer::Reply(data("five")),
    };
    assert_eq!(answers(&of_client.hear("b@h", answer)), [reply(7, "five")]);
}

#[test]
fn only_the_node_that_was_asked_answers_a_forwarded_request() {
    let mut part = Part::of("c@h");
    part.ask(7, request(1));
    let key = part.key.clone();
    part.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    let answer = |text| Msg::Reply {
        token: 1,
        answer: Answer::Reply(data(text)),
    };
    assert_eq!(part.hear("a@h", answer("forged")), []);
    assert_eq!(answers(&part.hear("b@h", answer("one"))), [reply(7, "one")]);
    assert_eq!(part.hear("b@h", answer("again")), []);
}

#[test]
fn a_forwarded_request_that_comes_again_is_not_run_again_while_it_waits() {
    let mut part = Part::of("a@h");
    let forward = part.forward(5, request(5));
    assert_eq!(runs(&part.hear("c@h", forward.clone())), 1);
    assert_eq!(part.hear("c@h", forward.clone()), []);
    part.ran("five", Some("5"));
    assert_eq!(part.hear("c@h", forward.clone()), []);
    let answer = Msg::Reply {
        token: 5,
        answer: Answer::Reply(data("five")),
    };
    assert_eq!(sent_to("c@h", &part.acked("b@h", 1)), [&answer]);
    // The answer may have been lost. So the server gets the copy, and recognises it.
    assert_eq!(runs(&part.hear("c@h", forward)), 1);
}

#[test]
fn a_request_that_may_have_run_is_never_called_refused() {
    let mut part = Part::of("c@h");
    part.ask(7, request(1));
    let key = part.key.clone();
    part.hear(
        "a@h",
        Msg::OwnerIs {
            key: key.clone(),
            owner: id("b@h"),
        },
    );
    // The answer to request 7 is lost with the owner. Then this node stops serving.
    part.step(Input::Install(view(2, &["a@h", "c@h"])));
    part.ask(8, request(2));
    let refused = answers(&part.step(Input::Refuse));
    assert_eq!(refused, [(8, Answer::NotServing)]);
    part.step(Input::Install(view(3, &["c@h"])));
    let alone = answers(&part.step(Input::Refuse));
    assert_eq!(alone, [(7, Answer::Unknown)]);
}

/// The owner usually stays the same in a new view, so this node need not ask a home that has just joined.
#[test]
fn what_is_forwarded_goes_there_again_under_a_new_view() {
    let claims = |effects: &[Effect]| {
        let sent = sent_to("a@h", effects).into_iter();
        sent.filter(|msg| matches!(msg, Msg::Claim { .. })).count()
    };
    let mut part = Part::of("c@h");
    part.ask_with(Some("b@h"), 1, request(1));
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert_eq!(claims(&effects), 0);
    let again = |msg: &&Msg| matches!(msg, Msg::Forward { request, .. } if request.again);
    assert!(sent_to("b@h", &effects).iter().any(again));
}

#[test]
fn a_request_that_was_sent_twice_is_not_called_overloaded() {
    let mut part = Part::of("c@h");
    part.ask(7, request(1));
    let key = part.key.clone();
    part.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    let again: Vec<Effect> = (0..3).flat_map(|_| part.step(Input::Tick)).collect();
    assert!(matches!(
        sent_to("b@h", &again)[..],
        [Msg::Forward { .. }, ..]
    ));
    let overloaded = Msg::Reply {
        token: 1,
        answer: Answer::Overloaded,
    };
    assert_eq!(
        answers(&part.hear("b@h", overloaded)),
        [(7, Answer::Unknown)]
    );
}

#[test]
fn a_request_that_was_sent_once_may_be_called_overloaded() {
    let mut part = Part::of("c@h");
    part.ask(7, request(1));
    let key = part.key.clone();
    part.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    let overloaded = Msg::Reply {
        token: 1,
        answer: Answer::Overloaded,
    };
    assert_eq!(
        answers(&part.hear("b@h", overloaded)),
        [(7, Answer::Overloaded)]
    );
}

#[test]
fn a_client_that_gives_up_is_forgotten_if_nothing_has_started() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    part.step(Input::Cancel {
        key: part.key.clone(),
        token: 1,
    });
    let key = part.key.clone();
    let effects = part.hear(
        "a@h",
        Msg::Grant {
            key,
            gen_: Epoch(1),
            ver: 0,
            data: Blob::EMPTY,
            rests: 0,
        },
    );
    assert_eq!(runs(&effects), 0);
    assert_eq!(part.engine.dissolve(), []);
}

#[test]
fn a_part_that_ends_tells_which_requests_may_have_been_carried_out() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(2));
    let mut tokens = part.engine.dissolve();
    tokens.sort_unstable();
    assert_eq!(tokens, [(1, true), (2, false)]);
}

#[test]
fn the_home_tells_where_a_server_is() {
    let mut part = Part::of("a@h");
    let key = part.key.clone();
    let effects = part.step(Input::Locate {
        token: 1,
        key: key.clone(),
    });
    assert_eq!(
        effects,
        [Effect::Found {
            token: 1,
            found: None
        }]
    );
    part.put("c@h", 1, 3, "3");
    let effects = part.hear("b@h", Msg::Locate { key, token: 9 });
    let [
        Msg::Located {
            token: 9,
            found: Some(found),
        },
    ] = sent_to("b@h", &effects)[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(
        (found.owner.clone(), found.keepers.clone(), found.version),
        (Some(id("c@h")), vec![id("a@h")], 3)
    );
}

#[test]
fn a_home_without_authority_does_not_say_that_a_server_is_nowhere() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    let key = part.key.clone();
    assert_eq!(part.step(Input::Locate { token: 1, key }), []);
    part.done_by(&["c@h"]);
    let nowhere = Effect::Found {
        token: 1,
        found: None,
    };
    part.leased = false;
    assert!(
        !part.step(Input::Tick).contains(&nowhere),
        "others may know better"
    );
    part.leased = true;
    assert!(part.step(Input::Tick).contains(&nowhere));
}

#[test]
fn a_server_is_not_said_to_be_deleted_before_its_keepers_know() {
    let mut part = Part::owner_of_an_unacked_version();
    part.acked("b@h", 1);
    part.ask(2, request(2));
    part.ran("deleted", Some("\0"));
    let key = part.key.clone();
    assert_eq!(part.step(Input::Locate { token: 3, key }), []);
    part.acked("b@h", 2);
    let (key, gen_) = (part.key.clone(), Epoch(1));
    part.step(Input::Rest { key, gen_ });
    let found = part.step(Input::Tick);
    assert!(found.contains(&Effect::Found {
        token: 3,
        found: None
    }));
}

#[test]
fn a_hint_saves_the_question_to_the_home() {
    let mut part = Part::of("c@h");
    let effects = part.ask_with(Some("b@h"), 1, request(1));
    assert_eq!(sent_to("a@h", &effects), [] as [&Msg; 0]);
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Forward { .. }]
    ));
    // A hint that names this node itself, or a node that is no member, is ignored.
    for (token, hint) in [(2, "c@h"), (3, "d@h")] {
        let mut part = Part::of("c@h");
        let effects = part.ask_with(Some(hint), token, request(token.into()));
        assert!(
            matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]),
            "{hint}"
        );
    }
}

#[test]
fn who_gets_a_request_by_a_wrong_hint_asks_the_home() {
    let mut part = Part::of("b@h");
    let forward = part.forward(1, request(1));
    let effects = part.hear("c@h", forward);
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
}

/// After a view change, a node forwards a request again that the owner is still handling. The request runs once, and the latest
/// try gets the answer.
#[test]
fn a_forward_that_is_repeated_while_in_hand_is_run_once() {
    let mut part = Part::owner_of_an_unacked_version();
    let key = part.key.clone();
    let forward = |token, again| Msg::Forward {
        key: key.clone(),
        token,
        request: Request {
            again,
            ..request(7)
        },
    };
    assert_eq!(runs(&part.hear("c@h", forward(1, false))), 1);
    assert_eq!(
        runs(&part.hear("c@h", forward(2, true))),
        0,
        "it is with the server"
    );
    part.ran("seven", Some("7"));
    assert_eq!(
        runs(&part.hear("c@h", forward(3, true))),
        0,
        "it waits for the keeper"
    );
    let effects = part.acked("b@h", 2);
    let answer = Answer::Reply(data("seven"));
    assert_eq!(sent_to("c@h", &effects), [&Msg::Reply { token: 3, answer }]);
}

/// Each peer counts its own requests, so two peers can use the same token.
#[test]
fn two_peers_may_have_the_same_name_for_a_request() {
    let mut part = Part::owner_of_an_unacked_version();
    let key = part.key.clone();
    let forward = |id| Msg::Forward {
        key: key.clone(),
        token: 1,
        request: request(id),
    };
    assert_eq!(runs(&part.hear("b@h", forward(7))), 1);
    assert_eq!(runs(&part.hear("c@h", forward(8))), 1);
    part.ran("seven", Some("7"));
    part.ran("eight", Some("8"));
    assert_eq!(runs(&part.hear("c@h", forward(8))), 0, "it is in hand");
    let effects = part.acked("b@h", 3);
    for (to, reply) in [("b@h", "seven"), ("c@h", "eight")] {
        let answer = Answer::Reply(data(reply));
        assert_eq!(sent_to(to, &effects), [&Msg::Reply { token: 1, answer }]);
    }
    assert_eq!(runs(&part.hear("b@h", forward(9))), 1, "it was answered");
    assert_eq!(part.engine.audit(), Ok(()));
}

#[test]
fn one_key_does_not_use_up_the_whole_part() {
    let names = ["a@h", "b@h", "c@h"];
    let mut part = Part::of("a@h");
    part.engine = Engine::new(id("a@h"), view(1, &names), 1, 1_600, 0);
    let asked = (0..200).map(|token| answers(&part.ask(token, request(token.into()))).len());
    assert_eq!(asked.sum::<usize>(), 100, "a sixteenth may wait");
}

impl Part {
    fn rest(&mut self) -> Vec<Effect> {
        self.step(Input::Rest {
            key: self.key.clone(),
            gen_: Epoch(1),
        })
    }

    fn held_by(&mut self, name: &str, ver: u64) -> Vec<Effect> {
        let key = self.key.clone();
        let gen_ = Epoch(1);
        self.hear(name, Msg::HoldAck { key, gen_, ver })
    }

    fn granted(&mut self, ver: u64, state: &'static str, rests: u64) -> Vec<Effect> {
        self.hear(
            "a@h",
            Msg::Grant {
                key: self.key.clone(),
                gen_: Epoch(1),
                ver,
                data: data(state),
                rests,
            },
        )
    }

    /// The third node of the ranking owns the key. Its keeper has the latest version.
    fn idle_owner() -> Self {
        let mut part = Self::of("c@h");
        part.ask(1, request(1));
        part.granted(0, "", 0);
        part.ran("one", Some("1"));
        part.acked("a@h", 1);
        part
    }
}

#[test]
fn a_server_goes_to_rest_only_when_it_owes_nothing() {
    let mut part = Part::owner_of_an_unacked_version();
    assert_eq!(part.rest(), []);
    part.acked("b@h", 1);
    part.ask(2, request(2));
    assert_eq!(part.rest(), []);
    part.ran("saw 1", None);
    assert!(matches!(part.rest()[..], [Effect::Stop { .. }, ..]));
}

#[test]
fn no_server_goes_to_rest_while_the_barrier_goes_on_or_the_node_leaves() {
    let mut part = Part::idle_owner();
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert_eq!(part.rest(), []);
    part.done_by(&["a@h", "b@h"]);
    part.step(Input::Quiesce);
    assert_eq!(part.rest(), []);
}

#[test]
fn the_copies_of_a_server_at_rest_are_sent_until_they_are_acknowledged_and_then_the_surplus_is_dropped()
 {
    let mut part = Part::idle_owner();
    let effects = part.rest();
    let hold = part.hold(1, 2, "1");
    assert_eq!(part.copies_to("a@h", &effects), std::slice::from_ref(&hold));
    assert_eq!(part.copies_to("b@h", &effects), std::slice::from_ref(&hold));
    part.held_by("a@h", 2);
    let effects = part.step(Input::Tick);
    assert_eq!(part.copies_to("b@h", &effects), [hold]);
    assert_eq!(part.copies_to("a@h", &effects), []);
    assert!(part.engine.record(&part.key).is_some());
    part.held_by("b@h", 2);
    assert_eq!(part.engine.record(&part.key), None);
    assert_eq!(part.engine.owned_keys().count(), 0);
}

#[test]
fn the_home_hands_out_what_rests_when_it_has_heard_so() {
    let mut part = Part::of("a@h");
    part.put("c@h", 1, 1, "1");
    assert_eq!(part.claimed("c@h"), []);
    part.hear("c@h", part.hold(1, 2, "1"));
    // A Put from before the rest arrives late, and is not acknowledged.
    assert_eq!(part.put("c@h", 1, 1, "1"), []);
    let effects = part.claimed("b@h");
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Grant { ver: 2, .. }]
    ));
}

#[test]
fn a_grant_of_before_the_rest_is_void() {
    let mut part = Part::idle_owner();
    part.rest();
    part.held_by("a@h", 2);
    part.held_by("b@h", 2);
    assert_eq!(part.granted(0, "", 0), []);
    let claim = Msg::Claim {
        key: part.key.clone(),
        rests: 1,
    };
    assert_eq!(sent_to("a@h", &part.ask(2, request(2))), [&claim]);
    assert_eq!(part.granted(0, "", 0), []);
    assert_eq!(starts(&part.granted(2, "1", 1)), [&data("1")]);
}

#[test]
fn a_grant_to_who_waited_since_before_another_server_went_to_rest_is_taken() {
    let mut part = Part::idle_owner();
    let resting = part.key.clone();
    let others = (0..).map(|n| Key::new(Kind(2), format!("other{n}")));
    let of_a =
        |key: &Key| Placement::of(&view(1, &["a@h", "b@h", "c@h"])).home(key) == Some(&id("a@h"));
    part.key = others.into_iter().find(of_a).expect("some key");
    part.ask(2, request(2));
    let other = std::mem::replace(&mut part.key, resting);
    assert_ne!(part.rest(), []);
    part.key = other;
    assert_eq!(starts(&part.granted(4, "4", 0)), [&data("4")]);
}

#[test]
fn a_late_put_of_who_rests_does_not_disturb_the_next_owner() {
    let mut part = Part::of("b@h");
    part.put("a@h", 1, 3, "3");
    part.ask(1, request(1));
    part.granted(4, "3", 0);
    assert_eq!(part.put("a@h", 1, 3, "3"), []);
    assert_eq!(part.engine.owns(&part.key), Some(Epoch(1)));
}

/// Existing servers go on. Only the home refuses a new one, since only the home knows that there is no such server.
#[test]
fn a_home_without_room_refuses_servers_that_nobody_ever_called() {
    let full = |me| {
        let mut part = Part::of(me);
        part.engine = part.engine.with_slots_max(0);
        part
    };
    let mut home = full("a@h");
    let refused = Effect::Answer {
        token: 1,
        answer: Answer::Full,
    };
    assert!(home.ask(1, request(1)).contains(&refused));
    let key = home.key.clone();
    let msg = Msg::Full { key };
    let to = id("c@h");
    let tells = Effect::Send {
        to,
        msg: msg.clone(),
    };
    assert!(home.claimed("c@h").contains(&tells));
    home.put("b@h", 1, 1, "1");
    let granted = home.claimed("c@h");
    assert!(!granted.contains(&tells), "it exists: {granted:?}");

    let mut other = Part::of("c@h");
    other.ask(1, request(1));
    assert!(other.hear("a@h", msg).contains(&refused));
}

#[test]
fn a_full_home_still_hands_out_a_server_at_rest() {
    let mut home = Part::of("a@h");
    home.engine = home.engine.with_slots_max(0);
    home.hear("b@h", home.hold(1, 3, "3"));
    assert_eq!(grants(&home.claimed("c@h")), 1);
}

#[test]
fn a_node_asks_the_home_where_a_server_is() {
    let mut part = Part::of("c@h");
    let (token, key) = (1, part.key.clone());
    let effects = part.step(Input::Locate {
        token,
        key: key.clone(),
    });
    assert_eq!(sent_to("a@h", &effects), [&Msg::Locate { key, token }]);
    let located = Msg::Located { token, found: None };
    let found = Effect::Found { token, found: None };
    assert_eq!(part.hear("a@h", located.clone()), [found]);
    assert_eq!(part.hear("a@h", located), []);
}

#[test]
fn a_question_is_answered_once() {
    let mut home = Part::of("a@h");
    let key = home.key.clone();
    assert_eq!(home.step(Input::Locate { token: 1, key }).len(), 1);
    assert_eq!(home.step(Input::Tick), []);
    let mut other = Part::of("c@h");
    let key = other.key.clone();
    other.step(Input::Locate { token: 1, key });
    assert_eq!(
        answers(&other.step(Input::Refuse)),
        [(1, Answer::NotServing)]
    );
    assert_eq!(answers(&other.step(Input::Refuse)), []);
}

#[test]
fn the_same_view_is_not_installed_twice() {
    let mut part = Part::of("b@h");
    let again = Input::Install(view(3, &["a@h", "b@h"]));
    part.step(again.clone());
    assert_eq!(part.step(again), []);
}

#[test]
fn what_peers_forwarded_under_the_last_view_is_dropped() {
    let mut part = Part::of("c@h");
    let forward = part.forward(5, request(5));
    let effects = part.hear("b@h", forward);
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let claims = |msg: &&Msg| matches!(msg, Msg::Claim { .. });
    assert_eq!(sent_to("a@h", &effects).into_iter().find(claims), None);
    part.engine.audit().expect("the books are right");
}

#[test]
fn a_put_of_the_very_version_of_an_owner_breaks_an_invariant() {
    let mut part = Part::owner_of_an_unacked_version();
    assert!(matches!(
        part.put("b@h", 1, 1, "1")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_late_put_of_an_older_generation_and_version_is_ignored() {
    let mut part = Part::of("b@h");
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    part.put("a@h", 2, 3, "3");
    assert_eq!(part.put("a@h", 1, 2, "2"), []);
    assert!(matches!(
        part.put("a@h", 1, 3, "3")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_put_to_a_node_that_is_no_keeper_is_refused() {
    let mut part = Part::of("c@h");
    assert!(matches!(
        part.put("a@h", 1, 1, "1")[..],
        [Effect::Refused { .. }]
    ));
    assert_eq!(part.engine.record(&part.key), None);
}

#[test]
fn a_copy_that_comes_during_the_barrier_is_passed_on_until_it_is_acknowledged() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut part = Part::in_view("b@h", view(1, &names), ranked(&names));
    // The barrier waits for this key.
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &names[1..])));
    let placement = Placement::of(&view(2, &names[1..]));
    let has_order = |key: &Key| placement.ranked(key).eq(&[id("b@h"), id("c@h"), id("d@h")]);
    let others = (0..).map(|n| Key::new(Kind(2), format!("other{n}")));
    part.key = others.into_iter().find(has_order).expect("some key");
    let hold = part.hold(1, 1, "1");
    let effects = part.hear("d@h", hold.clone());
    assert_eq!(part.copies_to("c@h", &effects), std::slice::from_ref(&hold));
    let again: Vec<Effect> = (0..3).flat_map(|_| part.step(Input::Tick)).collect();
    assert!(part.copies_to("c@h", &again).contains(&hold));
}

#[test]
fn a_copy_is_not_sent_back() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut part = Part::in_view("b@h", view(1, &names), ranked(&names));
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &names[1..])));
    let effects = part.hear("c@h", part.hold(1, 2, "2"));
    assert_eq!(part.copies_to("c@h", &effects), []);
    assert!(part.engine.done_sent());
}

#[test]
fn one_key_without_an_owner_does_not_use_up_the_whole_part_either() {
    let names = ["a@h", "b@h", "c@h"];
    for me in ["a@h", "c@h"] {
        let mut part = Part::of(me);
        part.engine = Engine::new(id(me), view(1, &names), 1, 1_600, 0);
        let asked = (0..200).map(|token| answers(&part.ask(token, request(token.into()))).len());
        assert_eq!(asked.sum::<usize>(), 100, "a sixteenth may wait");
    }
}

#[test]
fn a_request_does_not_overtake_those_that_wait() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    assert_eq!(part.ask_with(Some("b@h"), 2, request(2)), []);
}

#[test]
fn the_barrier_waits_for_what_this_node_owns_since() {
    let mut part = Part::of("a@h");
    part.put("c@h", 1, 4, "4");
    part.step(Input::Install(view(2, &["a@h", "b@h"])));
    part.ask(1, request(1));
    assert!(!part.engine.done_sent());
    part.acked("b@h", 4);
    assert!(part.engine.done_sent());
}

#[test]
fn a_leaver_that_is_granted_a_key_lets_the_requests_of_peers_wait() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    let forward = part.forward(5, request(5));
    part.hear("b@h", forward);
    part.step(Input::Quiesce);
    assert_eq!(runs(&part.granted(0, "", 0)), 1);
    part.ran("one", Some("1"));
    assert!(part.acked("a@h", 1).contains(&Effect::Quiet));
    part.engine.audit().expect("the books are right");
}

#[test]
fn after_a_client_gave_up_the_next_one_claims_at_once() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    let key = part.key.clone();
    part.step(Input::Cancel { key, token: 1 });
    let effects = part.ask(2, request(2));
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
}

#[test]
fn a_node_that_is_called_the_owner_by_mistake_sends_itself_nothing() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    let (key, owner) = (part.key.clone(), id("c@h"));
    assert_eq!(part.hear("a@h", Msg::OwnerIs { key, owner }), []);
}

#[test]
fn a_part_that_turns_requests_away_forgets_them() {
    let mut other = Part::of("c@h");
    other.ask(1, request(1));
    let key = other.key.clone();
    other.hear("a@h", Msg::Full { key });
    other.engine.audit().expect("the books are right");
}

#[test]
fn a_question_from_before_a_view_is_answered_as_the_view_says() {
    let mut part = Part::of("a@h");
    part.put("c@h", 1, 3, "3");
    part.engine.sweep_at_once(0);
    let key = part.key.clone();
    part.leased = false;
    assert_eq!(part.step(Input::Locate { token: 1, key }), []);
    part.leased = true;
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h"])));
    let owners = effects.iter().filter_map(|effect| match effect {
        Effect::Found { found, .. } => found.as_ref().map(|found| found.owner.clone()),
        _ => None,
    });
    assert_eq!(owners.collect::<Vec<_>>(), [None]);
}

#[test]
fn a_newer_copy_than_that_of_the_owner_breaks_an_invariant() {
    let mut part = Part::owner_of_an_unacked_version();
    let effects = part.hear("b@h", part.hold(1, 9, "9"));
    assert!(matches!(effects[..], [Effect::Refused { .. }]));
}

#[test]
fn what_a_leaver_has_not_answered_is_not_lost() {
    let mut part = Part::owner_of_an_unacked_version();
    part.ask(2, request(2));
    part.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
    let mut answers = answers(&part.step(Input::Refuse));
    answers.sort();
    assert_eq!(answers, [(1, Answer::Unknown), (2, Answer::NotServing)]);
}

#[test]
fn only_the_home_answers_claims_and_only_those_of_who_stays() {
    let names = ["a@h", "b@h", "c@h"];
    assert_eq!(Part::of("c@h").claimed("b@h"), []);
    let view = leaving(1, &names, &["b@h"]);
    let mut home = Part::in_view("a@h", view, ranked(&names));
    assert_eq!(home.claimed("b@h"), []);
    assert_eq!(grants(&home.claimed("c@h")), 1);
}

#[test]
fn who_waits_for_a_key_claims_it_at_once_under_a_new_view() {
    let mut part = Part::of("c@h");
    part.ask(1, request(1));
    let effects = part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let claims = |msg: &&Msg| matches!(msg, Msg::Claim { .. });
    assert!(sent_to("a@h", &effects).into_iter().any(|msg| claims(&msg)));
}

#[test]
fn a_copy_that_a_client_waits_for_says_so() {
    let awaited = |effects: &[Effect]| -> Vec<bool> {
        let copies = effects.iter().filter_map(|effect| match effect {
            Effect::Copy { awaited, .. } => Some(*awaited),
            _ => None,
        });
        copies.collect()
    };
    let mut part = Part::of("a@h");
    assert_eq!(awaited(&part.ask(1, request(1))), [false]);
    assert_eq!(awaited(&part.ran("one", Some("1"))), [true]);
}

#[test]
fn questions_beyond_the_bound_are_refused_as_overloaded() {
    let mut part = Part::of("c@h");
    for token in 0..=PENDING_MAX as u64 {
        let key = part.key.clone();
        let answers = answers(&part.step(Input::Locate { token, key }));
        assert_eq!(answers.len(), usize::from(token == PENDING_MAX as u64));
    }
}

#[test]
fn a_server_that_ended_is_started_once_and_by_what_waits_for_it() {
    let mut part = Part::owner_of_an_unacked_version();
    let (key, gen_, again) = (part.key.clone(), Epoch(1), false);
    part.step(Input::Exited {
        key: key.clone(),
        gen_,
        again,
    });
    assert_eq!(starts(&part.ask(2, request(2))).len(), 1);
    assert_eq!(starts(&part.ask(3, request(3))).len(), 0);
    let effects = part.step(Input::Exited {
        key: key.clone(),
        gen_,
        again,
    });
    assert_eq!((starts(&effects).len(), runs(&effects)), (1, 2));
    assert_eq!(
        part.step(Input::Restart {
            key: key.clone(),
            gen_
        }),
        []
    );
    part.step(Input::Exited {
        key: key.clone(),
        gen_,
        again: true,
    });
    assert_eq!(
        part.step(Input::Restart {
            key,
            gen_: Epoch(0)
        }),
        []
    );
}

#[test]
fn an_ack_of_another_generation_counts_for_nothing() {
    let mut part = Part::of("a@h");
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    part.ask(1, request(1));
    part.ran("one", Some("1"));
    let (key, gen_, ver) = (part.key.clone(), Epoch(1), 1);
    assert_eq!(part.hear("b@h", Msg::PutAck { key, gen_, ver }), []);
    assert_eq!(answers(&part.acked("b@h", 1)), [reply(1, "one")]);
}

#[test]
fn a_question_that_was_given_up_is_not_answered() {
    let mut part = Part::of("c@h");
    let (token, key) = (1, part.key.clone());
    part.step(Input::Locate {
        token,
        key: key.clone(),
    });
    part.step(Input::Cancel { key, token });
    assert_eq!(part.hear("a@h", Msg::Located { token, found: None }), []);
}

#[test]
fn a_request_is_given_up_only_while_no_server_has_it() {
    for is_up in [true, false] {
        let mut part = Part::owner_of_an_unacked_version();
        part.ask(2, request(2));
        let (key, gen_, again) = (part.key.clone(), Epoch(1), true);
        let exited = Input::Exited {
            key: key.clone(),
            gen_,
            again,
        };
        let cancel = Input::Cancel {
            key: key.clone(),
            token: 2,
        };
        let steps = if is_up {
            [cancel, exited]
        } else {
            [exited, cancel]
        };
        for step in steps {
            part.step(step);
        }
        let effects = part.step(Input::Restart { key, gen_ });
        assert_eq!(runs(&effects), usize::from(is_up));
    }
}

#[test]
fn a_reply_that_finds_no_room_is_dropped_and_its_outcome_unknown() {
    let mut part = Part::of("a@h");
    part.engine = part.engine.with_bytes_max(4 * super::REQUEST_BYTES);
    part.ask(1, request(1));
    let (key, gen_) = (part.key.clone(), Epoch(1));
    let reply = Blob::from(&[7; 4 * super::REQUEST_BYTES][..]);
    let data = Some(data("1"));
    let ran = Ran::Done { reply, data };
    let effects = part.step(Input::Ran { key, gen_, ran });
    assert_eq!(answers(&effects), [(1, Answer::Unknown)]);
}
