//! A simulated actor, whose state is the list of applied operations. The production [`Backup`]
//! counts its versions, deduplicates retries and keeps its timer.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use statekeeper_protocol::engine::{Ran, Request};
use statekeeper_protocol::shard::{Backup, FailureKind, Retry, StateChange, TimerChange};
use statekeeper_protocol::timer::StoredTimer;
use statekeeper_protocol::types::{ClusterId, DurabilityMode, Epoch};

use super::calls::{
    Call, Counted, Extra, OpId, Reply, RequestKind, Sort, StateReport, decode, encode, padded,
    timer_op_of,
};
use super::plan::Plan;

/// One activation of an actor on one node.
#[derive(Debug)]
pub struct Actor {
    pub gen_: Epoch,
    pub instance: u64,
    /// The mailbox. Direct calls, which bypassed the shard, have the token of their client.
    pub queue: VecDeque<(Option<u64>, Request)>,
    /// The view, and the version that the keepers have in it.
    pub readable: Option<((ClusterId, Epoch, u64), DurabilityMode)>,
    /// Whether the handler of the oldest request has made its call to another actor.
    pub has_called: bool,
    pub backup: Backup,
    state: State,
    padding: usize,
}

/// What the handlers work on.
#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    log: Vec<OpId>,
    /// The operation whose timer has not fired yet. No handler replaces a timer, so each one must
    /// fire.
    timer: Option<OpId>,
}

/// What happened in a request, in addition to its outcome.
#[derive(Debug)]
pub enum Incident {
    /// The handler panicked, which crashes the actor.
    Crashed,
    /// The handler casts this report to the key `to`.
    Casts { to: usize, report: StateReport },
    /// The handler has received the state of another actor.
    Heard(StateReport),
    /// The handler has got the call of a timer that was due at that time.
    TimerFired { due_ms: u64 },
}

/// The operations in a backup.
pub fn log_in(backup: &[u8]) -> Vec<OpId> {
    let backup = Backup::read(backup, 0).expect("it is whole");
    backup
        .state()
        .map(|it| decode::<State>(it).log)
        .unwrap_or_default()
}

impl Actor {
    pub fn start(gen_: Epoch, instance: u64, data: &[u8], ver: u64, plan: &Plan) -> Self {
        let backup = Backup::read(data, ver).expect("it is whole");
        Self {
            gen_,
            instance,
            queue: VecDeque::new(),
            readable: None,
            has_called: false,
            padding: plan.padding(),
            state: backup.state().map(|it| decode(it)).unwrap_or_default(),
            backup: backup.for_checks(plan.dedup_len as u8, plan.planted),
        }
    }

    pub fn log(&self) -> &[OpId] {
        &self.state.log
    }

    /// The key that the handler of the oldest request calls before it continues, and the report
    /// that it sends.
    pub fn wants_to_call(&self) -> Option<(usize, StateReport)> {
        let (_, request) = self.queue.front()?;
        let RequestKind::Call(Call {
            key,
            extra: Extra::Call { to },
            ..
        }) = RequestKind::of(request)
        else {
            return None;
        };
        let is_handled = self.backup.deduplicate(request).is_none();
        (is_handled && !self.has_called).then(|| (to, self.report(key)))
    }

    /// Handles a request. `failed` has the operations on which a handler has failed.
    pub fn serve(
        &mut self,
        request: &Request,
        now_ms: u64,
        failed: &mut BTreeSet<OpId>,
    ) -> (Ran, Option<Incident>) {
        self.has_called = false;
        if let Some(retry) = self.backup.deduplicate(request) {
            return (of_retry(retry), None);
        }
        let reply = match RequestKind::of(request) {
            RequestKind::Call(call) if call.fails && failed.insert(call.op) => {
                let crashes = Sort::of(call.key) == Sort::Fragile;
                let failure = if crashes {
                    FailureKind::Crash
                } else {
                    FailureKind::Final
                };
                let ran = self.fail(request, &self.counted(&call, true), failure, now_ms);
                return (ran, crashes.then_some(Incident::Crashed));
            }
            RequestKind::Call(call) => return self.handle(request, &call, now_ms),
            RequestKind::Timer => match self.backup.due_timer(request).cloned() {
                Some(timer) => {
                    self.backup.end_timer();
                    self.state.timer = None;
                    let (ran, _) = self.handle(request, &decode(&timer.call), now_ms);
                    return (ran, Some(Incident::TimerFired { due_ms: timer.due }));
                }
                None => Reply::Bare { failed: false },
            },
            RequestKind::Watch => Reply::Version(self.state.log.len() as u64),
        };
        (
            self.write(request, &reply, StateChange::None, Vec::new(), now_ms),
            None,
        )
    }

    /// The handler, when it succeeds.
    fn handle(&mut self, request: &Request, call: &Call, now_ms: u64) -> (Ran, Option<Incident>) {
        let mut timer = Vec::new();
        if call.deletes {
            self.state = State::default();
        } else if !call.is_read {
            self.state.log.push(call.op);
            if let (Extra::Timer { after_ms }, None) = (call.extra, self.state.timer) {
                self.state.timer = Some(call.op);
                let timer_call = encode(&Call::write(call.key, timer_op_of(call.op)));
                timer = vec![TimerChange::Set(StoredTimer::new(
                    now_ms + after_ms,
                    after_ms,
                    timer_call,
                ))];
            }
        }
        // As in production, the first call writes the state even if it only reads.
        let change = match (call.deletes, self.backup.state().is_some()) {
            (true, true) => StateChange::Deleted,
            (true, false) => StateChange::None,
            (false, true) if call.is_read => StateChange::None,
            (false, _) => StateChange::State(padded(&encode(&self.state), self.padding)),
        };
        let ran = self.write(request, &self.counted(call, false), change, timer, now_ms);
        let incident = match call.extra {
            Extra::Cast { to } => Some(Incident::Casts {
                to,
                report: self.report(call.key),
            }),
            Extra::Receive(report) => Some(Incident::Heard(report)),
            Extra::None | Extra::Call { .. } | Extra::Timer { .. } => None,
        };
        (ran, incident)
    }

    fn write(
        &mut self,
        request: &Request,
        reply: &Reply,
        change: StateChange,
        timer: Vec<TimerChange>,
        now_ms: u64,
    ) -> Ran {
        let reply = reply.write();
        let data = self.backup.write(request, &reply, change, timer, || now_ms);
        let data = data.expect("the backup fits");
        Ran::Done { reply, data }
    }

    fn fail(&mut self, request: &Request, reply: &Reply, failure: FailureKind, now_ms: u64) -> Ran {
        let reply = reply.write();
        let data = self.backup.fail(request, &reply, failure, "", || now_ms);
        Ran::Done { reply, data }
    }

    fn counted(&self, call: &Call, failed: bool) -> Reply {
        let State { log, timer } = &self.state;
        let is_read = call.is_read || failed;
        Reply::Counted(Counted {
            key: call.key,
            op: call.op,
            is_read,
            count: log.len() as u64,
            log: if is_read { log.clone() } else { Vec::new() },
            failed,
            timer: *timer,
        })
    }

    fn report(&self, key: usize) -> StateReport {
        StateReport {
            key,
            ver: self.backup.ver(),
            count: self.state.log.len(),
            last: self.state.log.last().copied(),
        }
    }
}

/// The outcome of a duplicate request.
fn of_retry(retry: Retry) -> Ran {
    let reply = match retry {
        Retry::Replied(reply) => reply,
        Retry::Executed => Reply::Bare { failed: false }.write(),
        Retry::Failed => Reply::Bare { failed: true }.write(),
        Retry::Abandoned | Retry::Unknown => return Ran::Unknown,
    };
    Ran::Done { reply, data: None }
}
