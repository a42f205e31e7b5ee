//! I3, model-checked: deduplication. Of the requests that nodes forward under their own ids, none
//! is applied twice, and none that may still be retried is evicted, however messages are delayed,
//! duplicated or reordered. `client_ids.rs` checks the ids of clients.
//!
//! The [`Issuer`]s and the [`DedupWindow`] are the real ones. A sent message can arrive at any
//! later time, repeatedly, or never. The actor can crash, and then restarts from its backup. Only
//! backed-up requests are answered. If the actor keeps fewer replies than there are requests in
//! flight, it may refuse a request only if it has executed that one, or a later one of the same
//! node before a restart. An erasure may evict any reply at any time (X1).

use std::collections::{BTreeMap, BTreeSet};

use super::search::Size::Small;
use super::search::{Searchable, Situation, applicable, check};
use statekeeper_protocol::codec;
use statekeeper_protocol::dedup::{DEDUP_WINDOW_LEN, DedupResult, DedupWindow, Ids, Issuer};
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::types::{NodeId, RequestId};
use stateright::{Model, Property};

const ONCE: &str = "I3: no request is applied twice";
const KNOWN: &str = "the reply of what may be asked for again is known";
const FORGETS: &str = "replies that were heard are forgotten";

#[derive(Clone, Copy, Debug)]
struct Config {
    issuers: usize,
    /// How many requests each issuer makes.
    requests: usize,
    /// The total number of retransmissions.
    resends: u8,
    crashes: u8,
    /// The total number of requests that are abandoned.
    timeouts: u8,
    /// The size of the dedup window.
    dedup_len: usize,
    /// Whether erasures evict replies.
    erases: bool,
    planted: Planted,
}

/// An actor: its dedup window, and how often it applied each request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Actor {
    dedup: DedupWindow,
    applied: BTreeMap<RequestId, u8>,
}

impl Actor {
    /// The actor as its backup stores it.
    fn serialized(&self) -> Self {
        let (dedup, applied) = (serialized(&self.dedup), self.applied.clone());
        Self { dedup, applied }
    }
}

/// A dedup window as a backup stores it.
pub(super) fn serialized(dedup: &DedupWindow) -> DedupWindow {
    let mut bytes = Vec::new();
    codec::write(dedup, &mut bytes).expect("it can be serialized");
    codec::read(&bytes).expect("it can be deserialized")
}

/// A request in flight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Sent {
    id: RequestId,
    span: u16,
    again: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    issuers: Vec<Issuer>,
    issued: Vec<usize>,
    net: BTreeSet<Sent>,
    actor: Actor,
    backup: Actor,
    resends: u8,
    crashes: u8,
    timeouts: u8,
    /// A request that may still be retried was refused, since its outcome is unknown.
    refused: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Issue(usize),
    Resend(usize, RequestId),
    Arrive(Sent),
    Backup,
    Crash,
    ReceiveReply(usize, RequestId),
    TimeOut(usize, RequestId),
    Erase(RequestId),
}

impl State {
    fn open(&self) -> impl Iterator<Item = (usize, RequestId)> {
        let issuers = self.issuers.iter().enumerate();
        issuers.flat_map(|(at, issuer)| issuer.open().map(move |id| (at, id)))
    }

    fn send(&mut self, at: usize, id: RequestId, again: bool, planted: Planted) {
        let span = self.issuers[at].span(id, planted);
        self.net.insert(Sent { id, span, again });
    }
}

impl Searchable for Config {}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let issuer = |n| Issuer::new(&NodeId::new(format!("{n}@h"), 1), 0);
        vec![State {
            issuers: (0..self.issuers).map(issuer).collect(),
            issued: vec![0; self.issuers],
            net: BTreeSet::new(),
            actor: Actor::default(),
            backup: Actor::default(),
            resends: 0,
            crashes: 0,
            timeouts: 0,
            refused: false,
        }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        let may_issue = (0..self.issuers).filter(|at| s.issued[*at] < self.requests);
        actions.extend(may_issue.map(Action::Issue));
        actions.extend(s.net.iter().copied().map(Action::Arrive));
        if s.backup != s.actor {
            actions.push(Action::Backup);
            if s.crashes < self.crashes {
                actions.push(Action::Crash);
            }
        }
        if self.erases {
            actions.extend(s.actor.dedup.iter().map(|(id, _)| Action::Erase(id)));
        }
        for (at, id) in s.open() {
            if s.resends < self.resends {
                actions.push(Action::Resend(at, id));
            }
            if s.timeouts < self.timeouts {
                actions.push(Action::TimeOut(at, id));
            }
            if s.backup.applied.contains_key(&id) {
                actions.push(Action::ReceiveReply(at, id));
            }
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        match action {
            Action::Issue(at) => {
                s.issued[at] += 1;
                let id = s.issuers[at].issue();
                s.send(at, id, false, self.planted);
            }
            Action::Resend(at, id) => {
                s.resends += 1;
                s.send(at, id, true, self.planted);
            }
            Action::Arrive(Sent { id, span, again }) => {
                let is_open = s.open().any(|(_, open)| open == id);
                let ids = Ids {
                    id: Some(id),
                    span,
                    again,
                    ..Ids::default()
                };
                match s.actor.dedup.lookup(ids, self.planted) {
                    DedupResult::New => {
                        s.actor.dedup.remember(ids, b"reply", self.dedup_len);
                        *s.actor.applied.entry(id).or_default() += 1;
                    }
                    DedupResult::Replied(_) => {}
                    DedupResult::Forgotten => {
                        let of_node = |other: &&RequestId| other.0 >> 100 == id.0 >> 100;
                        let mut applied = s.actor.applied.keys().filter(of_node);
                        let counts =
                            |other: &RequestId| *other == id || s.crashes > 0 && *other > id;
                        let may_refuse = self.forgets() && applied.any(counts);
                        s.refused |= is_open && !may_refuse;
                    }
                }
            }
            Action::Backup => s.backup = s.actor.serialized(),
            Action::Crash => {
                s.crashes += 1;
                s.actor = s.backup.clone();
            }
            Action::Erase(id) => s.actor.dedup.evict_replies(&[id], self.planted),
            Action::ReceiveReply(at, id) => s.issuers[at].close(id),
            Action::TimeOut(at, id) => {
                s.timeouts += 1;
                s.issuers[at].close(id);
            }
        }
        (s != *before).then_some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONCE, |_, s: &State| {
                s.actor.applied.values().all(|times| *times <= 1)
            }),
            Property::always(KNOWN, |config: &Self, s: &State| {
                let applied = |id: &RequestId| s.actor.applied.contains_key(id);
                let mut open = s.open().map(|(_, id)| id).filter(applied);
                let known = |id| s.actor.dedup.iter().any(|(known, _)| known == id);
                !s.refused && (config.forgets() || open.all(known))
            }),
            Property::sometimes(FORGETS, |_, s: &State| {
                s.actor.dedup.len() < s.actor.applied.len()
            }),
        ];
        let situations: [Situation<Self>; _] = [
            (
                self.crashes > 0,
                "all requests are applied, after all faults",
                |config, s| {
                    let faults = (config.resends, config.crashes, config.timeouts);
                    (s.resends, s.crashes, s.timeouts) == faults
                        && s.backup.applied.len() == config.issuers * config.requests
                },
            ),
            (
                self.forgets(),
                "a reply is evicted before it was heard",
                |_, s| {
                    let is_evicted = |id| s.actor.dedup.iter().all(|(known, _)| known != id);
                    s.open()
                        .any(|(_, id)| s.actor.applied.contains_key(&id) && is_evicted(id))
                },
            ),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

impl Config {
    /// Whether the actor may evict replies that were never received.
    fn forgets(&self) -> bool {
        self.dedup_len < DEDUP_WINDOW_LEN || self.erases
    }
}

const ONE: Config = Config {
    issuers: 1,
    requests: 4,
    resends: 2,
    crashes: 1,
    timeouts: 1,
    dedup_len: DEDUP_WINDOW_LEN,
    erases: false,
    planted: Planted::NONE,
};

const TWO: Config = Config {
    issuers: 2,
    requests: 2,
    resends: 2,
    ..ONE
};

const ERASING: Config = Config {
    requests: 3,
    resends: 1,
    erases: true,
    ..ONE
};

#[test]
fn what_one_node_forwards_is_applied_once() {
    check(ONE, Small);
}

#[test]
fn what_two_nodes_forward_is_applied_once() {
    check(TWO, Small);
}

#[test]
fn what_is_forgotten_before_it_was_heard_is_not_applied_again() {
    for config in [TWO, ONE] {
        let dedup_len = 1;
        check(
            Config {
                dedup_len,
                ..config
            },
            Small,
        );
    }
}

#[test]
fn a_request_whose_reply_is_erased_is_not_applied_again() {
    check(ERASING, Small);
}

#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;
    use crate::search::assert_violates;

    fn is_caught(defect: Defect, property: &'static str) {
        let planted = defect.into();
        assert_violates(Config { planted, ..ONE }, property);
    }

    #[test]
    fn what_is_said_to_be_heard_and_is_not_gets_no_reply() {
        is_caught(Defect::UnheardForgotten, KNOWN);
    }

    #[test]
    fn a_request_that_comes_late_is_applied_twice() {
        is_caught(Defect::LateRequest, ONCE);
    }

    #[test]
    fn a_request_that_was_overtaken_is_refused() {
        let config = Config {
            planted: Defect::OvertakenForgotten.into(),
            dedup_len: 1,
            ..ONE
        };
        assert_violates(config, KNOWN);
    }

    #[test]
    fn a_request_whose_id_is_erased_is_applied_twice() {
        let planted = Defect::IdErasedWithReply.into();
        assert_violates(Config { planted, ..ERASING }, ONCE);
    }
}
