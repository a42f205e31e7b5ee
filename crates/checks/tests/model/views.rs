//! V1, model-checked: no epoch has two decided views.
//!
//! The nodes run the real [`Agreement`] (Paxos) state machines. The network is a set of messages
//! that only grows: any message sent may arrive at any time, any number of times, or never. Nodes
//! crash, and a crash may become known. The lease only delays votes, so it is left out here and
//! checked in `model/lease/mod.rs`.
//!
//! A crashed process may restart, but its new incarnation is not an acceptor. A non-member that
//! knows the view may try to propose, and is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::hashing::{Memo, Shared, fingerprint};
use super::roster::{Place, member, place};
use super::search::Size::{Medium, Small};
use super::search::{Searchable, Situation, applicable, assert_violates, check};
use statekeeper_protocol::agreement::{Agreement, Effect, Msg};
use statekeeper_protocol::defect::{Defect, Planted};
use statekeeper_protocol::types::{ClusterId, Epoch, NodeId};
use statekeeper_protocol::view::View;
use stateright::{Model, Property};

const V1: &str = "V1: no epoch has two decided views";

#[derive(Debug)]
struct Config {
    members: &'static [Place],
    joiners: &'static [Place],
    /// The nodes that propose, and the nodes that crash or are evicted.
    proposers: &'static [Place],
    crashing: &'static [Place],
    /// How many proposals are started, and how many nodes crash.
    proposals: u8,
    crashes: u8,
    epoch_max: u64,
    evicted_max: usize,
    /// A live node may be falsely declared dead.
    liar: bool,
    planted: Planted,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Node {
    view: Shared<View>,
    agreement: Shared<Agreement>,
}

impl Node {
    /// Lets the agreement take a step, and returns its effects.
    fn step(&mut self, step: impl FnOnce(&mut Agreement, &mut Vec<Effect>)) -> Vec<Effect> {
        let mut agreement = Agreement::clone(&self.agreement);
        let mut effects = Vec::new();
        step(&mut agreement, &mut effects);
        self.agreement = Shared::new(agreement);
        effects
    }

    fn receive(&mut self, from: Place, msg: Msg, dead: &[NodeId]) -> Vec<Effect> {
        self.step(|agreement, out| agreement.receive(&member(from).id, msg, dead, |_| true, out))
    }
}

thread_local! {
    /// Whether a message would change its receiver.
    static MATTERS: Memo<bool> = Memo::new();
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Envelope {
    epoch: Epoch,
    from: Place,
    to: Place,
    msg: Msg,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    /// Running nodes with a view. Joiners have none until they install one.
    nodes: BTreeMap<Place, Node>,
    crashed: BTreeMap<Place, Shared<View>>,
    dead: Vec<NodeId>,
    net: BTreeSet<Rc<Envelope>>,
    decided: BTreeMap<Epoch, Shared<View>>,
    fork: bool,
    half: bool,
    proposals: u8,
    crashes: u8,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Action {
    Propose(Place, View),
    /// A proposal by a node that is not a member.
    Intrude(Place, View),
    Deliver(Rc<Envelope>),
    Install(Place, Epoch),
    Crash(Place),
    Declare(Place),
    Restart(Place),
}

impl Config {
    fn node(&self, id: &NodeId, view: &Shared<View>) -> Node {
        let mut agreement = Agreement::new(id.clone(), view);
        agreement.plant(self.planted);
        let view = view.clone();
        let agreement = Shared::new(agreement);
        Node { view, agreement }
    }

    /// Carries out a state machine's effects. Its messages to itself arrive at once.
    fn perform(&self, state: &mut State, at: Place, effects: Vec<Effect>) {
        let view = state.nodes[&at].view.clone();
        let mut own = Vec::new();
        for effect in effects {
            let (to, msg) = match effect {
                Effect::Send { to, msg } => (vec![to], msg),
                Effect::Broadcast(msg) => (view.ids().cloned().collect(), msg),
                Effect::Wait => unreachable!("no lease forbids a vote here"),
                Effect::Decided(next) => {
                    let next = Shared::new(next);
                    let voters = state.nodes.len() * 2 <= view.members.len();
                    state.half |= voters && !state.dead.is_empty();
                    state.fork |= state
                        .decided
                        .get(&next.epoch)
                        .is_some_and(|known| *known != next);
                    state.decided.entry(next.epoch).or_insert(next);
                    continue;
                }
            };
            for to in to {
                // A rejection only speeds a proposer up by naming the round to outbid, so here it
                // counts as lost.
                if matches!(&msg, Msg::Promise { ballot, .. } if ballot.node != to) {
                    continue;
                }
                if place(&to) == at {
                    own.push(msg.clone());
                } else {
                    state.net.insert(Rc::new(Envelope {
                        epoch: view.epoch,
                        from: at,
                        to: place(&to),
                        msg: msg.clone(),
                    }));
                }
            }
        }
        for msg in own {
            self.receive(state, at, at, msg);
        }
    }

    fn receive(&self, state: &mut State, from: Place, at: Place, msg: Msg) {
        let dead = &state.dead;
        let Some(node) = state.nodes.get_mut(&at) else {
            return;
        };
        let effects = node.receive(from, msg, dead);
        self.perform(state, at, effects);
    }

    /// The desired views that a member may propose: with evictions, an admission, or both.
    fn desired_views(&self, state: &State, at: Place, view: &View, desired_views: &mut Vec<View>) {
        let others: Vec<NodeId> = view
            .ids()
            .filter(|id| place(id) != at && self.crashing.contains(&place(id)))
            .cloned()
            .collect();
        let fresh = |j: &&Place| {
            !view.contains(&member(**j).id)
                && !state.crashed.contains_key(*j)
                && !state.nodes.contains_key(*j)
        };
        for evicted in 0_u32..1 << others.len() {
            if evicted.count_ones() as usize > self.evicted_max {
                continue;
            }
            let out: Vec<NodeId> = others
                .iter()
                .enumerate()
                .filter(|(i, _)| evicted >> i & 1 == 1)
                .map(|(_, id)| id.clone())
                .collect();
            if !out.is_empty() {
                desired_views.push(view.next(&out, None, &[]));
            }
            desired_views.extend(
                self.joiners
                    .iter()
                    .filter(fresh)
                    .map(|j| view.next(&out, Some(&member(*j)), &[])),
            );
        }
    }

    /// Reduces the state space by dropping messages that can never have an effect: those to crashed
    /// nodes, of past epochs or superseded ballots, and those already delivered (a duplicate
    /// changes nothing).
    fn tidy(&self, state: &mut State) {
        let (nodes, crashed) = (&state.nodes, &state.crashed);
        state.net.retain(|envelope| {
            let Some(node) = nodes.get(&envelope.to) else {
                return !crashed.contains_key(&envelope.to) || self.planted.has(Defect::Amnesia);
            };
            if node.view.epoch != envelope.epoch {
                return node.view.epoch < envelope.epoch;
            }
            let changes_it = || {
                let mut after = node.clone();
                after.receive(envelope.from, envelope.msg.clone(), &state.dead);
                after != *node
            };
            MATTERS.with(|memo| memo.get(fingerprint(&(node, envelope, &state.dead)), changes_it))
        });
    }
}

impl Searchable for Config {}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = self.members.iter().map(|p| member(*p)).collect();
        let view = Shared::new(View {
            members,
            ..View::alone(ClusterId(1), member(0))
        });
        let node = |p: &Place| (*p, self.node(&member(*p).id, &view));
        vec![State {
            nodes: self.members.iter().map(node).collect(),
            crashed: BTreeMap::new(),
            dead: Vec::new(),
            net: BTreeSet::new(),
            decided: BTreeMap::from([(Epoch(1), view.clone())]),
            fork: false,
            half: false,
            proposals: self.proposals,
            crashes: self.crashes,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.fork {
            return;
        }
        for (at, node) in &state.nodes {
            if state.crashes > 0 && self.crashing.contains(at) {
                actions.push(Action::Crash(*at));
            }
            if self.liar && !state.dead.contains(&member(*at).id) {
                actions.push(Action::Declare(*at));
            }
            if state.proposals > 0
                && self.proposers.contains(at)
                && node.view.epoch < Epoch(self.epoch_max)
            {
                let mut desired_views = Vec::new();
                self.desired_views(state, *at, &node.view, &mut desired_views);
                actions.extend(
                    desired_views
                        .into_iter()
                        .map(|desired| Action::Propose(*at, desired)),
                );
            }
        }
        for at in self.joiners.iter().filter(|j| !state.nodes.contains_key(j)) {
            if state.proposals > 0 && !state.crashed.contains_key(at) {
                let mut desired_views = Vec::new();
                self.desired_views(state, *at, &state.decided[&Epoch(1)], &mut desired_views);
                actions.extend(
                    desired_views
                        .into_iter()
                        .map(|desired| Action::Intrude(*at, desired)),
                );
            }
        }
        for at in state.crashed.keys() {
            actions.push(Action::Restart(*at));
            if !state.dead.contains(&member(*at).id) {
                actions.push(Action::Declare(*at));
            }
        }
        for envelope in &state.net {
            if state
                .nodes
                .get(&envelope.to)
                .is_some_and(|node| node.view.epoch == envelope.epoch)
            {
                actions.push(Action::Deliver(envelope.clone()));
            }
        }
        for (epoch, view) in &state.decided {
            for at in view
                .ids()
                .map(place)
                .filter(|at| !state.crashed.contains_key(at))
            {
                if state
                    .nodes
                    .get(&at)
                    .is_none_or(|node| node.view.epoch < *epoch)
                {
                    actions.push(Action::Install(at, *epoch));
                }
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Propose(at, desired) => {
                state.proposals -= 1;
                let effects = state
                    .nodes
                    .get_mut(&at)?
                    .step(|agreement, out| agreement.propose(desired, out));
                self.perform(&mut state, at, effects);
            }
            Action::Intrude(at, desired) => {
                state.proposals -= 1;
                let mut node = self.node(&member(at).id, &state.decided[&Epoch(1)]);
                let effects = node.step(|agreement, out| agreement.propose(desired, out));
                if effects.is_empty() {
                    return None;
                }
                state.nodes.insert(at, node);
                self.perform(&mut state, at, effects);
            }
            Action::Deliver(sent) => self.receive(&mut state, sent.from, sent.to, sent.msg.clone()),
            Action::Install(at, epoch) => {
                let view = state.decided[&epoch].clone();
                state.nodes.insert(at, self.node(&member(at).id, &view));
            }
            Action::Crash(at) => {
                state.crashes -= 1;
                let node = state.nodes.remove(&at)?;
                state.crashed.insert(at, node.view);
            }
            Action::Declare(at) => {
                state.dead.push(member(at).id);
                state.dead.sort();
                let places: Vec<Place> = state.nodes.keys().copied().collect();
                for at in places {
                    let dead = state.dead.clone();
                    let effects = state
                        .nodes
                        .get_mut(&at)?
                        .step(|agreement, out| agreement.reconsider(&dead, out));
                    self.perform(&mut state, at, effects);
                }
            }
            Action::Restart(at) => {
                let view = state.crashed[&at].clone();
                let NodeId { name, incarnation } = member(at).id;
                let incarnation = NodeId::next_incarnation(0, Some(incarnation), self.planted);
                let id = NodeId { name, incarnation };
                if !view.contains(&id) {
                    return None; // it would be just another joiner
                }
                state.crashed.remove(&at);
                state.nodes.insert(at, self.node(&id, &view));
            }
        }
        self.tidy(&mut state);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(V1, |_, state: &State| !state.fork),
            Property::sometimes(
                "the last epoch is decided",
                |config: &Config, state: &State| {
                    state.decided.contains_key(&Epoch(config.epoch_max))
                },
            ),
        ];
        let situations: [Situation<Self>; _] = [
            (
                self.members.len().is_multiple_of(2)
                    && 2 * usize::from(self.crashes) >= self.members.len(),
                "half of the members decide",
                |_, state| state.half,
            ),
            (
                self.proposals > 1 && self.members.len() > 2,
                "two proposers compete",
                |_, state| {
                    let mut requests = state.net.iter().filter(|sent| {
                        matches!(sent.msg, Msg::Accept { .. } | Msg::Prepare { .. })
                    });
                    requests
                        .next()
                        .is_some_and(|first| requests.any(|sent| sent.from != first.from))
                },
            ),
            (
                !self.joiners.is_empty(),
                "a joiner installs a view",
                |config, state| state.nodes.contains_key(&config.joiners[0]),
            ),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

const PAIR: Config = Config {
    members: &[0, 1],
    joiners: &[2, 3],
    proposers: &[0, 1, 2, 3],
    crashing: &[0, 1, 2, 3],
    proposals: 2,
    crashes: 2,
    epoch_max: 2,
    evicted_max: 1,
    liar: false,
    planted: Planted::NONE,
};

const THREE: Config = Config {
    members: &[0, 1, 2],
    joiners: &[],
    ..PAIR
};

const FOUR: Config = Config {
    members: &[0, 1, 2, 3],
    proposers: &[0, 1],
    crashing: &[2, 3],
    ..THREE
};

#[test]
fn a_pair_with_joiners_never_forks() {
    check(PAIR, Small);
}

#[test]
fn three_never_fork() {
    check(THREE, Small);
}

/// Promises can report accepted views of two different ballots only if there are three ballots.
const THREE_BALLOTS: Config = Config {
    crashing: &[1, 2],
    proposals: 3,
    crashes: 0,
    ..THREE
};

#[test]
fn three_never_fork_in_three_ballots() {
    check(THREE_BALLOTS, Small);
}

#[test]
fn four_never_fork() {
    check(Config { crashes: 0, ..FOUR }, Small);
    check(Config { crashes: 1, ..FOUR }, Medium);
}

#[test]
fn half_of_four_decide_when_the_others_are_known_dead() {
    check(
        Config {
            proposals: 1,
            ..FOUR
        },
        Small,
    );
}

#[test]
fn views_follow_each_other_without_a_fork() {
    check(
        Config {
            epoch_max: 3,
            ..PAIR
        },
        Small,
    );
}

#[test]
fn declaring_a_living_node_dead_forks() {
    assert_violates(Config { liar: true, ..PAIR }, V1);
}

#[cfg(debug_assertions)]
mod defects {
    use super::Action::{Intrude, Propose};
    use super::*;
    use crate::search::assert_violates_after;

    fn forks(defect: Defect, config: Config) {
        forks_after(&[], defect, config);
    }

    /// The same after scripted proposals, for a fork that is many steps away.
    fn forks_after(opening: &[Action], defect: Defect, config: Config) {
        let planted = defect.into();
        assert_violates_after(Config { planted, ..config }, opening, V1);
    }

    /// A second view with these members.
    fn view_of(places: &[Place]) -> View {
        View {
            epoch: Epoch(2),
            members: places.iter().copied().map(member).collect(),
            ..View::alone(ClusterId(1), member(0))
        }
    }

    #[test]
    fn proposing_without_promises_forks() {
        let crashes = 0;
        forks(Defect::NoPhase1, Config { crashes, ..THREE });
    }

    #[test]
    fn half_of_the_members_without_known_deaths_fork() {
        forks(Defect::Half, PAIR);
    }

    #[test]
    fn less_than_half_fork_however_many_are_known_dead() {
        let evicted_max = 2;
        forks(
            Defect::UnboundedDead,
            Config {
                evicted_max,
                ..THREE
            },
        );
    }

    #[test]
    fn a_forgetful_restart_under_the_same_identity_forks() {
        let crashes = 1;
        let opening = [Propose(2, view_of(&[1, 2])), Propose(0, view_of(&[0, 1]))];
        forks_after(&opening, Defect::Amnesia, Config { crashes, ..THREE });
    }

    #[test]
    fn a_proposer_that_takes_up_the_lowest_accepted_view_forks() {
        let opening = [Propose(0, view_of(&[0, 2])), Propose(1, view_of(&[0, 1]))];
        forks_after(&opening, Defect::LowestAccepted, THREE_BALLOTS);
    }

    #[test]
    fn an_outsider_that_counts_votes_forks() {
        let opening = [Intrude(2, view_of(&[0])), Intrude(3, view_of(&[0, 3]))];
        forks_after(&opening, Defect::Outsider, PAIR);
    }
}
