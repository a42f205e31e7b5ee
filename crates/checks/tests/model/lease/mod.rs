//! L1, model-checked: a serving node is in every decided view.
//!
//! The nodes run the real [`Lease`] state machines in discrete time. Consensus is abstracted (one
//! candidate per epoch, decided by a majority of the previous view), but every vote obeys the real
//! lease guard. States that differ only in the absolute time are equal: deadlines are compared
//! relative to now.
//!
//! A node may crash. Only after that may it become known dead (by its guardian's death notice, a
//! newer incarnation at its address, or an operator's `forget`), and then no vote waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use super::hashing::Shared;
use super::roster::{MEMBERS, Place, member, place};
use super::search::Size::Small;
use super::search::{Searchable, Situation, applicable, assert_violates, check};
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::lease::Lease;
use statekeeper_protocol::types::{ClusterConfig, ClusterId, Member, Millis, NodeId};
use statekeeper_protocol::view::View;
use stateright::{Model, Property};

const L1: &str = "L1: a serving node is in every decided view";

const TICK: Millis = Millis(1_000);

#[derive(Debug)]
struct Config {
    members: &'static [Place],
    joiners: &'static [Place],
    /// L and G, in ticks.
    lease: u64,
    promise: u64,
    /// The L and G of a new cluster config that the members may adopt.
    others: Option<(u64, u64)>,
    epoch_max: usize,
    crashes: u8,
    /// Pongs may arrive late.
    late: bool,
    /// Pongs may be delayed, and piggybacked on the ponger's heartbeat.
    owed: bool,
    /// A live node may be falsely declared dead.
    liar: bool,
    planted: Planted,
}

#[derive(Clone, Debug)]
struct Node {
    /// Index into the decided views.
    epoch: usize,
    voted: bool,
    lease: Lease,
}

#[derive(Clone, Debug)]
struct State {
    now: Millis,
    nodes: BTreeMap<Place, Rc<Node>>,
    /// The view of epoch `i + 1` is at index `i`.
    views: Vec<Shared<View>>,
    candidate: Option<Shared<View>>,
    votes: BTreeSet<Place>,
    crashed: BTreeSet<Place>,
    dead: Vec<NodeId>,
    /// Pongs in flight: sender, receiver, epoch, and when the ping was sent.
    pongs: BTreeSet<(Place, Place, usize, Millis)>,
    /// The delayed pong: sender, receiver, and when the ping was sent.
    owed: Option<(Place, Place, Millis)>,
}

impl State {
    fn node_mut(&mut self, at: Place) -> Option<&mut Node> {
        self.nodes.get_mut(&at).map(Rc::make_mut)
    }

    /// The members of the first view that the last one lacks.
    fn evicted(&self) -> impl Iterator<Item = &NodeId> {
        let last = &self.views[self.views.len() - 1];
        self.views[0].ids().filter(|id| !last.contains(id))
    }
}

/// Hashes each time relative to now.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.nodes.len(), self.pongs.len()).hash(hasher);
        for (at, node) in &self.nodes {
            (at, node.epoch, node.voted).hash(hasher);
            for Member { id, .. } in MEMBERS.iter() {
                (node.lease.held_until(id) - self.now).hash(hasher);
                (node.lease.granted_until(id) - self.now).hash(hasher);
            }
        }
        for (from, to, epoch, sent) in &self.pongs {
            (from, to, epoch, self.now - *sent).hash(hasher);
        }
        let owed = self
            .owed
            .map(|(from, to, sent)| (from, to, self.now - sent));
        (owed, &self.views, &self.candidate).hash(hasher);
        (&self.votes, &self.crashed, &self.dead).hash(hasher);
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Action {
    Tick,
    /// A ping from `to`, and the pong from `from`.
    Pong {
        from: Place,
        to: Place,
    },
    /// A ping from `to`, whose pong `from` delays.
    DeferPong {
        from: Place,
        to: Place,
    },
    /// The delayed pong is sent, and arrives.
    SendDeferredPong,
    /// A late pong arrives.
    Arrive(Place, Place, usize, Millis),
    Propose(View),
    Vote(Place),
    Install(Place, usize),
    Crash(Place),
    /// A node is declared dead.
    Declare(Place),
}

fn cluster_config((lease, promise): (u64, u64)) -> ClusterConfig {
    ClusterConfig {
        lease: Millis(lease * TICK.0),
        promise: Millis(promise * TICK.0),
        ..ClusterConfig::default()
    }
}

impl Config {
    /// The next view if the members adopt the new cluster config. It changes nothing else, and
    /// comes once all have installed the last view.
    fn with_new_config(&self, state: &State) -> Option<View> {
        let last = state.views.len() - 1;
        let view = &state.views[last];
        let installed = |at: Place| state.nodes.get(&at).is_some_and(|node| node.epoch == last);
        let cluster_config = cluster_config(self.others?);
        let may = cluster_config != view.cluster_config && view.ids().map(place).all(installed);
        may.then(|| View {
            cluster_config,
            ..view.next(&[], None, &[])
        })
    }

    fn install(&self, state: &State, at: Place, epoch: usize) -> Rc<Node> {
        let before = state.nodes.get(&at).map(|node| node.lease.clone());
        let mut lease = before.unwrap_or_else(|| Lease::new(member(at).id));
        lease.plant(self.planted);
        lease.install(state.now, &state.views[epoch]);
        Rc::new(Node {
            epoch,
            voted: false,
            lease,
        })
    }

    fn may_vote(&self, state: &State, node: &Node, at: Place) -> bool {
        let Some(candidate) = &state.candidate else {
            return false;
        };
        let view = &state.views[node.epoch];
        if node.epoch + 1 != state.views.len() || state.votes.contains(&at) {
            return false;
        }
        let out: Vec<NodeId> = view
            .ids()
            .filter(|id| !candidate.contains(id))
            .cloned()
            .collect();
        node.lease.may_evict(state.now, &out, &state.dead)
    }
}

impl Searchable for Config {}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = self.members.iter().map(|p| member(*p)).collect();
        let view = View {
            members,
            cluster_config: cluster_config((self.lease, self.promise)),
            ..View::alone(ClusterId(1), member(0))
        };
        let (now, views) = (Millis(1_000_000), vec![Shared::new(view)]);
        let mut state = State {
            now,
            nodes: BTreeMap::new(),
            views,
            candidate: None,
            votes: BTreeSet::new(),
            crashed: BTreeSet::new(),
            dead: Vec::new(),
            pongs: BTreeSet::new(),
            owed: None,
        };
        // They installed their first view long ago.
        let long_ago = State {
            now: Millis(0),
            ..state.clone()
        };
        state.nodes = self
            .members
            .iter()
            .map(|p| (*p, self.install(&long_ago, *p, 0)))
            .collect();
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Tick);
        let last = state.views.len() - 1;
        for epoch in 0..=last {
            for at in state.views[epoch].ids().map(place) {
                let crashed = state.crashed.contains(&at);
                if !crashed && state.nodes.get(&at).is_none_or(|node| node.epoch < epoch) {
                    actions.push(Action::Install(at, epoch));
                }
            }
        }
        for (at, node) in &state.nodes {
            for (to, other) in &state.nodes {
                if at != to && node.epoch == other.epoch {
                    actions.push(Action::Pong { from: *at, to: *to });
                    // One delayed pong at a time is enough.
                    if self.owed && state.owed.is_none() {
                        actions.push(Action::DeferPong { from: *at, to: *to });
                    }
                }
            }
            if self.may_vote(state, node, *at) {
                actions.push(Action::Vote(*at));
            }
            if state.crashed.len() < usize::from(self.crashes) {
                actions.push(Action::Crash(*at));
            }
        }
        actions.extend(state.owed.map(|_| Action::SendDeferredPong));
        let pongs = state.pongs.iter();
        actions.extend(pongs.map(|&(from, to, epoch, sent)| Action::Arrive(from, to, epoch, sent)));
        let living = state
            .nodes
            .keys()
            .filter(|_| self.liar && state.dead.is_empty());
        let undeclared = |at: &&Place| !state.dead.contains(&member(**at).id);
        actions.extend(
            state
                .crashed
                .iter()
                .chain(living)
                .filter(undeclared)
                .map(|at| Action::Declare(*at)),
        );
        if state.candidate.is_none() && state.views.len() < self.epoch_max {
            actions.extend(self.with_new_config(state).map(Action::Propose));
            let view = &state.views[last];
            let joins: Vec<Member> = self
                .joiners
                .iter()
                .map(|j| member(*j))
                .filter(|j| !view.contains(&j.id))
                .collect();
            for out in std::iter::once(None).chain(view.ids().map(Some)) {
                for join in std::iter::once(None).chain(joins.iter().map(Some)) {
                    let out: Vec<NodeId> = out.into_iter().cloned().collect();
                    let next = view.next(&out, join, &[]);
                    if next.members != view.members && next.members.len() >= 2 {
                        actions.push(Action::Propose(next));
                    }
                }
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let now = state.now;
        match action {
            Action::Tick => {
                state.now = now + TICK;
                // Older pongs have no effect, even with the defect: no eviction comes that late.
                let longest = self.lease.max(self.others.map_or(0, |others| others.0));
                let oldest = Millis(2 * longest * TICK.0);
                let now = state.now;
                state.pongs.retain(|pong| now - pong.3 <= oldest);
                state.owed = state.owed.filter(|owed| now - owed.2 <= oldest);
            }
            Action::Arrive(from, to, epoch, sent) => {
                state.pongs.remove(&(from, to, epoch, sent));
                let node = state.node_mut(to)?;
                if node.epoch == epoch {
                    node.lease.pong(now, &MEMBERS[from].id, sent);
                }
            }
            Action::Pong { from, to } => {
                if state.node_mut(from)?.lease.ponged(now, &MEMBERS[to].id) {
                    // One late duplicate at a time is enough.
                    if self.late && state.pongs.is_empty() {
                        let epoch = state.nodes.get(&to)?.epoch;
                        state.pongs.insert((from, to, epoch, now));
                    }
                    state.node_mut(to)?.lease.pong(now, &MEMBERS[from].id, now);
                }
            }
            Action::DeferPong { from, to } => {
                let node = state.node_mut(from)?;
                node.lease.defer_pong(&MEMBERS[to].id, now);
                state.owed = Some((from, to, now));
            }
            Action::SendDeferredPong => {
                let (from, to, _) = state.owed.take()?;
                let ponger = state.node_mut(from)?;
                let epoch = ponger.epoch;
                let sent = ponger.lease.take_deferred_pong(now, &MEMBERS[to].id)?;
                let pinger = state.node_mut(to)?;
                if pinger.epoch == epoch {
                    pinger.lease.pong(now, &MEMBERS[from].id, sent);
                }
            }
            Action::Propose(view) => state.candidate = Some(Shared::new(view)),
            Action::Vote(at) => {
                let node = state.node_mut(at)?;
                node.voted = true;
                node.lease.vote();
                state.votes.insert(at);
                if 2 * state.votes.len() > state.views[last.nodes[&at].epoch].members.len() {
                    state.views.extend(state.candidate.take());
                    state.votes.clear();
                }
            }
            Action::Install(at, epoch) => {
                let node = self.install(&state, at, epoch);
                state.nodes.insert(at, node);
            }
            Action::Crash(at) => {
                state.nodes.remove(&at);
                state.crashed.insert(at);
            }
            Action::Declare(at) => {
                state.dead.push(member(at).id);
                state.dead.sort();
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn serves(state: &State, node: &Node) -> bool {
            node.lease.leased_until(state.now) > state.now
        }
        let mut properties = vec![
            Property::always(L1, |_, state: &State| {
                state
                    .nodes
                    .iter()
                    .filter(|(_, node)| serves(state, node))
                    .all(|(at, node)| {
                        state
                            .views
                            .iter()
                            .skip(node.epoch)
                            .all(|view| view.contains(&MEMBERS[*at].id))
                    })
            }),
            Property::sometimes(
                "two nodes serve in the last epoch",
                |config: &Config, state: &State| {
                    let last = |node: &&Rc<Node>| {
                        node.epoch + 1 == config.epoch_max && serves(state, node)
                    };
                    state.nodes.values().filter(last).count() > 1
                },
            ),
        ];
        let situations: [Situation<Self>; _] = [
            (true, "a running node is evicted", |_, state| {
                state
                    .evicted()
                    .any(|id| state.nodes.contains_key(&place(id)))
            }),
            (
                !self.joiners.is_empty(),
                "a joiner serves",
                |config, state| {
                    state
                        .nodes
                        .get(&config.joiners[0])
                        .is_some_and(|node| serves(state, node))
                },
            ),
            (
                self.crashes > 0,
                "a dead node is evicted within its promise",
                |_, state| {
                    let voters = || state.nodes.values().filter(|node| node.voted);
                    state.evicted().any(|id| {
                        state.dead.contains(id)
                            && voters().any(|node| node.lease.granted_until(id) > state.now)
                    })
                },
            ),
            (
                self.late,
                "a pong is in flight to an evicted node",
                |_, state| {
                    state
                        .evicted()
                        .any(|id| state.pongs.iter().any(|pong| pong.1 == place(id)))
                },
            ),
            (self.owed, "an evicted node is owed a pong", |_, state| {
                state
                    .evicted()
                    .any(|id| state.owed.is_some_and(|pong| pong.1 == place(id)))
            }),
            (
                self.others.is_some(),
                "an eviction follows a new lease setting",
                |_, state| {
                    state.evicted().next().is_some()
                        && state.views[0].cluster_config != state.views[1].cluster_config
                },
            ),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

const PAIR: Config = Config {
    members: &[0, 1],
    joiners: &[2],
    lease: 2,
    promise: 2,
    others: None,
    epoch_max: 3,
    crashes: 0,
    late: false,
    owed: false,
    liar: false,
    planted: Planted::NONE,
};
const THREE: Config = Config {
    members: &[0, 1, 2],
    joiners: &[3],
    lease: 1,
    promise: 1,
    epoch_max: 2,
    ..PAIR
};

#[test]
fn a_serving_one_of_three_is_in_every_decided_view() {
    check(THREE, Small);
}

#[test]
fn a_serving_one_of_two_or_three_is_in_every_decided_view() {
    check(PAIR, Small);
}

#[test]
fn a_promise_may_outlast_the_lease() {
    check(
        Config {
            promise: 2,
            joiners: &[],
            ..THREE
        },
        Small,
    );
}

#[test]
fn a_serving_node_is_in_every_decided_view_when_the_dead_are_not_waited_for() {
    check(
        Config {
            crashes: 1,
            joiners: &[],
            ..THREE
        },
        Small,
    );
    check(Config { crashes: 1, ..PAIR }, Small);
}

/// A pong counts from when its ping was sent.
const LATE: Config = Config {
    late: true,
    joiners: &[],
    ..THREE
};

#[test]
fn a_serving_node_is_in_every_decided_view_though_pongs_come_late() {
    check(LATE, Small);
}

/// A pong may wait for the ponger's next heartbeat.
const OWED: Config = Config {
    owed: true,
    joiners: &[],
    ..THREE
};

#[test]
fn a_serving_node_is_in_every_decided_view_though_pongs_wait() {
    check(OWED, Small);
}

#[test]
fn declaring_a_living_node_dead_lets_an_evicted_node_serve() {
    let liar = true;
    assert_violates(Config { liar, ..THREE }, L1);
}

/// The members adopt a shorter or a longer lease, and then one of them may be voted out.
const SHORTER: Config = Config {
    lease: 2,
    promise: 2,
    others: Some((1, 1)),
    joiners: &[],
    epoch_max: 3,
    ..THREE
};

#[test]
fn a_serving_node_is_in_every_decided_view_though_the_members_take_over_another_lease() {
    check(SHORTER, Small);
    check(
        Config {
            lease: 1,
            promise: 1,
            others: Some((2, 2)),
            ..SHORTER
        },
        Small,
    );
}

#[cfg(debug_assertions)]
mod defects;
