//! Model of a busy actor's mailbox, on the shipped [`Engine`], [`Backup`] and [`MailboxShares`].
//!
//! One node owns the actor, and another one forwards to it. Their requests and answers arrive in
//! any order, or never. Two calls fit into the timeout. There are no keepers, and all other
//! messages arrive at once: `data/` checks those rules.
//!
//! The engines keep their history, since a reused token would meet an earlier refusal.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::RequestKind::{self, Call, Cast, Stored};
use statekeeper_protocol::engine::{
    CallAnswer, Effect, Engine, Input, MailboxQueue, MailboxReport, Msg, Ran, Request,
};
use statekeeper_protocol::shard::{Backup, MailboxShares, Retry, StateChange, requests};
use statekeeper_protocol::types::{ActorKind, ClusterId, Epoch, Key, Member};
use statekeeper_protocol::view::View;
use stateright::{Model, Property};

use crate::roster::{Place, member};
use crate::search::{Searchable, Situation, Size, applicable, check};

const OWNER: Place = 0;
const PEER: Place = 1;

const TIMEOUT_MS: u32 = 10_000;
const HANDLER: Duration = Duration::from_millis(3_200);

static KEY: LazyLock<Key> = LazyLock::new(|| Key::new(ActorKind::of("model"), "busy"));

const FINAL: &str = "a refused request is never executed";
const LOOKED_UP: &str = "no retry of a finished or queued call is refused";
const OWN_REPLY: &str = "each client gets the reply to its own request";
const ORDERED: &str = "each queue runs its requests once, and in order";
const STILL_RUNS: &str = "a request that was admitted in order runs";

/// The node of a client, the kind of its request, and its client id.
#[derive(Clone, Copy, Debug)]
struct Client(Place, RequestKind, Option<u8>);

#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// The clients ask in this order. The index of a client is its token, and its call.
    clients: &'static [Client],
    /// Each happens at most once.
    faults: &'static [Action],
    planted: Planted,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Action {
    Ask,
    Deliver(usize),
    /// The actor takes a request from its mailbox.
    Begin,
    Finish,
    Retransmit,
    TimeOut(u8),
    Install(Place),
    Restart,
}

#[derive(Clone, Hash, Debug)]
struct Actor {
    backup: Backup,
    shares: MailboxShares,
    mailbox: VecDeque<Request>,
    current: Option<Request>,
}

#[derive(Clone, Hash, Debug, Default)]
struct World {
    engines: Vec<Arc<Engine>>,
    actor: Option<Actor>,
    /// The messages in flight, each with its receiver.
    network: BTreeSet<(Place, Epoch, Msg)>,
    faults: Vec<Action>,
    /// The answer of each client that has asked.
    answers: Vec<Option<CallAnswer>>,
    admitted: Vec<u8>,
    executed: Vec<u8>,
    /// The requests that the actor has taken for late duplicates.
    dropped: BTreeSet<u8>,
    /// The requests that the mailbox has refused.
    refused: BTreeSet<u8>,
    has_refused_retry: bool,
}

impl Scenario {
    fn request(&self, client: u8) -> Request {
        let Client(_, kind, id) = self.clients[usize::from(client)];
        let id_bytes = id.into_iter().flat_map(|id| [id; 16]);
        Request {
            kind,
            once: id.is_some(),
            ..requests::plain(Vec::from_iter(id_bytes.chain([0, client])).into())
        }
    }

    fn is_same_call(&self, one: u8, other: u8) -> bool {
        let id = |client: u8| self.clients[usize::from(client)].2;
        one == other || id(one).is_some() && id(one) == id(other)
    }

    /// Selects the clients that share a queue with `client`.
    fn in_queue_of(&self, client: u8, clients: &[u8]) -> impl Iterator<Item = u8> {
        let is_stored = |client: u8| self.clients[usize::from(client)].1 == Stored;
        let clients = clients.iter().copied();
        clients.filter(move |other| is_stored(*other) == is_stored(client))
    }

    fn step(&self, world: &mut World, node: Place, input: Input) {
        let asking = match &input {
            Input::Request { request, .. }
            | Input::Message {
                msg: Msg::Forward { request, .. },
                ..
            } => Some(client_of(request)),
            _ => None,
        };
        let mut effects = Vec::new();
        let engine = Arc::make_mut(&mut world.engines[node]);
        engine.handle(true, input, &mut effects);
        assert_eq!(engine.audit(), Ok(()));
        let epoch = engine.epoch();
        if let Some(client) = asking
            && effects.iter().any(is_refusal)
            && world.refused.insert(client)
        {
            let mut admitted = world.admitted.iter();
            world.has_refused_retry |= admitted.any(|other| self.is_same_call(client, *other));
        }
        for effect in effects {
            match effect {
                Effect::Send { msg, .. } => match msg {
                    Msg::Forward { .. } | Msg::Reply { .. } | Msg::CachedReply { .. } => {
                        world.network.insert((1 - node, epoch, msg));
                    }
                    _ => self.deliver(world, (1 - node, epoch, msg)),
                },
                Effect::Start { data, .. } => {
                    world.actor = Some(Actor {
                        backup: Backup::read(&data, 0).expect("a backup"),
                        shares: MailboxShares::default(),
                        mailbox: VecDeque::new(),
                        current: None,
                    });
                }
                Effect::Run { request, .. } => {
                    if !world.admitted.contains(&client_of(&request)) {
                        world.admitted.push(client_of(&request));
                    }
                    let actor = world.actor.as_mut().expect("the actor has started");
                    actor.mailbox.push_back(request);
                }
                Effect::Answer { token, answer } => world.answers[token as usize] = Some(answer),
                Effect::Broken(reason) | Effect::Refused { reason, .. } => panic!("{reason}"),
                _ => {}
            }
        }
    }

    fn deliver(&self, world: &mut World, (to, epoch, msg): (Place, Epoch, Msg)) {
        let from = member(1 - to).id;
        self.step(world, to, Input::Message { from, epoch, msg });
    }

    fn ask(&self, world: &mut World) {
        let client = world.answers.len();
        let Client(node, ..) = self.clients[client];
        world.answers.push(None);
        let input = Input::Request {
            token: client as u64,
            key: KEY.clone(),
            request: self.request(client as u8),
            hint: (node == PEER).then(|| member(OWNER).id),
        };
        self.step(world, node, input);
    }
}

impl World {
    fn report(&mut self, report: MailboxReport) {
        let engine = Arc::make_mut(&mut self.engines[OWNER]);
        engine.mailbox_report((&KEY, Epoch(1)), report, &mut Vec::new());
    }

    fn begin(&mut self) -> Option<()> {
        let actor = self
            .actor
            .as_mut()
            .filter(|actor| actor.current.is_none())?;
        // The mailbox counts as long, since nothing overtakes in a short one.
        let at = actor
            .shares
            .next(usize::MAX, actor.mailbox.iter().map(Request::queue));
        let queue = actor.current.insert(actor.mailbox.remove(at)?).queue();
        if at > 0 {
            self.report(MailboxReport::Overtakes(queue));
        }
        Some(())
    }

    /// Runs the handler, which replies with its call.
    fn finish(&mut self) -> Option<Ran> {
        let actor = self.actor.as_mut()?;
        let request = actor.current.take()?;
        // A further report would not change the estimate.
        actor.shares.charge(request.queue(), HANDLER);
        Some(match actor.backup.deduplicate(&request) {
            Some(Retry::Replied(reply)) => Ran::Done { reply, data: None },
            Some(_) => {
                self.dropped.insert(client_of(&request));
                Ran::Unknown
            }
            None => {
                self.executed.push(client_of(&request));
                let reply = Blob::from(request.call());
                let change = StateChange::State(reply.clone());
                let written = actor
                    .backup
                    .write(&request, &reply, change, Vec::new(), || 0);
                let data = written.expect("the backup is small");
                Ran::Done { reply, data }
            }
        })
    }

    fn answered(&self) -> impl Iterator<Item = (u8, &CallAnswer)> {
        (0..)
            .zip(&self.answers)
            .filter_map(|(client, answer)| Some((client, answer.as_ref()?)))
    }
}

impl Model for Scenario {
    type State = World;
    type Action = Action;

    /// The first client has started the actor, whose pace the shard knows.
    fn init_states(&self) -> Vec<World> {
        let timed = |node| Member {
            call_timeout_ms: TIMEOUT_MS,
            ..member(node)
        };
        let mut view = View::alone(ClusterId(1), timed(OWNER));
        view.members.push(timed(PEER));
        let engines = [OWNER, PEER].map(|node| {
            let mut engine = Engine::new(member(node).id, view.clone(), 0, 64, 0);
            engine.plant(self.planted);
            Arc::new(engine)
        });
        let mut world = World {
            engines: engines.into(),
            faults: self.faults.into(),
            ..World::default()
        };
        self.ask(&mut world);
        for _ in 0..3 {
            world.report(MailboxReport::Took(MailboxQueue::Calls, HANDLER));
        }
        vec![world]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        actions.extend((world.answers.len() < self.clients.len()).then_some(Action::Ask));
        actions.extend((0..world.network.len()).map(Action::Deliver));
        actions.extend([Action::Begin, Action::Finish]);
        actions.extend(&world.faults);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        let world = &mut next;
        let key = KEY.clone();
        let gen_ = Epoch(1);
        world.faults.retain(|fault| *fault != action);
        match action {
            Action::Ask => self.ask(world),
            Action::Deliver(at) => {
                let message = world.network.iter().nth(at)?.clone();
                world.network.remove(&message);
                self.deliver(world, message);
            }
            Action::Begin => world.begin()?,
            Action::Finish => {
                let ran = world.finish()?;
                self.step(world, OWNER, Input::Ran { key, gen_, ran });
            }
            Action::Retransmit => self.step(world, PEER, Input::Linked),
            Action::TimeOut(client) => {
                world
                    .answers
                    .get(usize::from(client))
                    .filter(|answer| answer.is_none())?;
                let token = client.into();
                self.step(world, PEER, Input::Cancel { key, token });
            }
            Action::Install(node) => {
                let view = world.engines[node].view().next(&[], None, &[]);
                self.step(world, node, Input::Install(view));
            }
            Action::Restart => {
                world.actor = None;
                let again = false;
                self.step(world, OWNER, Input::Exited { key, gen_, again });
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::<Self>::always(FINAL, |_, world| {
                world.answered().all(|(client, answer)| {
                    *answer != CallAnswer::Overloaded || !world.executed.contains(&client)
                })
            }),
            Property::<Self>::always(LOOKED_UP, |_, world| !world.has_refused_retry),
            Property::<Self>::always(OWN_REPLY, |model, world| {
                world.answered().all(|(client, answer)| match answer {
                    CallAnswer::Reply(reply) => model.is_same_call(client, reply[1]),
                    other => *other == CallAnswer::Overloaded,
                })
            }),
            Property::<Self>::always(ORDERED, |model, world| {
                let Some((&last, earlier)) = world.executed.split_last() else {
                    return true;
                };
                let mut admitted = world.admitted.iter();
                let mut executed = model.in_queue_of(last, &world.executed);
                executed.all(|client| admitted.any(|other| *other == client))
                    && !earlier.iter().any(|other| model.is_same_call(last, *other))
            }),
            Property::<Self>::always(STILL_RUNS, |model, world| {
                world.dropped.iter().all(|client| {
                    let mut admitted = model.in_queue_of(*client, &world.admitted);
                    world.executed.contains(client)
                        || admitted.find(|other| other >= client) != Some(*client)
                })
            }),
        ];
        let has_stored = self.clients.iter().any(|client| client.1 == Stored);
        let has_ids = self.clients.iter().any(|client| client.2.is_some());
        let situations: [Situation<Self>; 3] = [
            (!has_stored, "a call is refused", |_, world| {
                world.answers.contains(&Some(CallAnswer::Overloaded))
            }),
            (has_ids, "a retry gets the first reply", |_, world| {
                world.answered().any(|(client, answer)| match answer {
                    CallAnswer::Reply(reply) => reply[1] != client,
                    _ => false,
                })
            }),
            (
                has_stored,
                "a call runs after its timeout, and after later work",
                |_, world| {
                    world.admitted.is_sorted()
                        && world.executed.starts_with(&[0, 2, 1])
                        && !world.faults.contains(&Action::TimeOut(1))
                },
            ),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

impl Searchable for Scenario {}

fn client_of(request: &Request) -> u8 {
    request.call()[1]
}

fn is_refusal(effect: &Effect) -> bool {
    let (Effect::Answer { answer, .. }
    | Effect::Send {
        msg: Msg::Reply { answer, .. },
        ..
    }) = effect
    else {
        return false;
    };
    matches!(answer, CallAnswer::Overloaded | CallAnswer::Refused)
}

const REFUSALS: Scenario = Scenario {
    clients: &[
        Client(OWNER, Call, None),
        Client(OWNER, Cast, None),
        Client(PEER, Call, None),
    ],
    faults: &[
        Action::Retransmit,
        Action::Install(OWNER),
        Action::Install(PEER),
        Action::Restart,
    ],
    planted: Planted::NONE,
};

const RETRIES: Scenario = Scenario {
    clients: &[
        Client(OWNER, Call, Some(1)),
        Client(OWNER, Cast, None),
        Client(OWNER, Call, None),
        Client(PEER, Call, Some(1)),
    ],
    faults: &[Action::Retransmit, Action::Restart],
    ..REFUSALS
};

const OVERTAKING: Scenario = Scenario {
    clients: &[
        Client(OWNER, Call, None),
        Client(PEER, Call, None),
        Client(PEER, Stored, None),
    ],
    faults: &[Action::Retransmit, Action::TimeOut(1), Action::Restart],
    ..REFUSALS
};

#[test]
fn a_refusal_is_final() {
    check(REFUSALS, Size::Small);
}

#[test]
fn a_known_client_id_is_not_refused() {
    check(RETRIES, Size::Small);
}

#[test]
fn an_overtaken_call_runs_and_gets_its_own_reply() {
    check(OVERTAKING, Size::Small);
}

#[test]
fn the_rules_hold_together_under_all_faults() {
    let scenario = Scenario {
        clients: &[
            Client(OWNER, Call, Some(1)),
            Client(PEER, Call, None),
            Client(PEER, Stored, None),
            Client(PEER, Call, None),
            Client(PEER, Stored, None),
            Client(PEER, Call, Some(1)),
        ],
        faults: &[
            Action::Retransmit,
            Action::TimeOut(1),
            Action::Install(OWNER),
            Action::Install(PEER),
            Action::Restart,
        ],
        ..REFUSALS
    };
    check(scenario, Size::Large);
}

#[cfg(debug_assertions)]
#[test]
fn each_defect_is_found() {
    use statekeeper_protocol::defect::Defect;

    for (defect, scenario, invariant) in [
        (Defect::RefusalForgotten, REFUSALS, FINAL),
        (Defect::RefusedWithoutLookup, RETRIES, LOOKED_UP),
        (Defect::OvertakingIgnored, OVERTAKING, OWN_REPLY),
    ] {
        let planted = defect.into();
        crate::search::assert_violates(
            Scenario {
                planted,
                ..scenario
            },
            invariant,
        );
    }
}
