//! The load: clients that count, each with one operation at a time, and with retries under the same id.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper::protocol::engine::{Answer, Input, Page, Request};
use statekeeper::protocol::types::{Kind, RequestId};

use super::cluster::{Cluster, Event};
use super::invariants::{End, OpId};
use super::plan::Plan;
use super::process::{Call, Counted, Sort, decode, encode, key, part_of};

/// Fewer writes and failures of one key than the ring remembers, so that no retry of a client comes too late.
const WRITES_PER_KEY_MAX: usize = 28;

/// How long a client waits for an answer, in milliseconds.
const PATIENCE: u64 = 1_500;

/// One try of an operation.
#[derive(Clone, Debug)]
pub struct Try {
    pub client: usize,
    pub process: u64,
    pub call: Call,
    /// None for a client that never retries.
    pub id: Option<RequestId>,
}

impl Try {
    pub fn request(&self) -> Request {
        Request {
            once: self.id.is_some(),
            id: None,
            payload: match self.id {
                Some(id) => encode(&(id, &self.call)),
                None => encode(&self.call),
            },
            again: false,
            span: 0,
        }
    }
}

/// An operation under way.
#[derive(Clone, Debug)]
struct Current {
    call: Call,
    id: Option<RequestId>,
    token: Option<u64>,
    tries: usize,
    /// Some try may have been carried out.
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
    /// The tries that wait for an answer.
    tries: BTreeMap<u64, Try>,
    begun: BTreeMap<usize, usize>,
    /// The operations on which a server has failed.
    pub failed: BTreeSet<OpId>,
    next_op: OpId,
    next_token: u64,
    /// No new operations.
    pub stopped: bool,
    /// By token: the answer of a probe.
    pub probes: BTreeMap<u64, Option<Counted>>,
    /// By token: the answer to who listed keys.
    pub pages: BTreeMap<u64, Page>,
}

impl Clients {
    pub fn new(plan: &Plan) -> Self {
        Self {
            current: vec![None; plan.clients + plan.mortals],
            tries: BTreeMap::new(),
            begun: BTreeMap::new(),
            failed: BTreeSet::new(),
            next_op: 1,
            next_token: 1,
            stopped: false,
            probes: BTreeMap::new(),
            pages: BTreeMap::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.current.len()
    }

    pub fn are_idle(&self) -> bool {
        self.current.iter().all(Option::is_none)
    }

    fn token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }
}

impl Cluster {
    /// A client goes on: with a new operation, or with another try of its last one.
    pub fn client(&mut self, client: usize) {
        let pace = self.plan.client_pace;
        let pause = self.dice.between(pace / 2, pace * 2);
        if self.clients.current[client].is_none() {
            if self.clients.stopped {
                return;
            }
            if client >= self.plan.clients {
                return self.go_on_with_mortal(client);
            }
            let at = self.dice.between(0, self.plan.keys as u64) as usize;
            let (reads, fails) = Sort::of(at).habits();
            let (is_read, fails) = (self.dice.percent(reads), self.dice.percent(fails));
            let begun = self.clients.begun.entry(at).or_default();
            let is_remembered = !is_read || fails || self.plan.remembers;
            if is_remembered && *begun >= WRITES_PER_KEY_MAX && self.plan.clients_retry() {
                return self.after(pause * 4, Event::Client(client));
            }
            *begun += usize::from(is_remembered);
            let op = self.clients.next_op;
            self.clients.next_op += 1;
            self.books.begin(op, at, is_read);
            let has_id = !self.dice.percent(self.plan.anonymous) && self.plan.clients_retry();
            let id = has_id.then_some(RequestId(op.into()));
            let call = Call {
                key: at,
                op,
                is_read,
                fails,
                deletes: false,
            };
            self.clients.current[client] = Some(Current::new(call, id));
            self.count("operations");
        }
        self.try_operation(client, pause);
    }

    /// The client of a mortal key goes on: write, read, delete, read.
    fn go_on_with_mortal(&mut self, client: usize) {
        let at = self.plan.keys + client - self.plan.clients;
        let begun = self.clients.begun.entry(at).or_default();
        *begun += 1;
        let turn = *begun % 4;
        let (deletes, is_read) = (turn == 3, [0, 2].contains(&turn));
        let op = self.clients.next_op;
        self.clients.next_op += 1;
        self.books.begin(op, at, is_read);
        if deletes {
            self.books.deleted.begin(at);
        }
        let call = Call {
            key: at,
            op,
            is_read,
            fails: false,
            deletes,
        };
        self.clients.current[client] = Some(Current::new(call, Some(RequestId(op.into()))));
        self.try_operation(client, self.plan.client_pace);
    }

    /// Another try, at any node.
    fn try_operation(&mut self, client: usize, pause: u64) {
        let running: Vec<u64> = self.processes.keys().copied().collect();
        let process = self.dice.pick(&running);
        let token = self.clients.token();
        let Some(current) = &mut self.clients.current[client] else {
            return;
        };
        let Some(process) = process else {
            return self.after(pause, Event::Client(client));
        };
        current.tries += 1;
        current.token = Some(token);
        let of = Try {
            client,
            process,
            call: current.call.clone(),
            id: current.id,
        };
        self.clients.tries.insert(token, of.clone());
        self.after(PATIENCE, Event::GiveUp { client, token });
        self.count("tries");
        self.ask(token, &of);
    }

    /// The client has waited long enough for that try.
    pub fn give_up(&mut self, client: usize, token: u64) {
        let Some(of) = self.clients.tries.remove(&token) else {
            return;
        };
        let key = key(of.call.key);
        self.part(of.process, part_of(&key), Input::Cancel { key, token });
        self.go_on(client, true);
    }

    /// The server has failed: the operation is not carried out, nor will any try of it be.
    fn failed(&mut self, client: usize, counted: &Counted) {
        self.count("failures");
        self.books.failed(counted);
        if let Some(current) = &mut self.clients.current[client] {
            current.maybe = false;
            // There is no other try.
            current.id = None;
        }
        self.go_on(client, false);
    }

    /// A try has no reply; `maybe` it was carried out all the same.
    fn go_on(&mut self, client: usize, maybe: bool) {
        let (enough, pause) = (self.dice.percent(10), self.dice.between(20, 300));
        let stopped = self.clients.stopped;
        let Some(current) = &mut self.clients.current[client] else {
            return;
        };
        current.maybe |= maybe;
        current.token = None;
        // Without an id there is no other try.
        if current.id.is_none() || (enough && current.tries > 1) || stopped {
            let end = if current.maybe {
                End::Unknown
            } else {
                End::Refused
            };
            if let Some(op) = self.books.ops.get_mut(&current.call.op) {
                op.end = end;
            }
            self.clients.current[client] = None;
        }
        self.after(pause, Event::Client(client));
    }

    /// An answer reaches the client that waits for it, if it still does.
    pub fn answer_client(&mut self, token: u64, answer: &Answer) {
        if let Some(probe) = self.clients.probes.get_mut(&token) {
            if let Answer::Reply(reply) = answer {
                *probe = Some(decode(reply));
            }
            return;
        }
        let Some(Try { client, call, .. }) = self.clients.tries.remove(&token) else {
            return;
        };
        match answer {
            Answer::Reply(reply) => {
                let counted: Counted = decode(reply);
                self.note(|| {
                    format!(
                        "client {client}: operation {} is number {}",
                        call.op, counted.count
                    )
                });
                if counted.op != call.op || counted.key != call.key {
                    self.books.violate(format!(
                        "operation {} gets the answer of {}",
                        call.op, counted.op
                    ));
                }
                if counted.failed {
                    return self.failed(client, &counted);
                }
                self.count("answers");
                if client < self.plan.clients {
                    self.books.answered(call.op, &counted);
                } else {
                    self.count("answers of mortals");
                    self.books.mortal_answered(&call, &counted);
                }
                self.clients.current[client] = None;
                let pace = self.plan.client_pace;
                let pause = self.dice.between(1, pace);
                self.after(pause, Event::Client(client));
            }
            Answer::Overloaded
            | Answer::Leaving
            | Answer::NotServing
            | Answer::Full
            | Answer::NotHosted => {
                self.note(|| format!("client {client}: operation {}: {answer:?}", call.op));
                self.go_on(client, false);
            }
            Answer::Unknown => self.go_on(client, true),
            Answer::Condemned(_) => {
                self.count("condemned by the last node");
                if let Some(current) = &mut self.clients.current[client] {
                    // No try was carried out, and there is no other one.
                    (current.maybe, current.id) = (false, None);
                }
                self.go_on(client, false);
            }
            Answer::Elsewhere(_) => self.books.violate("a client is sent elsewhere"),
        }
    }

    /// Lists keys at a node, after healing.
    pub fn list(&mut self, process: u64, part: usize, kind: Kind, from: u64) -> u64 {
        let token = self.clients.token();
        self.part(process, part, Input::List { token, kind, from });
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
        let token = self.clients.token();
        self.clients.probes.insert(token, None);
        let call = Call {
            key: at,
            op: 0,
            is_read: !deletes,
            fails: false,
            deletes,
        };
        self.ask(
            token,
            &Try {
                client: 0,
                process,
                call,
                id: None,
            },
        );
        token
    }
}
