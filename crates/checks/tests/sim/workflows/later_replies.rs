//! Callers that wait for later replies, through any node. Other calls give those replies, often
//! more than once. A caller with an id also repeats its call while it waits.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::later_replies::{
    LaterChange, LaterQuery, LaterReport, ReplyTicket, StoredLater,
};
use statekeeper_protocol::types::RequestId;

use super::messages::{Call, Work, account, later_request, replied, reply_in};
use super::node::{Asker, Outcome};
use crate::sim::cluster::Cluster;

/// The outcome of a call that has deferred its reply.
const DEFERRED: Blob = Blob::EMPTY;

#[derive(Debug)]
pub struct LaterCaller {
    call: Call,
    account: usize,
    has_id: bool,
    began: u64,
    stage: CallerStage,
    /// The process that has its request.
    asked: Option<u64>,
}

/// The request that a caller makes next, or has made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallerStage {
    Calls,
    Queries,
    Acknowledges,
    Done,
}

impl LaterCaller {
    pub fn is_done(&self) -> bool {
        self.stage == CallerStage::Done
    }
}

/// What the handler of a call does to the later replies.
pub(super) fn change_of(call: Call) -> Option<Box<LaterChange>> {
    let mut change = LaterChange::default();
    match call.work {
        Work::Defer => {
            let ticket = ReplyTicket(call.message.1);
            change.deferred = Some(StoredLater::new(ticket, u64::MAX, "", DEFERRED));
        }
        Work::Give(ticket) => change.given = [(ReplyTicket(ticket), replied(&call.message))].into(),
        _ => return None,
    }
    Some(Box::new(change))
}

impl Cluster {
    pub(super) fn add_later_caller(&mut self) {
        if !self.rng.percent(10) {
            return;
        }
        let caller = LaterCaller {
            call: Call {
                work: Work::Defer,
                ..self.new_request()
            },
            account: self.any_account(),
            has_id: self.rng.percent(50),
            began: self.now,
            stage: CallerStage::Calls,
            asked: None,
        };
        self.later_callers.push(caller);
    }

    /// Lets some callers make their next request, and gives some replies.
    pub(super) fn step_later_callers(&mut self) {
        let serving = self.serving();
        for at in 0..self.later_callers.len() {
            let caller = &mut self.later_callers[at];
            let is_asking = caller
                .asked
                .is_some_and(|p| self.processes.contains_key(&p));
            if caller.is_done() || is_asking || self.rng.percent(70) {
                continue;
            }
            let is_lost = caller.asked.take().is_some();
            if is_lost && caller.stage == CallerStage::Calls && !caller.has_id {
                caller.stage = CallerStage::Done;
            } else if self.rng.percent(25) {
                self.give_later_reply(at);
            } else if let Some(p) = self.rng.pick(&serving) {
                self.ask_for_later_caller(p, at);
            }
        }
    }

    pub(super) fn answer_later_caller(&mut self, at: usize, outcome: Outcome) {
        let caller = &mut self.later_callers[at];
        caller.asked = None;
        let reply = match (caller.stage, outcome) {
            (CallerStage::Calls, Err(_)) if !caller.has_id => {
                return caller.stage = CallerStage::Done;
            }
            (_, Err(_)) => return,
            (CallerStage::Calls, Ok(outcome)) if outcome == DEFERRED => {
                return caller.stage = CallerStage::Queries;
            }
            (CallerStage::Calls, Ok(outcome)) => Some(outcome),
            (CallerStage::Queries, Ok(report)) => {
                match reply_in::<LaterReport>(&report).ended.pop() {
                    Some((_, outcome)) => outcome.filter(|outcome| *outcome != DEFERRED),
                    None => return,
                }
            }
            (CallerStage::Acknowledges | CallerStage::Done, Ok(_)) => {
                return caller.stage = CallerStage::Done;
            }
        };
        caller.stage = CallerStage::Acknowledges;
        let giver = reply.map(|reply| reply_in(&reply));
        self.checker
            .later_replies
            .ends(caller.call.message, caller.began, giver);
        self.count("later replies");
    }

    fn give_later_reply(&mut self, at: usize) {
        let LaterCaller { call, account, .. } = self.later_callers[at];
        let giver = Call {
            work: Work::Give(call.message.1),
            ..self.new_request()
        };
        self.checker
            .later_replies
            .gives(giver.message, call.message);
        self.make_call(account, giver, false);
    }

    fn ask_for_later_caller(&mut self, p: u64, at: usize) {
        let caller = &mut self.later_callers[at];
        let is_retry =
            caller.has_id && caller.stage == CallerStage::Queries && self.rng.percent(30);
        if is_retry {
            caller.stage = CallerStage::Calls;
        }
        let number = caller.call.message.1;
        let id = caller.has_id.then(|| RequestId(number.into()));
        let mut query = LaterQuery::default();
        match caller.stage {
            CallerStage::Queries => query.awaited.push((ReplyTicket(number), id)),
            _ => query.acknowledged.push(ReplyTicket(number)),
        }
        let request = match caller.stage {
            CallerStage::Calls => caller.call.request(caller.has_id),
            _ => later_request(&query),
        };
        caller.asked = Some(p);
        let key = account(caller.account);
        self.call(p, key, request, Asker::LaterCaller(at));
        if is_retry {
            self.count("retries of pending replies");
        }
    }
}
