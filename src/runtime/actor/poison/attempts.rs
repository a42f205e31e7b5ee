//! The shared state of a node's attempts: their isolation, whether one blocks its thread, and the
//! last quarantine. The rule is in `protocol/src/attempts.rs`.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use slab::Slab;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, oneshot};

use crate::call::Executor;
use crate::util::advice::Finding;
use crate::util::sync::lock;

/// How long an attempt waits for its turn.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a running attempt holds up the others. Most code that crashes a process does so at
/// once.
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(300);

/// An attempt that keeps its thread for this long hangs.
const BLOCKED_AFTER: Duration = Duration::from_millis(500);

/// The attempts of the handlers of one node.
#[derive(Default)]
pub(crate) struct NodeAttempts {
    pub(crate) isolation: Isolation,
    /// Since when each attempt that is being polled has had its thread.
    polled: Mutex<Slab<Instant>>,
    /// When a send or a timer was last dropped as a poison message, and the text for the alarm.
    pub(crate) last_dropped: Mutex<Option<(Instant, Finding)>>,
}

/// A fair readers-writer lock for attempts. An isolated attempt is a writer.
#[derive(Default)]
pub(crate) struct Isolation(Arc<RwLock<()>>);

/// The turn of an attempt that has not begun yet.
pub(crate) struct AttemptTurn(Either<OwnedRwLockWriteGuard<()>, OwnedRwLockReadGuard<()>>);

/// Ends the turn of a running attempt: when this is dropped, or when the future that it is given
/// completes.
pub(crate) type TurnEnd = oneshot::Sender<BoxFuture<'static, ()>>;

/// Keeps an attempt among the polled ones until this is dropped.
struct PollGuard<'a>(&'a NodeAttempts, usize);

impl NodeAttempts {
    /// Runs an attempt, and records while it has a thread.
    pub(crate) fn watch<F: Future>(
        &self,
        mut attempt: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let _guard = PollGuard(self, lock(&self.polled).insert(Instant::now()));
            attempt.as_mut().poll(cx)
        })
    }

    /// Whether an attempt blocks its thread. That can get a node evicted whose other threads run.
    pub(crate) fn is_any_blocked(&self) -> bool {
        let polled = lock(&self.polled);
        polled.iter().any(|it| it.1.elapsed() >= BLOCKED_AFTER)
    }
}

impl Isolation {
    /// Waits for the turn of an attempt. None after [`WAIT_MAX`].
    pub(crate) async fn turn(
        &self,
        is_isolated: bool,
        executor: &dyn Executor,
    ) -> Option<AttemptTurn> {
        let acquired = pin!(async {
            match is_isolated {
                true => Either::Left(Arc::clone(&self.0).write_owned().await),
                false => Either::Right(Arc::clone(&self.0).read_owned().await),
            }
        });
        match select(acquired, executor.sleep(WAIT_MAX)).await {
            Either::Left((guard, _)) => Some(AttemptTurn(guard)),
            Either::Right(_) => None,
        }
    }
}

impl AttemptTurn {
    /// Begins the attempt. Its turn ends after [`HOLD_MAX`] at the latest.
    pub(crate) fn begin(self, executor: &dyn Executor) -> TurnEnd {
        let (end_tx, end) = oneshot::channel::<BoxFuture<'static, ()>>();
        let timeout = executor.sleep(HOLD_MAX);
        let hold = async move {
            if let Either::Left((Ok(backed_up), _)) = select(end, timeout).await {
                backed_up.await;
            }
            drop(self.0);
        };
        executor.spawn(hold.boxed());
        end_tx
    }
}

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.polled).remove(self.1);
    }
}
