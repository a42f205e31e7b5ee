//! The model's actions, transitions and properties.

use statekeeper_protocol::membership;
use statekeeper_protocol::types::Millis;
use stateright::{Model, Property};

use super::ledger::has_two;
use super::world::*;
use crate::search::Searchable;
use crate::trail::Mark;

/// An action of the model.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Action {
    /// The oldest message in flight arrives, or a tick passes.
    Step,
    /// All default steps up to the next tick.
    Round,
    /// The next message, and all that follow it on its lane, are delayed until the next tick.
    Hold,
    Crash(Place),
    /// A guardian reports the crashed node's death to all nodes.
    DeathNotice,
    Restart(Place),
    Partition(Place),
    Ask(Place),
    Connect(Place, Place),
    Forget(Place, Place),
    Leave(Place),
    Passivate(Place),
}

impl Cfg {
    /// The initial state. If `formed` is set, the nodes are already one cluster.
    pub fn first(&self) -> World {
        let mut w = World {
            now: Millis(1_000),
            ticks: 0,
            fresh: true,
            nodes: Default::default(),
            incarnations: [0; PLACES],
            files: Default::default(),
            links: Default::default(),
            wire: Vec::new(),
            held: Default::default(),
            partition: None,
            unwitnessed: None,
            budget: self.budget,
            disturbed: 0,
            lossy: false,
            next_op: 0,
            ordered: Default::default(),
            dialled: Default::default(),
            ledger: Ledger::default(),
            trail: Default::default(),
        };
        for at in 0..self.nodes {
            self.start(&mut w, at);
        }
        // Let the listening period before bootstrap pass.
        (0..10).for_each(|_| self.round(&mut w));
        if self.formed {
            for at in 1..self.nodes {
                self.join(&mut w, at, 0);
            }
            let rounds = (0..60).take_while(|_| {
                self.round(&mut w);
                !w.is_synced(self.nodes)
            });
            assert!(rounds.count() < 60, "they find each other");
        }
        w.ticks = 0;
        w.disturbed = 0;
        w
    }

    fn join(&self, w: &mut World, at: Place, to: Place) {
        w.dialled.insert((at, to));
        w.connect(at, to);
    }

    /// Takes one step of the default schedule. Returns whether it was a tick.
    fn step(&self, w: &mut World) -> bool {
        w.fresh = false;
        let next = w.wire.iter().position(|(lane, _)| !w.held.contains(lane));
        match next {
            Some(next) => {
                let (lane, item) = w.wire.remove(next);
                self.deliver(w, &lane, item);
            }
            None => self.tick(w),
        }
        w.check();
        next.is_none()
    }

    fn round(&self, w: &mut World) {
        let steps = (0..2_000).take_while(|_| !self.step(w)).count();
        assert!(steps < 2_000, "the nodes never fall silent");
    }

    /// Whether the run is over, and has been undisturbed long enough to recover.
    fn is_due(&self, w: &World) -> bool {
        w.ticks == self.ticks
            && w.disturbed + self.recovery_ticks <= w.ticks
            && w.ordered.len() == w.budget.connects.len()
            && w.living().count() >= if self.reckless { self.nodes } else { 2 }
    }

    fn may_lose(&self, w: &World) -> bool {
        !w.lossy && w.is_well()
    }
}

impl World {
    fn is_synced(&self, count: usize) -> bool {
        let is = |n: &Node| {
            n.members.view().members.len() == count
                && n.engine().is_complete()
                && n.members.leased_until() > self.now
        };
        self.living().filter(|(_, n)| is(n)).count() == count
    }

    fn next_lane(&self) -> Option<&Lane> {
        self.wire
            .iter()
            .map(|(lane, _)| lane)
            .find(|lane| !self.held.contains(lane))
    }
}

impl Searchable for Cfg {
    const BOUND: usize = 2_000;

    fn explain(&self, _: &str, states: &[World]) -> String {
        let lines = Vec::from_iter(states.iter().map(World::line));
        format!("{}\n{:?}", lines.join("\n"), states.last())
    }
}

impl Model for Cfg {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.first()]
    }

    fn actions(&self, w: &World, acts: &mut Vec<Action>) {
        if w.ticks >= self.ticks || !w.ledger.violated.is_empty() {
            return;
        }
        let b = &w.budget;
        let early = w.ticks + self.recovery_ticks <= self.ticks;
        let mut fine = false;
        if early {
            if b.holds > 0 {
                fine = true;
                if w.next_lane().is_some() {
                    acts.push(Action::Hold);
                }
            }
            if b.crashes > 0 && !self.reckless {
                fine = true;
                if !w.lossy {
                    acts.extend(w.living().map(|(p, _)| Action::Crash(p)));
                }
            }
            if b.death_notices > 0 && w.unwitnessed.is_some() {
                fine = true;
                acts.push(Action::DeathNotice);
            }
        }
        if early && w.fresh {
            let living = || w.living().map(|(p, _)| p);
            if b.requests > 0 {
                acts.extend(living().map(Action::Ask));
            }
            if b.crashes > 0 && self.reckless {
                acts.extend(living().map(Action::Crash));
            }
            if b.partitions > 0 && w.partition.is_none() && !w.lossy {
                acts.extend(living().map(Action::Partition));
            }
            if b.restarts > 0 {
                let gone = |p: &Place| w.node(*p).is_none() && w.incarnations[*p] > 0;
                acts.extend((0..PLACES).filter(gone).map(Action::Restart));
            }
            if b.forgets > 0 {
                for gone in (0..PLACES).filter(|p| w.node(*p).is_none() && w.incarnations[*p] > 0) {
                    acts.extend(living().map(|p| Action::Forget(p, gone)));
                }
            }
            if b.leaves > 0 && self.may_lose(w) {
                acts.extend(living().map(Action::Leave));
            }
            if b.passivations > 0 {
                let idle = |(p, n): (Place, &Node)| {
                    let gen_ = n.engine().owns(&key())?;
                    n.engine()
                        .may_passivate(&key(), gen_)
                        .then_some(Action::Passivate(p))
                };
                acts.extend(w.living().filter_map(idle));
            }
            let open = b.connects.iter().filter(|c| !w.ordered.contains(c));
            acts.extend(open.map(|(a, b)| Action::Connect(*a, *b)));
        }
        acts.push(if fine { Action::Step } else { Action::Round });
    }

    fn next_state(&self, last: &World, action: Action) -> Option<World> {
        let mut w = last.clone();
        match action {
            Action::Step => {
                self.step(&mut w);
                return Some(w);
            }
            Action::Round => {
                self.round(&mut w);
                return Some(w);
            }
            Action::Hold => {
                w.budget.holds -= 1;
                let lane = w.next_lane()?.clone();
                w.held.insert(lane);
            }
            Action::Crash(at) => {
                w.budget.crashes -= 1;
                w.ledger.too_many |= w.lossy;
                w.lossy = true;
                w.ledger.crashed = Some(w.now);
                w.unwitnessed = w.node(at).map(|n| n.members.me().id.clone());
                w.end(at);
            }
            Action::DeathNotice => {
                w.budget.death_notices -= 1;
                let dead = w.unwitnessed.take()?;
                for at in 0..PLACES {
                    self.members(&mut w, at, membership::Input::Died(dead.clone()));
                }
                w.ledger.died = true;
            }
            Action::Restart(at) => {
                w.budget.restarts -= 1;
                self.start(&mut w, at);
            }
            Action::Partition(at) => {
                w.budget.partitions -= 1;
                w.lossy = true;
                w.partition = Some((at, w.now + Millis(self.partition_ticks * TICK.0)));
                let id = w.node(at)?.members.me().id.clone();
                let peers: Vec<_> = w.living().map(|(_, n)| n.members.me().id.clone()).collect();
                peers.iter().for_each(|peer| w.hang_up(&id, peer));
            }
            Action::Ask(at) => {
                w.budget.requests -= 1;
                w.next_op += 1;
                let op = w.next_op;
                self.request(&mut w, at, op, false);
            }
            Action::Connect(at, to) => {
                w.ordered.insert((at, to));
                self.join(&mut w, at, to);
            }
            Action::Forget(at, gone) => {
                w.budget.forgets -= 1;
                let name = member(gone, 0).id.name;
                let forget = membership::Input::Forget {
                    names: vec![name],
                    token: 0,
                };
                self.members(&mut w, at, forget);
            }
            Action::Leave(at) => {
                w.budget.leaves -= 1;
                self.members(
                    &mut w,
                    at,
                    membership::Input::Leave {
                        for_good: false,
                        token: 0,
                    },
                );
            }
            Action::Passivate(at) => {
                w.budget.passivations -= 1;
                self.passivate(&mut w, at);
            }
        }
        w.disturbed = w.ticks;
        w.check();
        Some(w)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(checks::I1, |_, w: &World| {
                !w.ledger.violated.contains(checks::I1)
            }),
            Property::always(checks::I2, |_, w: &World| {
                !w.ledger.violated.contains(checks::I2)
            }),
            Property::always(checks::I3, |_, w: &World| {
                !w.ledger.violated.contains(checks::I3)
            }),
            Property::always(checks::V1, |_, w: &World| {
                !w.ledger.violated.contains(checks::V1)
            }),
            Property::always(checks::V2, |_, w: &World| {
                !w.ledger.violated.contains(checks::V2)
            }),
            Property::always(checks::V3, |_, w: &World| {
                !w.ledger.violated.contains(checks::V3)
            }),
            Property::always(checks::L1, |_, w: &World| {
                !w.ledger.violated.contains(checks::L1)
            }),
            Property::always(checks::UNBROKEN, |_, w: &World| {
                !w.ledger.violated.contains(checks::UNBROKEN)
            }),
            Property::always(checks::I4, |cfg: &Cfg, w: &World| {
                !cfg.recovers || !cfg.is_due(w) || w.is_well() && w.ledger.open.is_empty()
            }),
            Property::sometimes(goals::ANSWERED, |cfg: &Cfg, w: &World| {
                w.ledger.acked.len() == usize::from(cfg.budget.requests)
            }),
            Property::sometimes(goals::RECOVERED, |cfg: &Cfg, w: &World| {
                cfg.is_due(w) && w.is_well()
            }),
            Property::sometimes(goals::REJOINED, |_, w: &World| {
                w.ledger.rejoined && w.is_well() && w.living().count() == PLACES
            }),
            Property::sometimes(goals::WITNESSED, |_, w: &World| {
                let early = |at: Millis| w.now < at + TIMINGS.promise;
                w.ledger.died && w.ledger.crashed.is_some_and(early) && w.is_well()
            }),
            Property::always(checks::C1, |_, w: &World| {
                !w.ledger.violated.contains(checks::C1)
            }),
            Property::sometimes(goals::LOSS_REPORTED, |_, w: &World| w.ledger.loss_reported),
            Property::sometimes(goals::LEFT, |_, w: &World| w.ledger.left),
            Property::sometimes(goals::SPENT, |_, w: &World| {
                let b = &w.budget;
                let faults = b.holds + b.crashes + b.death_notices + b.restarts + b.partitions;
                let commands = b.requests + b.forgets + b.leaves + b.passivations;
                faults + commands == 0 && w.ordered.len() == b.connects.len()
            }),
            Property::sometimes(goals::FAILED_OVER, |_, w: &World| {
                has_two(w.ledger.ackers.values())
            }),
            Property::sometimes(goals::CACHED, |_, w: &World| w.trail.has(Mark::CachedReply)),
            Property::sometimes(goals::OFFERED, |_, w: &World| w.trail.has(Mark::Want)),
            Property::sometimes(goals::ON_PROBATION, |_, w: &World| {
                w.trail.has(Mark::Probation)
            }),
        ]
    }
}
