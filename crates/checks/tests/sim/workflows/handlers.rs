//! The handlers of the simulated application, and those of the pages of its histories. A handler
//! reports what it does to the checker, and its state only names the last of these facts.

use serde::{Deserialize, Serialize};
use statekeeper_protocol::history::{
    EditContext, HistoryEdit, NewEvent, PageOrder, Retention, StoredHistory,
};
use statekeeper_protocol::jobs::{JobChange, JobId, StoredJob};
use statekeeper_protocol::sends::{Committed, Delivery, QueuedSend, SendChange, SendOutcome};
use statekeeper_protocol::shard::{Backup, BackupChange, HistoryChange, StateChange, TimerChange};
use statekeeper_protocol::snapshot::StoredTimer;
use statekeeper_protocol::types::Epoch;

use super::actor::{Actor, Context, Handler, number_at};
use super::messages::{ACCOUNT, ACCOUNTS, Call, Kind, Message, Work, account};
use crate::sim::calls::{decode, encode, padded};
use crate::sim::invariants::{EventData, Fact, FactId};

/// About four events fill a page.
const PAGE_BYTES: usize = 64;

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

    fn record(&mut self, fact: Fact, cx: &mut Context<'_>) {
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
            Kind::Timer => "timers fired",
            Kind::Job => "jobs ended",
        });
        let (kind, count) = match work {
            Work::Send(count) => (Kind::Send, count),
            Work::Timer => (Kind::Timer, 1),
            Work::Job => (Kind::Job, 1),
            Work::Poison(kind) => (kind, 1),
            Work::None | Work::Emit(_) => (Kind::Request, 0),
        };
        let to = match kind {
            Kind::Send => account(cx.rng.between(0, ACCOUNTS as u64) as usize),
            _ => self.key.clone(),
        };
        for _ in 0..count {
            let call = new_call(kind, matches!(work, Work::Poison(_)), cx);
            let Message(_, id) = call.message;
            let has_or_else = kind == Kind::Send && cx.rng.percent(50);
            let (to, name) = (to.clone(), id.to_string().into());
            let made = Fact::Made {
                call,
                to: to.clone(),
                has_or_else,
            };
            state.record(made, cx);
            match kind {
                Kind::Timer => {
                    let after = cx.rng.between(0, 3_000);
                    let timer = StoredTimer::new(cx.now_ms + after, after, encode(&call));
                    let timer = StoredTimer { name, ..timer };
                    change.timers.push(TimerChange::Set(timer));
                }
                Kind::Job => change.jobs.push(JobChange::Put(Box::new(StoredJob {
                    name,
                    id: JobId(u128::from(id).to_le_bytes()),
                    input: encode(&call),
                    started_ms: cx.now_ms,
                    ..StoredJob::default()
                }))),
                _ => sends.push(QueuedSend {
                    to,
                    number: 0,
                    made_ms: 0,
                    epoch: Epoch(0),
                    call: encode(&call),
                    or_else: has_or_else.then(|| encode(&Call::plain(Message(Kind::OrElse, id)))),
                    result_at: None,
                }),
            }
        }
        if let Work::Emit(count) = work {
            let events = (0..count).map(|_| emit(&mut state, cx)).collect();
            let retention = match cx.plan.events_kept {
                Some(count) => Retention::UNLIMITED.count(count),
                None => Retention::UNLIMITED,
            };
            change.history = self.edit_history(HistoryEdit::Append(events, retention), cx);
        }
        change.send_change = self.send_change(sends, handler.delivery.as_ref(), cx);
        change.state = StateChange::State(padded(&encode(&state), cx.plan.padding()));
        change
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
        for send in &mut sends {
            (send.number, send.made_ms, send.epoch) = (number_at(cx.now_ms), cx.now_ms, epoch);
        }
        let arrival = delivery.map(|it| Committed::of(it, SendOutcome::Accepted, epoch));
        SendChange::Commit(Box::new(Committed {
            sends,
            stream: cx.rng.between(1, 1 << 32),
            ..arrival.unwrap_or_default()
        }))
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
    call.refuses = kind != Kind::Timer && rng.percent(12);
    if rng.percent(if kind == Kind::Send { 3 } else { 15 }) {
        call.busy_until_ms = cx.now_ms + rng.between(0, 10_000);
    }
    call.work = match rng.between(0, 10) {
        // A handler that adds more than it frees may wait for good.
        _ if cx.plan.fills_memory => Work::None,
        0 | 1 => Work::Send(1),
        2 => Work::Emit(1),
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
