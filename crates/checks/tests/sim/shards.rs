//! Drives the shards of a node: gives each [`Shard`] its inputs, executes its effects, and reports
//! them to the checker.

use std::mem::{replace, take};

use statekeeper_protocol::engine::{CallAnswer, DelegatedReply, Msg};
use statekeeper_protocol::shard::{Deadline, Effect, FrameLinks, Input, Leased, Shard, ShardFrame};
use statekeeper_protocol::types::{Epoch, Key, NodeId};
use statekeeper_protocol::{SHARDS, membership};

use super::calls::{Reply, StateReport, key, shard_of};
use super::cluster::{Cluster, Event, ToMembers};
use super::invariants::Copies;
use super::network::{Frame, Page, Payload};
use super::process::{Driven, Leaving, Process};
use super::trace;

/// The links of a shard. Half of the shards have a window, as to a distant peer, and the others
/// have one frame in flight. In runs with disks, those rely on implicit acknowledgements too.
struct ShardLinks {
    has_window: bool,
    has_disks: bool,
}

impl FrameLinks for ShardLinks {
    fn is_pipelined(&self) -> bool {
        self.has_window || !self.has_disks
    }

    fn may_ask(&mut self, _: &NodeId, is_in_flight: bool) -> bool {
        !is_in_flight || self.has_window
    }
}

impl Cluster {
    /// Passes an event between the components of a node: in order, and delayed by the node's
    /// latency.
    pub(super) fn pass(&mut self, p: u64, event: Event) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        process.passed = process.passed.max(self.now + process.latency);
        let delay = process.passed - self.now;
        self.after(delay, event);
    }

    pub(super) fn tell_shard(&mut self, process: u64, shard: usize, input: Input) {
        self.pass(
            process,
            Event::ToShard {
                process,
                shard,
                input,
            },
        );
    }

    pub(super) fn tell_shards(&mut self, p: u64, input: &Input) {
        (0..SHARDS).for_each(|shard| self.tell_shard(p, shard, input.clone()));
    }

    fn send_to_membership(&mut self, process: u64, item: ToMembers) {
        self.pass(process, Event::ToMembers { process, item });
    }

    /// Gives a shard one input.
    pub fn shard(&mut self, p: u64, shard: usize, input: Input) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        if let Some(trace) = &mut self.trace
            && let Some(line) = trace::input(&input, self.plan.has_workflows)
        {
            trace.push(format!(
                "{:>7} {}/{shard} <= {line}",
                self.now,
                process.id()
            ));
        }
        let lease = process.lease(self.now);
        let driven = &mut process.shards[shard];
        // A shard skips a view that waits for stores.
        let installs = matches!(&input, Input::Install { view, .. } if !view.waits());
        // All answers that are queued after an install are new.
        let judged = if installs {
            Vec::new()
        } else {
            answered_peers(driven)
        };
        let mut ended = Vec::new();
        match &input {
            Input::Call { token, .. } => self.checker.on_disk.receives_call(*token, self.now),
            Input::Repair => driven.will_repair = false,
            Input::Quiesce => driven.is_quiescing = true,
            Input::Reset { me, .. } => {
                driven.me = me.clone();
                process.node.reset(shard);
                ended.extend(
                    process
                        .actors
                        .keys()
                        .filter(|key| shard_of(key) == shard)
                        .cloned(),
                );
            }
            _ => {}
        }
        driven.shard.handle(lease, input);
        if installs {
            for (key, _) in driven.owned() {
                self.checker.owns(driven.engine().view(), &key, &driven.me);
            }
        }
        ended.iter().for_each(|key| self.stop_actor(p, key));
        self.finish_step(p, shard, judged, &[]);
    }

    /// Gives a shard a frame.
    pub(super) fn receive_frame(&mut self, p: u64, from: &NodeId, frame: Frame) {
        let Frame {
            shard,
            cluster,
            head,
            page,
        } = frame;
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        if let Some(trace) = &mut self.trace {
            let id = process.id();
            trace.push(format!("{:>7} {id}/{shard} <= {from}: {head:?}", self.now));
            let lines = page.0.iter();
            let lines = lines.map(|it| trace::message(it, self.plan.has_workflows));
            trace.extend(lines.map(|line| format!("{:>7} {id}/{shard}      {line}", self.now)));
        }

        let lease = process.lease(self.now);
        let driven = &mut process.shards[shard];
        let is_early = driven.engine().view().cluster != cluster;
        let judged = answered_peers(driven);
        let arrived = ShardFrame {
            from,
            cluster,
            head,
            messages: page.read(),
        };
        driven
            .shard
            .receive_frame(lease, arrived)
            .expect("every message can be read");
        driven
            .delegated
            .extend(page.0.iter().filter_map(|msg| match msg {
                Msg::Delegate(it) if it.is_durable => Some(CallAnswer::Reply(it.reply.clone())),
                _ => None,
            }));
        if is_early {
            self.count("early frames");
        }
        let mut relayed = Vec::new();
        for msg in page.0 {
            match msg {
                Msg::Patch(_) => self.count("patches"),
                Msg::Want { .. } => self.count("offered copies"),
                Msg::Fetched(_, Some(_)) => self.count("records fetched"),
                Msg::Erase { .. } => self.count("tombstones dropped"),
                Msg::Reply { answer, .. } => relayed.push(answer),
                // The clients' checks judge these replies.
                Msg::Delegate(DelegatedReply { reply, .. }) | Msg::KeeperReply { reply, .. } => {
                    self.count("delegated replies");
                    relayed.push(CallAnswer::Reply(reply));
                }
                Msg::CachedReply { reply, .. } => relayed.push(CallAnswer::Reply(reply)),
                _ => {}
            }
        }
        self.finish_step(p, shard, judged, &relayed);
    }

    /// Sends the frames of a shard.
    pub(super) fn flush(&mut self, p: u64, shard: usize) {
        let mut links = ShardLinks {
            has_window: shard.is_multiple_of(2),
            has_disks: self.plan.has_disks,
        };
        while let Some(process) = self.processes.get_mut(&p) {
            let (driven, mut page) = (&mut process.shards[shard], Page::default());
            let cluster = driven.engine().view().cluster;
            let Some((peer, head)) = driven.shard.next_frame(&mut links, &mut page) else {
                driven.will_send = false;
                return self.plan_ahead(p, shard);
            };
            let peer = peer.clone();
            if !process.links.contains_key(&peer) {
                self.shard(p, shard, Input::NotSent(peer));
            } else if !self.dies_first(p) {
                self.send(
                    p,
                    &peer,
                    Payload::Frame(Frame {
                        shard,
                        cluster,
                        head,
                        page,
                    }),
                );
            }
        }
    }

    /// Finishes a step of a shard. `judged`: its [`answered_peers`] before the step. `relayed`: the
    /// answers from other nodes that the step received.
    fn finish_step(
        &mut self,
        p: u64,
        shard: usize,
        mut judged: Vec<NodeId>,
        relayed: &[CallAnswer],
    ) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        // A reply that waits for disks counts when that wait begins, since the wait only delays it.
        let driven = &mut process.shards[shard];
        let held = driven.engine().durable_replies().cloned();
        let held = Vec::from_iter(held.map(CallAnswer::Reply));
        let counted = replace(&mut driven.durable_replies, held.clone());
        let relayed = &[relayed, &counted, &driven.delegated].concat();
        let machine = &mut driven.shard;
        let effects: Vec<Effect> = std::iter::from_fn(|| machine.next_effect()).collect();
        // An answer to a peer counts when it is queued. By the time it is sent, the actor may be
        // passivated.
        let mut answers = Vec::new();
        if machine.ready_peers().next().is_some() {
            for (peer, answer) in answers_to_peers(machine) {
                match judged.iter().position(|it| it == peer) {
                    Some(at) => drop(judged.swap_remove(at)),
                    None => answers.push(answer.clone()),
                }
            }
            if !replace(&mut process.shards[shard].will_send, true) {
                let delay = self.rng.between(0, 8);
                self.after(delay, Event::Flush { process: p, shard });
            }
        }
        for answer in answers
            .into_iter()
            .chain(held)
            .filter(|it| !counted.contains(it))
        {
            self.owner_answers(p, shard, &answer);
        }
        for effect in effects {
            if self.dies_first(p) {
                return;
            }
            self.interpret(p, shard, relayed, effect);
        }
        self.plan_ahead(p, shard);
    }

    /// Schedules what a shard needs next: time for repair, or the leave of its node.
    fn plan_ahead(&mut self, p: u64, shard: usize) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let driven = &mut process.shards[shard];
        let repairs = driven.shard.next_deadline() == Deadline::Now
            && !replace(&mut driven.will_repair, true);
        if let Leaving::Quiescing(shards) = &mut process.leaving
            && driven.shard.is_quiet()
            && take(&mut driven.is_quiescing)
        {
            *shards &= !(1 << shard);
            if *shards == 0 {
                self.send_to_membership(p, ToMembers::Leave);
            }
        }
        if repairs {
            let delay = self.rng.between(0, self.plan.repair_delay_max);
            self.after(
                delay,
                Event::ToShard {
                    process: p,
                    shard,
                    input: Input::Repair,
                },
            );
        }
    }

    /// Executes one effect. No shard gets an input before the next event.
    fn interpret(&mut self, p: u64, shard: usize, relayed: &[CallAnswer], effect: Effect) {
        let effect = match self.plan.has_workflows {
            true => self.interpret_for_actors(p, effect),
            false => Some(effect),
        };
        let Some(effect) = effect else {
            return;
        };
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let driven = &mut process.shards[shard];
        let runs = |key, gen_| process.actors.get(key).is_some_and(|it| it.gen_ == gen_);
        match effect {
            Effect::Answer { token, answer } => {
                if !relayed.contains(&answer) {
                    self.owner_answers(p, shard, &answer);
                }
                self.answer_watcher(p, token, &answer);
                self.answer_client(token, &answer);
            }
            Effect::Found { .. } => {}
            Effect::Listed { token, page } => {
                self.exported(token, &page);
                self.clients.pages.insert(token, page);
            }
            Effect::Changed(_) => self.on_change(p),

            Effect::Start {
                key,
                gen_,
                ver,
                data,
            } => self.start_actor(p, key, gen_, ver, &data),
            Effect::Run { key, gen_, request } => match runs(&key, gen_) {
                true => self.queue(p, key, None, request),
                false => self
                    .checker
                    .violate("a request for an actor that was not started"),
            },
            Effect::Stop { key, gen_ } => {
                if runs(&key, gen_) {
                    self.stop_actor(p, &key);
                }
            }
            Effect::Readable {
                key,
                gen_,
                ver,
                mode,
            } => {
                let view = driven.engine().view();
                if let Some(actor) = process.actors.get_mut(&key).filter(|it| it.gen_ == gen_) {
                    actor.readable = Some(((view.cluster, view.epoch, ver), mode));
                }
            }
            Effect::Stateless { key, gen_ } => driven.stateless.push((key, gen_)),

            Effect::Cast(cast) => self.call_inside(p, cast),
            Effect::CastsDropped(_) => self.checker.violate("casts are dropped, although few wait"),
            Effect::BackedUp { token } => self.end_wait(p, token, true),
            Effect::NotBackedUp { token } => self.end_wait(p, token, false),

            Effect::WantCheckpoint => self.send_to_membership(p, ToMembers::Expedite),
            Effect::WantCommit => self.want_commit(p, shard),
            Effect::Load(load, _) => self.begin_load(p, shard, load),
            Effect::Lost(_) => self.count("lost keys"),
            Effect::FrameTimedOut(_) => self.count("frames timed out"),
            Effect::ShowView(peer) => {
                let (view, asked) = (driven.engine().view().clone(), Epoch(0));
                let msg = membership::Msg::ViewIs { view, asked };
                self.send(p, &peer, Payload::Control(msg));
            }
            Effect::WantView(peer) => {
                let msg = membership::Msg::ViewWanted { epoch: Epoch(0) };
                self.send(p, &peer, Payload::Control(msg));
            }
            Effect::Progress(epoch, progress) => {
                self.send_to_membership(
                    p,
                    ToMembers::Progress {
                        shard,
                        epoch,
                        progress,
                    },
                );
                self.check_sync(p);
            }
            Effect::Renew(epoch) => {
                self.count("views wanted for tombstones");
                self.send_to_membership(p, ToMembers::Renew(epoch));
            }
            Effect::TurnOver(_) if shard + 1 == SHARDS => self.count("all shards synced"),
            Effect::TurnOver(epoch) => self.tell_shard(p, shard + 1, Input::Synced(epoch)),

            Effect::Broken(reason) | Effect::Refused { reason, .. } => {
                self.checker
                    .violate(format!("{}/{shard}: {reason}", driven.me));
            }
        }
    }

    /// Reports to the checker an answer that a shard gives as the owner.
    pub(super) fn owner_answers(&mut self, p: u64, shard: usize, answer: &CallAnswer) {
        if self.plan.has_workflows {
            return;
        }
        let (Some(process), Some(reply)) = (self.processes.get(&p), Reply::of(answer)) else {
            return;
        };
        let driven = &process.shards[shard];
        let view = driven.engine().view();
        self.checker.is_leased(view, &driven.me);
        self.checker.on_disk.answers(view.epoch, self.now);
        if let Reply::Counted(counted) = reply
            && !counted.is_read
        {
            let copies = self.copies(process, &key(counted.key));
            self.checker
                .owner_acks(view, &driven.me, &counted, copies.as_ref());
        }
    }

    /// Reports to the checker that a shard lets one actor send its state to another.
    pub(super) fn report_sent(&mut self, p: u64, report: StateReport) {
        let (process, key) = (&self.processes[&p], key(report.key));
        let driven = &process.shards[shard_of(&key)];
        let is_leased = process.lease(self.now) == Leased::of(driven.engine().view(), true);
        let copies = self.copies(process, &key);
        self.checker
            .report_sent(&driven.me, report, is_leased, copies.as_ref());
    }

    /// Where the copies are of a key that a process owns.
    fn copies(&self, process: &Process, key: &Key) -> Option<Copies> {
        let shard = shard_of(key);
        let engine = process.shards[shard].engine();
        engine.owns(key)?;
        let has = |keeper: &NodeId| {
            let keeper = self.processes.values().find(|p| p.id() == keeper)?;
            let theirs = keeper.shards[shard].engine();
            let version = theirs.record(key).map_or(0, |(_, version, ..)| version);
            (theirs.view() == engine.view()).then_some(version)
        };
        let keepers = engine.acked_by(key).iter();
        Some(Copies {
            wanted: self
                .plan
                .backups
                .min(engine.view().active().skip(1).count()),
            keepers: keepers.map(|(id, _)| (id.clone(), has(id))).collect(),
        })
    }
}

/// The unsent answers to requests of peers, oldest first for each peer.
fn answers_to_peers(shard: &Shard) -> impl Iterator<Item = (&NodeId, &CallAnswer)> {
    shard.queued_answers().filter_map(|(peer, msg)| match msg {
        Msg::Reply { answer, .. } => Some((peer, answer)),
        _ => None,
    })
}

/// The peer of each unsent answer. There are none unless the shard is about to send.
fn answered_peers(driven: &Driven) -> Vec<NodeId> {
    if !driven.will_send {
        return Vec::new();
    }
    answers_to_peers(&driven.shard)
        .map(|(peer, _)| peer.clone())
        .collect()
}
