//! Reliable sends, model-checked: a send that survives takes effect exactly once and in order, or
//! its sender gets the `or_else` call exactly once. No effect survives without its cause. A send
//! that wants its result gets the outcome that its receiver has decided, exactly once. A refused
//! send without a call becomes one dead letter, and takes effect once if an operator retries it.
//!
//! The [`SendState`]s and the [`Courier`]s are the shipped code. A sender and a receiver begin on
//! different nodes. Requests arrive in any order, and the receiver may refuse any send. A reply
//! shows only what is backed up, so a failover loses nothing that a courier has seen.
//!
//! A disk that lags and catches up only delays a wait, and any wait may be slow. So the model has
//! only the lag that matters: each disk stalls at any version of its actor, until the power fails.
//!
//! The model has at most two sends, and assumes that no request outlives the grace period of a
//! tombstone.

use std::cell::RefCell;
use std::mem::take;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::sends::{
    Committed, Courier, CourierEffect, CourierInput, Delivery, Purpose, QueuedSend, ReceiptOutcome,
    Screening, SendChange, SendOutcome, SendReply, SendRequest, SendState, Settlement,
};
use statekeeper_protocol::types::{ActorKind, Epoch, Key};
use stateright::{Model, Property};

use crate::hashing::{Fingerprints, fingerprint};

mod checks;
mod dead_letters;
mod invariants;

const ONCE: &str = "no send is handled twice";
const ORDER: &str = "sends are handled in order";
const CAUSE: &str = "no effect lacks its cause";
const KEPT: &str = "a send is in the outbox until it has ended";
const RESULT: &str = "a result is what the receiver has decided";
const FAILED: &str = "a dead letter is the only copy of a send that was refused";
const PAUSED: &str = "a paused sender delivers nothing";
const ENDS: &str = "without further faults, both send states become empty";

/// The indexes of the actors, and of the nodes on which they begin.
const SENDER: usize = 0;
const RECEIVER: usize = 1;
const BOTH: [usize; 2] = [SENDER, RECEIVER];

/// Within how many steps the send states must become empty.
const STEPS_MAX: usize = 200;

#[derive(Clone, Copy, Debug)]
struct Config {
    sends: u8,
    /// The total number of faults, without the restart.
    faults: u8,
    restart: Option<Restart>,
    /// Whether the first send wants its result.
    wants_result: bool,
    /// If the sends have no `or_else` call: how many dead letters an operator retries.
    retries: Option<u8>,
    planted: Planted,
}

/// How the cluster may continue from earlier versions of the actors, once.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Restart {
    PowerLoss,
    Export,
}

struct Sends {
    config: Config,
    keys: [Key; 2],
    /// The hashes of the states for which [`ENDS`] is known to hold.
    ending: RefCell<Fingerprints>,
}

/// One version of an actor. Its history is rolled back with it, but outlives a deletion.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Actor {
    send_state: SendState,
    /// The ids of its sends. An id is also the call, and the `or_else` call.
    sent: Vec<u8>,
    /// The calls that it has got, each with whether it was accepted.
    handled: Vec<(u8, bool)>,
    /// The second byte of the call that takes the result: 1 if accepted, 0 if refused, and 2 for
    /// the placeholder.
    result: Option<u8>,
    /// Its dead letters, and the ids of those that were retried.
    failed: Vec<QueuedSend>,
    retried: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Node {
    courier: Courier,
    /// The requests in flight, each with the index of its actor.
    open: Vec<(usize, SendRequest, Purpose)>,
    wait: Option<Wait>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Wait {
    Running,
    /// It needs a version that a stalled disk lacks.
    Stalled,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Before,
    /// No wait ends.
    Exporting,
    Importing,
    After,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    actors: [Actor; 2],
    /// The version on a stalled disk, or in the export.
    copies: [Option<Actor>; 2],
    /// The node of each actor, and the epoch in which it got there.
    owners: [(usize, Epoch); 2],
    nodes: [Node; 2],
    /// The requests that no courier awaits. Each may arrive at any time, repeatedly, or never.
    late: Vec<(usize, SendRequest)>,
    epoch: Epoch,
    phase: Phase,
    sends: u8,
    retries: u8,
    faults: u8,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Send,
    Retry,
    /// The open request of that node with that index arrives. If true, its handler accepts.
    Arrive(usize, usize, bool),
    ArriveLate(usize, bool),
    Stable(usize),
    /// Time passes on that node, until a backoff ends.
    Tick(usize),
    /// The home of that actor wakes a courier.
    Wake(usize),
    Fault(Fault),
    Pause,
    /// The disk of that actor stalls, or the export reads the actor.
    Copy(usize),
    Restart,
    Import(usize),
    /// The import ends for that actor, but its work stays paused.
    Hold(usize),
    Resume(usize),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    /// The open request of that node with that index times out, before or after it arrives.
    Timeout(usize, usize),
    WaitFails(usize),
    /// That node is replaced, and its actors fail over.
    Crash(usize),
    /// The sender moves to the receiver's node. Its previous courier keeps working.
    Move,
    /// That actor was deleted, and its tombstone is dropped with the send state.
    Purge(usize),
    /// The receiver forgets the mark of a third actor, whose numbers are as high as the sender's.
    RaiseFloor,
}

impl Node {
    fn new(planted: Planted) -> Self {
        Self {
            courier: Courier::for_checks(planted),
            open: Vec::new(),
            wait: None,
        }
    }
}

impl State {
    /// Lets a request that can change its actor arrive later.
    fn abandon(&mut self, to: usize, request: SendRequest) {
        let changes = match &request {
            SendRequest::Collect(it) => !it.receipts.is_empty(),
            other => matches!(other, SendRequest::Deliver(_) | SendRequest::Forget(_)),
        };
        let late = (to, request);
        if changes && !self.late.contains(&late) {
            self.late.push(late);
        }
    }

    fn next_epoch(&mut self) -> Epoch {
        self.epoch = Epoch(self.epoch.0 + 1);
        self.epoch
    }

    fn conditions(&self) -> ClusterConditions {
        let mut conditions = ClusterConditions::default();
        conditions.epoch = self.epoch;
        conditions
    }

    /// Whether an actor is missing, because the import has not reached it.
    fn is_incomplete(&self) -> bool {
        self.phase == Phase::Importing && self.copies.iter().any(Option::is_some)
    }
}

impl Sends {
    /// The steps that need no fault and no client. Always taking the first is a fair schedule.
    fn steps(&self, s: &State, actions: &mut Vec<Action>) {
        let uncopied = BOTH.into_iter().filter(|it| s.copies[*it].is_none());
        match s.phase {
            Phase::Before if uncopied.clone().count() < 2 => actions.push(Action::Restart),
            Phase::Exporting if uncopied.clone().count() == 0 => actions.push(Action::Restart),
            Phase::Exporting => actions.extend(uncopied.map(Action::Copy)),
            Phase::Importing if s.is_incomplete() => {
                let missing = BOTH.into_iter().filter(|it| s.copies[*it].is_some());
                actions.extend(missing.map(Action::Import));
            }
            Phase::Importing => {
                let is_paused = |it: &usize| s.actors[*it].send_state.is_paused;
                actions.extend(BOTH.into_iter().filter(is_paused).map(Action::Resume));
            }
            Phase::Before | Phase::After => {}
        }
        for (at, node) in s.nodes.iter().enumerate() {
            actions.extend((0..node.open.len()).map(|it| Action::Arrive(at, it, true)));
            if node.wait == Some(Wait::Running) && s.phase != Phase::Exporting {
                actions.push(Action::Stable(at));
            }
        }
        let is_idle = |at: usize| s.nodes[at].courier.is_idle();
        let busy = BOTH.into_iter().filter(|at| !is_idle(*at));
        actions.extend(busy.map(Action::Tick));
        let waits = |it: &usize| s.actors[*it].send_state.is_pending() && is_idle(s.owners[*it].0);
        actions.extend(BOTH.into_iter().filter(waits).map(Action::Wake));
    }

    fn faults(&self, s: &State) -> Vec<Fault> {
        let mut faults = vec![Fault::Move, Fault::RaiseFloor];
        for (at, node) in s.nodes.iter().enumerate() {
            faults.extend((0..node.open.len()).map(|it| Fault::Timeout(at, it)));
            faults.extend(node.wait.map(|_| Fault::WaitFails(at)));
            faults.push(Fault::Crash(at));
        }
        let purged = BOTH.into_iter().filter(|it| self.may_purge(s, *it));
        faults.extend(purged.map(Fault::Purge));
        faults
    }

    /// A tombstone stays while it has sends, marks or dead letters, and until it is durable. Each
    /// request restarts its grace period, which outlasts a delivery, and a receipt that relies on
    /// its floor.
    fn may_purge(&self, s: &State, actor: usize) -> bool {
        let relies = |to: usize, request: &SendRequest| match request {
            SendRequest::Collect(_) => (to, actor) == (SENDER, RECEIVER),
            other => to == actor && matches!(other, SendRequest::Deliver(_)),
        };
        let mut open = s.nodes.iter().flat_map(|it| &it.open);
        let mut pairs = s.nodes.iter().flat_map(|it| it.courier.report().pairs);
        !s.actors[actor].send_state.is_pending()
            && s.actors[actor].failed.is_empty()
            && s.copies[actor].is_none()
            && !s.late.iter().any(|(to, it)| relies(*to, it))
            && !open.any(|(to, it, _)| relies(*to, it))
            && !pairs.any(|it| it.to == self.keys[actor])
    }

    /// Gives a courier an input, and starts its effects.
    fn drive(&self, s: &mut State, at: usize, input: CourierInput) {
        let lags = |it: &usize| s.copies[*it].iter().any(|copy| *copy != s.actors[*it]);
        let wait = match s.phase == Phase::Before && BOTH.iter().any(lags) {
            true => Wait::Stalled,
            false => Wait::Running,
        };
        let node = &mut s.nodes[at];
        node.courier.handle(input);
        while let Some(effect) = node.courier.next_effect() {
            match effect {
                CourierEffect::Ask {
                    to,
                    request,
                    purpose,
                } => {
                    let to = usize::from(to == self.keys[RECEIVER]);
                    node.open.push((to, request, purpose));
                }
                CourierEffect::AwaitStable { .. } => node.wait = Some(wait),
                CourierEffect::InDoubt { .. } => {}
            }
        }
        node.courier.forget_history();
    }

    fn wake(&self, s: &mut State, actor: usize, has_marks: bool) {
        let (at, actor) = (s.owners[actor].0, self.keys[actor].clone());
        self.drive(s, at, CourierInput::Wake { actor, has_marks });
    }

    fn answer(&self, s: &mut State, at: usize, purpose: Purpose, reply: Option<SendReply>) {
        let answered = CourierInput::Answered {
            purpose,
            since: Default::default(),
            reply: reply.ok_or_else(String::new),
        };
        self.drive(s, at, answered);
    }

    fn end_wait(&self, s: &mut State, at: usize, result: Result<(), String>) {
        s.nodes[at].wait = None;
        self.drive(s, at, CourierInput::Stable(result));
    }

    /// The clock stands still, so a number is reused after a rollback or a deletion.
    fn send(&self, s: &mut State) {
        s.sends += 1;
        let call = Blob::from(vec![s.sends]);
        let wants_result = self.config.wants_result && s.sends == 1;
        let send = QueuedSend {
            to: self.keys[RECEIVER].clone(),
            number: 0,
            made_ms: 0,
            epoch: s.epoch,
            or_else: match self.config.retries {
                _ if wants_result => Some(vec![1, 2].into()),
                Some(_) => None,
                None => Some(call.clone()),
            },
            ignores_failure: false,
            options: None,
            result_at: wants_result.then_some((1, 2)),
            call,
        };
        let committed = Committed {
            sends: vec![send],
            stream: s.sends.into(),
            ..Committed::default()
        };
        let sender = &mut s.actors[SENDER];
        sender.sent.push(s.sends);
        sender
            .send_state
            .apply(SendChange::Commit(committed.into()));
        self.wake(s, SENDER, false);
    }

    /// Lets an actor serve a request.
    fn serve(&self, s: &mut State, to: usize, it: SendRequest, accepts: bool) -> Option<SendReply> {
        let (conditions, me) = (s.conditions(), &self.keys[to]);
        let Actor {
            send_state, failed, ..
        } = &mut s.actors[to];
        match it {
            SendRequest::Collect(asked) => {
                let refused = send_state.apply(SendChange::Settle(Box::new(Settlement {
                    actor: me.clone(),
                    receipts: asked.receipts.clone(),
                    epoch: s.epoch,
                    now_ms: 0,
                })));
                failed.extend(refused.into_iter().map(|(send, _)| send));
                let (owner, planted) = ((me, s.owners[to].1), self.config.planted);
                let collected = send_state.collect(owner, &asked, 0..0, &conditions, planted);
                Some(SendReply::Collected(collected))
            }
            SendRequest::Forget(forgotten) => {
                send_state.apply(SendChange::forget(forgotten));
                Some(SendReply::Settled)
            }
            SendRequest::Deliver(delivery) => self.receive(s, to, &delivery, accepts),
            SendRequest::Query {
                receiver,
                stream,
                number,
            } => Some(send_state.query(&receiver, stream, number)),
            SendRequest::Wake | SendRequest::Resume | SendRequest::Hold | SendRequest::EndHold => {
                unreachable!("no courier asks for that")
            }
        }
    }

    fn receive(&self, s: &mut State, to: usize, it: &Delivery, accepts: bool) -> Option<SendReply> {
        let Actor {
            send_state,
            handled,
            result,
            ..
        } = &mut s.actors[to];
        let (outcome, mut reply) = match send_state.screen(it, self.config.planted) {
            Screening::Reply(reply) => return Some(reply),
            Screening::Later => return None,
            Screening::Handle if accepts => {
                let accepted = SendReply::Decided(ReceiptOutcome::Accepted);
                (SendOutcome::Accepted, accepted)
            }
            Screening::Handle => {
                let refused = SendReply::Decided(ReceiptOutcome::Refused(String::new()));
                (SendOutcome::Refused, refused)
            }
        };
        handled.push((it.call[0], outcome == SendOutcome::Accepted));
        *result = result.or(it.call.get(1).copied());
        let mut committed = Committed::of(it, outcome, s.epoch);
        if it.wants_result {
            reply = committed.set_result(vec![u8::from(accepts)].into())?;
        }
        send_state.apply(SendChange::Commit(committed.into()));
        Some(reply)
    }

    /// Returns none if the fault would change nothing.
    fn inject(&self, s: &mut State, fault: Fault) -> Option<()> {
        s.faults += 1;
        match fault {
            Fault::Timeout(at, index) => {
                let (to, request, purpose) = s.nodes[at].open.remove(index);
                s.abandon(to, request);
                self.answer(s, at, purpose, None);
            }
            Fault::WaitFails(at) => self.end_wait(s, at, Err(String::new())),
            Fault::Crash(at) => {
                for (to, request, _) in take(&mut s.nodes[at].open) {
                    s.abandon(to, request);
                }
                s.nodes[at] = Node::new(self.config.planted);
                s.next_epoch();
                for owner in s.owners.iter_mut().filter(|it| it.0 == at) {
                    owner.1 = s.epoch;
                }
            }
            Fault::Move if s.owners[SENDER].0 == RECEIVER => return None,
            Fault::Move => s.owners[SENDER].0 = RECEIVER,
            Fault::Purge(actor) => {
                return (take(&mut s.actors[actor].send_state) != SendState::default())
                    .then_some(());
            }
            Fault::RaiseFloor => {
                let [sender, receiver] = s.actors.each_mut().map(|it| &mut it.send_state);
                receiver.floor = Some(sender.last).filter(|it| *it > receiver.floor)?;
            }
        }
        Some(())
    }

    /// Drops all that is in flight. An export is imported into an empty cluster.
    fn restart(&self, s: &mut State) {
        s.nodes = BOTH.map(|_| Node::new(self.config.planted));
        s.late.clear();
        let epoch = s.next_epoch();
        s.owners = BOTH.map(|at| (at, epoch));
        if s.phase == Phase::Exporting {
            (s.actors, s.phase) = (Default::default(), Phase::Importing);
        } else {
            for (actor, copy) in s.actors.iter_mut().zip(take(&mut s.copies)) {
                *actor = copy.unwrap_or_else(|| take(actor));
            }
            s.phase = Phase::After;
        }
    }

    /// Whether the fair schedule empties both send states and lets the couriers become idle.
    fn ends(&self, from: &State) -> bool {
        let (mut s, mut path) = (from.clone(), Vec::new());
        let known = || self.ending.borrow_mut();
        while path.len() < STEPS_MAX {
            let hash = fingerprint(&s);
            let is_done = s.actors.iter().all(|it| !it.send_state.is_pending())
                && s.nodes.iter().all(|it| it.courier.is_idle())
                && s.copies.iter().all(Option::is_none);
            if is_done || known().contains(&hash) {
                known().extend(path);
                return true;
            }
            path.push(hash);
            let mut steps = Vec::new();
            self.steps(&s, &mut steps);
            match steps.into_iter().find_map(|it| self.next_state(&s, it)) {
                Some(next) => s = next,
                None => break,
            }
        }
        false
    }
}

impl Model for Sends {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            actors: Default::default(),
            copies: Default::default(),
            owners: BOTH.map(|at| (at, Epoch(1))),
            nodes: BOTH.map(|_| Node::new(self.config.planted)),
            late: Vec::new(),
            epoch: Epoch(1),
            phase: Phase::Before,
            sends: 0,
            retries: 0,
            faults: 0,
        }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        self.steps(s, actions);
        let may_refuse = |to, it: &_| to == RECEIVER && matches!(it, SendRequest::Deliver(_));
        for (at, node) in s.nodes.iter().enumerate() {
            for (index, (to, request, _)) in node.open.iter().enumerate() {
                actions
                    .extend(may_refuse(*to, request).then_some(Action::Arrive(at, index, false)));
            }
        }
        for (index, (to, request)) in s.late.iter().enumerate() {
            actions.push(Action::ArriveLate(index, true));
            actions.extend(may_refuse(*to, request).then_some(Action::ArriveLate(index, false)));
        }
        if s.phase == Phase::Importing {
            let may_hold = s.actors[SENDER].send_state.is_importing() && !s.is_incomplete();
            actions.extend(may_hold.then_some(Action::Hold(SENDER)));
            return;
        }
        if s.sends < self.config.sends {
            actions.push(Action::Send);
        }
        if Some(s.retries) < self.config.retries && !s.actors[SENDER].failed.is_empty() {
            actions.push(Action::Retry);
        }
        if s.faults < self.config.faults {
            actions.extend(self.faults(s).into_iter().map(Action::Fault));
        }
        match self.config.restart.filter(|_| s.phase == Phase::Before) {
            Some(Restart::PowerLoss) => {
                let writing = BOTH.into_iter().filter(|it| s.copies[*it].is_none());
                actions.extend(writing.map(Action::Copy));
            }
            Some(Restart::Export) => actions.push(Action::Pause),
            None => {}
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        match action {
            Action::Send => self.send(&mut s),
            Action::Retry => self.retry(&mut s),
            Action::Arrive(at, index, accepts) => {
                let (to, request, purpose) = s.nodes[at].open.remove(index);
                let reply = self.serve(&mut s, to, request, accepts);
                self.answer(&mut s, at, purpose, reply);
            }
            Action::ArriveLate(index, accepts) => {
                let (to, request) = s.late[index].clone();
                self.serve(&mut s, to, request, accepts);
            }
            Action::Stable(at) => self.end_wait(&mut s, at, Ok(())),
            Action::Tick(at) => {
                // No backoff is longer than ten ticks.
                (0..10).find(|_| {
                    self.drive(&mut s, at, CourierInput::Tick);
                    s.nodes[at].open.len() > before.nodes[at].open.len()
                })?;
            }
            Action::Wake(actor) => self.wake(&mut s, actor, true),
            Action::Fault(fault) => self.inject(&mut s, fault)?,
            Action::Pause => s.phase = Phase::Exporting,
            Action::Copy(actor) => s.copies[actor] = Some(s.actors[actor].clone()),
            Action::Restart => self.restart(&mut s),
            Action::Import(actor) => {
                let (mut copy, live) = (s.copies[actor].take()?, &mut s.actors[actor]);
                let exported = Some(take(&mut copy.send_state)).filter(SendState::is_pending);
                let mut send_state = take(&mut live.send_state);
                send_state.apply(SendChange::Import(exported.unwrap_or_default().into()));
                *live = Actor { send_state, ..copy };
            }
            Action::Hold(actor) => _ = s.actors[actor].send_state.apply(SendChange::Hold),
            Action::Resume(actor) => _ = s.actors[actor].send_state.apply(SendChange::Resume),
        }
        let is_paused = s.actors.iter().any(|it| it.send_state.is_paused);
        if s.phase == Phase::Importing && !s.is_incomplete() && !is_paused {
            s.phase = Phase::After;
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let invariants = [
            Property::always(ONCE, |_, s: &State| s.has_each_effect_once()),
            Property::always(FAILED, |_, s: &State| {
                s.is_incomplete() || s.has_true_dead_letters()
            }),
            Property::always(ORDER, |_, s: &State| {
                let [sender, receiver] = &s.actors;
                let mut pairs = receiver.handled.iter().zip(&sender.sent);
                pairs.all(|((handled, _), sent)| handled <= sent)
            }),
            Property::always(CAUSE, |_, s: &State| {
                s.is_incomplete() || s.has_cause_of_each_effect()
            }),
            Property::always(KEPT, |model: &Self, s: &State| {
                s.is_incomplete() || s.has_each_send(model.config.wants_result)
            }),
            Property::always(RESULT, |_, s: &State| {
                s.is_incomplete() || s.has_true_result()
            }),
            Property::always(PAUSED, |_, s: &State| !s.delivers_while_paused()),
            Property::always(ENDS, Self::ends),
        ];
        invariants
            .into_iter()
            .chain(self.config.situations())
            .collect()
    }
}
