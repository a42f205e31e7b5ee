//! Poison messages, model-checked: no message is quarantined without evidence, and real poison
//! stops after a few nodes, one at a time.
//!
//! The [`AttemptLog`] and the [`ClusterConditions`] are the shipped code. One actor has one send on
//! probation. Its owner may crash, leave, hand the actor over, or be evicted and live on. The power
//! may fail, and the actor then returns to its last checkpoint. An evicted node rejoins at any
//! time, and no further node is evicted before it has. The send has a new number in each view.

use statekeeper_protocol::attempts::{AttemptLog, Candidate, Evidence, NODES_MAX, Ruling};
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::Request;
use statekeeper_protocol::sends::Delivery;
use statekeeper_protocol::types::{ActorKind, ClusterId, Key, Member, NodeId};
use statekeeper_protocol::view::{Restored, View};
use stateright::{Model, Property};

use super::search::Size::Small;
use super::search::{Searchable, check};

const EVIDENCE: &str = "a quarantine follows two attempts whose nodes died or are silent";
const DOUBT: &str = "a quarantine after a power loss follows three such attempts";
const BOUNDED: &str = "poison crashes three nodes, or four if the power has failed";
const WAITS: &str = "no attempt begins while records in memory lack copies";
const ONCE: &str = "after an attempt that has crashed its node, the next one waits for all copies";
const ISOLATED: &str = "the attempt before a quarantine is isolated";
const STOPS: &str = "a message is quarantined";

/// The time at which each view is installed, and a time at which the cluster is quiet.
const VIEW_MS: u64 = 1_000;
const QUIET_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
struct Attempts {
    is_poison: bool,
    faults: u8,
    planted: Planted,
}

/// One version of the actor, and what has really become of the attempts in it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Actor {
    log: AttemptLog,
    is_done: bool,
    /// The nodes of the attempts that have not ended, oldest first.
    attempts: Vec<NodeId>,
    /// Whether an isolated attempt has begun.
    was_isolated: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    actor: Actor,
    checkpoint: Actor,
    view: View,
    /// The name of the owner, as an index of the sorted members.
    owner: usize,
    conditions: ClusterConditions,
    is_running: bool,
    /// The incarnations whose process has died, and one that is evicted but lives.
    dead: Vec<NodeId>,
    evicted: Option<Member>,
    has_lost_power: bool,
    /// How many nodes the message has crashed, the one before its probation included.
    crashes: usize,
    faults: u8,
    violated: Option<&'static str>,
    is_quarantined: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Begin,
    /// The handler ends, or crashes its node.
    End,
    Checkpoint,
    ResidentsRepaired,
    Repaired,
    Rejoin,
    Crash,
    Leave,
    Move,
    Evict,
    PowerLoss,
}

fn successor(member: &Member) -> Member {
    let id = NodeId::new(member.id.name.as_str(), member.id.incarnation + 1);
    Member::new(id, "")
}

impl State {
    fn owner(&self) -> Member {
        self.view.members[self.owner].clone()
    }

    /// Installs the next view, in which the actor has another owner. All members see all views.
    fn install(&mut self, view: View, left: &[NodeId]) {
        self.owner = (self.owner + 1) % view.members.len();
        self.conditions = self
            .conditions
            .next(&view.members[0].id, &view, left, VIEW_MS);
        (self.view, self.is_running) = (view, false);
    }

    fn replace_owner(&mut self, has_left: bool) {
        let owner = self.owner();
        let view = self.view.next(&[], Some(&successor(&owner)), &[]);
        let (left, dead) = (has_left.then(|| owner.id.clone()), !has_left);
        self.dead.extend(dead.then_some(owner.id));
        self.install(view, left.as_slice());
    }

    fn require(&mut self, holds: bool, property: &'static str) {
        self.violated = self.violated.or((!holds).then_some(property));
    }
}

impl Attempts {
    fn begin(&self, s: &mut State) -> Option<()> {
        let delivery = Delivery {
            from: Key::new(ActorKind(1), "sender"),
            stream: 1,
            number: s.view.epoch.0,
            after: None,
            made_ms: 0,
            call: Blob::EMPTY,
            has_or_else: false,
            wants_result: false,
            options: None,
            is_on_probation: true,
            forgotten: Vec::new(),
        };
        let mut conditions = s.conditions.clone();
        conditions.me = Some(s.owner().id);
        let id = s.actor.log.id_of_send(&delivery, self.planted);
        let message = Candidate::send(
            id,
            &delivery,
            &Request::default(),
            (s.view.epoch, &conditions),
        );
        let judged = s
            .actor
            .log
            .judge(&message, &conditions, QUIET_MS, self.planted);
        let (ruling, evidence) = judged.expect("it is on probation");
        match ruling {
            Ruling::Later | Ruling::Wait => return None,
            Ruling::Attempt | Ruling::Isolate => {
                s.require(
                    !conditions.is_repairing || conditions.are_residents_repaired,
                    WAITS,
                );
                s.require(!conditions.is_repairing || s.crashes == 1, ONCE);
                s.actor
                    .log
                    .set(&message.id, evidence.with_attempt(&conditions), 0);
                s.actor.attempts.push(s.owner().id);
                s.actor.was_isolated |= ruling == Ruling::Isolate;
                s.is_running = true;
                if self.is_poison {
                    s.checkpoint = s.actor.clone();
                }
            }
            Ruling::Quarantine => {
                let is_silent = |id: &NodeId| s.evicted.as_ref().is_some_and(|it| it.id == *id);
                let attempts = s.actor.attempts.iter();
                let lost = attempts.filter(|id| s.dead.contains(id) || is_silent(id));
                let (lost, restored_at) = (lost.count(), conditions.restored_at);
                s.require(lost >= 2, EVIDENCE);
                s.require(
                    lost >= 3 || evidence.0.iter().all(|it| it.1 >= restored_at),
                    DOUBT,
                );
                s.require(s.actor.was_isolated, ISOLATED);
                s.actor.log.set(&message.id, Evidence::default(), 0);
                (s.actor.is_done, s.is_quarantined) = (true, true);
            }
        }
        Some(())
    }
}

impl Searchable for Attempts {}

impl Model for Attempts {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = ["a@h", "b@h", "c@h"].map(|name| Member::new(NodeId::new(name, 1), ""));
        let view = View {
            members: members.to_vec(),
            ..View::alone(ClusterId(1), members[0].clone())
        };
        vec![State {
            actor: Actor::default(),
            checkpoint: Actor::default(),
            conditions: ClusterConditions::default().next(&members[0].id, &view, &[], VIEW_MS),
            view,
            owner: 0,
            is_running: false,
            dead: Vec::new(),
            evicted: None,
            has_lost_power: false,
            crashes: 1,
            faults: 0,
            violated: None,
            is_quarantined: false,
        }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Checkpoint, ResidentsRepaired, Repaired, Rejoin]);
        actions.extend((!s.actor.is_done).then_some(if s.is_running { End } else { Begin }));
        if s.faults < self.faults && !s.is_quarantined {
            actions.extend([Crash, Leave, Move, PowerLoss]);
            actions.extend(s.evicted.is_none().then_some(Evict));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        use Action::*;
        let mut s = before.clone();
        s.faults += u8::from(matches!(action, Crash | Leave | Move | Evict | PowerLoss));
        match action {
            Begin => self.begin(&mut s)?,
            End if self.is_poison => {
                s.crashes += 1;
                s.require(
                    s.crashes <= NODES_MAX + usize::from(s.has_lost_power),
                    BOUNDED,
                );
                s.replace_owner(false);
            }
            End => {
                (s.actor, s.is_running) = (Actor::default(), false);
                s.actor.is_done = true;
            }
            Checkpoint => s.checkpoint = s.actor.clone(),
            ResidentsRepaired => s.conditions.are_residents_repaired = s.conditions.is_repairing,
            Repaired => {
                s.conditions.is_repairing = false;
                s.conditions.are_residents_repaired = false;
            }
            Rejoin => {
                let evicted = s.evicted.take()?;
                let member = Member {
                    responsive_since: Some(evicted.id.incarnation),
                    ..successor(&evicted)
                };
                s.install(s.view.next(&[], Some(&member), &[]), &[]);
            }
            Crash => s.replace_owner(false),
            Leave => s.replace_owner(true),
            Move => (s.owner, s.is_running) = ((s.owner + 1) % s.view.members.len(), false),
            Evict => {
                let owner = s.evicted.insert(s.owner()).id.clone();
                s.install(s.view.next(&[owner], None, &[]), &[]);
            }
            PowerLoss => {
                let mut view = s.view.next(&[], None, &[]);
                s.dead.extend(view.ids().cloned());
                view.members = view.members.iter().map(successor).collect();
                view.recovery.get_or_insert_default().restored = Some(Restored {
                    epoch: view.epoch,
                    ..Restored::default()
                });
                (s.actor, s.has_lost_power) = (s.checkpoint.clone(), true);
                s.install(view, &[]);
            }
        }
        (s != *before && before.violated.is_none()).then_some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EVIDENCE, |_, s: &State| s.violated != Some(EVIDENCE)),
            Property::always(DOUBT, |_, s: &State| s.violated != Some(DOUBT)),
            Property::always(BOUNDED, |_, s: &State| s.violated != Some(BOUNDED)),
            Property::always(WAITS, |_, s: &State| s.violated != Some(WAITS)),
            Property::always(ISOLATED, |_, s: &State| s.violated != Some(ISOLATED)),
            Property::always(ONCE, |_, s: &State| s.violated != Some(ONCE)),
            Property::sometimes(
                "an attempt runs before all copies are in place",
                |_, s: &State| s.is_running && s.conditions.is_repairing,
            ),
            Property::sometimes(STOPS, |_, s: &State| s.is_quarantined),
            Property::sometimes("a quarantine follows a power loss", |_, s: &State| {
                s.is_quarantined && s.has_lost_power
            }),
            Property::sometimes(
                "the node of an attempt outlives its eviction",
                |_, s: &State| {
                    s.evicted
                        .iter()
                        .any(|member| s.actor.attempts.contains(&member.id))
                },
            ),
        ]
    }
}

fn model(is_poison: bool, faults: u8, planted: Planted) -> Attempts {
    Attempts {
        is_poison,
        faults,
        planted,
    }
}

#[test]
fn a_quarantine_needs_evidence_and_poison_stops_after_three_nodes() {
    check(model(false, 3, Planted::NONE), Small);
    check(model(true, 2, Planted::NONE), Small);
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_of_attempts_is_found() {
    use statekeeper_protocol::defect::Defect;

    for (defect, is_poison, faults, property) in [
        (Defect::QuarantinedAtFirstLoss, false, 1, EVIDENCE),
        (Defect::LeaveIsEvidence, false, 2, EVIDENCE),
        (Defect::EvictionIsEvidence, false, 2, EVIDENCE),
        (Defect::RollbackIsEvidence, false, 2, DOUBT),
        (Defect::PoisonRetriedForever, true, 0, BOUNDED),
        (Defect::RenumberingDropsEvidence, true, 0, BOUNDED),
        (Defect::PoisonRetriedAtOnce, true, 0, WAITS),
        (Defect::PoisonRetriedBeforeRepair, true, 0, ONCE),
    ] {
        super::search::assert_violates(model(is_poison, faults, defect.into()), property);
    }
}
