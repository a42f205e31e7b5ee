//! The compute pool: runs the handlers of methods that compute on threads of its own. The
//! workers then stay free for heartbeats, refusals and quick handlers, however many calls arrive.
//!
//! ```text
//!   calls ───────▶ queue ──┐
//!   stored work ─▶ queue ──┼──▶ permit ──▶ one poll, on a thread of the pool
//!   a handler that resumes ┘
//! ```
//!
//! There is a permit for each worker. Only the first handler of each queue waits for one, so the
//! queues take turns, and a handler that has begun does not queue again. An actor has at most one
//! handler here. With many actors no mailbox is long, so the pool refuses late calls itself.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout;

use crate::protocol::engine::{MailboxQueue, Request, time_limit};
use crate::protocol::types::Key;
use crate::util::blocking::BlockingPool;
use crate::util::sync::lock;

/// A poll is stuck after this multiple of its usual cost, and at least this time. It then loses its
/// permit, or a few endless loops would stop all methods that compute.
const STUCK_FACTOR: u32 = 16;
const STUCK_MIN: Duration = Duration::from_secs(10);

/// The stack of a thread. It is eight times tokio's default, since an application may have raised
/// that for its handlers, and tokio does not tell.
const STACK_BYTES: usize = 16 << 20;

/// For how long a refusal marks the pool as overloaded.
const OVERLOADED_FOR: Duration = Duration::from_secs(3);

/// The pool refuses a call only if its own delay is at least this part of the time limit. With a
/// shorter delay, each mailbox sees enough handlers for an estimate of its own.
const DELAY_SHARE: u32 = 4;

/// The compute pool of one node.
pub(crate) struct ComputePool {
    threads: BlockingPool,
    workers: u32,
    permits: Semaphore,
    calls: PoolQueue,
    stored: PoolQueue,
    refused_at: Mutex<Option<Instant>>,
    /// The actor and the method of the latest refusal, for the alarm.
    pub(crate) last_refused: Mutex<Option<(Key, &'static str)>>,
}

#[derive(Default)]
struct PoolQueue {
    /// The first handler holds this lock, which is fair.
    front: tokio::sync::Mutex<()>,
    /// The cost of the waiting handlers.
    backlog: Mutex<Duration>,
}

/// Counts a handler in the backlog of its queue until this is dropped.
struct BacklogGuard {
    pool: Arc<ComputePool>,
    queue: MailboxQueue,
    cost: Duration,
}

/// The waker of a handler in the pool.
#[derive(Default)]
struct PoolWaker(Notify);

impl ComputePool {
    /// Creates the pool for the current runtime.
    pub(crate) fn new() -> Self {
        let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        Self {
            threads: BlockingPool::new("statekeeper-cpu", STACK_BYTES),
            workers: workers as u32,
            permits: Semaphore::new(workers),
            calls: PoolQueue::default(),
            stored: PoolQueue::default(),
            refused_at: Mutex::default(),
            last_refused: Mutex::default(),
        }
    }

    /// Whether the pool has lately refused a call.
    pub(crate) fn is_overloaded(&self) -> bool {
        lock(&self.refused_at).is_some_and(|at| at.elapsed() < OVERLOADED_FOR)
    }

    /// Decides whether to refuse a request of this cost, which has `waited` in its mailbox.
    pub(super) fn refuses(
        &self,
        request: &Request,
        cost: Duration,
        waited: Duration,
        node_timeout_ms: u32,
    ) -> bool {
        let calls = *lock(&self.calls.backlog);
        let delay = (calls + calls.min(*lock(&self.stored.backlog))) / self.workers;
        let is_late = time_limit(request, node_timeout_ms, self.is_overloaded())
            .is_some_and(|limit| waited + delay + cost > limit && delay * DELAY_SHARE > limit);
        // A call runs if its caller may not learn of the refusal any more.
        let timeout = Duration::from_millis(request.timeout_ms_or(node_timeout_ms).into());
        let refuses = is_late && waited < timeout;
        if refuses {
            *lock(&self.refused_at) = Some(Instant::now());
        }
        refuses
    }

    /// Queues a handler of this cost. The future runs it, and calls `on_stuck` if it is stuck.
    pub(super) fn run<T: Send + 'static>(
        self: &Arc<Self>,
        queue: MailboxQueue,
        cost: Duration,
        mut handler: BoxFuture<'static, T>,
        on_stuck: impl Fn(Duration) + Send + 'static,
    ) -> BoxFuture<'static, T> {
        let pool = Arc::clone(self);
        let waiting = BacklogGuard::new(Arc::clone(self), queue, cost);
        Box::pin(async move {
            let front = pool.queue(queue).front.lock().await;
            let mut permit = pool.permits.acquire().await;
            drop((front, waiting));
            let woken = Arc::new(PoolWaker::default());
            loop {
                let waker = Waker::from(Arc::clone(&woken));
                let (begin, has_begun) = oneshot::channel::<()>();
                let mut poll = pin!(pool.threads.run(move || {
                    drop(begin);
                    let polled = handler.as_mut().poll(&mut Context::from_waker(&waker));
                    (polled, handler)
                }));
                // The wait for a thread is not the fault of the handler.
                let _ = has_begun.await;
                let limit = STUCK_MIN.max(cost * STUCK_FACTOR);
                let in_time = timeout(limit, &mut poll).await;
                drop(permit);
                let polled = match in_time {
                    Ok(polled) => polled,
                    Err(_) => {
                        on_stuck(limit);
                        poll.await
                    }
                };
                handler = match polled {
                    (Poll::Ready(outcome), _) => return outcome,
                    (Poll::Pending, handler) => handler,
                };
                woken.0.notified().await;
                permit = pool.permits.acquire().await;
            }
        })
    }

    fn queue(&self, queue: MailboxQueue) -> &PoolQueue {
        match queue {
            MailboxQueue::Calls => &self.calls,
            MailboxQueue::Stored => &self.stored,
        }
    }
}

impl BacklogGuard {
    fn new(pool: Arc<ComputePool>, queue: MailboxQueue, cost: Duration) -> Self {
        *lock(&pool.queue(queue).backlog) += cost;
        Self { pool, queue, cost }
    }
}

impl Drop for BacklogGuard {
    fn drop(&mut self) {
        *lock(&self.pool.queue(self.queue).backlog) -= self.cost;
    }
}

impl Wake for PoolWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[tokio::test]
    async fn a_stuck_handler_is_reported_and_gives_its_permit_to_the_next() {
        let pool = Arc::new(ComputePool::new());
        let (report, reports) = channel();
        let run = |handler| {
            let report = report.clone();
            let on_stuck = move |time| _ = report.send(time);
            pool.run(MailboxQueue::Calls, Duration::ZERO, handler, on_stuck)
        };
        let (unblock, blocked) = channel();
        let stuck = run(Box::pin(async move {
            blocked.recv_timeout(6 * STUCK_MIN).is_ok()
        }));
        let next = run(Box::pin(async move { unblock.send(()).is_ok() }));
        assert_eq!(tokio::join!(stuck, next), (true, true));
        assert_eq!(reports.try_recv(), Ok(STUCK_MIN));
    }
}
