//! The clients of the simulated application: callers, which never retry, and readers of events.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::Proof;
use statekeeper_protocol::history::{
    HistoryGap, HistoryPage, HistoryReader, Position, ReadProgress,
};
use statekeeper_protocol::types::DurableSince;

use super::messages::{
    ACCOUNTS, Call, Failure, Kind, Message, Work, account, history_request, slice_in,
};
use super::node::{Asker, CALL_TIMEOUT_MS, CallError, Outcome};
use crate::sim::calls::decode;
use crate::sim::cluster::Cluster;
use crate::sim::invariants::CallEnd;

/// A call that waits for its reply, or for the disks.
#[derive(Debug)]
pub struct ClientCall {
    message: Message,
    account: usize,
    began: u64,
    /// None unless the call is durable.
    durable_since: Option<DurableSince>,
    is_answered: bool,
    pub timeout_ms: u64,
}

/// A reader that follows the history of one actor, through any node.
#[derive(Debug)]
pub struct Reader {
    account: usize,
    reader: HistoryReader,
    /// The id of the event at its position, and when it asked for that. None after a gap.
    pub seen: Option<(u64, u64)>,
    /// The process that has its query, and since when.
    asked: Option<(u64, u64)>,
    /// When it made the last query that found it at the end.
    pub at_end: u64,
}

impl Cluster {
    /// The processes that accept calls.
    pub(super) fn serving(&self) -> Vec<u64> {
        let processes = self.processes.values().filter(|it| {
            let is_up = it.node.shutdown.is_none() && it.paused_until <= self.now;
            is_up && it.members.status(it.clock(self.now)).answers()
        });
        processes.map(|it| it.number).collect()
    }

    /// Makes a call whose handler sends, emits events, or starts or cancels a timer or a job.
    pub(super) fn call_any(&mut self) {
        let work = match self.rng.between(0, 11) {
            0..=2 if self.plan.fills_memory => Work::Send(self.rng.between(10, 40) as u8),
            0..=2 => Work::Send(1),
            3 => Work::Send(self.rng.between(2, 8) as u8),
            4 | 5 => Work::Timer,
            6 => Work::Job,
            7 => Work::Cancel(self.rng.pick(&[Kind::Timer, Kind::Job]).expect("a kind")),
            _ => Work::Emit(self.rng.between(1, 4) as u8),
        };
        let call = Call {
            ms: self.rng.pick(&[0, 0, 0, 2, 100]).unwrap_or_default(),
            work,
            ..self.new_request()
        };
        let (to, is_durable) = (self.any_account(), self.rng.percent(15));
        self.make_call(to, call, is_durable && self.plan.has_disks);
    }

    /// Makes a call that is poison, or whose handler makes a poison message of that kind.
    pub(super) fn call_with_poison(&mut self, kind: Kind) {
        let mut call = self.new_request();
        match kind {
            Kind::Request => (call.is_poison, call.ms) = (true, self.rng.between(0, 50)),
            _ => call.work = Work::Poison(kind),
        }
        let to = self.any_account();
        self.make_call(to, call, false);
    }

    /// Makes many more calls to one actor at once than its dedup window has replies.
    pub(super) fn call_in_burst(&mut self) {
        self.count("bursts");
        let ms = self.rng.pick(&[0, 0, 1, 3]).unwrap_or_default();
        for _ in 0..self.rng.between(60, 160) {
            let call = Call {
                ms,
                ..self.new_request()
            };
            self.make_call(0, call, false);
        }
    }

    pub(super) fn answer_caller(&mut self, p: u64, mut call: ClientCall, outcome: Outcome) {
        let ClientCall { message, began, .. } = call;
        // A graceful shutdown may fail the calls of its own node.
        let is_stopping = self.processes[&p].node.shutdown.is_some();
        // A retransmission that finds its key unavailable cannot rule out an earlier attempt.
        let view = self.processes[&p].members.view();
        let is_in_outage = matches!(outcome, Err(CallError::Unknown))
            && Proof::of(view, Planted::NONE).is_lacking(&account(call.account), None);
        let end = match outcome {
            Ok(_) if call.is_answered => {
                self.count("durable answers");
                CallEnd::Durable
            }
            Ok(_) => {
                if let Some(since) = call.durable_since {
                    call.is_answered = true;
                    self.await_disks(p, since, Asker::Client(call));
                }
                CallEnd::Acknowledged
            }
            Err(CallError::TimedOut) => return self.count("calls timed out"),
            Err(CallError::Unknown | CallError::Failed(Failure::Forgotten)) => {
                self.count("unknown outcomes");
                let outcomes = &self.checker.outcomes;
                // The owner holds the reply to such a call until the disks of its copies have it.
                let is_by_copies = call.durable_since.is_some_and(|it| it.is_by_copies);
                let verdict = outcomes.is_unknown(message, began, call.is_answered || is_by_copies);
                return self.checker.judge(verdict.or_else(|it| {
                    match is_stopping || is_in_outage {
                        true => Ok(()),
                        false => Err(it),
                    }
                }));
            }
            Err(CallError::NotExecuted | CallError::Failed(_)) => CallEnd::Refused,
        };
        self.checker.effects.call_ends(message, began, end);
    }

    /// Gives each actor a new reader, which begins at the start of the history.
    pub(super) fn add_readers(&mut self) {
        let planted = self.plan.planted;
        self.readers.extend((0..ACCOUNTS).map(|account| Reader {
            account,
            reader: HistoryReader::new(Position::START, planted),
            seen: Some((0, 0)),
            asked: None,
            at_end: 0,
        }));
    }

    /// Lets a reader make its next query, unless it waits for one.
    pub(super) fn read_events(&mut self, at: usize) {
        let (serving, reader) = (self.serving(), &mut self.readers[at]);
        if reader
            .asked
            .is_some_and(|(p, _)| self.processes.contains_key(&p))
        {
            return;
        }
        reader.asked = self.rng.pick(&serving).map(|p| (p, self.now));
        if let Some((p, _)) = reader.asked {
            let (page, query) = reader.reader.query();
            let key = page.unwrap_or_else(|| account(reader.account));
            self.call(p, key, history_request(query), Asker::Reader(at));
        }
    }

    pub(super) fn answer_reader(&mut self, at: usize, outcome: Outcome) {
        let (reader, checker) = (&mut self.readers[at], &mut self.checker);
        let (Some((_, asked_at)), Ok(reply)) = (reader.asked.take(), outcome) else {
            return;
        };
        let (account, planted) = (reader.account, self.plan.planted);
        let what = match reader.reader.advance(slice_in(&reply)) {
            Ok(ReadProgress::AtEnd) => return reader.at_end = asked_at,
            Ok(ReadProgress::Continues) => "reads that continue in a page",
            Ok(ReadProgress::Events(pages)) => {
                for event in pages.iter().flat_map(HistoryPage::events) {
                    let (data, seen) = (decode(&event.data), reader.seen.map(|it| it.0));
                    let verdict = checker.positions.read(account, event.position, data, seen);
                    checker.judge(verdict);
                    reader.seen = Some((data.id, asked_at));
                }
                "reads of events"
            }
            Err(HistoryGap::Dropped(resume)) => {
                if self.plan.events_kept.is_none() {
                    checker.unless_lost(format!(
                        "E1: account {account} keeps all events, and has dropped some"
                    ));
                }
                (reader.reader, reader.seen) = (HistoryReader::new(resume, planted), None);
                "readers told of dropped events"
            }
            Err(HistoryGap::Diverged) => {
                if !checker
                    .effects
                    .may_have_rolled_back(reader.seen.map_or(0, |it| it.1))
                {
                    checker.unless_lost(format!("E1: account {account} has taken events back"));
                }
                reader.reader = HistoryReader::new(Position::START, planted);
                reader.seen = Some((0, 0));
                "readers told of a rollback"
            }
        };
        self.count(what);
        self.read_events(at);
    }

    pub(super) fn any_account(&mut self) -> usize {
        self.rng.between(0, ACCOUNTS as u64) as usize
    }

    pub(super) fn new_request(&mut self) -> Call {
        Call::plain(Message(Kind::Request, self.checker.effects.new_id()))
    }

    /// Makes a call through a random node, with or without an id.
    pub(super) fn make_call(&mut self, to: usize, call: Call, is_durable: bool) {
        let Some(p) = self.rng.pick(&self.serving()) else {
            return;
        };
        let waiting = ClientCall {
            message: call.message,
            account: to,
            began: self.now,
            durable_since: is_durable.then(|| self.begin_durable(p)).flatten(),
            is_answered: false,
            // Three failovers take longer than the default.
            timeout_ms: CALL_TIMEOUT_MS * if call.is_poison { 6 } else { 1 },
        };
        let request = call.request(self.rng.percent(self.plan.calls_with_ids));
        let request = waiting.durable_since.unwrap_or_default().mark(request);
        self.call(p, account(to), request, Asker::Client(waiting));
    }
}
