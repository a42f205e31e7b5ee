//! The driver of a node's parts, and of the servers in them.

use std::collections::BTreeMap;

use statekeeper::protocol::engine::{Answer, Effect, Engine, Input, Msg, Progress, Ran, Request};
use statekeeper::protocol::members;
use statekeeper::protocol::part::{Head, Out};
use statekeeper::protocol::snapshot::is_blank;
use statekeeper::protocol::types::{Epoch, Key, NodeId};

use super::cluster::{Cluster, Event, ToMembers, ToPart};
use super::invariants::Copies;
use super::network::{End, Page, Payload};
use super::process::{Counted, Done, Leaving, Process, Server, Sort, decode, key};
use super::trace;

impl Cluster {
    /// What one actor of a node says to another one: in order, and as late as the node is slow.
    fn pass(&mut self, p: u64, event: Event) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        process.passed = process.passed.max(self.now + process.latency);
        let delay = process.passed - self.now;
        self.after(delay, event);
    }

    pub(super) fn tell_parts(&mut self, p: u64, item: impl Fn() -> ToPart) {
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        for part in 0..process.parts.len() {
            let item = item();
            let process = p;
            self.pass(
                p,
                Event::ToPart {
                    process,
                    part,
                    item,
                },
            );
        }
    }

    pub(super) fn hear_membership_of(&mut self, p: u64, part: usize, item: ToPart) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        if part == usize::MAX {
            return self.read_held(p);
        }
        match item {
            ToPart::Install(view) => {
                process.exchanges[part].clear();
                self.part(p, part, Input::Install(view));
                let Some(process) = self.processes.get_mut(&p) else {
                    return;
                };
                let view = process.parts[part].view();
                process.exchanges[part].retain(|peer| view.contains(peer));
                let (mine, others) = std::mem::take(&mut process.early)
                    .into_iter()
                    .partition(|(of, ..)| *of == part);
                process.early = others;
                let end = End {
                    place: process.place,
                    process: p,
                    id: process.id().clone(),
                };
                let mine: Vec<(usize, NodeId, Payload)> = mine;
                for (_, from, payload) in mine {
                    self.receive(&end, from, payload);
                }
                self.note_owners(p, part);
            }
            ToPart::Dissolve { me, view } => {
                let servers = std::mem::take(&mut process.servers);
                let (gone, rest) = servers.into_iter().partition(|((of, _), _)| *of == part);
                process.servers = rest;
                let gone: BTreeMap<(usize, Key), Server> = gone;
                for ((_, key), server) in gone {
                    self.hand_back(p, part, &key, server);
                }
                let Some(process) = self.processes.get_mut(&p) else {
                    return;
                };
                process.exchanges[part].retain(|_| false);
                let old = process.renew(part, me, &view, &self.plan);
                for (token, maybe) in old.dissolve() {
                    self.answer_client(
                        token,
                        &if maybe {
                            Answer::Unknown
                        } else {
                            Answer::NotServing
                        },
                    );
                }
            }
            ToPart::Input(input) => self.part(p, part, input),
        }
    }

    pub(super) fn read_held(&mut self, p: u64) {
        let (held, rest) = std::mem::take(&mut self.faults.held)
            .into_iter()
            .partition(|(of, ..)| *of == p);
        self.faults.held = rest;
        let held: Vec<(u64, NodeId, NodeId, Payload)> = held;
        for (process, id, from, payload) in held {
            let Some(place) = self.processes.get(&process).map(|p| p.place) else {
                return;
            };
            self.receive(&End { place, process, id }, from, payload);
        }
    }

    /// One step of a part.
    pub fn part(&mut self, p: u64, part: usize, input: Input) {
        if let (Some(trace), Some(process)) = (&mut self.trace, self.processes.get(&p))
            && let Some(line) = trace::input(&input)
        {
            trace.push(format!("{:>7} {}/{part} <= {line}", self.now, process.id()));
        }
        let heals = matches!(input, Input::Install(_) | Input::Heal);
        self.step(p, part, &[], |engine, leased, out| {
            engine.handle(leased, input, out);
        });
        let is_healing = |process: &Process| process.parts[part].is_healing();
        if heals && self.processes.get(&p).is_some_and(is_healing) {
            let delay = self.dice.between(0, self.plan.heal_delay_max);
            let item = ToPart::Input(Input::Heal);
            let process = p;
            let heal = Event::ToPart {
                process,
                part,
                item,
            };
            self.after(delay, heal);
        }
    }

    /// A part takes in a frame.
    pub(super) fn take_in(&mut self, p: u64, part: usize, from: &NodeId, head: Head, page: &Page) {
        if let (Some(trace), Some(process)) = (&mut self.trace, self.processes.get(&p)) {
            let id = process.id();
            trace.push(format!("{:>7} {id}/{part} <= {from}: {head:?}", self.now));
            let lines = page.0.iter().map(trace::message);
            trace.extend(lines.map(|line| format!("{:>7} {id}/{part}      {line}", self.now)));
        }
        if page.0.iter().any(|msg| matches!(msg, Msg::Patch(_))) {
            self.count("frames with patches");
        }
        // The node may have asked for others: it passes these answers on, and does not answer itself.
        let relayed = page.0.iter().filter_map(|msg| match msg {
            Msg::Reply { answer, .. } => Some(answer.clone()),
            _ => None,
        });
        let relayed: Vec<Answer> = relayed.collect();
        self.step(p, part, &relayed, |engine, leased, out| {
            let read = engine.take_in(leased, from, head, page.read(), out);
            read.expect("every message can be read");
        });
    }

    fn step(
        &mut self,
        p: u64,
        part: usize,
        relayed: &[Answer],
        step: impl FnOnce(&mut Engine, bool, &mut Out),
    ) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let leased = process.may_answer(self.now, part);
        let mut out = Out {
            exchange: std::mem::take(&mut process.exchanges[part]),
            ..Out::default()
        };
        step(&mut process.parts[part], leased, &mut out);
        process.exchanges[part] = out.exchange;
        let answers = out.answers.into_iter();
        let answers = answers.map(|(token, answer)| Effect::Answer { token, answer });
        for effect in out.effects.into_iter().chain(answers) {
            if !self.dies_first(p) {
                self.interpret(p, part, relayed, effect);
            }
        }
        self.send_soon(p, part);
    }

    /// Sends what waits for the peers of a part, when their connections have room.
    fn send_soon(&mut self, p: u64, part: usize) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let mut outboxes = process.exchanges[part].outboxes();
        let is_ready = outboxes.any(|(_, outbox)| outbox.is_ready(true));
        drop(outboxes);
        if is_ready && process.sending.insert(part) {
            let delay = self.dice.between(0, 8);
            self.after(delay, Event::Flush { process: p, part });
        }
    }

    /// Passes on that a part wants a view with the same members.
    pub(super) fn renew(&mut self, p: u64, part: usize) {
        let process = self.processes.get(&p);
        if let Some(part) = process.map(|process| &process.parts[part])
            && part.wants_view()
        {
            let item = ToMembers::Renew(part.epoch());
            self.count("views wanted for deleted servers");
            self.pass(p, Event::ToMembers { process: p, item });
        }
    }

    pub(super) fn interpret(&mut self, p: u64, part: usize, relayed: &[Answer], effect: Effect) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        match effect {
            Effect::Send { to, msg } => {
                process.exchanges[part]
                    .outbox(&to)
                    .push(msg.clone(), usize::MAX);
                if matches!(msg, Msg::Erase { .. }) {
                    self.count("deleted servers forgotten");
                }
                if let Msg::Reply { answer, .. } = &msg
                    && !relayed.contains(answer)
                {
                    self.owner_answers(p, part, answer);
                }
            }
            Effect::Copy { to, key, awaited } => {
                process.exchanges[part].outbox(&to).copy(&key, awaited);
            }
            Effect::Start { key, gen_, data } => {
                process.instances += 1;
                let ver = process.parts[part]
                    .owned_state(&key)
                    .map_or(0, |(_, ver, _)| ver);
                let server = Server::start(gen_, process.instances, &data, ver, &self.plan);
                let before = process.servers.insert((part, key.clone()), server);
                if let Some(before) = before {
                    self.hand_back(p, part, &key, before);
                }
                let Some(process) = self.processes.get(&p) else {
                    return;
                };
                let (view, id) = (process.parts[part].view(), &process.lives[part]);
                self.books.owns(view, &key, id);
            }
            Effect::Run { key, gen_, request } => {
                let Some(server) = process
                    .servers
                    .get_mut(&(part, key.clone()))
                    .filter(|a| a.gen_ == gen_)
                else {
                    return self
                        .books
                        .violate("a request for a server that was not started");
                };
                let (idle, instance) = (server.running.is_empty(), server.instance);
                server.running.push_back((None, request));
                if idle {
                    let delay = self.dice.between(0, self.plan.server_delay_max);
                    self.after(
                        delay,
                        Event::Run {
                            process: p,
                            part,
                            key,
                            instance,
                        },
                    );
                }
            }
            Effect::Stop { key, gen_ } => {
                let at = (part, key);
                if process
                    .servers
                    .get(&at)
                    .is_some_and(|server| server.gen_ == gen_)
                    && let Some(server) = process.servers.remove(&at)
                {
                    self.hand_back(p, part, &at.1, server);
                }
            }
            Effect::Answer { token, answer } => {
                if !relayed.contains(&answer) {
                    self.owner_answers(p, part, &answer);
                }
                self.answer_client(token, &answer);
            }
            Effect::Found { .. } | Effect::Changed(_) => {}
            Effect::Listed { token, page } => drop(self.clients.pages.insert(token, page)),
            Effect::ShowView(peer) => {
                let view = process.parts[part].view().clone();
                if process.told.insert((part, peer.clone())) {
                    self.send(
                        p,
                        &peer,
                        Payload::Control(members::Msg::ViewIs {
                            view,
                            asked: Epoch(0),
                        }),
                    );
                }
            }
            Effect::WantView(peer) => {
                if process.told.insert((part, peer.clone())) {
                    self.send(
                        p,
                        &peer,
                        Payload::Control(members::Msg::ViewWanted { epoch: Epoch(0) }),
                    );
                }
            }
            Effect::Progress(epoch, progress) => {
                let complete = progress == Progress::Complete;
                let item = ToMembers::Progress {
                    part,
                    epoch,
                    complete,
                };
                self.pass(p, Event::ToMembers { process: p, item });
                if complete && self.processes.get(&p).is_some_and(Process::is_whole) {
                    self.count("all parts calm");
                    self.tell_parts(p, || ToPart::Input(Input::Calm(epoch)));
                }
            }
            Effect::Quiet => {
                if let Leaving::Quiescing(parts) = &mut process.leaving {
                    *parts &= !(1 << part);
                    if *parts == 0 {
                        self.pass(
                            p,
                            Event::ToMembers {
                                process: p,
                                item: ToMembers::Leave,
                            },
                        );
                    }
                }
            }
            Effect::Broken(invariant)
            | Effect::Refused {
                rule: invariant, ..
            } => {
                let id = process.id().clone();
                self.books.violate(format!("{id}/{part}: {invariant}"));
            }
        }
    }

    pub(super) fn owner_answers(&mut self, p: u64, part: usize, answer: &Answer) {
        let (Some(process), Answer::Reply(reply)) = (self.processes.get(&p), answer) else {
            return;
        };
        let counted: Counted = decode(reply);
        let (view, id) = (process.parts[part].view(), process.lives[part].clone());
        let copies = self.copies(process, part, &key(counted.key));
        self.books
            .owner_answers(&view.clone(), &id, &counted, copies.as_ref());
    }

    pub(super) fn flush(&mut self, p: u64, part: usize) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        process.sending.remove(&part);
        let (engine, mut frames) = (&process.parts[part], Vec::new());
        for (peer, outbox) in process.exchanges[part].outboxes() {
            if !process.links.contains_key(peer) {
                outbox.disconnected();
            }
            let mut messages = Page::default();
            while outbox.is_ready(true)
                && let Some(head) = outbox.fill(peer, engine, true, &mut messages)
            {
                let messages = std::mem::take(&mut messages);
                let cluster = engine.view().cluster;
                let frame = Payload::Frame {
                    part,
                    cluster,
                    head,
                    messages,
                };
                frames.push((peer.clone(), frame));
            }
        }
        for (peer, frame) in frames {
            self.send(p, &peer, frame);
        }
    }

    pub(super) fn run_server(&mut self, p: u64, part: usize, key: Key, instance: u64) {
        let ends = self.dice.percent(self.plan.server_ends);
        let delay = self.dice.between(0, self.plan.server_delay_max);
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let at = (part, key.clone());
        let Some(server) = process
            .servers
            .get_mut(&at)
            .filter(|a| a.instance == instance)
        else {
            return;
        };
        let gen_ = server.gen_;
        if ends {
            self.hear_last_words(p, part, &key);
            let Some(process) = self.processes.get_mut(&p) else {
                return;
            };
            let ended = process.servers.remove(&at);
            self.server_ended(p, part, key.clone(), gen_);
            if let Some(ended) = ended {
                self.hand_back(p, part, &key, ended);
            }
            return;
        }
        let done = server.run(&mut self.clients.failed);
        let failed = done.as_ref().is_some_and(|done| done.failed);
        let panics = failed && Sort::of_key(&key) == Sort::Fragile;
        let mut ended = None;
        if panics {
            ended = process.servers.remove(&at);
        } else if !server.running.is_empty() {
            self.after(
                delay,
                Event::Run {
                    process: p,
                    part,
                    key: key.clone(),
                    instance,
                },
            );
        }
        if let Some(Done {
            token,
            request,
            ran,
            ..
        }) = done
        {
            match token {
                None => {
                    let key = key.clone();
                    self.part(p, part, Input::Ran { key, gen_, ran });
                }
                Some(token) => self.served(p, part, &key, gen_, token, request, ran),
            }
        }
        if panics {
            self.server_ended(p, part, key.clone(), gen_);
        }
        if let Some(ended) = ended {
            self.hand_back(p, part, &key, ended);
        }
    }

    /// A server handled what it had from a client: it answers what is backed up by itself.
    #[expect(clippy::too_many_arguments, reason = "what a server hands over")]
    fn served(
        &mut self,
        p: u64,
        part: usize,
        key: &Key,
        gen_: Epoch,
        token: u64,
        request: Request,
        ran: Ran,
    ) {
        let at = (part, key.clone());
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let may_answer = process
            .servers
            .get(&at)
            .is_some_and(|server| process.server_may_answer(self.now, server));
        let is_read = matches!(ran, Ran::Done { data: None, .. });
        if let Ran::Done { reply, data: None } = &ran
            && may_answer
        {
            self.count("reads answered by servers");
            let answer = Answer::Reply(reply.clone());
            self.owner_answers(p, part, &answer);
            return self.answer_client(token, &answer);
        }
        let input = Input::Served {
            token,
            key: key.clone(),
            gen_,
            request,
            ran,
        };
        self.part(p, part, input);
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let engine = &process.parts[part];
        if is_read
            && let Some(ver) = engine.settled_at(key)
            && let Some(server) = process.servers.get_mut(&at)
        {
            server.backed_up = Some((engine.view().cluster, engine.epoch(), ver));
        }
    }

    /// What a server had from clients and did not handle goes to its part.
    fn hand_back(&mut self, p: u64, part: usize, key: &Key, server: Server) {
        for (token, request) in server.running {
            if let Some(token) = token {
                let key = key.clone();
                let item = ToPart::Input(Input::Request {
                    token,
                    key,
                    request,
                    hint: None,
                });
                let process = p;
                self.pass(
                    p,
                    Event::ToPart {
                        process,
                        part,
                        item,
                    },
                );
            }
        }
    }

    /// Gives a request of a client to a server that lives there; back it comes if none does.
    pub(super) fn give(
        &mut self,
        p: u64,
        part: usize,
        key: &Key,
        token: u64,
        request: Request,
    ) -> Option<Request> {
        let delay = self.dice.between(0, self.plan.server_delay_max);
        let past_the_part = self.dice.percent(60);
        let server = self
            .processes
            .get_mut(&p)
            .filter(|process| process.leaving == Leaving::No)
            .and_then(|process| process.servers.get_mut(&(part, key.clone())))
            .filter(|_| past_the_part);
        let Some(server) = server else {
            return Some(request);
        };
        let (idle, instance) = (server.running.is_empty(), server.instance);
        server.running.push_back((Some(token), request));
        if idle {
            let (process, key) = (p, key.clone());
            self.after(
                delay,
                Event::Run {
                    process,
                    part,
                    key,
                    instance,
                },
            );
        }
        None
    }

    /// Servers that nobody asks go to rest, now or later.
    pub(super) fn doze(&mut self, p: u64, part: usize) {
        let Some(engine) = self.processes.get(&p).map(|p| &p.parts[part]) else {
            return;
        };
        let idle = |key: Key| {
            let (gen_, _, data) = engine.owned_state(&key)?;
            let is_deleted = !data.is_empty() && is_blank(data);
            let may_rest = engine.may_rest(&key, gen_);
            may_rest.then_some((key, gen_, is_deleted))
        };
        let idle: Vec<_> = owned(engine).into_iter().filter_map(idle).collect();
        for (key, gen_, is_deleted) in idle {
            if is_deleted || self.plan.rests > 0 && self.naps.percent(self.plan.rests) {
                self.count("rests");
                let Some(process) = self.processes.get(&p) else {
                    return;
                };
                let (view, id) = (process.parts[part].view(), &process.lives[part]);
                self.books.rests(view, &key, id);
                self.hear_last_words(p, part, &key);
                self.part(p, part, Input::Rest { key, gen_ });
            }
        }
    }

    /// Before a server ends, its part hears what only the server remembers.
    fn hear_last_words(&mut self, p: u64, part: usize, key: &Key) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let server = process.servers.get(&(part, key.clone()));
        let words = server.and_then(|server| Some((server.gen_, server.last_words()?)));
        if let Some((gen_, (ver, data))) = words {
            process.parts[part].remember((key, gen_), ver, data);
            self.counts
                .entry("last words")
                .and_modify(|n| *n += 1)
                .or_insert(1);
        }
    }

    /// A server is gone: its supervisor restarts it, or the next request does.
    fn server_ended(&mut self, p: u64, part: usize, key: Key, gen_: Epoch) {
        let again = self.dice.percent(50);
        let delay = 5 + self.dice.between(0, self.plan.server_delay_max);
        self.count("servers ended");
        if again {
            let restart = Event::Restart {
                process: p,
                part,
                key: key.clone(),
                gen_,
            };
            self.after(delay, restart);
        }
        self.part(p, part, Input::Exited { key, gen_, again });
    }

    /// Tells the books what a part owns after it installed a view.
    fn note_owners(&mut self, p: u64, part: usize) {
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let engine = &process.parts[part];
        for key in owned(engine) {
            self.books.owns(engine.view(), &key, &process.lives[part]);
        }
    }

    /// Where the copies of a key are that a process owns.
    fn copies(&self, process: &Process, part: usize, key: &Key) -> Option<Copies> {
        let engine = &process.parts[part];
        engine.owns(key)?;
        let has = |keeper: &NodeId| {
            let keeper = self.processes.values().find(|p| p.id() == keeper)?;
            let theirs = &keeper.parts[part];
            let version = theirs.record(key).map_or(0, |(_, version, ..)| version);
            (theirs.view() == engine.view()).then_some(version)
        };
        let keepers = engine.acked_by(key).iter();
        Some(Copies {
            wanted: self.plan.backups.min(engine.view().active().count() - 1),
            keepers: keepers.map(|(id, _)| (id.clone(), has(id))).collect(),
        })
    }
}

/// The keys that a part owns, in their order.
fn owned(engine: &Engine) -> Vec<Key> {
    let mut keys: Vec<Key> = engine.owned_keys().collect();
    keys.sort();
    keys
}
