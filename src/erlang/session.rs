//! Emulates the processes that one Erlang node talks to. It turns incoming signals into jobs, and
//! the results of jobs into outgoing signals.
//!
//! Erlang guarantees FIFO order between two processes, so a call after a cast sees the cast's
//! effect. The actors of a cluster guarantee no order for concurrent calls. So the requests of one
//! sender for one actor, or for one module, form a *lane*, in which each request starts when the
//! previous one has ended, or waits for a later reply. As in Erlang, spawned processes are not
//! ordered.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, ready};
use tokio::task::JoinSet;

use super::codec::{self, DEPTH_MAX};
use super::exception::{Cause, Exception};
use super::handshake::Flags;
use super::names::{Failed, NameId, RegisteredNames, TermResult};
use super::rex;
use super::signal::{ErlangCaller, Incoming, OutgoingSignals, Spawn, Watcher};
use super::term::Term;
use crate::call::later_waits::until_deferred;
use crate::error::Outcome;
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};
use crate::protocol::engine::RequestKind;

/// The maximum frame size. We skip the remainder of a longer frame, and reject its request.
pub(super) const FRAME_MAX: usize = 1 << 20;
/// The backpressure limits. At this many jobs, or this many bytes of their frames, we stop reading
/// from the peer until a job ends.
const JOBS_MAX: usize = 1_024;
const BYTES_MAX: usize = 2 * FRAME_MAX;
/// The same limit, if the requests that wait for later replies count too.
const TASKS_MAX: usize = 16 * JOBS_MAX;
/// The limit on links and monitors of a spawned process. A further one fires at once, with
/// `system_limit`.
const WATCHERS_MAX: usize = 16;

/// Identifies a lane: the sender, the name, and the key if the name is an actor type.
type LaneKey = (Option<codec::PidNumbers>, NameId, Option<String>);
type JobFuture = BoxFuture<'static, JobResult>;

/// The result of a job, and whom the session must notify.
enum JobResult {
    Request(LaneKey, AnsweredRequest),
    /// A request waits for a later reply, and no longer counts as a job.
    Deferred(LaneKey, BoxFuture<'static, AnsweredRequest>),
    LaterReply(AnsweredRequest),
    SpawnedProcess {
        number: u32,
        reason: Term,
    },
}

struct AnsweredRequest {
    name: NameId,
    /// The name or the pid, as the sender addressed it.
    to: Term,
    caller: Option<ErlangCaller>,
    answer: TermResult,
    bytes: usize,
}

/// A spawned process that still runs.
struct SpawnedProcess {
    watchers: Vec<Watcher>,
    /// The total size of the frames that spawned the process and added its watchers.
    bytes: usize,
}

/// The requests and processes that one peer has started.
pub(super) struct Session {
    names: Arc<RegisteredNames>,
    /// The serial of the pids that this session creates.
    serial: u32,
    pub(super) outgoing: OutgoingSignals,
    running: JoinSet<JobResult>,
    /// The lanes that have a running job, each with its queued jobs.
    lanes: HashMap<LaneKey, VecDeque<JobFuture>>,
    processes: HashMap<u32, SpawnedProcess>,
    last_process: u32,
    /// The number of running or queued jobs, and the total size of their frames.
    jobs: usize,
    bytes: usize,
    failed_casts: Arc<Throttle>,
}

impl Session {
    pub(super) fn new(names: Arc<RegisteredNames>, peer: Flags) -> Self {
        Self {
            names,
            serial: rand::random_range(1..=u32::MAX),
            outgoing: OutgoingSignals::new(peer),
            running: JoinSet::new(),
            lanes: HashMap::new(),
            processes: HashMap::new(),
            last_process: 0,
            jobs: 0,
            bytes: 0,
            failed_casts: Arc::default(),
        }
    }

    /// Whether the session is below its backpressure limits.
    pub(super) fn has_capacity(&self) -> bool {
        self.jobs < JOBS_MAX && self.bytes < BYTES_MAX && self.running.len() < TASKS_MAX
    }

    /// Handles a signal. `bytes` is the size of its frame.
    pub(super) fn receive(&mut self, signal: Incoming, bytes: usize) {
        match signal {
            // A hidden node answers each tick.
            Incoming::Tick => self.outgoing.tick(),
            Incoming::Request {
                from,
                to,
                caller,
                request,
            } => self.request(&from, to, caller, request, bytes),
            Incoming::System { to, caller } => {
                if let Some(name) = self.names.find(&to) {
                    let refusal =
                        Exception::bad_call("this process is in Rust, and knows no `sys`; call it");
                    self.answer(AnsweredRequest {
                        name,
                        to,
                        caller: Some(caller),
                        answer: Err(refusal),
                        bytes: 0,
                    });
                }
            }
            Incoming::Forward { from, name } => {
                self.outgoing.not_forwarded(&self.names.us.name, from, name);
            }
            Incoming::Spawn(spawn) => self.spawn(spawn, bytes),
            Incoming::Watch { of, watcher } => self.watch(of, watcher, bytes),
            // From now on the peer ignores an exit over that link, so we need not remove the link.
            Incoming::Unlink { id, from, to } => self.outgoing.unlinked(id, to, from),
            Incoming::Ignored => {}
        }
    }

    /// Waits for a job to end, and notifies its caller or watchers. None if there is no job. This
    /// is cancel safe.
    pub(super) async fn finish_one(&mut self) -> Option<()> {
        // Joining fails only when the runtime shuts down.
        match self.running.join_next().await?.ok()? {
            JobResult::Request(lane, request) => {
                self.answer(request);
                self.advance(&lane);
            }
            JobResult::Deferred(lane, request) => {
                self.running.spawn(request.map(JobResult::LaterReply));
                self.advance(&lane);
            }
            JobResult::LaterReply(request) => {
                self.answer(request);
                return Some(());
            }
            JobResult::SpawnedProcess { number, reason } => {
                let process = self.processes.remove(&number).expect("it has run");
                self.bytes -= process.bytes;
                for watcher in process.watchers {
                    self.outgoing
                        .ended(self.pid(number), watcher, reason.clone());
                }
            }
        }
        self.jobs -= 1;
        Some(())
    }

    /// Starts the next job of a lane.
    fn advance(&mut self, lane: &LaneKey) {
        match self.lanes.get_mut(lane).and_then(VecDeque::pop_front) {
            Some(next) => drop(self.running.spawn(next)),
            None => drop(self.lanes.remove(lane)),
        }
    }

    fn request(
        &mut self,
        from: &Term,
        to: Term,
        caller: Option<ErlangCaller>,
        request: Option<Term>,
        bytes: usize,
    ) {
        // A caller's monitor has already reported that there is no such process.
        let Some(name) = self.names.find(&to) else {
            return;
        };
        let kind = match caller {
            Some(_) => RequestKind::Call,
            None => RequestKind::Cast,
        };
        let (key, work) = match request {
            Some(request) => self.names.request(name, kind, request),
            None => (None, ready(Err(too_large())).boxed()),
        };
        let lane = (codec::numbers_of(from), name, key);
        let entry = self.lanes.entry(lane.clone());
        let mut request = Box::pin(work.map(move |answer| AnsweredRequest {
            name,
            to,
            caller,
            answer,
            bytes,
        }));
        let job = async move {
            match until_deferred(request.as_mut()).await {
                Some(answered) => JobResult::Request(lane, answered),
                None => JobResult::Deferred(lane, request),
            }
        };
        match entry {
            Entry::Occupied(mut waiting) => waiting.get_mut().push_back(job.boxed()),
            Entry::Vacant(free) => {
                free.insert(VecDeque::new());
                self.running.spawn(job);
            }
        }
        self.jobs += 1;
        self.bytes += bytes;
    }

    fn answer(&mut self, request: AnsweredRequest) {
        let AnsweredRequest { name, to, .. } = request;
        self.bytes -= request.bytes;
        match (request.caller, request.answer) {
            (Some(caller), Ok(answer)) => self.outgoing.reply(self.names.pid(name), caller, answer),
            (Some(caller), Err(exception)) if self.names.is_rex(name) => {
                let reply = rex::badrpc(exception, caller.is_plain());
                self.outgoing.reply(self.names.pid(name), caller, reply);
            }
            (Some(caller), Err(exception)) => {
                let reason = exception.into_reason();
                self.outgoing.fail(to, self.names.pid(name), caller, reason);
            }
            (None, Err(exception)) => log_cast(&self.names, &self.failed_casts, &to, &exception),
            (None, Ok(_)) => {}
        }
    }

    /// Starts an emulated process that lives as long as its one function runs.
    fn spawn(&mut self, mut spawn: Spawn, bytes: usize) {
        let Some(arguments) = spawn.arguments.take() else {
            return self.outgoing.spawned(&spawn, Term::atom("system_limit"));
        };
        self.last_process = self.last_process.wrapping_add(1);
        let number = self.last_process;
        self.outgoing.spawned(&spawn, self.pid(number));
        let watchers = spawn.watchers();
        let is_watched = !watchers.is_empty();
        self.processes
            .insert(number, SpawnedProcess { watchers, bytes });
        let (reference, module, function, arguments) =
            unwrapped(spawn.module, spawn.function, arguments);
        let work = self.names.apply(module.clone(), function, arguments);
        let (names, throttle) = (Arc::clone(&self.names), Arc::clone(&self.failed_casts));
        self.running.spawn(async move {
            let reason = match (reference, work.await) {
                (Some(reference), result) => erpc_result(reference, result),
                (None, Ok(_)) => Term::atom("normal"),
                (None, Err(failed)) => {
                    let exception = failed.into_exit();
                    if !is_watched {
                        log_cast(&names, &throttle, &module, &exception);
                    }
                    exception.into_reason()
                }
            };
            JobResult::SpawnedProcess { number, reason }
        });
        self.jobs += 1;
        self.bytes += bytes;
    }

    fn watch(&mut self, of: Term, watcher: Watcher, bytes: usize) {
        // A registered name ends only with the connection, which the peer detects by itself.
        if self.names.find(&of).is_some() {
            return;
        }
        let numbers =
            codec::numbers_of(&of).filter(|it| it[1..] == [self.serial, self.names.us.creation]);
        let reason = match numbers.and_then(|[number, ..]| self.processes.get_mut(&number)) {
            Some(process) if process.watchers.len() < WATCHERS_MAX => {
                process.watchers.push(watcher);
                process.bytes += bytes;
                self.bytes += bytes;
                return;
            }
            Some(_) => "system_limit",
            None => "noproc",
        };
        self.outgoing.ended(of, watcher, Term::atom(reason));
    }

    fn pid(&self, number: u32) -> Term {
        let us = &self.names.us;
        codec::pid(&us.name, [number, self.serial, us.creation])
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.jobs > 0 {
            warn!(node = %self.names.node.name(), "the Erlang listener has closed before {} calls and casts had ended", self.jobs);
        }
    }
}

/// Unwraps a spawn by `erpc` or `rpc`, which spawn a wrapper function around the target. Returns
/// the reference that identifies the result to the caller, and then the target's module, function
/// and arguments.
fn unwrapped(
    module: Term,
    function: Term,
    mut arguments: Vec<Term>,
) -> (Option<Term>, Term, Term, Vec<Term>) {
    let own = match (arguments.len(), module.is_atom("erpc")) {
        (4, true) => "execute_call",
        (3, true) => "execute_cast",
        _ => return (None, module, function, arguments),
    };
    match &mut arguments[..] {
        [reference @ .., module, wanted, Term::List(inner)] if function.is_atom(own) => (
            reference.first().cloned(),
            module.clone(),
            wanted.clone(),
            std::mem::take(inner),
        ),
        _ => (None, module, function, arguments),
    }
}

/// Builds the exit reason of the process of `erpc:call`.
fn erpc_result(reference: Term, result: Result<Term, Failed>) -> Term {
    let (class, tail) = match result {
        Ok(value) => ("return", vec![value]),
        Err(Failed::Undefined(stack)) => ("error", vec![Term::atom("undef"), stack]),
        // The same error as if the caller's own timeout had expired.
        Err(Failed::With(Exception(Cause::Unknown))) => (
            "error",
            vec![Term::tuple(["erpc", "timeout"].map(Term::atom))],
        ),
        Err(Failed::With(exception)) => ("exit", vec![exception.into_reason()]),
    };
    Term::tuple([reference, Term::atom(class)].into_iter().chain(tail))
}

fn too_large() -> Exception {
    let text = format!(
        "the request has more than {FRAME_MAX} bytes, or more than {DEPTH_MAX} levels of nested terms; send less"
    );
    Exception::with_outcome(Outcome::NotDone, "too_large", text)
}

/// Logs a failed cast, since no caller waits for the error. A cast that was executed and only lost
/// its reply has not failed.
fn log_cast(names: &RegisteredNames, throttle: &Throttle, to: &Term, exception: &Exception) {
    if !exception.is_done()
        && let Some(suppressed) = throttle.pass()
    {
        let reason = exception.logged_reason();
        let text = one_line(&format!("{} has failed: {reason:.500}", to.brief()));
        warn!(node = %names.node.name(), suppressed, "a cast from Erlang to {text}; make it a call to see the whole error");
    }
}
