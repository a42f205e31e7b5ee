//! The workload: clients that increment counters, each with one operation at a time, and with
//! retries under the same id.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::engine::{CallAnswer, Page, Request};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::{ActorKind, DurabilityMode, Key, NodeId, RequestId};

use super::calls::{Call, Counted, Extra, OpId, Reply, Sort, key, shard_of};
use super::cluster::{Cluster, Event};
use super::invariants::{End, hints};
use super::plan::Plan;

/// Fewer writes and failures per key than the dedup window holds, so that no client's retry comes
/// too late.
const WRITES_PER_KEY_MAX: usize = 28;

/// The timeout of a client, in milliseconds.
pub const TIMEOUT_MS: u64 = 1_500;

/// One attempt of an operation.
#[derive(Clone, Debug)]
struct Attempt {
    client: usize,
    process: u64,
    call: Call,
    /// The node that the process assumed to be the owner.
    hint: Option<NodeId>,
}

/// An operation in progress.
#[derive(Clone, Debug)]
struct Current {
    call: Call,
    /// None for a client that never retries.
    id: Option<RequestId>,
    token: Option<u64>,
    tries: usize,
    /// Some attempt may have been executed.
    maybe: bool,
}

impl Current {
    fn new(call: Call, id: Option<RequestId>) -> Self {
        Self {
            call,
            id,
            token: None,
            tries: 0,
            maybe: false,
        }
    }
}

/// All clients.
#[derive(Debug)]
pub struct Clients {
    current: Vec<Option<Current>>,
    /// The attempts that wait for an answer.
    tries: BTreeMap<u64, Attempt>,
    begun: BTreeMap<usize, usize>,
    /// The operations on which a handler has failed.
    pub failed: BTreeSet<OpId>,
    next_op: OpId,
    next_token: u64,
    /// Whether the clients begin no new operations.
    pub stopped: bool,
    /// By token: the answer of a probe.
    pub probes: BTreeMap<u64, Option<Counted>>,
    /// The tokens of the probes whose keys were unavailable.
    pub unavailable: BTreeSet<u64>,
    /// By token: the answer to a listing of keys.
    pub pages: BTreeMap<u64, Page>,
}

impl Clients {
    pub fn new(plan: &Plan) -> Self {
        Self {
            current: vec![None; plan.clients + plan.mortals],
            tries: BTreeMap::new(),
            begun: BTreeMap::new(),
            failed: BTreeSet::new(),
            next_op: 0,
            next_token: 1,
            stopped: false,
            probes: BTreeMap::new(),
            unavailable: BTreeSet::new(),
            pages: BTreeMap::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.current.len()
    }

    pub fn are_idle(&self) -> bool {
        self.current.iter().all(Option::is_none)
    }

    pub fn op(&mut self) -> OpId {
        self.next_op += 1;
        self.next_op
    }

    pub fn token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }
}

impl Cluster {
    /// Runs a client's next step: a new operation, or a retry of its last one.
    pub fn client(&mut self, client: usize) {
        let pace = self.plan.client_pace;
        let pause = self.rng.between(pace / 2, pace * 2);
        if self.clients.current[client].is_none() {
            if self.clients.stopped {
                return;
            }
            if client >= self.plan.clients {
                return self.step_mortal(client);
            }
            let at = self.rng.between(0, self.plan.keys as u64) as usize;
            let (reads, fails) = Sort::of(at).call_mix();
            let (is_read, fails) = (self.rng.percent(reads), self.rng.percent(fails));
            let begun = self.clients.begun.entry(at).or_default();
            let is_remembered = !is_read || fails || self.plan.reads_have_ids;
            if is_remembered && *begun >= WRITES_PER_KEY_MAX && self.plan.clients_retry() {
                return self.after(pause * 4, Event::Client(client));
            }
            *begun += usize::from(is_remembered);
            let op = self.clients.op();
            self.checker.begin(op, at, is_read);
            let has_id = !self.rng.percent(self.plan.anonymous) && self.plan.clients_retry();
            let id = (has_id && is_remembered).then_some(RequestId(op.into()));
            let call = Call {
                key: at,
                op,
                is_read,
                fails,
                deletes: false,
                extra: self.extra(),
            };
            self.clients.current[client] = Some(Current::new(call, id));
            self.count("operations");
        }
        self.try_operation(client, pause);
    }

    /// The side effect of the next operation's handler. No timer is set after the faults have
    /// ended, so that the run need not wait for it.
    fn extra(&mut self) -> Extra {
        if self.rng.percent(self.plan.casts) {
            let to = self.rng.between(0, self.plan.keys as u64) as usize;
            match self.rng.percent(50) {
                true => Extra::Cast { to },
                false => Extra::Call { to },
            }
        } else if self.rng.percent(self.plan.timers) && !self.faults.stopped {
            let after_ms = self.rng.between(0, 3_000);
            Extra::Timer { after_ms }
        } else {
            Extra::None
        }
    }

    /// Runs the next step of a mortal key's client: write, read, delete, read.
    fn step_mortal(&mut self, client: usize) {
        let at = self.plan.keys + client - self.plan.clients;
        let begun = self.clients.begun.entry(at).or_default();
        *begun += 1;
        let turn = *begun % 4;
        let (deletes, is_read) = (turn == 3, [0, 2].contains(&turn));
        let op = self.clients.op();
        self.checker.begin(op, at, is_read);
        if deletes {
            self.checker.deleted.begin(at);
        }
        let call = Call {
            key: at,
            op,
            is_read,
            fails: false,
            deletes,
            extra: Extra::None,
        };
        self.clients.current[client] = Some(Current::new(call, Some(RequestId(op.into()))));
        self.try_operation(client, self.plan.client_pace);
    }

    /// Makes another attempt, at a random node.
    fn try_operation(&mut self, client: usize, pause: u64) {
        let running: Vec<u64> = self.processes.keys().copied().collect();
        let process = self.rng.pick(&running);
        let token = self.clients.token();
        let Some(current) = &mut self.clients.current[client] else {
            return;
        };
        let Some(process) = process else {
            return self.after(pause, Event::Client(client));
        };
        current.tries += 1;
        current.token = Some(token);
        let (call, id) = (current.call.clone(), current.id);
        let of = Attempt {
            client,
            process,
            call: call.clone(),
            hint: self.hint(process, &key(call.key)),
        };
        self.clients.tries.insert(token, of);
        self.after(TIMEOUT_MS, Event::TimeOut { client, token });
        self.count("tries");
        self.ask(process, token, &call, id);
    }

    /// Sends a call to a node on behalf of a client.
    fn ask(&mut self, p: u64, token: u64, call: &Call, id: Option<RequestId>) {
        self.send_request(p, token, key(call.key), call.request(id));
    }

    fn send_request(&mut self, p: u64, token: u64, key: Key, request: Request) {
        if !request.is_durable && self.calls_directly(p, &key) {
            return self.queue(p, key, Some(token), request);
        }
        self.shard(
            p,
            shard_of(&key),
            Input::Call {
                token,
                key,
                request,
                is_inside: false,
            },
        );
    }

    /// The hint that a process has for a key. Counts the quality of the hints of calls that must be
    /// answered.
    fn hint(&mut self, p: u64, key: &Key) -> Option<NodeId> {
        let shard = shard_of(key);
        let hint = self.processes[&p].shards[shard].shard.hint(key)?.clone();
        if self.plan.has_quick_actors() && hints::is_owed(self.now, self.quiescent_since) {
            let named = self.processes.values().find(|it| *it.id() == hint);
            self.count(match named.map(|it| it.shards[shard].engine().owns(key)) {
                Some(Some(_)) => "hints at the owner",
                Some(None) => "hints at another member",
                None => "hints at a node that is gone",
            });
        }
        Some(hint)
    }

    /// The attempt with this token has timed out.
    pub fn time_out(&mut self, client: usize, token: u64) {
        let Some(of) = self.clients.tries.remove(&token) else {
            return;
        };
        if self.plan.has_quick_actors() {
            let verdict = hints::times_out(
                of.call.op,
                of.hint.as_ref(),
                self.now - TIMEOUT_MS,
                self.quiescent_since,
            );
            self.checker.judge(verdict);
        }
        let key = key(of.call.key);
        self.shard(of.process, shard_of(&key), Input::Cancel { key, token });
        self.retry_or_abandon(client, true);
    }

    /// The handler has failed: the operation is not applied, and no attempt of it will be.
    fn failed(&mut self, client: usize, counted: &Counted) {
        self.count("failures");
        if let Some(current) = &mut self.clients.current[client] {
            current.maybe = false;
            // There is no retry.
            current.id = None;
        }
        // This ends the operation as refused, so the checker must learn of the failure afterwards.
        self.retry_or_abandon(client, false);
        self.checker.failed(counted);
    }

    /// The actor has evicted its reply, and knows only whether the operation failed.
    fn forgotten(&mut self, client: usize, op: OpId, failed: bool) {
        self.count("replies forgotten");
        if let Some(op) = self.checker.ops.get_mut(&op) {
            op.end = if failed { End::Failed } else { End::Executed };
        }
        self.clients.current[client] = None;
        self.after(self.plan.client_pace, Event::Client(client));
    }

    /// Handles an attempt without a reply. `maybe`: it may have been executed anyway.
    fn retry_or_abandon(&mut self, client: usize, maybe: bool) {
        let (enough, pause) = (self.rng.percent(10), self.rng.between(20, 300));
        let stopped = self.clients.stopped;
        let Some(current) = &mut self.clients.current[client] else {
            return;
        };
        current.maybe |= maybe;
        current.token = None;
        // Without an id there is no retry.
        if current.id.is_none() || (enough && current.tries > 1) || stopped {
            let end = if current.maybe {
                End::Unknown
            } else {
                End::Refused
            };
            if let Some(op) = self.checker.ops.get_mut(&current.call.op) {
                op.end = end;
            }
            self.clients.current[client] = None;
        }
        self.after(pause, Event::Client(client));
    }

    /// Delivers an answer to its client, if that still waits.
    pub fn answer_client(&mut self, token: u64, answer: &CallAnswer) {
        if let Some(probe) = self.clients.probes.get_mut(&token) {
            if let Some(Reply::Counted(counted)) = Reply::of(answer) {
                *probe = Some(counted);
            } else if *answer == CallAnswer::Unavailable {
                self.clients.unavailable.insert(token);
            }
            return;
        }
        let Some(Attempt { client, call, .. }) = self.clients.tries.remove(&token) else {
            return;
        };
        match answer {
            CallAnswer::Reply(reply) => {
                let counted = match Reply::read(reply) {
                    Reply::Counted(counted) => counted,
                    Reply::Bare { failed } => return self.forgotten(client, call.op, failed),
                    Reply::Version(_) => return self.checker.violate("a client gets a version"),
                };
                self.checker
                    .watchers
                    .client_sees(call.key, counted.count, self.now);
                self.log(|| {
                    format!(
                        "client {client}: operation {} is number {}",
                        call.op, counted.count
                    )
                });
                if counted.op != call.op || counted.key != call.key {
                    self.checker.violate(format!(
                        "operation {} gets the answer of {}",
                        call.op, counted.op
                    ));
                }
                if counted.failed {
                    return self.failed(client, &counted);
                }
                self.count("answers");
                if client < self.plan.clients {
                    self.checker.answered(call.op, &counted);
                } else {
                    self.count("answers of mortals");
                    self.checker.mortal_answered(&call, &counted);
                }
                self.clients.current[client] = None;
                let pace = self.plan.client_pace;
                let pause = self.rng.between(1, pace);
                self.after(pause, Event::Client(client));
            }
            CallAnswer::Overloaded
            | CallAnswer::Leaving
            | CallAnswer::NotServing
            | CallAnswer::DiskFailed
            | CallAnswer::Refused
            | CallAnswer::Full
            | CallAnswer::Unavailable
            | CallAnswer::NotHosted => {
                self.log(|| format!("client {client}: operation {}: {answer:?}", call.op));
                self.retry_or_abandon(client, false);
            }
            CallAnswer::Unknown => self.retry_or_abandon(client, true),
            CallAnswer::Quarantined(_) => self.checker.violate("a shard quarantines a request"),
            CallAnswer::Elsewhere(_) => self.checker.violate("a client is sent elsewhere"),
        }
    }

    /// Lists keys at a node, after healing.
    pub fn list(&mut self, process: u64, shard: usize, kind: ActorKind, from: u64) -> u64 {
        let token = self.clients.token();
        self.shard(
            process,
            shard,
            Input::List {
                token,
                kind,
                from,
                selection: Box::default(),
            },
        );
        token
    }

    /// Reads a key at a node, after healing.
    pub fn probe(&mut self, process: u64, at: usize) -> u64 {
        self.ask_alone(process, at, false)
    }

    /// Deletes a key, with a token like that of [`Self::probe`].
    pub fn delete(&mut self, process: u64, at: usize) -> u64 {
        self.ask_alone(process, at, true)
    }

    fn ask_alone(&mut self, process: u64, at: usize, deletes: bool) -> u64 {
        let call = Call {
            is_read: !deletes,
            deletes,
            ..Call::write(at, 0)
        };
        self.ask_once(process, &call)
    }

    /// Makes a call without an id, with a token like that of [`Self::probe`].
    pub fn ask_once(&mut self, process: u64, call: &Call) -> u64 {
        self.ask_in_mode(process, call, DurabilityMode::WriteBehind)
    }

    /// The same for a call in any mode.
    pub fn ask_in_mode(&mut self, process: u64, call: &Call, mode: DurabilityMode) -> u64 {
        let token = self.clients.token();
        self.clients.probes.insert(token, None);
        let mut request = call.request(None);
        request.set_durability(mode);
        self.send_request(process, token, key(call.key), request);
        token
    }
}
