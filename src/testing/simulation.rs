//! The public API for deterministic simulation testing of a whole application.

use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::rc::Weak;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use tokio::sync::oneshot;

use crate::call::CallTransport;
use crate::error::CallError;
use crate::gen_server::actor_type::{ActorRegistry, ActorType};
use crate::gen_server::handle::Server;
use crate::gen_server::{BoxError, GenServer};
use crate::inspect::work::DeadLetter;
use crate::protocol::defect::Planted;
use crate::runtime::actor::contain::contained;
use crate::runtime::actor::hosting::Hosting;
use crate::util::clock;

use super::world::{
    NO_RUNTIME, STEPS_MAX, SimJob, SimTypes, World, WorldCommand, WorldPort, needs_runtime,
};

/// Deterministic simulation testing: runs a test of your actors in a simulated cluster, once for
/// each seed. The actors call each other, cast and set timers, while nodes fail and are
/// partitioned, actors are killed in the middle of their handlers, and replies and casts are lost.
///
/// ```
/// # use std::time::Duration;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(u64);
/// # #[statekeeper::actor(name = "counter")]
/// # impl Counter {
/// #     fn add(&mut self, amount: u64) -> u64 { self.0 += amount; self.0 }
/// # }
/// use statekeeper::testing::Simulation;
///
/// Simulation::new().register(Counter::actor()).run(0..20, async |sim| {
///     let visits = sim.actor::<Counter>("visits").retry_for(Duration::from_secs(60));
///     for day in 1..=7 {
///         assert_eq!(visits.add(1).await?, day);
///         sim.sleep(Duration::from_secs(86_400)).await;
///     }
///     Ok(())
/// });
/// ```
///
/// [Testing](crate::guide::testing) has a larger example.
///
/// # Limits
///
/// - There is no tokio runtime and no I/O. Do not call a real node from a simulation.
/// - A seed reproduces its run only if your code is deterministic: no wall clock, no `rand`, no
///   iteration over a `HashMap`, and no `select!` without `biased`. Another release of statekeeper
///   may produce another run.
/// - The cluster has three to five nodes without disks, and loses one at a time.
/// - Clocks agree, no node shuts down gracefully or is upgraded, and actors restart at once. Every
///   call takes the path of a remote call.
/// - A mailbox refuses no call by time, and nothing overtakes in it.
/// - The limits of the dedup window apply. With dozens of clients on one actor, a retry can find
///   its reply evicted.
/// - A handler's panic or error goes to its caller and into the trace. It does not fail the run,
///   and neither does a [dead letter](Sim::dead_letters).
/// - Idle time is free, but each tick of a periodic timer takes [steps](Self::steps_max).
#[derive(Clone)]
#[must_use = "a simulation does nothing until it is run"]
pub struct Simulation {
    types: SimTypes,
    steps_max: u64,
    planted: Planted,
}

impl Simulation {
    /// A simulation without actor types.
    pub fn new() -> Self {
        Self {
            types: SimTypes::default(),
            steps_max: STEPS_MAX,
            planted: Planted::NONE,
        }
    }

    /// Lets all nodes host an actor type. They share a value such as `Counter::actor()`. From a
    /// closure, each node gets its own value, and a new one when it restarts.
    ///
    /// # Panics
    /// A type of this [name](GenServer::NAME) is registered already.
    #[track_caller]
    pub fn register<G: GenServer>(self, actor: impl IntoSimulatedActor<G>) -> Self {
        actor.register_in(self)
    }

    #[track_caller]
    fn host<G: GenServer>(mut self, hosting: impl Fn() -> Arc<Hosting<G>> + 'static) -> Self {
        let is_new = self.types.add(hosting);
        assert!(
            is_new,
            "two actor types have the name '{}'; register each once, under a name of its own",
            G::NAME
        );
        self
    }

    /// Sets the number of steps after which a run fails. The default is a million. A call, or the
    /// firing of a timer, takes about ten.
    pub fn steps_max(self, steps_max: u64) -> Self {
        Self { steps_max, ..self }
    }

    /// Injects a defect that breaks a protocol rule, for tests that must detect it.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    pub fn plant(self, defect: crate::protocol::defect::Defect) -> Self {
        let planted = defect.into();
        Self { planted, ..self }
    }

    /// Runs `test` once for each seed, each time in a new cluster. Everything runs on this thread,
    /// and needs no runtime.
    ///
    /// # Panics
    /// At the first seed with which the test panics, returns an error or does not terminate, or a
    /// handler waits for tokio or I/O. The message has the seed and a short trace. If `seeds` is a
    /// single seed, the trace has up to 10,000 lines.
    ///
    /// In the trace, a `!` marks a fault, or a handler that runs again.
    ///
    /// The fault injector avoids losing several nodes with one call, since the cluster would
    /// quarantine that call as a poison message.
    #[track_caller]
    pub fn run(&self, seeds: Range<u64>, mut test: impl AsyncFnMut(Sim) -> Result<(), BoxError>) {
        assert!(
            !seeds.is_empty(),
            "{seeds:?} has no seed, so nothing would be tested; 7..8 is the seed 7"
        );
        let is_single = seeds.end - seeds.start == 1;
        for seed in seeds {
            let mut world = World::new(seed, self.types.clone(), false, self.planted);
            let sim = Sim {
                port: world.port(),
                calls: world.calls(),
                spawned: world.spawned(),
            };
            if let Err(reason) = world.run(job(async { test(sim).await }), self.steps_max) {
                panic!("{}", world.report(&reason, is_single));
            }
        }
    }
}

/// All nodes of all runs share the value.
impl ActorRegistry for Simulation {
    #[track_caller]
    fn register<G: GenServer>(self, actor: G) -> Self {
        let hosting = Arc::new(Hosting::new(actor));
        self.host(move || Arc::clone(&hosting))
    }
}

/// The argument of [`Simulation::register`]: the `GenServer` of a type with methods, or a closure
/// that returns any `GenServer`.
#[diagnostic::on_unimplemented(
    message = "a simulation cannot register a `{Self}`",
    note = "give it `Counter::actor()` for a type with methods, or a closure such as `|| Counter` for a `GenServer`"
)]
pub trait IntoSimulatedActor<G> {
    /// Registers the type.
    fn register_in(self, simulation: Simulation) -> Simulation;
}

impl<G: GenServer, F: Fn() -> G + 'static> IntoSimulatedActor<G> for F {
    #[track_caller]
    fn register_in(self, simulation: Simulation) -> Simulation {
        simulation.host(move || Arc::new(Hosting::new(self())))
    }
}

impl Default for Simulation {
    fn default() -> Self {
        Self::new()
    }
}

/// A test's handle to one run of a [`Simulation`]. A clone belongs to the same run.
#[derive(Clone)]
pub struct Sim {
    port: Arc<WorldPort>,
    calls: Arc<dyn CallTransport>,
    spawned: Weak<RefCell<Vec<SimJob<'static>>>>,
}

impl Sim {
    /// A handle to an actor, as from [`Node::actor`](crate::Node::actor). Each try goes through a
    /// node that the seed chooses.
    ///
    /// Any call can end with an unknown outcome, until the run has [settled](Self::settle). A
    /// minute of [`retry_for`](Server::retry_for) outlasts the faults.
    pub fn actor<A: ActorType>(&self, key: &str) -> A::Client {
        Server::new(&self.calls, key).into()
    }

    /// Runs a task concurrently with the test, as another client. Its error or panic fails the run.
    /// It is dropped when the test ends.
    pub fn spawn<T: 'static>(
        &self,
        task: impl Future<Output = Result<T, BoxError>> + 'static,
    ) -> SimTask<T> {
        let (done, result) = oneshot::channel();
        if let Some(spawned) = self.spawned.upgrade() {
            spawned
                .borrow_mut()
                .push(job(task.map(|result| result.map(|it| drop(done.send(it))))));
        }
        SimTask(result)
    }

    /// Lets virtual time pass. Only the events meanwhile, such as firing timers, take real time.
    pub async fn sleep(&self, time: Duration) {
        self.calls.sleep(time).await;
    }

    /// The virtual time, which all nodes share. Each run begins on 2030-01-01 at midnight, UTC.
    pub fn now(&self) -> SystemTime {
        clock::from_ms(self.port.now_ms())
    }

    /// A random number, determined by the seed.
    ///
    /// # Panics
    /// The range is empty.
    #[track_caller]
    pub fn random(&self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "{range:?} has no number to choose");
        self.port.random_in(range)
    }

    /// Stops injecting faults. Then waits until the cluster is quiescent: all nodes are back, no
    /// call, cast or send is in flight, no job is left, and no timer is due. Waits for a virtual
    /// minute at most. For longer jobs and later timers, [sleep](Self::sleep) first.
    #[doc(alias = "quiesce")]
    pub async fn settle(&self) {
        let (done, settled) = oneshot::channel();
        self.port.command(WorldCommand::Settle(done));
        let _ = settled.await;
    }

    /// The [dead letters](crate::guide::errors#dead-letters) of all actors. Most tests should find
    /// none after [`settle`](Self::settle).
    pub async fn dead_letters(&self) -> Vec<DeadLetter> {
        let (reply, letters) = oneshot::channel();
        self.port.command(WorldCommand::DeadLetters(reply));
        letters.await.unwrap_or_default()
    }

    /// Injects faults again after [`settle`](Self::settle). So a test can do its setup without
    /// faults.
    pub fn resume_faults(&self) {
        self.port.command(WorldCommand::ResumeFaults);
    }

    /// Adds a line to the trace that a failure prints.
    #[doc(alias = "trace")]
    pub fn note(&self, line: impl fmt::Display) {
        self.port.command(WorldCommand::Trace(line.to_string()));
    }
}

/// A task of [`Sim::spawn`]. Await it for its value; an error would already have failed the run. If
/// you drop this, the task keeps running.
#[derive(Debug)]
pub struct SimTask<T>(oneshot::Receiver<T>);

impl<T> Future for SimTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.0
            .poll_unpin(cx)
            .map(|result| result.expect("the task ended with its run; await it inside of the test"))
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").finish_non_exhaustive()
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim")
            .field("seed", &self.port.seed)
            .finish_non_exhaustive()
    }
}

/// Turns a panic or an error of the user's code into the reason for the run's failure.
fn job<'a>(code: impl Future<Output = Result<(), BoxError>> + 'a) -> SimJob<'a> {
    Box::pin(async {
        Err(match contained(None, pin!(code)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) if error.downcast_ref().is_some_and(CallError::is_temporary) => format!(
                "the test returned an error: {error}\nA fault can do this to any call. Call with 'retry_for', or after 'sim.settle()'."
            ),
            Ok(Err(error)) => format!("the test returned an error: {error}"),
            Err(panic) if needs_runtime(&panic) => format!("{panic}\n{NO_RUNTIME}"),
            Err(panic) => panic,
        })
    })
}
