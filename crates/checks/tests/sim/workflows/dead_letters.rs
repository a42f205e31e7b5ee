//! Dead letters: what an actor reports of them, and the operator who retries or discards them. This
//! mirrors `runtime/actor/dead_letters.rs`.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::dead_letters::{DeadLetterMode, FailedWork, StoredDeadLetter};
use statekeeper_protocol::engine::{Ran, Request};
use statekeeper_protocol::sends::{Collect, QueuedSend};
use statekeeper_protocol::shard::{Backup, failed_work};
use statekeeper_protocol::types::Key;

use super::actor::{Actor, Context};
use super::faults::DOWNTIME_MS;
use super::handlers::State;
use super::messages::{ACCOUNTS, Call, Kind, Message, Order, account, message_in};
use super::node::Asker;
use crate::sim::calls::{decode, shard_of};
use crate::sim::cluster::Cluster;
use crate::sim::invariants::Fact;

/// The messages in a dead letter: the one that has failed, and then a job that waits for it.
pub fn messages_in(letter: &StoredDeadLetter) -> impl Iterator<Item = Message> {
    let waiting = match &letter.work {
        FailedWork::Job(_, Some(next)) => Some(message_in(&next.input)),
        _ => None,
    };
    std::iter::once(failed_call(letter).message).chain(waiting)
}

impl Actor {
    /// Tells the backup what to do with the work that the current request may fail.
    pub(super) fn prepare_for_failures(&mut self, cx: &Context<'_>) {
        self.is_beside_old_member = !cx.conditions.has_level(3);
        let mode = DeadLetterMode::new(cx.conditions, cx.ledger.own().is_full());
        self.backup.set_dead_letter_mode(mode);
    }

    /// Reports the work that the last request has failed.
    pub(super) fn report_failures(&mut self, cx: &mut Context<'_>) {
        for letter in self.backup.take_failures() {
            let message = failed_call(&letter).message;
            let verdict = cx.checker.stored_work.ends_as_failed(message);
            cx.checker.judge(verdict);
            if self.is_beside_old_member {
                cx.count("failures dropped beside an old member");
                messages_in(&letter).for_each(|message| cx.checker.stored_work.is_dropped(message));
                continue;
            }
            cx.count(match (&letter.work, message.0) {
                _ if cx.checker.poison.is_quarantined(message) => "dead letters of poison",
                (FailedWork::Timer(timer), _) if timer.retried_since > 0 => {
                    "dead letters of timers after their retries"
                }
                (FailedWork::Timer(_), _) => "dead letters of timers",
                (FailedWork::Send(_), Kind::Send) => "dead letters of sends",
                (FailedWork::Send(_), Kind::Result) => "dead letters of results",
                (FailedWork::Send(_), _) => "dead letters of or_else calls",
                (FailedWork::Job(..), _) => "dead letters of jobs",
            });
        }
    }

    /// Counts the sends that ignore their failure, among those that a courier settles.
    pub(super) fn count_ignored_failures(&self, asked: &Collect, cx: &mut Context<'_>) {
        let outbox = &self.send_state().outbox;
        for receipt in &asked.receipts {
            let is_ignored =
                |send: &QueuedSend| send.number == receipt.number && send.ignores_failure;
            if receipt.outcome.is_refused() && outbox.iter().any(is_ignored) {
                cx.count("failures ignored");
            }
        }
    }

    /// Retries or discards a dead letter, if the actor still has it.
    pub(super) fn obey(&mut self, request: &Request, order: Order, cx: &mut Context<'_>) -> Ran {
        let (Order::Retry(id) | Order::Discard(id)) = order;
        let is_chosen = |letter: &StoredDeadLetter| letter.id(&self.key) == id;
        let mut letters = self.backup.dead_letters().0.iter();
        let Some(letter) = letters.find(|letter| is_chosen(letter)) else {
            return self.reply(request, Blob::EMPTY, cx);
        };
        let message = failed_call(letter).message;
        let (mut change, fact) = match order {
            Order::Retry(_) => {
                cx.count(match letter.work {
                    FailedWork::Timer(_) => "timers retried",
                    FailedWork::Send(_) => "sends retried",
                    FailedWork::Job(..) => "jobs retried",
                });
                let stamp = |sends: &mut [QueuedSend]| self.stamp(sends, cx);
                let change = failed_work::retry(&self.backup, is_chosen, stamp);
                (change, Fact::Retried(message))
            }
            Order::Discard(_) => {
                cx.count("dead letters discarded");
                let change = failed_work::discard(&self.backup, is_chosen);
                (change, Fact::Cancelled(message))
            }
        };
        // A real order leaves the state alone. Here the state names the facts that survive.
        let mut state = State::of(&self.backup);
        state.record(fact, cx);
        change.state = state.as_change(cx);
        self.commit(request, Blob::EMPTY, change, cx)
    }
}

impl Cluster {
    /// Lets the operator retry or discard one dead letter of a random actor.
    pub(super) fn tend_any_dead_letter(&mut self) {
        let key = account(self.any_account());
        let backup = self.newest(&key);
        let letters: Vec<_> = backup.dead_letters().0.iter().collect();
        if let Some(letter) = self.rng.pick(&letters) {
            // Some retries come before the handler is fixed.
            let fixes = self.rng.percent(80);
            self.tend(&key, letter, fixes);
        }
    }

    /// Lets the operator retry or discard about half of all dead letters.
    pub(super) fn tend_dead_letters(&mut self) {
        for key in (0..ACCOUNTS).map(account) {
            for letter in &self.newest(&key).dead_letters().0 {
                if self.rng.percent(50) {
                    self.tend(&key, letter, true);
                }
            }
        }
    }

    /// Lets the operator end what would otherwise keep work waiting for ever. Dead letters may fill
    /// the memory. A task offers a result that cannot be stored until a handler takes it.
    pub(super) fn unblock_work(&mut self) {
        let mut nodes = self.processes.values().map(|process| &process.node);
        if !self.plan.fills_memory && nodes.all(|node| node.conditions.keeps_failed_work()) {
            return;
        }
        for key in (0..ACCOUNTS).map(account) {
            let backup = self.newest(&key);
            let jobs = backup.jobs().0.iter();
            self.fixed.extend(jobs.map(|job| message_in(&job.input)));
            if self.is_full() {
                for letter in &backup.dead_letters().0 {
                    self.give_order(&key, Order::Discard(letter.id(&key)));
                }
            }
        }
    }

    /// Checks that an operator can find the dead letters in the final backup of an actor.
    pub(super) fn check_index(&mut self, key: &Key, backup: &Backup) -> Result<(), String> {
        let letters = &backup.dead_letters().0;
        let now_ms = self.wall_clock_ms();
        if letters
            .iter()
            .any(|letter| letter.failed_ms + DOWNTIME_MS < now_ms)
        {
            self.count("dead letters that outlive a cold start");
        }
        let mut counts = self.processes.values().map(|process| {
            let index = process.shards[shard_of(key)].engine().dead_letters();
            index.get(key).copied().unwrap_or_default()
        });
        if counts.any(|count| count == letters.len() as u64) {
            return Ok(());
        }
        Err(format!("W1: no node counts the dead letters of {key:?}"))
    }

    fn tend(&mut self, key: &Key, letter: &StoredDeadLetter, fixes: bool) {
        let call = failed_call(letter);
        if call.is_poison || self.rng.percent(30) {
            return self.give_order(key, Order::Discard(letter.id(key)));
        }
        self.fixed.extend(fixes.then_some(call.message));
        self.give_order(key, Order::Retry(letter.id(key)));
    }

    fn give_order(&mut self, key: &Key, order: Order) {
        if let Some(p) = self.rng.pick(&self.serving()) {
            self.log(|| format!("process {p}: {order:?} for {key:?}"));
            self.call(p, key.clone(), order.request(), Asker::Operator);
        }
    }
}

fn failed_call(letter: &StoredDeadLetter) -> Call {
    decode(match &letter.work {
        FailedWork::Timer(timer) => &timer.call,
        FailedWork::Send(send) => &send.call,
        FailedWork::Job(job, _) => &job.input,
    })
}
