//! Runs the actors of a node: starts and stops them, gives them their requests, and reports the
//! outcomes to their shards.

use statekeeper_protocol::engine::{CallAnswer, Ran, Request};
use statekeeper_protocol::shard::{Cast, Input};
use statekeeper_protocol::types::{DurabilityMode, Epoch, Key};

use super::actor::{Actor, Incident};
use super::calls::{Call, Extra, RequestKind, StateReport, key, shard_of};
use super::clients::TIMEOUT_MS;
use super::cluster::{Cluster, Event};
use super::process::Leaving;

impl Cluster {
    pub(super) fn actor(&mut self, p: u64, key: &Key) -> Option<&mut Actor> {
        self.processes.get_mut(&p)?.actors.get_mut(key)
    }

    /// The given activation of an actor, unless it has ended.
    fn instance(&mut self, p: u64, key: &Key, instance: u64) -> Option<&mut Actor> {
        self.actor(p, key).filter(|it| it.instance == instance)
    }

    pub(super) fn start_actor(&mut self, p: u64, key: Key, gen_: Epoch, ver: u64, data: &[u8]) {
        self.stop_actor(p, &key);
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let driven = &process.shards[shard_of(&key)];
        self.checker.owns(driven.engine().view(), &key, &driven.me);
        process.instances += 1;
        let actor = Actor::start(gen_, process.instances, data, ver, &self.plan);
        process.actors.insert(key, actor);
    }

    /// Stops an actor. Its shard gets the direct calls that the actor did not handle.
    pub(super) fn stop_actor(&mut self, p: u64, key: &Key) {
        let process = self.processes.get_mut(&p);
        let Some(actor) = process.and_then(|process| process.actors.remove(key)) else {
            return;
        };
        for (token, request) in actor.queue {
            if let Some(token) = token {
                let call = Input::Call {
                    token,
                    key: key.clone(),
                    request,
                    is_inside: false,
                };
                self.tell_shard(p, shard_of(key), call);
            }
        }
    }

    /// Whether a client of this node finds the actor running, and calls it directly, bypassing its
    /// shard.
    pub(super) fn calls_directly(&mut self, p: u64, key: &Key) -> bool {
        let process = self.processes.get(&p);
        process.is_some_and(|it| it.leaving == Leaving::No && it.actors.contains_key(key))
            && !self.processes[&p].shards[shard_of(key)]
                .engine()
                .is_moving(key)
            && self.rng.percent(60)
    }

    /// Queues a request at a running actor. `token`: the client, if it calls directly.
    pub(super) fn queue(&mut self, p: u64, key: Key, token: Option<u64>, request: Request) {
        let actor = self.actor(p, &key).expect("the actor runs");
        actor.queue.push_back((token, request));
        if actor.queue.len() == 1 {
            self.run_soon(p, key);
        }
    }

    fn run_soon(&mut self, p: u64, key: Key) {
        if let Some(actor) = self.actor(p, &key).filter(|it| !it.queue.is_empty()) {
            let run = Event::Run {
                process: p,
                instance: actor.instance,
                key,
            };
            let delay = self.rng.between(0, self.plan.actor_delay_max);
            self.after(delay, run);
        }
    }

    /// An actor handles its oldest request, or is killed just before.
    pub(super) fn run_actor(&mut self, p: u64, key: Key, instance: u64) {
        let now_ms = self.wall_clock_ms();
        let actor = self
            .processes
            .get_mut(&p)
            .and_then(|it| it.actors.get_mut(&key));
        let Some(actor) = actor.filter(|it| it.instance == instance) else {
            return;
        };
        if self.rng.percent(self.plan.actor_ends) {
            return self.actor_ends(p, key, instance);
        }
        if actor.wants_to_call().is_some() {
            return self.await_backup(p, key);
        }
        let (token, request) = actor.queue.pop_front().expect("a request waits");
        let (ran, incident) = actor.serve(&request, now_ms, &mut self.clients.failed);
        let gen_ = actor.gen_;
        if let Some(Incident::TimerFired { due_ms }) = incident {
            self.checker.timer_fires(due_ms, now_ms, actor.log());
        }
        self.run_soon(p, key.clone());
        self.report(p, key.clone(), ran, token.map(|token| (token, request)));
        match incident {
            Some(Incident::Crashed) => self.actor_ends(p, key, instance),
            Some(Incident::Casts { to, report }) if self.instance(p, &key, instance).is_some() => {
                self.count("casts of handlers");
                let (ver, casts) = (report.ver, vec![self.report_cast(to, report)]);
                self.shard(
                    p,
                    shard_of(&key),
                    Input::Casts {
                        key,
                        gen_,
                        ver,
                        casts,
                    },
                );
            }
            Some(Incident::Heard(report)) => {
                self.count("reports received by actors");
                self.checker.casts.heard(report);
            }
            Some(Incident::TimerFired { .. }) => self.count("timers fired"),
            Some(Incident::Casts { .. }) | None => {}
        }
    }

    /// Passes on an outcome: to the client if the actor may answer by itself, otherwise to the
    /// shard.
    fn report(&mut self, p: u64, key: Key, ran: Ran, direct: Option<(u64, Request)>) {
        let (process, shard) = (&self.processes[&p], shard_of(&key));
        let actor = &process.actors[&key];
        if let (Ran::Done { reply, data: None }, Some((token, request))) = (&ran, &direct)
            && process.actor_may_answer(self.now, actor, request)
        {
            self.count("reads answered by actors");
            let answer = CallAnswer::Reply(reply.clone());
            self.owner_answers(p, shard, &answer);
            return self.answer_client(*token, &answer);
        }
        let gen_ = actor.gen_;
        self.shard(
            p,
            shard,
            Input::Ran {
                key,
                gen_,
                ran,
                direct,
            },
        );
    }

    /// A handler is about to call another actor. Its own actor blocks until the shard resumes it.
    fn await_backup(&mut self, p: u64, key: Key) {
        let token = self.clients.token();
        let process = self.processes.get_mut(&p).expect("the actor runs");
        let actor = &process.actors[&key];
        let (gen_, ver) = (actor.gen_, actor.backup.ver());
        process
            .handlers
            .insert(token, (key.clone(), actor.instance));
        self.shard(
            p,
            shard_of(&key),
            Input::AwaitBackup {
                token,
                key,
                gen_,
                ver,
                mode: DurabilityMode::Default,
            },
        );
        if self
            .processes
            .get(&p)
            .is_some_and(|it| it.handlers.contains_key(&token))
        {
            self.count("handlers held back");
        }
    }

    /// The shard answers a waiting handler. The handler makes its call, and needs no reply. The
    /// wait may fail only if the actor has stopped: any other actor would block for ever, and the
    /// run would fail.
    pub(super) fn end_wait(&mut self, p: u64, token: u64, is_backed_up: bool) {
        let process = self.processes.get_mut(&p);
        let Some((key, instance)) = process.and_then(|it| it.handlers.remove(&token)) else {
            return self
                .checker
                .violate("casts: a shard answers a handler that does not wait");
        };
        if !is_backed_up {
            return self.count("handlers that waited in vain");
        }
        if let Some(actor) = self.instance(p, &key, instance) {
            let (to, report) = actor.wants_to_call().expect("the handler waits");
            actor.has_called = true;
            let call = self.report_cast(to, report);
            self.call_inside(p, call);
            self.run_soon(p, key);
        }
    }

    /// A write to the key `to` that carries a state report.
    fn report_cast(&mut self, to: usize, report: StateReport) -> Cast {
        let call = Call {
            extra: Extra::Receive(report),
            ..Call::write(to, self.clients.op())
        };
        Cast {
            key: key(to),
            request: call.request(None),
        }
    }

    /// Makes the call of a handler or of a timer. Its answer is ignored.
    pub(super) fn call_inside(&mut self, p: u64, Cast { key, request }: Cast) {
        if let RequestKind::Call(Call {
            extra: Extra::Receive(report),
            ..
        }) = RequestKind::of(&request)
        {
            self.report_sent(p, report);
        }
        let (token, shard) = (self.clients.token(), shard_of(&key));
        let input = Input::Cancel {
            token,
            key: key.clone(),
        };
        self.tell_shard(
            p,
            shard,
            Input::Call {
                token,
                key,
                request,
                is_inside: true,
            },
        );
        self.after(
            TIMEOUT_MS,
            Event::ToShard {
                process: p,
                shard,
                input,
            },
        );
    }

    /// Offers actors for passivation: the idle ones without a state, and any others at random.
    pub(super) fn offer_passivation(&mut self, p: u64, shard: usize) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let mut offered = std::mem::take(&mut process.shards[shard].stateless);
        offered.retain(|(key, _)| process.actors.get(key).is_none_or(|it| it.queue.is_empty()));
        if self.plan.passivations > 0 {
            let owned = process.shards[shard].owned().into_iter();
            offered.extend(owned.filter(|_| self.side_rng.percent(self.plan.passivations)));
        }
        for (key, gen_) in offered {
            self.passivate(p, key, gen_);
        }
    }

    pub(super) fn passivate(&mut self, p: u64, key: Key, gen_: Epoch) {
        let (now_ms, shard) = (self.wall_clock_ms(), shard_of(&key));
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let is_moving = process.shards[shard].engine().is_moving(&key);
        if process.node.keeps_active(&key, is_moving) {
            return;
        }
        let backup = process.actors.get(&key).map(|it| &it.backup);
        let backup = backup.or(process.node.actors.get(&key).map(|it| &it.backup));
        let snapshot = backup.and_then(|it| it.final_snapshot(|| now_ms));
        if snapshot.is_some() {
            self.count("final snapshots");
        }
        self.shard(
            p,
            shard,
            Input::Passivate {
                key: key.clone(),
                gen_,
                snapshot,
            },
        );
        if let Some(driven) = self.processes.get(&p).map(|process| &process.shards[shard])
            && driven.engine().owns(&key).is_none()
        {
            self.checker
                .passivates(driven.engine().view(), &key, &driven.me);
            self.count("passivations");
        }
    }

    /// An actor crashes or is killed. Its supervisor restarts it, or the next request does.
    fn actor_ends(&mut self, p: u64, key: Key, instance: u64) {
        let (now_ms, shard) = (self.wall_clock_ms(), shard_of(&key));
        let Some(actor) = self.instance(p, &key, instance) else {
            return;
        };
        let gen_ = actor.gen_;
        if let Some(snapshot) = actor.backup.final_snapshot(|| now_ms) {
            self.count("final snapshots");
            let key = key.clone();
            self.shard(
                p,
                shard,
                Input::FinalSnapshot {
                    key,
                    gen_,
                    snapshot,
                },
            );
        }
        self.count("actors ended");
        self.stop_actor(p, &key);
        let again = self.rng.percent(50);
        if again {
            let delay = 5 + self.rng.between(0, self.plan.actor_delay_max);
            let input = Input::Restart {
                key: key.clone(),
                gen_,
            };
            self.after(
                delay,
                Event::ToShard {
                    process: p,
                    shard,
                    input,
                },
            );
        }
        self.shard(p, shard, Input::Exited { key, gen_, again });
    }
}
