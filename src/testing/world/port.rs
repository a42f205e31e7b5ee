//! What the test and the handlers share with the simulator: the virtual clock, the seeded RNG, and
//! a command queue. They never access the simulator directly, since it is the simulator that polls
//! them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use tokio::sync::{oneshot, watch};
use xxhash_rust::xxh3::xxh3_64;

use crate::call::feeds::Feeds;
use crate::call::meter::Meter;
use crate::call::method_meter::UnansweredCall;
use crate::call::tables::TableCache;
use crate::call::unreadable::UnreadableItems;
use crate::call::{
    self, Calls, Changes, Commits, Confirmation, Executor, ScannedActor, StartedCall, Version,
};
use crate::error::CallError;
use crate::inspect::work::DeadLetter;
use crate::protocol::blob::Blob;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::dedup::IdStamp;
use crate::protocol::engine::Request;
use crate::protocol::types::{ActorKind, DurabilityMode, DurableSince, Epoch, Key, KeyRef, NodeId};
use crate::protocol::view::View;
use crate::runtime::client::deadlock::{self, OpenCalls};
use crate::util::clock;
use crate::util::sync::lock;

use super::event_queue::BEGIN_MS;

/// The default call timeout, as on a node with the default settings.
pub(super) const TIMEOUT_MS: u64 = 10_000;

/// The bound of the command queue. Further calls are refused.
const COMMANDS_MAX: usize = 100_000;

/// An actor on one node.
pub(super) type ActorOnNode = (NodeId, Key);

/// The reply sender of a call.
pub(super) type SimReplySender = oneshot::Sender<Result<Blob, CallError>>;

/// A command from the test or a handler to the simulator.
pub(crate) enum WorldCommand {
    /// A call of the handler at `from`, or of the test.
    Call {
        from: Option<ActorOnNode>,
        key: Key,
        request: Request,
        timeout_ms: u64,
        reply: SimReplySender,
    },
    /// A handler waits until the keepers have a version of its actor.
    AwaitBackup {
        from: ActorOnNode,
        version: Version,
        timeout_ms: u64,
        reply: SimReplySender,
    },
    /// An actor with this generation announces an attempt in this version.
    Announce(ActorOnNode, Epoch, Blob),
    /// An actor wakes the courier of its node, perhaps for its high-water marks.
    WakeCourier(ActorOnNode, bool),
    /// The task of a job or a feed begins.
    Spawn(BoxFuture<'static, ()>),
    Follow(Key, watch::Sender<Version>),
    SleepUntil(u64, oneshot::Sender<()>),
    /// Stop injecting faults, and reply when the cluster is quiescent.
    Settle(oneshot::Sender<()>),
    ResumeFaults,
    DeadLetters(oneshot::Sender<Vec<DeadLetter>>),
    /// List the records whose keys have this prefix.
    Scan(String, oneshot::Sender<Option<Vec<ScannedActor>>>),
    /// A line for the trace.
    Trace(String),
}

/// The clock, the RNG and the command queue of one run.
pub(crate) struct WorldPort {
    pub(crate) seed: u64,
    draws: AtomicU64,
    now_ms: AtomicU64,
    /// The conditions of the latest view, which all nodes share.
    conditions: Mutex<ClusterConditions>,
    /// None once the run is over.
    commands: Mutex<Option<VecDeque<WorldCommand>>>,
}

impl WorldPort {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            seed,
            draws: AtomicU64::new(0),
            now_ms: AtomicU64::new(BEGIN_MS),
            conditions: Mutex::default(),
            commands: Mutex::new(Some(VecDeque::new())),
        })
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Relaxed)
    }

    pub(super) fn set_view(&self, view: &View) {
        let mut conditions = lock(&self.conditions);
        (conditions.epoch, conditions.members) = (view.epoch, view.ids().cloned().collect());
    }

    pub(super) fn advance(&self, to_ms: u64) {
        self.now_ms.fetch_max(to_ms, Relaxed);
    }

    /// The next random number of this seed. This avoids the generators of `rand`, whose output may
    /// change with an update.
    pub(crate) fn random(&self) -> u64 {
        let input = u128::from(self.seed) << 64 | u128::from(self.draws.fetch_add(1, Relaxed));
        xxh3_64(&input.to_le_bytes())
    }

    pub(crate) fn random_in(&self, range: Range<u64>) -> u64 {
        range.start + self.random() % (range.end - range.start)
    }

    pub(super) fn pick<'a, T>(&self, of: &'a [T]) -> &'a T {
        &of[self.random_in(0..of.len() as u64) as usize]
    }

    /// The current time plus a random delay from this range.
    pub(super) fn later(&self, delays_ms: Range<u64>) -> u64 {
        self.now_ms() + self.random_in(delays_ms)
    }

    pub(crate) fn command(&self, command: WorldCommand) {
        if let Some(commands) = &mut *lock(&self.commands) {
            commands.push_back(command);
        }
    }

    pub(super) fn next_command(&self) -> Option<WorldCommand> {
        lock(&self.commands).as_mut()?.pop_front()
    }

    /// Ends the run. Calls through any remaining handles fail.
    pub(super) fn close(&self) {
        lock(&self.commands).take();
    }

    fn check_capacity(&self) -> Result<(), CallError> {
        match lock(&self.commands).as_ref().map(VecDeque::len) {
            None => Err(CallError::Leaving),
            Some(COMMANDS_MAX..) => Err(CallError::Overloaded),
            Some(_) => Ok(()),
        }
    }
}

/// The interface through which the test, or the handlers of one actor, call actors.
#[derive(Clone)]
pub(super) struct SimCalls {
    port: Arc<WorldPort>,
    /// None for the test.
    from: Option<ActorOnNode>,
    pub(super) open_calls: Arc<OpenCalls>,
    /// Each wait holds a weak reference.
    waits: Arc<()>,
    /// The channels through which a handler waits for changes.
    followers: Arc<Mutex<Vec<watch::Sender<Version>>>>,
    feeds: Arc<Feeds>,
    tables: Arc<TableCache>,
}

impl SimCalls {
    pub(super) fn new(port: &Arc<WorldPort>, from: Option<ActorOnNode>) -> Self {
        Self {
            port: Arc::clone(port),
            from,
            open_calls: Arc::default(),
            waits: Arc::default(),
            followers: Arc::default(),
            feeds: Arc::default(),
            tables: Arc::default(),
        }
    }

    /// Whether a task waits through this interface for a reply, a change or the clock.
    pub(super) fn is_awaited(&self) -> bool {
        Arc::weak_count(&self.waits) > 0 || lock(&self.followers).iter().any(|it| !it.is_closed())
    }

    /// Submits a command now, and waits for its result. `lost` is returned if the result never
    /// comes.
    fn wait<T: Send + 'static>(
        &self,
        lost: T,
        command: impl FnOnce(oneshot::Sender<T>) -> WorldCommand,
    ) -> BoxFuture<'static, T> {
        let ((reply, result), counted) = (oneshot::channel(), Arc::downgrade(&self.waits));
        self.port.command(command(reply));
        Box::pin(async move {
            let _counted = counted;
            result.await.unwrap_or(lost)
        })
    }

    /// Replaces the random number of a handler's call with a seeded one. That number decides which
    /// call of a deadlock is refused.
    fn renumber(&self, request: &mut Request) {
        let Some(call) = call::of_handler(request) else {
            return;
        };
        let mut payload = request.payload.to_vec();
        let at = payload
            .windows(8)
            .position(|it| it == call.number.to_le_bytes());
        let at = at.expect("the number was read from there");
        payload[at..at + 8].copy_from_slice(&self.port.random().to_le_bytes());
        request.payload = payload.into();
    }
}

impl Calls for SimCalls {
    fn ask(
        &self,
        key: KeyRef<'_>,
        mut request: Request,
        timeout: Option<Duration>,
    ) -> Result<StartedCall, CallError> {
        self.port.check_capacity()?;
        self.renumber(&mut request);
        let of_handler = call::of_handler(&request);
        let outcome = self.wait(Err(CallError::Lost), |reply| WorldCommand::Call {
            from: self.from.clone(),
            key: key.to_key(),
            request,
            timeout_ms: timeout.map_or(TIMEOUT_MS, clock::ms_of),
            reply,
        });
        let Some(call) = of_handler else {
            return Ok(StartedCall::Later(outcome));
        };
        let (sim_calls, at) = (Arc::new(self.clone()), key.to_key());
        Ok(StartedCall::Later(Box::pin(async move {
            let open = Arc::clone(&sim_calls.open_calls);
            deadlock::answer((sim_calls, &open), call, at, outcome).await
        })))
    }

    fn call_timeout(&self) -> Duration {
        Duration::from_millis(TIMEOUT_MS)
    }

    fn scan(&self, prefix: &str) -> BoxStream<'static, Result<Vec<ScannedActor>, CallError>> {
        let found = self.wait(None, |reply| WorldCommand::Scan(prefix.to_owned(), reply));
        Box::pin(stream::once(async { found.await.ok_or(CallError::Lost) }))
    }

    /// The simulator passivates actors at random.
    fn passivate(&self, _: &Key) {}

    fn is_leaving(&self) -> bool {
        lock(&self.port.commands).is_none()
    }

    fn record_unanswered(&self, _: UnansweredCall<'_>) {}

    fn meter(&self, _: ActorKind, _: &'static str) -> Option<&Meter> {
        None
    }
}

impl Commits for SimCalls {
    fn backed_up(
        &self,
        _: KeyRef<'_>,
        version: Version,
        _: DurabilityMode,
        timeout: Option<Duration>,
    ) -> Confirmation {
        let outcome = self.wait(Err(CallError::Lost), |reply| WorldCommand::AwaitBackup {
            from: self
                .from
                .clone()
                .expect("only a handler waits for a backup"),
            version,
            timeout_ms: timeout.map_or(TIMEOUT_MS, clock::ms_of),
            reply,
        });
        Box::pin(async { outcome.await.map(drop) })
    }

    /// A simulation has no disks that could lag.
    fn begin_durable(&self) -> Result<DurableSince, CallError> {
        Ok(DurableSince::default())
    }

    fn on_disk(&self, _: DurableSince, _: Option<Duration>) -> Confirmation {
        Box::pin(async { Ok(()) })
    }

    fn conditions(&self) -> Arc<ClusterConditions> {
        let mut conditions = lock(&self.port.conditions).clone();
        conditions.me = self.from.as_ref().map(|(node, _)| node.clone());
        Arc::new(conditions)
    }

    fn wake_courier(&self, _: &Key, has_marks: bool) {
        if let Some(place) = self.from.clone() {
            self.port
                .command(WorldCommand::WakeCourier(place, has_marks));
        }
    }
}

impl Changes for SimCalls {
    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        self.port.check_capacity()?;
        // Each follower has its own channel, since tokio wakes the receivers of one channel in a
        // random order.
        let (latest, versions) = watch::channel(Version::default());
        if self.from.is_some() {
            let mut followers = lock(&self.followers);
            followers.retain(|it| !it.is_closed());
            followers.push(latest.clone());
        }
        self.port
            .command(WorldCommand::Follow(key.to_key(), latest));
        Ok(versions)
    }

    fn feeds(&self) -> Arc<Feeds> {
        Arc::clone(&self.feeds)
    }

    fn unreadable(&self) -> Arc<UnreadableItems> {
        Arc::default()
    }

    fn tables(&self) -> Arc<TableCache> {
        Arc::clone(&self.tables)
    }
}

impl Executor for SimCalls {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.port.command(WorldCommand::Spawn(task));
    }

    fn now_ms(&self) -> u64 {
        self.port.now_ms()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        // A loop of zero-length sleeps must not stop the clock.
        let until_ms = self.now_ms().saturating_add(clock::ms_of(time).max(1));
        self.wait((), |reply| WorldCommand::SleepUntil(until_ms, reply))
    }

    fn id_stamp(&self) -> IdStamp {
        IdStamp::new(1, self.now_ms())
    }

    fn random(&self) -> u128 {
        u128::from(self.port.random()) << 64 | u128::from(self.port.random())
    }
}
