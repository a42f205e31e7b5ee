//! B2: in restore mode only the import changes an actor, and no earlier request runs after it.
//!
//! Shipped engines share one key. Clients write at any moment before the end of the mode, and each
//! node installs the views at its own time. Links keep their order, and deliver at any time.
//! The import follows the barrier. Without one, the restore leaves the actor alone.
//!
//! An earlier command may have had the mode first. It does not notice the takeover, and sends its
//! import at any time.
//!
//! No node or message is lost.

use std::collections::VecDeque;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{CallAnswer, Effect, Engine, IMPORT, Input, Msg, Ran};
use statekeeper_protocol::restore_mode::{LatestRestore, RestoreEnd};
use statekeeper_protocol::shard::requests;
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key};
use statekeeper_protocol::view::View;
use stateright::{Model, Property};

use crate::roster::{Place, member, place};
use crate::search::{Searchable, Size, check};

const BEGUN: Epoch = Epoch(2);

/// The token of a request also ends its payload, and is the state that it writes.
const FIRST_WRITE: u8 = b'a';
const EARLIER_IMPORT: u8 = b'E';

const ONLY_IMPORTS: &str = "no write of a client runs after its node has installed the mode";
const GENERATION: &str = "only the import raises the generation";
const FENCING: &str = "no import of the earlier command runs after the barrier of the takeover";
const TRUTHFUL: &str = "a refused write has not run";
const SETTLES: &str = "all requests end, and the copies have the last acknowledged state";

#[derive(Debug)]
struct RestoreModel {
    nodes: usize,
    writes: u8,
    /// The epoch from which the last command has the mode. If it is after [`BEGUN`], an earlier
    /// command has had it.
    taken: Epoch,
    planted: Planted,
}

#[derive(Clone, PartialEq, Hash, Debug)]
struct RestoreWorld {
    engines: Vec<Engine>,
    /// By sender, and then by receiver.
    links: Vec<Vec<VecDeque<(Epoch, Msg)>>>,
    mailboxes: Vec<VecDeque<u8>>,
    asked: Vec<u8>,
    ran: Vec<u8>,
    answers: Vec<(u8, CallAnswer)>,
    has_late_write: bool,
    has_late_import: bool,
}

#[derive(Clone, PartialEq, Debug)]
enum RestoreStep {
    Ask(Place, u8),
    Handle(Place),
    Deliver(Place, Place),
    Install(Place),
}

fn key() -> Key {
    Key::new(ActorKind(1), "key")
}

impl RestoreModel {
    fn ended(&self) -> Epoch {
        self.taken.next()
    }

    fn view(&self, epoch: Epoch) -> View {
        let mut view = View::alone(ClusterId(1), member(0));
        view.members = (0..self.nodes).map(member).collect();
        view.epoch = epoch;
        let mut restore = LatestRestore::new(BEGUN);
        if epoch >= self.taken {
            restore.take_over(self.taken, 1, self.planted);
        }
        restore.end = (epoch == self.ended()).then_some(RestoreEnd::Finished);
        view.record_restore((epoch >= BEGUN).then_some(restore));
        view
    }

    /// Whether the owner's check of the fencing token lets this request run.
    fn admits(&self, owner: &Engine, token: u8) -> bool {
        let conditions = ClusterConditions::default().next(&member(0).id, owner.view(), &[], 0);
        match token {
            EARLIER_IMPORT => conditions.admits_restore(BEGUN),
            IMPORT => conditions.admits_restore(self.taken),
            _ => true,
        }
    }
}

impl RestoreWorld {
    fn step(&mut self, node: Place, input: Input) {
        let engine = &mut self.engines[node];
        let mut effects = Vec::new();
        engine.handle(true, input, &mut effects);
        while engine.is_repairing() {
            engine.handle(true, Input::Repair, &mut effects);
        }
        engine.audit().expect("the audit passes");
        // In a frame, a delegated reply follows its copy.
        effects.sort_by_key(|effect| {
            matches!(
                effect,
                Effect::Send {
                    msg: Msg::Delegate(_),
                    ..
                }
            )
        });
        for effect in effects {
            let mut send = |to, msg| self.links[node][place(&to)].push_back((engine.epoch(), msg));
            match effect {
                Effect::Send { to, msg } => send(to, msg),
                Effect::Copy { to, key, .. } => {
                    if let Some(copy) = engine.copy_of(&key, &to) {
                        send(to, copy.to_msg(key));
                    }
                }
                Effect::Run { request, .. } => self.mailboxes[node].extend(request.payload.last()),
                Effect::Stop { .. } => self.mailboxes[node].clear(),
                Effect::Answer { token, answer } => self.answers.push((token as u8, answer)),
                Effect::Broken(reason) | Effect::Refused { reason, .. } => panic!("{reason}"),
                _ => {}
            }
        }
        self.answers.sort();
    }

    /// The generation and the state of each copy.
    fn copies(&self) -> impl Iterator<Item = (Epoch, &[u8])> {
        let slots = self
            .engines
            .iter()
            .flat_map(|engine| engine.slots_with_hash(key().hash()));
        slots.map(|slot| (slot.gen_, slot.data))
    }

    fn is_acknowledged(&self, token: u8) -> bool {
        self.answers
            .contains(&(token, CallAnswer::Reply(Blob::EMPTY)))
    }

    /// Whether all nodes have the same view from the mode on, and nothing is under way.
    fn is_quiet(&self) -> bool {
        let epoch = self.engines[0].epoch().max(BEGUN);
        self.engines.iter().all(|engine| engine.epoch() == epoch)
            && self.links.iter().flatten().all(VecDeque::is_empty)
            && self.mailboxes.iter().all(VecDeque::is_empty)
    }

    fn is_settled(&self) -> bool {
        let last = self
            .ran
            .iter()
            .rposition(|token| self.is_acknowledged(*token));
        let is_kept = last.is_none_or(|last| {
            let is_recent = |state: &[u8]| self.ran[last..].iter().any(|token| state == [*token]);
            self.copies().filter(|(_, state)| is_recent(state)).count() >= 2
        });
        is_kept
            && self.answers.len() == self.asked.len()
            && self.asked.contains(&IMPORT) == self.is_acknowledged(IMPORT)
            && self.engines.iter().all(Engine::is_complete)
    }
}

impl Model for RestoreModel {
    type State = RestoreWorld;
    type Action = RestoreStep;

    fn init_states(&self) -> Vec<RestoreWorld> {
        let engine = |node| {
            let mut engine = Engine::new(member(node).id, self.view(Epoch(1)), 1, 64, 0);
            engine.plant(self.planted);
            engine
        };
        vec![RestoreWorld {
            engines: (0..self.nodes).map(engine).collect(),
            links: vec![vec![VecDeque::new(); self.nodes]; self.nodes],
            mailboxes: vec![VecDeque::new(); self.nodes],
            asked: Vec::new(),
            ran: Vec::new(),
            answers: Vec::new(),
            has_late_write: false,
            has_late_import: false,
        }]
    }

    fn actions(&self, world: &RestoreWorld, steps: &mut Vec<RestoreStep>) {
        let mut writes = FIRST_WRITE..FIRST_WRITE + self.writes;
        let write = writes.find(|token| !world.asked.contains(token));
        let has_ended = world.engines.iter().any(|it| it.epoch() == self.ended());
        let has_earlier_import = self.taken > BEGUN && !world.asked.contains(&EARLIER_IMPORT);
        let has_import = world.asked.contains(&IMPORT);
        for (node, engine) in world.engines.iter().enumerate() {
            let is_ready = engine.epoch() == self.taken && engine.is_complete();
            let may_end = is_ready && has_import == world.is_acknowledged(IMPORT);
            if engine.epoch() < self.ended() {
                steps.extend(write.map(|token| RestoreStep::Ask(node, token)));
                if engine.epoch() < self.taken || may_end || has_ended {
                    steps.push(RestoreStep::Install(node));
                }
            }
            if is_ready && !has_import && !has_ended {
                steps.push(RestoreStep::Ask(node, IMPORT));
            }
            if has_earlier_import && engine.epoch() >= BEGUN && engine.is_complete() {
                steps.push(RestoreStep::Ask(node, EARLIER_IMPORT));
            }
            if !world.mailboxes[node].is_empty() {
                steps.push(RestoreStep::Handle(node));
            }
            let busy = (0..self.nodes).filter(|to| !world.links[node][*to].is_empty());
            steps.extend(busy.map(|to| RestoreStep::Deliver(node, to)));
        }
    }

    fn next_state(&self, world: &RestoreWorld, step: RestoreStep) -> Option<RestoreWorld> {
        let mut world = world.clone();
        let key = key();
        match step {
            RestoreStep::Ask(node, token) => {
                world.asked.push(token);
                world.asked.sort_unstable();
                let request = requests::plain(match token {
                    EARLIER_IMPORT => Blob::from(&[IMPORT, token]),
                    _ => Blob::from(&[token]),
                });
                world.step(
                    node,
                    Input::Request {
                        token: token.into(),
                        key,
                        request,
                        hint: None,
                    },
                );
            }
            RestoreStep::Handle(node) => {
                let token = world.mailboxes[node].pop_front()?;
                let gen_ = world.engines[node].owns(&key).expect("only an owner runs");
                let is_import = [IMPORT, EARLIER_IMPORT].contains(&token);
                world.has_late_write |= !is_import && world.engines[node].epoch() >= BEGUN;
                let ran = if self.admits(&world.engines[node], token) {
                    let is_taken = |it: &Engine| it.epoch() >= self.taken && it.is_complete();
                    world.has_late_import |=
                        token == EARLIER_IMPORT && world.engines.iter().any(is_taken);
                    world.ran.push(token);
                    Ran::Done {
                        reply: Blob::EMPTY,
                        data: Some(Blob::from(&[token])),
                    }
                } else {
                    Ran::Done {
                        reply: Blob::from(b"fenced"),
                        data: None,
                    }
                };
                world.step(node, Input::Ran { key, gen_, ran });
            }
            RestoreStep::Deliver(from, to) => {
                let (epoch, msg) = world.links[from][to].pop_front()?;
                let from = member(from).id;
                world.step(to, Input::Message { from, epoch, msg });
            }
            RestoreStep::Install(node) => {
                let view = self.view(world.engines[node].epoch().next());
                world.step(node, Input::Install(view));
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONLY_IMPORTS, |_, world| !world.has_late_write),
            Property::<Self>::always(GENERATION, |_, world| {
                let imports = [IMPORT, EARLIER_IMPORT];
                imports.iter().any(|token| world.asked.contains(token))
                    || world.copies().all(|(gen_, _)| gen_ < BEGUN)
            }),
            Property::<Self>::always(FENCING, |_, world| !world.has_late_import),
            Property::<Self>::always(TRUTHFUL, |_, world| {
                let is_refused =
                    |token: &u8| world.answers.contains(&(*token, CallAnswer::NotServing));
                !world.ran.iter().any(is_refused)
            }),
            Property::<Self>::always(SETTLES, |_, world| !world.is_quiet() || world.is_settled()),
            Property::<Self>::sometimes(
                "an import replaces a write of unknown outcome",
                |model, world| {
                    let is_unknown = |token| world.answers.contains(&(token, CallAnswer::Unknown));
                    (is_unknown(FIRST_WRITE) || is_unknown(EARLIER_IMPORT))
                        && world.is_acknowledged(IMPORT)
                        && world.engines[0].epoch() == model.ended()
                },
            ),
        ]
    }
}

impl Searchable for RestoreModel {}

fn scenario(nodes: usize, writes: u8, planted: impl Into<Planted>) -> RestoreModel {
    RestoreModel {
        nodes,
        writes,
        taken: BEGUN,
        planted: planted.into(),
    }
}

fn takeover(planted: impl Into<Planted>) -> RestoreModel {
    RestoreModel {
        taken: BEGUN.next(),
        ..scenario(2, 0, planted)
    }
}

#[test]
fn a_command_that_has_lost_the_mode_imports_nothing() {
    check(takeover(Planted::NONE), Size::Small);
}

#[test]
fn only_the_import_changes_an_actor_of_two_nodes() {
    check(scenario(2, 1, Planted::NONE), Size::Small);
}

#[test]
fn only_the_import_changes_an_actor_of_three_nodes() {
    check(scenario(3, 3, Planted::NONE), Size::Large);
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_touches_an_actor_in_restore_mode() {
    use statekeeper_protocol::defect::Defect;

    for (defect, invariant) in [
        (Defect::CallInRestoreMode, ONLY_IMPORTS),
        (Defect::RequestOutlivesRestore, ONLY_IMPORTS),
        (Defect::RestoreRaisesGeneration, GENERATION),
    ] {
        crate::search::assert_violates(scenario(2, 1, defect), invariant);
    }
    crate::search::assert_violates(takeover(Defect::RestoreNotFenced), FENCING);
}
