//! Runs the handler of a possible poison message as an attempt, or quarantines the message. This
//! mirrors `runtime/actor/poison/probation.rs`.

use statekeeper_protocol::attempts::{Evidence, Ruling};
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::Request;
use statekeeper_protocol::history::HistoryQuery;
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::{DurabilityMode, DurableSince, Epoch, Key};

use super::actor::{Actor, Context, Handler, Turn};
use super::node::{Asker, CALL_TIMEOUT_MS, NodeEvent, Outcome};
use crate::sim::calls::shard_of;
use crate::sim::cluster::Cluster;

/// The interval at which a message that waits is judged again, and for how long it may wait.
pub const POLL_MS: u64 = 20;
pub const WAIT_MAX_MS: u64 = 5_000;

/// How long a running attempt holds up the others.
pub const HOLD_MAX_MS: u64 = 300;

/// A fair readers-writer lock for attempts. An isolated attempt is a writer.
#[derive(Debug, Default)]
pub struct Isolation(Vec<Ticket>);

/// An attempt that has its turn, or waits for it.
#[derive(Debug)]
struct Ticket {
    number: u64,
    is_isolated: bool,
    until: u64,
}

/// The condition that an announced attempt waits for.
#[derive(Debug)]
pub struct AttemptWait {
    key: Key,
    instance: u64,
    ticket: u64,
    /// The epoch in which it began, if it must wait for the disks next.
    durable_since: Option<DurableSince>,
    /// Whether the disks of the actor were asked.
    is_flushed: bool,
}

impl Isolation {
    /// Whether it is the turn of this ticket. Its holder asks again at each poll, or loses its
    /// place.
    pub fn acquire(&mut self, number: u64, is_isolated: bool, now: u64) -> bool {
        self.0.retain(|it| it.until > now);
        let known = self.0.iter().position(|it| it.number == number);
        let at = known.unwrap_or(self.0.len());
        let is_granted = self.0[..at]
            .iter()
            .all(|it| !it.is_isolated && !is_isolated);
        let until = now
            + if is_granted {
                CALL_TIMEOUT_MS
            } else {
                2 * POLL_MS
            };
        let ticket = Ticket {
            number,
            is_isolated,
            until,
        };
        self.0
            .splice(at..at + usize::from(known.is_some()), [ticket]);
        is_granted
    }

    /// Lets a turn end at that time, unless it has ended.
    pub fn hold(&mut self, number: u64, now: u64, time: u64) {
        let tickets = self
            .0
            .iter_mut()
            .filter(|it| it.number == number && it.until > now);
        tickets.for_each(|it| it.until = now + time);
    }
}

impl Actor {
    /// Decides whether a handler runs now, later, as an attempt, or never.
    pub(super) fn judge(&mut self, mut handler: Handler, cx: &mut Context<'_>) -> Turn {
        let (log, planted) = (self.backup.attempts(), cx.plan.planted);
        let judged = handler.candidate.as_ref().and_then(|message| {
            let (ruling, evidence) = log.judge(message, cx.conditions, cx.now_ms, planted)?;
            Some((message.id.clone(), ruling, evidence))
        });
        let Some((id, ruling, evidence)) = judged else {
            return Turn::Runs(handler);
        };
        let ticket = *handler
            .ticket
            .get_or_insert_with(|| cx.checker.effects.new_id());
        let is_isolated = ruling == Ruling::Isolate;
        match ruling {
            Ruling::Quarantine => {
                self.backup
                    .set_evidence(&id, Evidence::default(), cx.now_ms);
                Turn::Done(self.quarantine(&handler, cx))
            }
            Ruling::Attempt | Ruling::Isolate
                if cx.isolation.acquire(ticket, is_isolated, cx.now_ms) =>
            {
                cx.count(if is_isolated {
                    "isolated attempts"
                } else {
                    "attempts on probation"
                });
                let attempted = evidence.with_attempt(cx.conditions);
                let data = self.backup.announce(&id, attempted, cx.now_ms);
                // The request's own version withdraws the attempt, unless the handler runs.
                self.backup.set_evidence(&id, evidence, cx.now_ms);
                Turn::Announces(handler, data.expect("the backup fits"))
            }
            _ if ruling == Ruling::Later || handler.waited_ms >= WAIT_MAX_MS => {
                Turn::Done(self.defer(cx))
            }
            _ => {
                handler.waited_ms += POLL_MS;
                Turn::Waits(handler)
            }
        }
    }
}

impl Cluster {
    /// Gives the shard the version that announces an attempt, and waits until that is backed up.
    pub(super) fn announce_attempt(&mut self, p: u64, key: &Key, data: Blob) {
        let (since, node) = (self.begin_durable(p), &self.processes[&p].node);
        let actor = &node.actors[key];
        let handler = actor.stage.handler().expect("an attempt is announced");
        let needs_fsync = handler
            .candidate
            .iter()
            .any(|it| it.needs_fsync(&node.conditions));
        let wait = AttemptWait {
            key: key.clone(),
            instance: actor.instance,
            ticket: handler.ticket.expect("it has its turn"),
            is_flushed: false,
            durable_since: since.filter(|_| needs_fsync && self.failed_disks(p).is_empty()),
        };
        let (gen_, ver) = (actor.gen_, actor.backup.ver());
        let announce = Input::Announce {
            key: key.clone(),
            gen_,
            data,
        };
        self.shard(p, shard_of(key), announce);
        self.await_keepers(p, (key.clone(), gen_, ver), Asker::Attempt(wait));
    }

    /// Lets an attempt begin or fail, once its wait has ended.
    pub(super) fn resume_attempt(&mut self, p: u64, mut wait: AttemptWait, outcome: Outcome) {
        if let Some(since) = wait.durable_since.take().filter(|_| outcome.is_ok()) {
            if since.is_by_copies && !std::mem::replace(&mut wait.is_flushed, true) {
                // See `flush` in `call/transport.rs`.
                let read = since.mark(Request::of_history(HistoryQuery::After(u64::MAX)));
                wait.durable_since = Some(since);
                return self.call(p, wait.key.clone(), read, Asker::Attempt(wait));
            }
            self.count("attempts that wait for the disks");
            return self.await_disks(p, since, Asker::Attempt(wait));
        }
        let now_ms = self.wall_clock_ms();
        if let Some(node) = self.node(p) {
            let time = if outcome.is_ok() { HOLD_MAX_MS } else { 0 };
            node.isolation.hold(wait.ticket, now_ms, time);
            let turn = NodeEvent::Turn(wait.key, wait.instance, outcome.is_ok());
            self.happen_on(p, turn);
        }
    }

    /// Waits until all keepers have this version of an actor.
    pub(super) fn await_keepers(
        &mut self,
        p: u64,
        (key, gen_, ver): (Key, Epoch, u64),
        asker: Asker,
    ) {
        if let Some(token) = self.register(p, asker, None) {
            let shard = shard_of(&key);
            let input = Input::AwaitBackup {
                token,
                key,
                gen_,
                ver,
                mode: DurabilityMode::WriteBehind,
            };
            self.shard(p, shard, input);
        }
    }
}
