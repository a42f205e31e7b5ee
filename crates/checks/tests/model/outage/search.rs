//! The model checker. It finds all states of the cluster first. Then it follows each actor through
//! them, which costs far less per state.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::Write;
use std::hash::BuildHasherDefault;

use statekeeper_protocol::engine::Proof;
use statekeeper_protocol::placement::Placement;
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key};
use statekeeper_protocol::view::View;

use super::Config;
use super::actor::{Actor, Call, Event, Setting, Violation};
use super::cluster::{Cluster, Step};
use super::node::{NAMES, NODES, Node, NodeSet, each, index_of, names};
use crate::hashing::{FoldHasher, fingerprint};

/// A broken promise, and the trace that leads to it.
pub(super) type Failure = (Violation, String);

/// A situation that a search can reach when several members are missing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Situation {
    /// The survivors serve no key. All other situations are within an outage.
    ClusterWaits,
    KeyWaits,
    KeyServed,
    /// Clients find that the actor is deleted.
    DeletionServed,
    /// Missing stores come back.
    StoresReturn,
    /// The outage ends without an operator.
    Ends,
    LossAccepted,
    FurtherCrash,
    PowerLoss,
    Renewal,
    SecondOutage,
}

/// One state of the cluster, as far as the actors depend on it.
struct Moment {
    /// The state before it, and the step from there. None for the first.
    parent: Option<(u32, Step)>,
    /// Each step, with the state after it and its events.
    steps: Vec<(Step, u32, Vec<Event>)>,
    epoch: Epoch,
    members: NodeSet,
    proof: Proof,
    placement: Option<Placement>,
    outages: Vec<Epoch>,
    is_synced: bool,
    is_whole: bool,
    serving: NodeSet,
    writable: NodeSet,
}

/// How an actor has come from one state to the next.
#[derive(Clone, Copy)]
enum Move {
    Call(Call),
    /// The step at that index in [`Moment::steps`].
    Step(u8),
}

/// The states of the cluster, by their numbers.
pub(super) struct Graph<'a> {
    config: &'a Config,
    moments: Vec<Moment>,
    pub(super) is_complete: bool,
}

impl<'a> Graph<'a> {
    /// Finds up to about `states_max` states, breadth first.
    pub(super) fn explore(config: &'a Config, states_max: usize) -> Self {
        let first = Cluster::first(config);
        let mut numbers = HashMap::from([(fingerprint(&first), 0)]);
        let mut moments = vec![Moment::of(config, &first, None)];
        let mut queue = VecDeque::from([(0, first)]);
        while moments.len() < states_max
            && let Some((from, cluster)) = queue.pop_front()
        {
            for step in cluster.steps(config) {
                let Some((next, events)) = cluster.after(config, step) else {
                    continue;
                };
                let to = match numbers.entry(fingerprint(&next)) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(new) => {
                        let number = *new.insert(moments.len() as u32);
                        moments.push(Moment::of(config, &next, Some((from, step))));
                        queue.push_back((number, next));
                        number
                    }
                };
                moments[from as usize].steps.push((step, to, events));
            }
        }
        Self {
            config,
            moments,
            is_complete: queue.is_empty(),
        }
    }

    pub(super) fn states(&self) -> usize {
        self.moments.len()
    }

    /// Checks the promises, and returns the situations that occur.
    pub(super) fn check(&self) -> Result<BTreeSet<Situation>, Failure> {
        let mut reached = self.situations();
        for ranking in self.config.rankings {
            self.follow(ranking, &mut reached)?;
        }
        match self.first_stuck().filter(|_| self.is_complete) {
            Some(stuck) => Err((Violation::Stuck, self.path_to(stuck))),
            None => Ok(reached),
        }
    }

    /// The situations that depend on no actor.
    fn situations(&self) -> BTreeSet<Situation> {
        let mut reached = BTreeSet::new();
        let waits = |moment: &Moment| moment.members != 0 && moment.placement.is_none();
        reached.extend(
            self.moments
                .iter()
                .any(waits)
                .then_some(Situation::ClusterWaits),
        );
        for moment in self
            .moments
            .iter()
            .filter(|moment| !moment.proof.is_needless())
        {
            reached.extend((moment.outages.len() > 1).then_some(Situation::SecondOutage));
            reached.extend(moment.steps.iter().filter_map(|(step, to, _)| {
                match step {
                    Step::Accept => Some(Situation::LossAccepted),
                    Step::Crash(_) => Some(Situation::FurtherCrash),
                    Step::PowerLoss => Some(Situation::PowerLoss),
                    Step::Renew => Some(Situation::Renewal),
                    Step::Merge(_) => Some(Situation::StoresReturn),
                    _ => self.moments[*to as usize]
                        .proof
                        .is_needless()
                        .then_some(Situation::Ends),
                }
            }));
        }
        reached
    }

    /// Visits all states of the actor whose key has that ranking.
    fn follow(&self, ranking: &str, reached: &mut BTreeSet<Situation>) -> Result<(), Failure> {
        let key = key_with(ranking);
        let settings = Vec::from_iter(self.moments.iter().map(|it| it.setting(&key)));
        let firsts = first_actors(self.config, &settings[0]);
        let mut known = HashSet::<_, BuildHasherDefault<FoldHasher>>::default();
        let mut parents: Vec<Option<(u32, Move)>> = vec![None; firsts.len()];
        let mut queue = VecDeque::from_iter((0..).zip(&firsts).map(|(n, it)| (n, 0, it.clone())));
        while let Some((number, moment, actor)) = queue.pop_front() {
            if let Err(wrong) = actor.judge(&settings[moment as usize]) {
                let (mut moves, mut number) = (Vec::new(), number);
                while let Some((parent, last)) = parents[number as usize] {
                    moves.push(last);
                    number = parent;
                }
                let trace = self.trace(&settings, &firsts[number as usize], &moves);
                return Err((wrong, format!("the key ranks {ranking}\n{trace}")));
            }
            reached.extend(actor.situation(&settings[moment as usize]));
            for next_move in self.moves(moment, &actor) {
                if let Some((to, next)) = self.after(&settings, moment, &actor, next_move)
                    && known.insert(next.fingerprint(&settings[to as usize], to))
                {
                    queue.push_back((parents.len() as u32, to, next));
                    parents.push(Some((number, next_move)));
                }
            }
        }
        Ok(())
    }

    fn moves(&self, moment: u32, actor: &Actor) -> Vec<Move> {
        let moment = &self.moments[moment as usize];
        let mut moves = Vec::with_capacity(16);
        moves.extend((0..moment.steps.len() as u8).map(Move::Step));
        moves.push(Move::Call(Call::Passivate));
        if actor.calls > 0 {
            for owner in each(moment.serving) {
                moves.extend([Call::Change(owner), Call::Delete(owner)].map(Move::Call));
            }
        }
        moves
    }

    /// None if that move is not possible, or no promise holds after it.
    fn after(
        &self,
        settings: &[Setting<'_>],
        from: u32,
        actor: &Actor,
        by: Move,
    ) -> Option<(u32, Actor)> {
        let before = &settings[from as usize];
        let (_, to, events) = match by {
            Move::Call(call) => return Some((from, actor.after_call(before, call)?)),
            Move::Step(at) => &self.moments[from as usize].steps[usize::from(at)],
        };
        let mut next = actor.clone();
        for event in events {
            next.take(*event, before, &settings[*to as usize]);
        }
        (!next.is_abandoned).then_some((*to, next))
    }

    /// The liveness check: the first state from which no fault-free path leads to one in which
    /// everything is served.
    fn first_stuck(&self) -> Option<u32> {
        let mut can_serve = Vec::from_iter(self.moments.iter().map(|it| it.is_whole));
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for (from, moment) in self.moments.iter().enumerate().rev() {
                let mut fault_free = moment
                    .steps
                    .iter()
                    .filter(|(step, ..)| step.is_fault_free());
                if !can_serve[from] && fault_free.any(|(_, to, _)| can_serve[*to as usize]) {
                    (can_serve[from], has_grown) = (true, true);
                }
            }
        }
        can_serve.iter().position(|can| !can).map(|it| it as u32)
    }

    fn path_to(&self, number: u32) -> String {
        let parent = self.moments[number as usize].parent;
        parent.map_or_else(String::new, |(parent, step)| {
            format!("{}{}\n", self.path_to(parent), describe(step))
        })
    }

    /// Formats a trace: the `moves`, which are given in reverse order, each with the copies after
    /// it.
    fn trace(&self, settings: &[Setting<'_>], first: &Actor, moves: &[Move]) -> String {
        let (mut moment, mut actor, mut text) = (0, first.clone(), format!("{:25}{first}\n", ""));
        for by in moves.iter().rev() {
            let what = match *by {
                Move::Call(call) => format!("{call:?}"),
                Move::Step(at) => describe(self.moments[moment as usize].steps[usize::from(at)].0),
            };
            (moment, actor) = self
                .after(settings, moment, &actor, *by)
                .expect("the move was made");
            let Moment { members, proof, .. } = &self.moments[moment as usize];
            let outage = if proof.is_needless() { "" } else { " outage" };
            let _ = writeln!(text, "{what:17} {:7}{actor}{outage}", names(*members));
        }
        text
    }
}

impl Moment {
    fn of(config: &Config, cluster: &Cluster, parent: Option<(u32, Step)>) -> Self {
        let view = cluster.view.as_ref().filter(|it| !it.waits());
        let recorded = cluster
            .nodes
            .iter()
            .flat_map(|it| &it.store.manifest.outages);
        let open = cluster.view.iter().flat_map(View::outages);
        let mut outages = Vec::from_iter(recorded.chain(open).map(|it| it.since));
        outages.sort_unstable();
        outages.dedup();
        Self {
            parent,
            steps: Vec::new(),
            epoch: view.map_or(Epoch(0), |it| it.epoch),
            members: cluster.running(),
            proof: view.map_or_else(Proof::default, |it| Proof::of(it, config.planted)),
            placement: view.map(Placement::of),
            outages,
            is_synced: cluster.is_synced,
            is_whole: cluster.is_whole() || cluster.is_opening(config),
            serving: cluster.places(|it| it.runs() && !it.disks().holds_answers()),
            writable: cluster.places(|it| it.to_clear.is_none()),
        }
    }

    fn setting<'a>(&'a self, key: &'a Key) -> Setting<'a> {
        let top = self.placement.as_ref().map(|it| it.first(key.hash(), 2));
        Setting {
            key,
            proof: &self.proof,
            epoch: self.epoch,
            top: top.map_or([0; 2], |it| [index_of(it[0]), index_of(it[1])]),
            is_synced: self.is_synced,
            serving: self.serving,
            writable: self.writable,
            outages: &self.outages,
        }
    }
}

/// The actor has never existed, or is passivated. Or else any node has activated it after that, and
/// has changed or deleted it.
fn first_actors(config: &Config, at: &Setting<'_>) -> Vec<Actor> {
    let mut new = Actor::new(at);
    new.calls = 2;
    let after = |actor: &Actor, call| {
        let mut next = actor.after_call(at, call).expect("the cluster serves");
        for place in each(at.serving) {
            next.take(
                Event::Write {
                    place,
                    removes: true,
                    keeps_previous: false,
                },
                at,
                at,
            );
        }
        next
    };
    let passivated = after(&after(&new, Call::Change(at.top[0])), Call::Passivate);
    let calls = each(at.serving)
        .map(Call::Change)
        .chain([Call::Delete(at.top[0])]);
    let mut actors = Vec::from_iter(calls.map(|call| after(&passivated, call)));
    actors.extend([new, passivated]);
    actors.iter_mut().for_each(|it| it.calls = config.calls);
    actors
}

/// A key whose ranking begins with the nodes of these names.
fn key_with(ranking: &str) -> Key {
    let members = Vec::from_iter((0..NODES).map(|place| Node::new(place).me));
    let alone = View::alone(ClusterId(1), members[0].clone());
    let placement = Placement::of(&View { members, ..alone });
    let has_ranking = |key: &Key| {
        let first = placement.first(key.hash(), ranking.len());
        first
            .iter()
            .map(|id| NAMES.as_bytes()[index_of(id)])
            .eq(ranking.bytes())
    };
    let mut keys = (0..100_000).map(|n| Key::new(ActorKind(1), n.to_string()));
    keys.find(has_ranking).expect("some key has any ranking")
}

fn describe(step: Step) -> String {
    match step {
        Step::Join(place) => format!("Join {}", &NAMES[place..=place]),
        Step::Merge(places) => format!("Merge {}", names(places)),
        Step::Crash(places) => format!("Crash {}", names(places)),
        _ => format!("{step:?}"),
    }
}
