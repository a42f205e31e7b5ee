//! The handlers of the simulated application, and those of the pages of its histories. A handler
//! reports what it does to the checker, and its state only names the last of these facts.

use serde::{Deserialize, Serialize};
use statekeeper_protocol::dead_letters::FailedWork;
use statekeeper_protocol::history::{
    EditContext, HistoryEdit, NewEvent, PageOrder, Retention, StoredHistory,
};
use statekeeper_protocol::jobs::{JobChange, JobId, StoredJob};
use statekeeper_protocol::sends::{Committed, Delivery, QueuedSend, SendChange, SendOutcome};
use statekeeper_protocol::shard::{Backup, BackupChange, HistoryChange, StateChange, TimerChange};
use statekeeper_protocol::timer::StoredTimer;
use statekeeper_protocol::types::{Epoch, Key};

use super::actor::{Actor, Context, Handler, number_at};
use super::dead_letters::messages_in;
use super::later_replies;
use super::messages::{
    ACCOUNT, ACCOUNTS, Call, Kind, Message, OnFailure, Trouble, Work, account, message_in,
};
use crate::sim::calls::{decode, encode, padded};
use crate::sim::invariants::{EventData, Fact, FactId, Lane};

/// About four events fill a page.
const PAGE_BYTES: usize = 64;

/// The name that many timers and jobs of an actor share. The others have their id as their name.
const SHARED_NAME: &str = "shared";

/// The state of an actor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct State {
    pub last_fact: FactId,
    /// The id of the last event, or 0.
    pub last_event: u64,
    /// In a run that fills the memory: one byte for each send that has arrived.
    arrivals: Vec<u8>,
}

impl State {
    pub fn of(backup: &Backup) -> Self {
        backup.state().map(|it| decode(it)).unwrap_or_default()
    }

    pub fn as_change(&self, cx: &Context<'_>) -> StateChange {
        StateChange::State(padded(&encode(self), cx.plan.padding()))
    }

    pub fn record(&mut self, fact: Fact, cx: &mut Context<'_>) {
        self.last_fact = cx.checker.effects.record(self.last_fact, fact);
    }
}

impl Actor {
    /// The change of a handler that succeeds.
    pub(super) fn handle(&self, handler: Handler, cx: &mut Context<'_>) -> BackupChange {
        let (mut state, mut sends) = (State::of(&self.backup), Vec::new());
        let mut change = BackupChange {
            jobs: handler.jobs,
            ..BackupChange::default()
        };
        let Call { message, work, .. } = handler.call;
        state.record(Fact::Handled(message), cx);
        if cx.plan.fills_memory && handler.delivery.is_some() {
            state.arrivals.push(0);
        }
        cx.count(match message.0 {
            Kind::Request => "requests handled",
            Kind::Send => "sends handled",
            Kind::OrElse => "or_else calls handled",
            Kind::Result => "results handled",
            Kind::Timer => "timers fired",
            Kind::Job => "jobs ended",
        });
        let (kind, count) = match work {
            Work::Send(count) => (Kind::Send, count),
            Work::Timer => (Kind::Timer, 1),
            Work::Job => (Kind::Job, 1),
            Work::Poison(kind) => (kind, 1),
            Work::Cancel(kind) => (kind, 0),
            Work::None | Work::Emit(_) | Work::Defer | Work::Give(_) => (Kind::Request, 0),
        };
        // The work that the handler ends by its name.
        let mut cancelled = Vec::new();
        if let Work::Cancel(_) = work {
            cancelled = self.cancel(kind, SHARED_NAME, &mut change, cx);
        }
        let to = account(cx.rng.between(0, ACCOUNTS as u64) as usize);
        for _ in 0..count {
            let call = new_call(kind, matches!(work, Work::Poison(_)), cx);
            let name = if !call.is_poison && cx.rng.percent(50) {
                SHARED_NAME.to_owned()
            } else {
                call.message.1.to_string()
            };
            let (lane, on_failure) = match kind {
                Kind::Timer => {
                    cancelled = self.set_timer(&name, call, &mut change, cx);
                    (None, OnFailure::DeadLetter)
                }
                Kind::Job => {
                    cancelled = self.start_job(&name, call, &mut change, cx);
                    (Some(Lane::JobsNamed(name)), OnFailure::DeadLetter)
                }
                _ => {
                    let (send, on_failure) = new_send(to.clone(), call, cx);
                    sends.push(send);
                    (Some(Lane::SendsTo(to.clone())), on_failure)
                }
            };
            let made = Fact::Made {
                message: call.message,
                lane,
                on_failure,
            };
            state.record(made, cx);
        }
        for other in cancelled.into_iter().filter(|other| *other != message) {
            cx.count(match (work, kind) {
                (Work::Cancel(_), Kind::Timer) => "timers cancelled",
                (Work::Cancel(_), _) => "jobs cancelled",
                (_, Kind::Timer) => "timers replaced",
                _ => "jobs replaced",
            });
            state.record(Fact::Cancelled(other), cx);
        }
        if let Work::Emit(count) = work {
            let events = (0..count).map(|_| emit(&mut state, cx)).collect();
            let retention = match cx.plan.events_kept {
                Some(count) => Retention::UNLIMITED.count(count),
                None => Retention::UNLIMITED,
            };
            change.history = self.edit_history(HistoryEdit::Append(events, retention), cx);
        }
        change.later_replies = later_replies::change_of(handler.call);
        change.send_change = self.send_change(sends, handler.delivery.as_ref(), cx);
        change.state = state.as_change(cx);
        change
    }

    /// Sets a timer. Returns the work that this must replace.
    fn set_timer(
        &self,
        name: &str,
        call: Call,
        change: &mut BackupChange,
        cx: &mut Context<'_>,
    ) -> Vec<Message> {
        let after = cx.rng.between(0, 3_000);
        change.timers.push(TimerChange::Set(StoredTimer {
            name: name.into(),
            ..StoredTimer::new(cx.now_ms + after, after, encode(&call))
        }));
        self.work_named(Kind::Timer, name, cx)
    }

    /// Starts a job. Returns the work that this must replace.
    fn start_job(
        &self,
        name: &str,
        call: Call,
        change: &mut BackupChange,
        cx: &mut Context<'_>,
    ) -> Vec<Message> {
        let mut replaced = self.work_named(Kind::Job, name, cx);
        if !cx.conditions.keeps_failed_work() {
            change.jobs.push(JobChange::Cancel(name.into()));
        } else if let Some(begun) = self.backup.jobs().named(name).find(|job| job.attempt > 0) {
            cx.count("jobs that wait for one of their name");
            replaced.retain(|message| *message != message_in(&begun.input));
        }
        change.jobs.push(JobChange::Start(Box::new(StoredJob {
            name: name.into(),
            id: JobId(u128::from(call.message.1).to_le_bytes()),
            input: encode(&call),
            started_ms: cx.now_ms,
            ..StoredJob::default()
        })));
        replaced
    }

    /// Cancels a timer or a job. Returns the work that this must end.
    fn cancel(
        &self,
        kind: Kind,
        name: &str,
        change: &mut BackupChange,
        cx: &mut Context<'_>,
    ) -> Vec<Message> {
        match kind {
            Kind::Timer => change.timers.push(TimerChange::Cancel(name.into())),
            _ => change.jobs.push(JobChange::Cancel(name.into())),
        }
        self.work_named(kind, name, cx)
    }

    /// The timers or the jobs with this name, also those in dead letters.
    fn work_named(&self, kind: Kind, name: &str, cx: &mut Context<'_>) -> Vec<Message> {
        let timers = self
            .backup
            .timers()
            .iter()
            .filter(|timer| timer.name == name);
        let jobs = self.backup.jobs().named(name).map(|job| &job.input);
        let calls = timers.map(|timer| &timer.call).chain(jobs);
        let mut messages: Vec<_> = calls.map(|call| message_in(call)).collect();
        messages.retain(|message| message.0 == kind);
        for letter in &self.backup.dead_letters().0 {
            let has_name = match (&letter.work, kind) {
                (FailedWork::Timer(timer), Kind::Timer) => timer.name == name,
                (FailedWork::Job(job, _), Kind::Job) => job.name == name,
                _ => false,
            };
            if has_name {
                cx.count("dead letters discarded by their name");
                messages.extend(messages_in(letter));
            }
        }
        messages
    }

    /// The change of a page that gets an order: see `gen_server/history/pages.rs`.
    pub(super) fn handle_page(&self, delivery: &Delivery, cx: &mut Context<'_>) -> BackupChange {
        let (mut change, mut sends) = (BackupChange::default(), Vec::new());
        let next = match PageOrder::of_call(&delivery.call).expect("an order") {
            PageOrder::Store(.., page) => {
                cx.count("pages stored");
                cx.checker.positions.pages.insert(self.key.clone());
                change.state = StateChange::State(padded(b"page", cx.plan.padding()));
                StoredHistory::of_page(page)
            }
            PageOrder::Delete(segment, pages) => {
                cx.count("pages deleted");
                sends = segment.pass_on(pages);
                if self.backup.state().is_some() {
                    change.state = StateChange::Deleted;
                }
                StoredHistory::default()
            }
        };
        change.history = self.edit_history(HistoryEdit::Replace(next), cx);
        change.send_change = self.send_change(sends, Some(delivery), cx);
        change
    }

    fn edit_history(&self, edit: HistoryEdit, cx: &mut Context<'_>) -> Option<Box<HistoryChange>> {
        let mut next = self.backup.history().cloned().unwrap_or_default();
        let of_edit = EditContext {
            actor: (ACCOUNT, self.key.name()),
            is_on_disk: true,
            outbox: &self.send_state().outbox,
            now_ms: cx.now_ms,
            page_bytes: PAGE_BYTES,
            planted: cx.plan.planted,
        };
        let is_append = matches!(edit, HistoryEdit::Append(..));
        let sends = next.edit(edit, of_edit);
        let send_change = self.send_change(sends, None, cx);
        let change = HistoryChange::of(&self.backup, next, send_change, is_append);
        Some(Box::new(change))
    }

    /// The change of the send state for these new sends, and for the send that has arrived.
    fn send_change(
        &self,
        mut sends: Vec<QueuedSend>,
        delivery: Option<&Delivery>,
        cx: &mut Context<'_>,
    ) -> SendChange {
        if sends.is_empty() && delivery.is_none() {
            return SendChange::None;
        }
        let epoch = cx.conditions.epoch_of(self.gen_);
        sends.iter_mut().for_each(|send| send.made_ms = cx.now_ms);
        let stream = self.stamp(&mut sends, cx);
        let arrival = delivery.map(|it| Committed::of(it, SendOutcome::Accepted, epoch));
        SendChange::Commit(Box::new(Committed {
            sends,
            stream,
            ..arrival.unwrap_or_default()
        }))
    }

    /// Gives sends their number and their epoch. Returns an id for their stream.
    pub(super) fn stamp(&self, sends: &mut [QueuedSend], cx: &mut Context<'_>) -> u64 {
        for send in sends {
            send.number = number_at(cx.now_ms);
            send.epoch = cx.conditions.epoch_of(self.gen_);
        }
        cx.rng.between(1, 1 << 32)
    }
}

/// A send of this call, with a random way to handle its failure.
fn new_send(to: Key, call: Call, cx: &mut Context<'_>) -> (QueuedSend, OnFailure) {
    let on_failure = match cx.rng.between(0, 10) {
        0..=3 => OnFailure::DeadLetter,
        4 => OnFailure::Ignore,
        // The space for a result would take much of so small a budget.
        5 | 6 if !cx.plan.fills_memory => OnFailure::Result,
        _ => OnFailure::OrElse,
    };
    let or_else = matches!(on_failure, OnFailure::OrElse | OnFailure::Result).then(|| Call {
        trouble: new_trouble(3, cx),
        ..Call::plain(Message(Kind::OrElse, call.message.1))
    });
    let send = QueuedSend {
        to,
        number: 0,
        made_ms: 0,
        epoch: Epoch(0),
        call: encode(&call),
        or_else: or_else.as_ref().map(encode),
        result_at: (on_failure == OnFailure::Result).then_some((0, 1)),
        ignores_failure: on_failure == OnFailure::Ignore,
        options: None,
    };
    (send, on_failure)
}

/// A random trouble. It is one that ends by itself with this chance.
fn new_trouble(temporary_percent: u64, cx: &mut Context<'_>) -> Trouble {
    if cx.rng.percent(temporary_percent) {
        let until = cx.uptime_ms + cx.rng.between(0, 10_000);
        let troubles = [Trouble::Busy(until), Trouble::BackPressure(until)];
        cx.rng.pick(&troubles).expect("a trouble")
    } else if cx.rng.percent(12) {
        Trouble::Refuses
    } else {
        Trouble::None
    }
}

/// A random call for a send, a timer or a job.
fn new_call(kind: Kind, is_poison: bool, cx: &mut Context<'_>) -> Call {
    let mut call = Call::plain(Message(kind, cx.checker.effects.new_id()));
    let rng = &mut *cx.rng;
    if rng.percent(if kind == Kind::Job { 70 } else { 20 }) {
        call.ms = rng.between(1, if kind == Kind::Job { 3_000 } else { 250 });
    }
    call.is_poison = is_poison;
    if is_poison {
        return call;
    }
    call.trouble = match kind {
        Kind::Send => new_trouble(3, cx),
        Kind::Timer => new_trouble(30, cx),
        _ => new_trouble(15, cx),
    };
    if kind == Kind::Job && cx.rng.percent(50) {
        call.last_trouble = new_trouble(15, cx);
    }
    call.work = match cx.rng.between(0, 10) {
        // A handler that adds more than it frees may wait for good.
        _ if cx.plan.fills_memory => Work::None,
        0 | 1 => Work::Send(1),
        2 => Work::Emit(1),
        3 if kind == Kind::Timer => Work::Timer,
        3 if kind == Kind::Job => Work::Job,
        _ => Work::None,
    };
    call
}

fn emit(state: &mut State, cx: &mut Context<'_>) -> NewEvent {
    let id = cx.checker.effects.new_id();
    let previous = std::mem::replace(&mut state.last_event, id);
    NewEvent {
        nonce: cx.rng.next_u64(),
        data: encode(&EventData { previous, id }),
    }
}
