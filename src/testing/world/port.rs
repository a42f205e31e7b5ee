//! What the test and the handlers share with the world: its clock, its dice, and a queue of orders. They never touch the world itself,
//! since it is the world that polls them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{oneshot, watch};
use xxhash_rust::xxh3::xxh3_64;

use crate::actors::circles::{self, OpenCalls};
use crate::call::{self, Asked, Calls, Version};
use crate::clock;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::types::{Key, KeyRef, NodeId};
use crate::sync::lock;

use super::agenda::BEGIN_MS;

/// How long a call waits, unless it says otherwise: as long as on a node with the default settings.
pub(super) const PATIENCE_MS: u64 = 10_000;

/// The most orders that wait. Further calls are refused.
const ORDERS_MAX: usize = 100_000;

/// A server on one node.
pub(super) type Place = (NodeId, Key);

/// The way back to a caller.
pub(super) type Reply = oneshot::Sender<Result<Blob, CallError>>;

/// What the test or a handler wants of the world.
pub(crate) enum Order {
    /// A call of the handler at `from`, or of the test.
    Call {
        from: Option<Place>,
        key: Key,
        request: Request,
        patience_ms: u64,
        reply: Reply,
    },
    /// A handler waits until the keepers have a version of its server.
    AwaitBackup {
        from: Place,
        version: Version,
        patience_ms: u64,
        reply: Reply,
    },
    Follow(Key, watch::Sender<Version>),
    SleepUntil(u64, oneshot::Sender<()>),
    /// End the faults, and say when nothing is under way.
    Settle(oneshot::Sender<()>),
    ResumeFaults,
    /// A line for the story.
    Note(String),
}

/// The clock, the dice and the orders of one run.
pub(crate) struct Port {
    pub(crate) seed: u64,
    rolls: AtomicU64,
    now_ms: AtomicU64,
    /// None once the run is over.
    orders: Mutex<Option<VecDeque<Order>>>,
}

impl Port {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            seed,
            rolls: AtomicU64::new(0),
            now_ms: AtomicU64::new(BEGIN_MS),
            orders: Mutex::new(Some(VecDeque::new())),
        })
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Relaxed)
    }

    pub(super) fn advance(&self, to_ms: u64) {
        self.now_ms.fetch_max(to_ms, Relaxed);
    }

    /// The next number of this seed. The generators of `rand` may deal other numbers after an update.
    pub(crate) fn random(&self) -> u64 {
        let roll = u128::from(self.seed) << 64 | u128::from(self.rolls.fetch_add(1, Relaxed));
        xxh3_64(&roll.to_le_bytes())
    }

    pub(crate) fn roll(&self, range: Range<u64>) -> u64 {
        range.start + self.random() % (range.end - range.start)
    }

    pub(super) fn pick<'a, T>(&self, of: &'a [T]) -> &'a T {
        &of[self.roll(0..of.len() as u64) as usize]
    }

    /// A time that is one of these delays away.
    pub(super) fn later(&self, delays_ms: Range<u64>) -> u64 {
        self.now_ms() + self.roll(delays_ms)
    }

    pub(crate) fn order(&self, order: Order) {
        if let Some(orders) = &mut *lock(&self.orders) {
            orders.push_back(order);
        }
    }

    pub(super) fn next_order(&self) -> Option<Order> {
        lock(&self.orders).as_mut()?.pop_front()
    }

    /// Ends the run. Calls through the handles that are left fail.
    pub(super) fn close(&self) {
        lock(&self.orders).take();
    }

    fn check_room(&self) -> Result<(), CallError> {
        match lock(&self.orders).as_ref().map(VecDeque::len) {
            None => Err(CallError::Leaving),
            Some(ORDERS_MAX..) => Err(CallError::Overloaded),
            Some(_) => Ok(()),
        }
    }
}

/// The way of the test, or of one server's handlers, to the servers.
#[derive(Clone)]
pub(super) struct Way {
    port: Arc<Port>,
    /// None for the test.
    from: Option<Place>,
    pub(super) open_calls: Arc<OpenCalls>,
    /// Each wait holds a weak reference.
    waits: Arc<()>,
    /// The channels through which a handler waits for changes.
    followers: Arc<Mutex<Vec<watch::Sender<Version>>>>,
}

impl Way {
    pub(super) fn new(port: &Arc<Port>, from: Option<Place>) -> Self {
        Self {
            port: Arc::clone(port),
            from,
            open_calls: Arc::default(),
            waits: Arc::default(),
            followers: Arc::default(),
        }
    }

    /// Whether somebody waits here for an answer, a change or the clock.
    pub(super) fn is_awaited(&self) -> bool {
        Arc::weak_count(&self.waits) > 0 || lock(&self.followers).iter().any(|it| !it.is_closed())
    }

    /// Gives an order now, and waits for its result. `lost` stands for a result that will never come.
    fn wait<T: Send + 'static>(
        &self,
        lost: T,
        order: impl FnOnce(oneshot::Sender<T>) -> Order,
    ) -> BoxFuture<'static, T> {
        let ((reply, result), counted) = (oneshot::channel(), Arc::downgrade(&self.waits));
        self.port.order(order(reply));
        Box::pin(async move {
            let _counted = counted;
            result.await.unwrap_or(lost)
        })
    }

    /// Replaces the random number of a handler's call by one of the seed. It decides which call of a circle is refused.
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

impl Calls for Way {
    fn ask(
        &self,
        key: KeyRef<'_>,
        mut request: Request,
        patience: Option<Duration>,
    ) -> Result<Asked, CallError> {
        self.port.check_room()?;
        self.renumber(&mut request);
        let of_handler = call::of_handler(&request);
        let outcome = self.wait(Err(CallError::Lost), |reply| Order::Call {
            from: self.from.clone(),
            key: key.to_key(),
            request,
            patience_ms: patience.map_or(PATIENCE_MS, clock::ms_of),
            reply,
        });
        let Some(call) = of_handler else {
            return Ok(Asked::Later(outcome));
        };
        let (way, at) = (Arc::new(self.clone()), key.to_key());
        Ok(Asked::Later(Box::pin(async move {
            let open = Arc::clone(&way.open_calls);
            circles::answer((way, &open), call, at, outcome).await
        })))
    }

    fn backed_up(
        &self,
        _: KeyRef<'_>,
        version: Version,
        patience: Option<Duration>,
    ) -> BoxFuture<'static, Result<(), CallError>> {
        let outcome = self.wait(Err(CallError::Lost), |reply| Order::AwaitBackup {
            from: self
                .from
                .clone()
                .expect("only a handler waits for a backup"),
            version,
            patience_ms: patience.map_or(PATIENCE_MS, clock::ms_of),
            reply,
        });
        Box::pin(async { outcome.await.map(drop) })
    }

    fn versions(&self, key: KeyRef<'_>) -> Result<watch::Receiver<Version>, CallError> {
        self.port.check_room()?;
        // Each follower has a channel of its own, since tokio wakes the receivers of one channel in a random order.
        let (latest, versions) = watch::channel(Version::default());
        if self.from.is_some() {
            let mut followers = lock(&self.followers);
            followers.retain(|it| !it.is_closed());
            followers.push(latest.clone());
        }
        self.port.order(Order::Follow(key.to_key(), latest));
        Ok(versions)
    }

    fn is_leaving(&self) -> bool {
        lock(&self.port.orders).is_none()
    }

    fn now_ms(&self) -> u64 {
        self.port.now_ms()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        // A loop of empty sleeps must not stop the clock.
        let until_ms = self.now_ms().saturating_add(clock::ms_of(time).max(1));
        self.wait((), |reply| Order::SleepUntil(until_ms, reply))
    }

    fn random(&self) -> u128 {
        u128::from(self.port.random()) << 64 | u128::from(self.port.random())
    }
}
