//! The deterministic simulator: a cluster that runs the shipped protocol and the user's actors, on
//! one thread and in virtual time. One number, the seed, determines the whole run.
//!
//! ```text
//!   the test ─┐                   ┌─ nodes:   shards, frames, views
//!             ├─ port ─▶ driver ──┼─ servers: the actors' queues and running handlers
//!   handlers ─┘                   └─ clients, faults, trace
//! ```
//! This file has the event loop. It polls the test and the handlers until all of them wait, and
//! then advances the clock to the next event. While the cluster is idle, the shards get no ticks,
//! and the clock jumps to the next timer or to the end of a sleep.
//!
//! | file | job |
//! | --- | --- |
//! | `port.rs` | what the test and the handlers share with the simulator |
//! | `tasks.rs` | the deterministic executor |
//! | `event_queue.rs`, `timers.rs` | the events in virtual time, and the next timer of all actors |
//! | `driver/` | connects nodes, actors and clients, and injects faults |
//! | `nodes.rs` | the nodes and the network |
//! | `actors.rs` | the active actors |
//! | `clients.rs` | pending requests and subscriptions |
//! | `faults.rs` | decides when a fault happens, and which |
//! | `trace.rs` | the trace that a failure prints |

mod actors;
mod clients;
mod driver;
mod event_queue;
mod faults;
mod nodes;
mod port;
mod tasks;
mod timers;
mod trace;

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use tokio::sync::oneshot;

use crate::call::CallTransport;
use crate::gen_server::history::pages::Pages;
use crate::protocol::defect::Planted;
use crate::protocol::shard::TICK_MS;
use crate::protocol::types::FixedTables;
use crate::runtime::actor::hosting::Hosting;
use crate::util::panics::caught;

use super::sleep::ClockGuard;
use driver::{RunAbort, SimDriver};
use event_queue::EventQueue;
use port::SimCalls;
use tasks::Tasks;

pub(super) use actors::{SimTypes, needs_runtime};
pub(super) use event_queue::BEGIN_MS;
pub(super) use port::{WorldCommand, WorldPort};
pub(super) use trace::{shown, value};

/// The default limit on the steps of a run.
pub(super) const STEPS_MAX: u64 = 1_000_000;

/// How often a handler or a test may yield. Code that waits for anything outside the simulation
/// would wait forever.
pub(super) const YIELDS_MAX: usize = 1_000;

/// How often tasks may wake each other before the clock advances anyway.
const ROUNDS_MAX: usize = 16;

/// The timeout for the cluster to become quiescent. Some applications never do.
const SETTLE_MS: u64 = 60_000;

/// The end of virtual time, a thousand years away. Later events never happen.
const NEVER_MS: u64 = BEGIN_MS + 1_000 * 365 * 86_400_000;

/// The advice for code that needs a runtime.
pub(super) const NO_RUNTIME: &str = "A simulation has no tokio runtime and no I/O. Wait with 'cx.timer', 'sim.sleep' or 'testing::sleep', \
    put a fake in place of the I/O, or test with 'testing::Cluster'.";

/// The test, or one of its tasks. An error says why the run failed.
pub(super) type SimJob<'a> = LocalBoxFuture<'a, Result<(), String>>;

/// One run.
pub(super) struct World {
    port: Arc<WorldPort>,
    driver: SimDriver,
    /// The tasks that the test has spawned since it was last polled.
    spawned: Rc<RefCell<Vec<SimJob<'static>>>>,
    sleepers: EventQueue<oneshot::Sender<()>>,
    /// The callers that wait for quiescence, by deadline.
    settlers: EventQueue<oneshot::Sender<()>>,
    /// The earliest time of the next tick.
    tick_ms: u64,
    _tables: FixedTables,
}

impl World {
    /// `is_single_actor`: an actor cannot call others, and its timers do not fire.
    pub(super) fn new(
        seed: u64,
        mut types: SimTypes,
        is_single_actor: bool,
        planted: Planted,
    ) -> Self {
        types.add(|| Arc::new(Hosting::new(Pages::<true>)));
        types.add(|| Arc::new(Hosting::new(Pages::<false>)));
        let port = WorldPort::new(seed);
        Self {
            _tables: FixedTables::begin(),
            driver: SimDriver::new(&port, types, is_single_actor, planted),
            spawned: Rc::default(),
            sleepers: EventQueue::new(),
            settlers: EventQueue::new(),
            tick_ms: port.later(1..TICK_MS),
            port,
        }
    }

    pub(super) fn port(&self) -> Arc<WorldPort> {
        Arc::clone(&self.port)
    }

    /// The interface through which the test calls actors.
    pub(super) fn calls(&self) -> Arc<dyn CallTransport> {
        Arc::new(SimCalls::new(&self.port, None))
    }

    /// The queue for the test's new tasks.
    pub(super) fn spawned(&self) -> Weak<RefCell<Vec<SimJob<'static>>>> {
        Rc::downgrade(&self.spawned)
    }

    /// Runs until the test ends. An error says why the run failed.
    pub(super) fn run(&mut self, test: SimJob<'_>, steps_max: u64) -> Result<(), String> {
        let _clock = ClockGuard::enter(self.calls());
        let result = caught(|| self.take_steps(test, steps_max));
        self.port.close();
        result.unwrap_or_else(|| Err("the panic above has ended the run".to_owned()))
    }

    /// The message for a failed run: its seed, the reason, and the full or the short trace.
    pub(super) fn report(&self, reason: &str, is_whole: bool) -> String {
        self.driver.trace.report(reason, is_whole)
    }

    fn take_steps(&mut self, test: SimJob<'_>, steps_max: u64) -> Result<(), String> {
        let mut tasks = Tasks::new();
        let test = tasks.spawn(test);
        let mut yields = 0;
        for _ in 0..steps_max {
            self.poll_handlers();
            self.poll_jobs();
            if self.driver.is_idle() {
                tasks.wake_all();
            }
            for _ in 0..ROUNDS_MAX {
                if !tasks.has_woken() {
                    break;
                }
                for task in tasks.take_woken() {
                    let result = tasks.poll(task);
                    self.take_commands();
                    if let Some(result) = result.filter(|it| task == test || it.is_err()) {
                        return self.abort_reason().map_or(result, Err);
                    }
                }
                self.spawned
                    .take()
                    .into_iter()
                    .for_each(|job| _ = tasks.spawn(job));
            }
            if let Some(reason) = self.abort_reason() {
                return Err(reason);
            }
            yields = if self.advance(tasks.has_woken() || self.driver.actors.job_tasks.has_woken())
            {
                0
            } else {
                yields + 1
            };
            if yields == YIELDS_MAX {
                return Err(format!(
                    "the test waits for ever: no call is under way, and no timer is set.\n{NO_RUNTIME}"
                ));
            }
        }
        Err(format!(
            "the test has not ended after {steps_max} steps. If it does not wait in vain, sleep less or raise 'Simulation::steps_max'."
        ))
    }

    /// Why the run cannot continue, if it cannot.
    fn abort_reason(&self) -> Option<String> {
        let name = |key| self.driver.trace.name(key);
        Some(match self.driver.stop.as_ref()? {
            RunAbort::Waits(key) => format!(
                "the handler waits for something other than an actor, in {}.\n{NO_RUNTIME}",
                name(key)
            ),
            RunAbort::JobWaits(key) => {
                format!("a job of {} needs a runtime.\n{NO_RUNTIME}", name(key))
            }
            RunAbort::NotRegistered(key) => format!(
                "the type of {} is unknown; add it with 'Simulation::register'",
                name(key)
            ),
            RunAbort::Broken(reason) => {
                format!("a defect of statekeeper, not of your actor: {reason}")
            }
        })
    }

    /// Polls the handlers until they have finished or wait for the simulation.
    fn poll_handlers(&mut self) {
        let actors = &self.driver.actors;
        // A handler may be stuck although it has not run: another task of its actor was waiting.
        if !actors.handlers.has_woken() && actors.stuck().is_none() {
            return;
        }
        for _ in 0..YIELDS_MAX {
            for task in self.driver.actors.handlers.take_woken() {
                let handled = self.driver.actors.poll(task);
                self.take_commands();
                if let Some(handled) = handled {
                    self.driver.report(handled);
                }
            }
            let actors = &self.driver.actors;
            if actors.stuck().is_some() {
                actors.handlers.wake_all();
            } else if !actors.handlers.has_woken() {
                return;
            }
        }
        if let Some(key) = self.driver.actors.stuck() {
            self.driver.stop = Some(RunAbort::Waits(key.clone()));
        }
    }

    /// Polls the tasks of jobs and feeds until they wait.
    fn poll_jobs(&mut self) {
        for _ in 0..ROUNDS_MAX {
            if !self.driver.actors.job_tasks.has_woken() {
                return;
            }
            for task in self.driver.actors.job_tasks.take_woken() {
                self.driver.actors.job_tasks.poll(task);
                self.take_commands();
            }
        }
    }

    fn take_commands(&mut self) {
        let driver = &mut self.driver;
        while let Some(command) = self.port.next_command() {
            match command {
                WorldCommand::Call {
                    from,
                    key,
                    request,
                    timeout_ms,
                    reply,
                } => driver.call(from, key, request, timeout_ms, reply),
                WorldCommand::AwaitBackup {
                    from,
                    version,
                    timeout_ms,
                    reply,
                } => driver.await_backup(from, version, timeout_ms, reply),
                WorldCommand::Announce(place, gen_, data) => driver.announce(place, gen_, data),
                WorldCommand::WakeCourier(place, has_marks) => {
                    driver.wake_courier(place, has_marks)
                }
                WorldCommand::Spawn(task) => _ = driver.actors.job_tasks.spawn(task),
                WorldCommand::Follow(key, follower) => {
                    driver.followers.add(key.clone(), follower);
                    driver.ask_version(key);
                }
                WorldCommand::SleepUntil(at_ms, sleeper) => _ = self.sleepers.add(at_ms, sleeper),
                WorldCommand::Settle(settler) => {
                    if std::mem::take(&mut driver.faults.are_on) {
                        driver.trace.record("the faults end".to_owned());
                    }
                    self.settlers.add(self.port.now_ms() + SETTLE_MS, settler);
                }
                WorldCommand::ResumeFaults => {
                    driver.faults.are_on = true;
                    driver.trace.record("the faults begin".to_owned());
                }
                WorldCommand::DeadLetters(reply) => _ = reply.send(driver.dead_letters()),
                WorldCommand::Scan(prefix, reply) => _ = reply.send(Some(driver.scan(&prefix))),
                WorldCommand::Trace(text) => driver.trace.record(text),
            }
        }
    }

    /// Advances the clock to the next event, and processes it. Returns false if there is none.
    /// `is_busy`: the test has more to do.
    fn advance(&mut self, is_busy: bool) -> bool {
        let is_settled = self.settlers.next_ms().is_some() && self.driver.is_settled();
        if let Some(settler) = self.settlers.take(if is_settled {
            u64::MAX
        } else {
            self.port.now_ms()
        }) {
            let _ = settler.send(());
            return true;
        }
        self.sleepers.skip(oneshot::Sender::is_closed);
        let event_ms = self.driver.next_ms().unwrap_or(NEVER_MS);
        let other_ms = event_ms.min(self.sleepers.next_ms().unwrap_or(NEVER_MS));
        let mut tick_ms = self.tick_ms;
        if tick_ms < other_ms && !is_busy && self.driver.is_idle() && !self.driver.needs_ticks() {
            tick_ms = tick_ms.max(self.driver.next_timer_ms().unwrap_or(NEVER_MS));
        }
        if tick_ms.min(other_ms) >= NEVER_MS {
            return false;
        }
        self.port.advance(tick_ms.min(other_ms));
        if tick_ms < other_ms {
            self.tick_ms = self.port.now_ms() + TICK_MS;
            self.driver.tick();
        } else if let Some(sleeper) = self.sleepers.take(other_ms) {
            let _ = sleeper.send(());
        } else {
            self.driver.process_next();
        }
        true
    }
}
