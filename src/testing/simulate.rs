//! A cluster of the shipped protocol around one server, in virtual time. One number decides everything that happens.
//!
//! ```text
//!   clients ──▶ parts of three to five nodes ⇄ frames, late or lost
//!                 └─ the server, wherever it lives      a view service evicts and admits nodes
//! ```
//! The membership is reduced to what the parts hear of it: each view comes late, and only members of the latest view have a lease.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::actors::instance::Instance;
use crate::actors::part::ThisNode;
use crate::actors::server::{AwakeServer, Health, Hosting, Served};
use crate::call::{self, CallFailure};
use crate::encoding;
use crate::gen_server::GenServer;
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Answer, Progress, Ran, Request};
use crate::protocol::part::{
    Arrived, Deadline, Effect, Input, Leased, OpenLinks, Part, Settings, TICK_MS,
};
use crate::protocol::types::{ClusterId, Epoch, Key, Kind, Member, NodeId, NodeName, RequestId};
use crate::protocol::view::View;
use crate::wire::{self, Frame};

use super::linear::{self, Call};
use super::no_others::NoOthers;

/// How many calls there are in a run: fewer than a server remembers, so that no retry comes too late.
const CALLS: usize = 28;
const CLIENTS: usize = 4;
/// The most requests that wait in a part.
const WAITING_MAX: usize = 1_000;
/// How long a client waits for an answer until it asks another node, in milliseconds.
const PATIENCE: u64 = 900;
/// When a run ends, whatever is still open.
const END: u64 = 60_000;
/// How often a handler may yield. One that waits for something else would wait for ever.
const YIELDS_MAX: usize = 1_000;
/// How many lines of the story are told.
const LINES: usize = 60;

/// Runs a server of your own through losses of nodes, splits, retries, crashes and restarts, once for each seed. `call` makes a
/// call of a number. The answers of the cluster must be those that one server would have given that was never disturbed.
///
/// ```
/// # use serde::{Deserialize, Serialize};
/// # use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};
/// # struct Counter;
/// # #[derive(Serialize, Deserialize)]
/// # struct Add(u64, ReplyTo<u64>);
/// # impl GenServer for Counter {
/// #     const NAME: &'static str = "counter";
/// #     type State = u64;
/// #     type Call = Add;
/// #     async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> { Ok(0) }
/// #     async fn handle_call(&self, _: &Context<Self>, Add(n, to): Add, total: &mut u64) -> Result<Answer, BoxError> {
/// #         *total += n;
/// #         to.reply(total)
/// #     }
/// # }
/// statekeeper::testing::simulate(0..10, || Counter, |number| Add(number % 100, ReplyTo::NOBODY));
/// ```
///
/// So the handler must depend on nothing but the state and the call: not on the time, on random numbers, or on what it did
/// before. It must not wait for anything. Calls to other servers fail here, and timers do not fire.
///
/// # Panics
/// No order of the calls explains the answers: the message has the seed and a short story. Or no call of any seed succeeded.
pub fn simulate<G: GenServer>(
    seeds: Range<u64>,
    server: impl Fn() -> G,
    call: impl Fn(u64) -> G::Call,
) {
    let (mut has_succeeded, mut failure) = (false, None);
    for seed in seeds {
        match run(seed, server(), &call, Planted::NONE) {
            Ok(None) => has_succeeded = true,
            Ok(reason) => failure = reason,
            Err(story) => panic!("{story}"),
        }
    }
    if !has_succeeded && let Some(reason) = failure {
        panic!("no call of any seed succeeded: {reason}");
    }
}

/// One run. If no call succeeded, returns why one failed. An error is the story of the run.
fn run<G: GenServer>(
    seed: u64,
    server: G,
    call: &dyn Fn(u64) -> G::Call,
    planted: Planted,
) -> Result<Option<String>, String> {
    let mut world = World::new(seed, Arc::new(Hosting::new(server)), call, planted);
    world.run();
    let mut apply = |state: &Blob, call: &Blob| world.apply(state, call);
    let checked = linear::check(&world.history, &mut apply);
    checked.map_err(|explained| world.story(seed, &explained))?;
    Ok(world.failure.filter(|_| !world.has_succeeded))
}

/// A process of a node.
struct Process<G: GenServer> {
    id: NodeId,
    part: Part,
    /// The server, if it lives here.
    server: Option<(Epoch, AwakeServer<G>)>,
    running: VecDeque<Request>,
}

enum Event {
    Frame {
        from: NodeId,
        to: NodeId,
        bytes: Vec<u8>,
    },
    Input(NodeId, Input),
    Tick(NodeId),
    /// The server gets to its oldest request.
    Run(NodeId, Epoch),
    /// A client calls, for the first time or again.
    Ask(usize),
    /// A client has waited long enough for that try.
    GiveUp(usize, u64),
    Fault,
    /// A node that was cut off is reachable again, in a new life; or one that had ended starts again.
    Return(NodeName),
}

struct World<'a, G: GenServer> {
    hosting: Arc<Hosting<G>>,
    planted: Planted,
    call: &'a dyn Fn(u64) -> G::Call,
    this_node: ThisNode,
    key: Key,
    dice: StdRng,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    processes: BTreeMap<NodeId, Process<G>>,
    view: View,
    /// Who reaches nobody.
    cut: BTreeSet<NodeId>,
    /// When the last frame between two nodes arrives: frames keep their order.
    last: BTreeMap<(NodeId, NodeId), u64>,
    history: Vec<Call>,
    /// For each client: its call, and the token of its try.
    open: [Option<(usize, u64)>; CLIENTS],
    tokens: u64,
    has_succeeded: bool,
    /// Why a call failed.
    failure: Option<String>,
    told: Vec<(u64, String)>,
}

impl<'a, G: GenServer> World<'a, G> {
    fn new(
        seed: u64,
        hosting: Arc<Hosting<G>>,
        call: &'a dyn Fn(u64) -> G::Call,
        planted: Planted,
    ) -> Self {
        let mut dice = StdRng::seed_from_u64(seed);
        let count = dice.random_range(3..=5);
        let names = ["a", "b", "c", "d", "e"].into_iter().take(count);
        let members: Vec<Member> = names
            .map(|name| Member::new(NodeId::new(name, 1), name))
            .collect();
        let view = View {
            cluster: ClusterId(1),
            epoch: Epoch(1),
            members,
            leaving: Vec::new(),
            terms: Default::default(),
            later: Default::default(),
        };
        let this_node = ThisNode {
            name: NodeName::new("simulated"),
            calls: Arc::new(NoOthers),
            crashes: None,
            release: String::new(),
            open_calls: Default::default(),
            throttles: Default::default(),
        };
        let mut world = Self {
            hosting,
            planted,
            call,
            this_node,
            key: Key::new(Kind::of(G::NAME), "simulated"),
            dice,
            now: 0,
            events: BTreeMap::new(),
            sequence: 0,
            processes: BTreeMap::new(),
            cut: BTreeSet::new(),
            last: BTreeMap::new(),
            history: Vec::new(),
            open: [None; CLIENTS],
            tokens: 0,
            has_succeeded: false,
            failure: None,
            told: Vec::new(),
            view: view.clone(),
        };
        for id in view.ids() {
            world.start(id.clone(), view.clone());
        }
        (0..CLIENTS).for_each(|client| world.after(1, Event::Ask(client)));
        world.after(100, Event::Fault);
        world
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }

    fn roll(&mut self, range: Range<u64>) -> u64 {
        self.dice.random_range(range)
    }

    fn tell(&mut self, line: String) {
        self.told.push((self.now, line));
    }

    fn start(&mut self, id: NodeId, view: View) {
        let settings = Settings {
            waiting_max: WAITING_MAX,
            planted: self.planted,
            ..Settings::default()
        };
        let process = Process {
            part: Part::new(id.clone(), view, settings),
            server: None,
            running: VecDeque::new(),
            id: id.clone(),
        };
        self.processes.insert(id.clone(), process);
        self.after(TICK_MS, Event::Tick(id));
    }

    fn run(&mut self) {
        while let Some(((now, _), event)) = self.events.pop_first() {
            let is_over = self.history.len() == CALLS && self.open == [None; CLIENTS];
            if is_over || now > END {
                return;
            }
            self.now = now;
            self.happen(event);
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Frame { from, to, bytes } => {
                if self.cut.contains(&from) || self.cut.contains(&to) {
                    return;
                }
                let (cluster, head, messages) = wire::read_frame(&bytes).expect("our own frame");
                let frame = Arrived {
                    from: &from,
                    cluster,
                    head,
                    messages,
                };
                self.drive(&to, |part, lease| {
                    part.take_in(lease, frame).expect("our own messages")
                });
            }
            Event::Input(id, input) => self.step(&id, input),
            Event::Tick(id) => {
                // The clock of timers stands still.
                self.step(&id, Input::Tick { now_ms: 0 });
                self.step(&id, Input::Leased);
                if self.processes.contains_key(&id) {
                    self.after(TICK_MS, Event::Tick(id));
                }
            }
            Event::Run(id, gen_) => self.serve(&id, gen_),
            Event::Ask(client) => self.ask(client),
            Event::GiveUp(client, token) => {
                if self.open[client].is_some_and(|(_, last)| last == token) {
                    self.ask(client);
                }
            }
            Event::Fault => self.fault(),
            Event::Return(name) => {
                // A node that was cut off hears that it was replaced, and begins anew.
                self.cut.retain(|id| id.name != name);
                let view = &self.view;
                self.processes
                    .retain(|id, _| id.name != name || view.contains(id));
                let later = self.view.epoch.0 + 1;
                let member = Member::new(NodeId::new(name.as_str(), later), name.as_str());
                if !self.is_calm() {
                    // Nodes are admitted one at a time, when all copies are in place.
                    return self.after(200, Event::Return(name));
                }
                self.tell(format!("{name} starts again"));
                let alone = View::alone(ClusterId(1_000 + later), member.clone());
                self.start(member.id.clone(), alone);
                self.decide(self.view.next(&[], Some(&member), &[]));
            }
        }
    }

    fn step(&mut self, id: &NodeId, input: Input) {
        self.drive(id, |part, lease| part.handle(lease, input));
    }

    /// Gives a part an input or a frame, and carries out what follows.
    fn drive(&mut self, id: &NodeId, give: impl FnOnce(&mut Part, Leased)) {
        let is_member = self.view.contains(id) && !self.cut.contains(id);
        let Some(Process { part, .. }) = self.processes.get_mut(id) else {
            return;
        };
        give(part, Leased::of(&self.view, is_member));
        let effects: Vec<Effect> = std::iter::from_fn(|| part.next_effect()).collect();
        if part.next_deadline() == Deadline::Now {
            self.after(1, Event::Input(id.clone(), Input::Heal));
        }
        effects.into_iter().for_each(|it| self.effect(id, it));
        self.send(id);
    }

    fn effect(&mut self, id: &NodeId, effect: Effect) {
        let (delay, hosting) = (self.roll(0..20), Arc::clone(&self.hosting));
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        match effect {
            Effect::Start {
                gen_, ver, data, ..
            } => {
                process.server = Some((gen_, AwakeServer::new(hosting, data, ver)));
                process.running.clear();
            }
            Effect::Run { gen_, request, .. } => {
                process.running.push_back(request);
                self.after(delay, Event::Run(id.clone(), gen_));
            }
            Effect::Stop { .. } => process.server = None,
            Effect::Answer { token, answer } => self.answer(token, &answer),
            Effect::Broken(reason) | Effect::Refused { reason, .. } => {
                panic!("a defect of statekeeper, not of your server: {reason}")
            }
            // The node has no other part.
            Effect::Progress(epoch, Progress::Complete) => {
                self.after(0, Event::Input(id.clone(), Input::Calm(epoch)))
            }
            // The others are for a membership, for links, and for clients of other kinds. None of them is here.
            _ => {}
        }
    }

    /// Sends what waits in the outboxes of a node.
    fn send(&mut self, id: &NodeId) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let (mut frame, mut sent) = (Frame::default(), Vec::new());
        let cluster = process.part.engine().view().cluster;
        while let Some((peer, head)) = process.part.next_frame(&mut OpenLinks, &mut frame) {
            sent.push((peer.clone(), frame.finish(cluster, head)));
        }
        for (to, bytes) in sent {
            let arrives = self.now + self.roll(1..30);
            let last = self.last.entry((id.clone(), to.clone())).or_default();
            *last = arrives.max(*last);
            let (from, delay) = (id.clone(), *last - self.now);
            self.after(delay, Event::Frame { from, to, bytes });
        }
    }

    /// The server handles its oldest request, or crashes before it.
    fn serve(&mut self, id: &NodeId, gen_: Epoch) {
        let is_ended = self.roll(0..100) < 3;
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let Some((_, server)) = process.server.as_mut().filter(|(of, _)| *of == gen_) else {
            return;
        };
        let Some(request) = process.running.pop_front() else {
            return;
        };
        let instance = Instance::new(self.key.clone(), gen_, 0);
        let mut health = Health::Crashed;
        if !is_ended {
            let served = finish(server, &instance, &self.this_node, &request);
            health = served.health;
            let (key, ran) = (self.key.clone(), served.ran);
            self.step(
                id,
                Input::Ran {
                    key,
                    gen_,
                    ran,
                    direct: None,
                },
            );
        }
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        if health != Health::Well && process.server.as_ref().is_some_and(|(of, _)| *of == gen_) {
            if is_ended {
                self.tell(format!("the server crashes on {}", id.name));
            }
            let process = self.processes.get_mut(id).expect("it runs");
            process.server = None;
            process.running.clear();
            let exited = Input::Exited {
                key: self.key.clone(),
                gen_,
                again: true,
            };
            self.step(id, exited);
            let key = self.key.clone();
            self.after(5, Event::Input(id.clone(), Input::Restart { key, gen_ }));
        }
    }

    /// A client calls some node, for the first time or again.
    fn ask(&mut self, client: usize) {
        let call = match self.open[client] {
            Some((call, _)) => call,
            None if self.history.len() < CALLS => {
                let number = self.dice.random();
                let call = encoding::collect(|to| encoding::append(&(self.call)(number), to));
                let call = call.expect("the call can be written");
                self.tell(format!(
                    "call {}: {}",
                    self.history.len(),
                    encoding::show(&call)
                ));
                self.history.push(Call {
                    call,
                    begun: self.now,
                    answer: None,
                });
                self.history.len() - 1
            }
            None => return,
        };
        self.tokens += 1;
        let token = self.tokens;
        self.open[client] = Some((call, token));
        self.after(PATIENCE, Event::GiveUp(client, token));
        let running: Vec<NodeId> = self.processes.keys().cloned().collect();
        let at = self.roll(0..running.len() as u64) as usize;
        let request = call::of_encoded(RequestId(call as u128 + 1), &self.history[call].call);
        let key = self.key.clone();
        let call = Input::Call {
            token,
            key,
            request,
            is_inside: false,
        };
        self.step(&running[at], call);
    }

    fn answer(&mut self, token: u64, answer: &Answer) {
        let is_it = |open: &Option<(usize, u64)>| open.is_some_and(|(_, last)| last == token);
        let Some(client) = self.open.iter().position(is_it) else {
            return;
        };
        let Answer::Reply(outcome) = answer else {
            return; // the client asks again
        };
        if let Some((call, _)) = self.open[client].take() {
            self.tell(format!("answer {call}: {}", shown(outcome)));
            match call::failure(outcome) {
                Some(_) => self.failure = Some(shown(outcome)),
                None => self.has_succeeded = true,
            }
            // If two nodes were lost with a call, the report names them. It is no answer of the handler.
            let is_condemned = matches!(call::failure(outcome), Some(CallFailure::Crashed(crash)) if crash.node != self.this_node.name.as_str());
            self.history[call].answer = (!is_condemned).then(|| (self.now, essence(outcome)));
        }
        let pause = self.roll(1..200);
        self.after(pause, Event::Ask(client));
    }

    /// Whether all copies are in place, so that a node may be lost.
    fn is_calm(&self) -> bool {
        let is_whole = |id: &NodeId| {
            let engine = self.processes.get(id).map(|it| it.part.engine());
            engine.is_some_and(|it| it.view() == &self.view && it.is_complete())
        };
        self.cut.is_empty() && self.view.ids().all(is_whole)
    }

    /// Something goes wrong.
    fn fault(&mut self) {
        let (next, what) = (self.roll(100..1_500), self.roll(0..10));
        self.after(next, Event::Fault);
        let members: Vec<NodeId> = self.view.ids().cloned().collect();
        let at = self.roll(0..members.len() as u64) as usize;
        let id = members[at].clone();
        if what < 3 {
            return self.rest();
        }
        if !self.is_calm() || members.len() < 3 {
            return;
        }
        let later = self.roll(300..3_000);
        if what < 7 {
            self.tell(format!("{} is lost", id.name));
            self.processes.remove(&id);
        } else {
            self.tell(format!("{} is cut off", id.name));
            self.cut.insert(id.clone());
        }
        let next = self.view.next(std::slice::from_ref(&id), None, &[]);
        self.decide(next);
        self.after(later, Event::Return(id.name.clone()));
    }

    /// The server goes to rest, if it has nothing to do.
    fn rest(&mut self) {
        let key = self.key.clone();
        let owns =
            |process: &Process<G>| Some((process.id.clone(), process.part.engine().owns(&key)?));
        let Some((id, gen_)) = self.processes.values().find_map(owns) else {
            return;
        };
        let process = self.processes.get_mut(&id).expect("it runs");
        let words = process
            .server
            .as_ref()
            .and_then(|(_, server)| server.last_words());
        self.step(&id, Input::Rest { key, gen_, words });
    }

    /// The members agree on the next view. Each hears of it when it does.
    fn decide(&mut self, view: View) {
        self.view = view.clone();
        for to in view.ids() {
            let (view, left, delay) = (view.clone(), Vec::new(), self.roll(1..60));
            self.after(
                delay,
                Event::Input(to.clone(), Input::Install { view, left }),
            );
        }
    }

    /// What one server that is never disturbed makes of a call.
    fn apply(&self, state: &Blob, call: &Blob) -> (Blob, Blob) {
        let mut server = AwakeServer::new(Arc::clone(&self.hosting), state.clone(), 0);
        let instance = Instance::new(self.key.clone(), Epoch(1), 0);
        let request = call::without_id(call);
        match finish(&mut server, &instance, &self.this_node, &request).ran {
            Ran::Done { reply, data } => (data.unwrap_or_else(|| state.clone()), essence(&reply)),
            Ran::Unknown => unreachable!("it is no retry"),
        }
    }

    /// Tells what happened, and which answers no order explains.
    fn story(&self, seed: u64, explained: &[usize]) -> String {
        let mut story = format!("seed {seed}: no order of the calls explains their answers.\n");
        let lines = self.told.len().saturating_sub(LINES);
        for (time, line) in &self.told[lines..] {
            let _ = writeln!(story, "{time:>7} ms  {line}");
        }
        let left = (0..self.history.len()).filter(|call| !explained.contains(call));
        let left: Vec<usize> = left
            .filter(|call| self.history[*call].answer.is_some())
            .collect();
        let _ = write!(
            story,
            "The answers {left:?} do not fit. Does the handler depend on anything but its state and the call?"
        );
        story
    }
}

/// Runs a handler to its end.
fn finish<G: GenServer>(
    server: &mut AwakeServer<G>,
    instance: &Instance,
    this_node: &ThisNode,
    request: &Request,
) -> Served {
    let mut serving = std::pin::pin!(server.serve(instance, this_node, request));
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    for _ in 0..YIELDS_MAX {
        if let std::task::Poll::Ready(served) = serving.as_mut().poll(&mut cx) {
            return served;
        }
    }
    panic!("the handler waits for something; 'simulate' is for handlers that do not");
}

/// What two outcomes of one call have in common: the report of a crash also says where it was.
fn essence(outcome: &Blob) -> Blob {
    match call::failure(outcome) {
        Some(CallFailure::Crashed(crash)) => Blob::from(crash.reason.as_bytes()),
        _ => outcome.clone(),
    }
}

fn shown(outcome: &Blob) -> String {
    match call::read_outcome(outcome) {
        Ok(answer) => encoding::show(answer),
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::gen_server::{self, BoxError, Context, ReplyTo};
    use crate::protocol::defect::Defect;

    struct Counter;

    #[derive(Serialize, Deserialize)]
    struct Add(u64, ReplyTo<u64>);

    impl GenServer for Counter {
        const NAME: &'static str = "counter";
        type State = u64;
        type Call = Add;

        async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
            Ok(0)
        }

        async fn handle_call(
            &self,
            _: &Context<Self>,
            Add(n, to): Add,
            total: &mut u64,
        ) -> Result<gen_server::Answer, BoxError> {
            *total += n;
            to.reply(total)
        }
    }

    #[test]
    fn a_call_that_was_with_two_lost_nodes_is_no_fault_of_the_server() {
        let add = |n| Add(n % 1_000 + 1, ReplyTo::NOBODY);
        let condemns = |seed: &u64| {
            let mut world = World::new(*seed, Arc::new(Hosting::new(Counter)), &add, Planted::NONE);
            world.run();
            world.failure.is_some()
        };
        let seed = (0..10_000)
            .find(condemns)
            .expect("some run has such a call");
        assert_eq!(run(seed, Counter, &add, Planted::NONE), Ok(None));
    }

    #[test]
    fn a_broken_rule_shows() {
        let add = |n| Add(n % 1_000 + 1, ReplyTo::NOBODY);
        let finds = |planted| (0..300).any(|seed| run(seed, Counter, &add, planted).is_err());
        assert!(!finds(Planted::NONE));
        for defect in [Defect::ReplyBeforeAck, Defect::NoDedup] {
            assert!(finds(defect.into()), "{defect:?}");
        }
    }
}
