//! A refresh keeps all invariants of the data protocol (X1). Each search begins with a member that
//! has a record, and is no keeper of the next write. An owner sends one refresh, which then arrives
//! never, late or repeatedly.

use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::engine::RefreshedRecord;
use statekeeper_protocol::shard::Input;
use stateright::{Expectation, Model, Property};

use super::harness::net::{KEY, Version, index};
use super::harness::world::{Action, World};
use super::*;
use crate::search::Searchable;

const UNCHANGED: &str = "X1: a refresh breaks no invariant of the data protocol";

/// The actor is passivated on its holders, and the client has one more operation.
const AFTER_PASSIVATION: &[Action] = &[call(0), Action::Passivate(0)];

/// The joiner 0 replaces 1 as the keeper. The record of 1 still names the owner.
const AFTER_JOIN: &[Action] = &[call(2), Action::Admit(0)];

const CALLED_AGAIN: Cfg = Cfg {
    ops: 2,
    live_every: 64,
    ..PASSIVATED
};

#[derive(Debug)]
struct Refreshing {
    cfg: Cfg,
    /// The actions before the search. The cluster settles after each.
    opening: &'static [Action],
    /// The node that the client calls next.
    owner: u8,
}

#[derive(Clone, Hash, Debug)]
struct State {
    world: World,
    /// The refresh in flight, and its receiver.
    sent: Option<(u8, RefreshedRecord)>,
}

/// A random walk gives each variant a weight of its own.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Progress(Action),
    Disturb(Action),
    SendRefresh(u8),
    ReceiveRefresh,
}

impl Refreshing {
    /// The refresh that the driver of this node may send now.
    fn refresh_from(&self, world: &World, node: u8) -> Option<(u8, RefreshedRecord)> {
        let engine = world.node(node)?.engine();
        let holder = index(engine.outdated_holder(&KEY)?);
        let (gen_, ver, data) = engine.owned_state(&KEY)?;
        let record = RefreshedRecord {
            epoch: engine.epoch(),
            key: KEY.clone(),
            gen_,
            ver,
            data: data.clone(),
        };
        let may_send = engine.backed_up(&KEY, gen_)? >= ver
            || self.cfg.planted.has(Defect::RefreshBeforeBackup);
        may_send.then_some((holder, record))
    }

    /// Makes progress until nothing changes, and then loses all duplicates.
    fn settled(&self, mut world: World) -> World {
        loop {
            let mut actions = Vec::new();
            self.cfg.choices(&world, &mut actions);
            actions.retain(is_progress);
            let mut successors = actions
                .iter()
                .filter_map(|action| self.cfg.after(&world, *action));
            let Some(next) = successors.find(|next| *next != world) else {
                world.net.clear();
                return world;
            };
            world = next;
        }
    }

    fn violated(&self, world: &World) -> Option<&'static str> {
        let is_violated = |property: &Property<Cfg>| {
            property.expectation == Expectation::Always && !(property.condition)(&self.cfg, world)
        };
        Some(self.cfg.properties().into_iter().find(is_violated)?.name)
    }
}

impl Searchable for Refreshing {
    fn explain(&self, _: &str, states: &[State]) -> String {
        let last = states.last().expect("a first state");
        format!("{:?}: {last:?}", self.violated(&last.world))
    }
}

impl Model for Refreshing {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let after = |world, action| self.cfg.after(&world, action).expect("it is possible");
        let mut world = self.cfg.first();
        for action in self.opening {
            world = self.settled(after(world, *action));
        }
        let world = after(world, call(self.owner));
        vec![State { world, sent: None }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let mut actions = Vec::new();
        self.cfg.choices(&state.world, &mut actions);
        if let Some((holder, _)) = state.sent {
            steps.push(Step::ReceiveRefresh);
            // The harness completes only the barriers that matter without a refresh.
            if self.cfg.may_complete(&state.world, holder) {
                actions.push(Action::Complete(holder));
            }
        } else {
            steps.extend(
                state
                    .world
                    .living()
                    .map(|(node, _)| Step::SendRefresh(node)),
            );
        }
        steps.extend(
            actions
                .into_iter()
                .map(|action| match is_progress(&action) {
                    true => Step::Progress(action),
                    false => Step::Disturb(action),
                }),
        );
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let State {
            mut world,
            mut sent,
        } = before.clone();
        match step {
            Step::Progress(action) | Step::Disturb(action) => {
                world = self.cfg.after(&world, action)?
            }
            Step::SendRefresh(node) => sent = Some(self.refresh_from(&world, node)?),
            Step::ReceiveRefresh => {
                let (holder, record) = sent.clone()?;
                self.cfg
                    .step(&mut world, holder, Input::Refresh(Box::new(record)));
                self.cfg.finish(&mut world);
            }
        }
        Some(State { world, sent })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(UNCHANGED, |model, state| {
                model.violated(&state.world).is_none()
            }),
            Property::<Self>::sometimes("a holder gets the last write by a refresh", |_, state| {
                is_refreshed(state) == Some(true)
            }),
        ]
    }
}

fn is_refreshed(state: &State) -> Option<bool> {
    let (holder, record) = state.sent.as_ref()?;
    let holder = state.world.node(*holder)?;
    let (version, val, ..) = holder.rec()?;
    let has_it = version == Version::of(record.gen_, record.ver);
    Some(has_it && val.operations().count_ones() > 1 && holder.engine().epoch() == record.epoch)
}

fn is_progress(action: &Action) -> bool {
    matches!(
        action,
        Action::Deliver(_) | Action::Complete(_) | Action::Install { .. }
    )
}

const fn call(node: u8) -> Action {
    Action::Send {
        client: 0,
        node,
        hint: None,
    }
}

fn after_passivation(cfg: Cfg) -> Refreshing {
    Refreshing {
        owner: cfg.backups as u8 + 1,
        cfg,
        opening: AFTER_PASSIVATION,
    }
}

/// A join passes the refreshed record on, and a retry claims the key.
fn joined() -> Cfg {
    Cfg {
        joiners: set(&[3]),
        joins: 1,
        retries: 1,
        ..CALLED_AGAIN
    }
}

/// The actor is passivated again, and a member is lost.
const LOST: Cfg = Cfg {
    passivations: 2,
    crashes: 1,
    evicts: 1,
    ..CALLED_AGAIN
};

/// The same with a write that follows the refresh.
const OVERTAKEN: Cfg = Cfg { ops: 3, ..LOST };

#[test]
fn a_refreshed_record_is_passed_on_at_a_join() {
    check(after_passivation(joined()), Medium);
}

#[test]
fn a_refresh_races_with_a_passivation_and_a_loss() {
    check(after_passivation(OVERTAKEN), Medium);
}

#[test]
fn a_record_with_two_backups_is_refreshed() {
    let cfg = Cfg {
        backups: 2,
        init: set(&[0, 1, 2, 3]),
        passivations: 1,
        ..LOST
    };
    check(after_passivation(cfg), Medium);
}

#[test]
fn a_refresh_brings_a_tombstone() {
    let cfg = Cfg {
        deletes: true,
        leaves: 1,
        passivations: 2,
        ..CALLED_AGAIN
    };
    check(after_passivation(cfg), Medium);
}

#[test]
fn the_record_of_a_former_keeper_is_refreshed() {
    let cfg = Cfg {
        init: set(&[1, 2]),
        joiners: set(&[0]),
        joins: 1,
        retries: 1,
        passivations: 0,
        ..LOST
    };
    check(
        Refreshing {
            cfg,
            opening: AFTER_JOIN,
            owner: 2,
        },
        Medium,
    );
}

#[cfg(debug_assertions)]
mod defects {
    use super::*;
    use crate::search::assert_violates;

    fn violates(defect: Defect, cfg: Cfg) {
        let cfg = Cfg {
            planted: defect.into(),
            live_every: 0,
            ..cfg
        };
        assert_violates(after_passivation(cfg), UNCHANGED);
    }

    #[test]
    fn a_refresh_that_is_ahead_of_the_home_makes_two_owners() {
        violates(Defect::RefreshBeforeBackup, joined());
    }

    #[test]
    fn a_refresh_that_replaces_a_later_version_loses_a_write() {
        violates(Defect::LateRefresh, OVERTAKEN);
    }
}
