//! Plays the processes that one Erlang node talks to: it turns signals into jobs, and the ends of jobs into signals.
//!
//! Erlang promises that the messages from one process to another come in their order, so a call after a cast sees its effect. The
//! servers of a cluster promise no order for calls that are on their way together. So the requests of one sender for one server, or for
//! one module, are a *lane*: each begins when the one before has ended. A spawned process is in no lane, as in Erlang.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, ready};
use tokio::task::JoinSet;

use super::codec::{self, DEPTH_MAX};
use super::exception::{Cause, Exception};
use super::handshake::Flags;
use super::names::{Answer, Failed, NameId, Names};
use super::signal::{Caller, Incoming, Outgoing, Spawn, Watcher};
use super::term::Term;
use crate::error::Outcome;
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};

/// The most bytes of a frame that we read. We pass over the rest, and refuse its request.
pub(super) const FRAME_MAX: usize = 1 << 20;
/// With so many jobs, or so many bytes of their frames, we read nothing from the peer until one has ended.
const JOBS_MAX: usize = 1_024;
const BYTES_MAX: usize = 2 * FRAME_MAX;
/// The most links and monitors of a spawned process. A further one ends at once, with `system_limit`.
const WATCHERS_MAX: usize = 16;

/// The sender, the name, and the key if the name is a server type.
type Lane = (Option<codec::PidNumbers>, NameId, Option<String>);
type Job = BoxFuture<'static, Ended>;

/// The result of a job, and whom the session must tell.
enum Ended {
    Request {
        lane: Lane,
        /// The name or the pid, as the sender has it.
        to: Term,
        caller: Option<Caller>,
        answer: Answer,
        bytes: usize,
    },
    Process {
        number: u32,
        reason: Term,
    },
}

/// A spawned process that still runs.
struct Process {
    watchers: Vec<Watcher>,
    /// The bytes of the frames that have spawned the process and added its watchers.
    bytes: usize,
}

/// All that one peer has begun.
pub(super) struct Session {
    names: Arc<Names>,
    /// The serial of the pids that this session makes.
    serial: u32,
    pub(super) outgoing: Outgoing,
    running: JoinSet<Ended>,
    /// The lanes that have a running job, each with the jobs that wait behind it.
    lanes: HashMap<Lane, VecDeque<Job>>,
    processes: HashMap<u32, Process>,
    last_process: u32,
    /// The jobs that run or wait, and the bytes of their frames.
    jobs: usize,
    bytes: usize,
    failed_casts: Arc<Throttle>,
}

impl Session {
    pub(super) fn new(names: Arc<Names>, peer: Flags) -> Self {
        Self {
            names,
            serial: rand::random_range(1..=u32::MAX),
            outgoing: Outgoing::new(peer),
            running: JoinSet::new(),
            lanes: HashMap::new(),
            processes: HashMap::new(),
            last_process: 0,
            jobs: 0,
            bytes: 0,
            failed_casts: Arc::default(),
        }
    }

    /// Whether it takes another signal.
    pub(super) fn has_room(&self) -> bool {
        self.jobs < JOBS_MAX && self.bytes < BYTES_MAX
    }

    /// Takes a signal whose frame had so many bytes.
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
                    self.answer(name, to, Some(caller), Err(refusal));
                }
            }
            Incoming::Spawn(spawn) => self.spawn(spawn, bytes),
            Incoming::Watch { of, watcher } => self.watch(of, watcher, bytes),
            // From now on the peer ignores the exit of that link, so we need not forget it.
            Incoming::Unlink { id, from, to } => self.outgoing.unlinked(id, to, from),
            Incoming::Ignored => {}
        }
    }

    /// Waits for the end of a job, and tells whom it concerns. None if there is no job. If you drop the future, nothing is lost.
    pub(super) async fn finish_one(&mut self) -> Option<()> {
        // A job ends otherwise only with its runtime.
        match self.running.join_next().await?.ok()? {
            Ended::Request {
                lane,
                to,
                caller,
                answer,
                bytes,
            } => {
                self.bytes -= bytes;
                self.answer(lane.1, to, caller, answer);
                match self.lanes.get_mut(&lane).and_then(VecDeque::pop_front) {
                    Some(next) => drop(self.running.spawn(next)),
                    None => drop(self.lanes.remove(&lane)),
                }
            }
            Ended::Process { number, reason } => {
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

    fn request(
        &mut self,
        from: &Term,
        to: Term,
        caller: Option<Caller>,
        request: Option<Term>,
        bytes: usize,
    ) {
        // A caller has a monitor, which has told it that there is no such process.
        let Some(name) = self.names.find(&to) else {
            return;
        };
        let (key, work) = match request {
            Some(request) => self.names.request(name, request),
            None => (None, ready(Err(too_large())).boxed()),
        };
        let lane = (codec::numbers_of(from), name, key);
        let entry = self.lanes.entry(lane.clone());
        let job = work.map(move |answer| Ended::Request {
            lane,
            to,
            caller,
            answer,
            bytes,
        });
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

    fn answer(&mut self, name: NameId, to: Term, caller: Option<Caller>, answer: Answer) {
        match (caller, answer) {
            (Some(caller), Ok(answer)) => self.outgoing.reply(self.names.pid(name), caller, answer),
            (Some(caller), Err(exception)) => {
                let reason = exception.into_reason();
                self.outgoing.fail(to, self.names.pid(name), caller, reason);
            }
            (None, Err(exception)) => log_cast(&self.names, &self.failed_casts, &to, &exception),
            (None, Ok(_)) => {}
        }
    }

    /// Starts a process that lives as long as its one function runs.
    fn spawn(&mut self, mut spawn: Spawn, bytes: usize) {
        let Some(arguments) = spawn.arguments.take() else {
            return self.outgoing.spawned(&spawn, Term::atom("system_limit"));
        };
        self.last_process = self.last_process.wrapping_add(1);
        let number = self.last_process;
        self.outgoing.spawned(&spawn, self.pid(number));
        let watchers = spawn.watchers();
        let is_watched = !watchers.is_empty();
        self.processes.insert(number, Process { watchers, bytes });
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
            Ended::Process { number, reason }
        });
        self.jobs += 1;
        self.bytes += bytes;
    }

    fn watch(&mut self, of: Term, watcher: Watcher, bytes: usize) {
        // A name ends with the connection, and the peer sees that by itself.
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
            warn!(node = %self.names.node.name(), "the door for Erlang has closed before {} calls and casts had ended", self.jobs);
        }
    }
}

/// `erpc`, and `rpc` through it, spawn a function of their own that calls the wanted one. Returns the wanted one, after the reference by
/// which a caller knows the result.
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

/// The reason with which the process of `erpc:call` ends.
fn erpc_result(reference: Term, result: Result<Term, Failed>) -> Term {
    let (class, rest) = match result {
        Ok(value) => ("return", vec![value]),
        Err(Failed::Undefined(stack)) => ("error", vec![Term::atom("undef"), stack]),
        // Just as if the caller's own time had run out.
        Err(Failed::With(Exception(Cause::Unknown))) => (
            "error",
            vec![Term::tuple(["erpc", "timeout"].map(Term::atom))],
        ),
        Err(Failed::With(exception)) => ("exit", vec![exception.into_reason()]),
    };
    Term::tuple([reference, Term::atom(class)].into_iter().chain(rest))
}

fn too_large() -> Exception {
    let text = format!(
        "the request has more than {FRAME_MAX} bytes, or more than {DEPTH_MAX} terms within each other; send less"
    );
    Exception::told(Outcome::NotDone, "too_large", text)
}

/// Nobody waits for a cast, so the log tells if it has failed. One that lacks only its answer has not failed.
fn log_cast(names: &Names, throttle: &Throttle, to: &Term, exception: &Exception) {
    if !exception.is_done()
        && let Some(suppressed) = throttle.pass()
    {
        let text = one_line(&format!("{} has failed: {exception:.500}", to.brief()));
        warn!(node = %names.node.name(), suppressed, "a cast from Erlang to {text}");
    }
}
