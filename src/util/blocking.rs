//! Threads for the node's own blocking work. tokio's blocking pool belongs to the application,
//! which may fill it with calls to a slow service, so a node must not wait in its queue.
//!
//! Work runs in the context of its caller's runtime, so it can use tokio's timers and spawn tasks.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::panics::caught;
use super::sync::lock;

/// The most threads of a pool. Further work waits. Its callers bound how much there is.
const THREADS_MAX: usize = 512;

/// A thread ends after this time without work.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The pool for files and conversions, which the nodes of a process share.
static SHARED: LazyLock<BlockingPool> =
    LazyLock::new(|| BlockingPool::new("statekeeper-io", 2 << 20));

/// Starts work that may block. The receiver fails if the work panics.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    SHARED.spawn(work)
}

/// Starts work that may block. If it panics, so does the future.
pub(crate) fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    SHARED.run(work)
}

/// Threads that start on demand. After a drop, they end with their work.
pub(crate) struct BlockingPool {
    name: &'static str,
    stack_bytes: usize,
    queue: Arc<BlockingQueue>,
}

#[derive(Default)]
struct BlockingQueue {
    state: Mutex<BlockingState>,
    has_changed: Condvar,
}

#[derive(Default)]
struct BlockingState {
    waiting: VecDeque<Box<dyn FnOnce() + Send>>,
    threads: usize,
    idle_threads: usize,
    is_closed: bool,
}

impl BlockingPool {
    pub(crate) fn new(name: &'static str, stack_bytes: usize) -> Self {
        Self {
            name,
            stack_bytes,
            queue: Arc::default(),
        }
    }

    /// See [`run_blocking`].
    pub(crate) fn run<T, F>(&self, work: F) -> impl Future<Output = T> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let ended = self.spawn(|| catch_unwind(AssertUnwindSafe(work)));
        async {
            let outcome = ended.await.expect("a pool runs all its work");
            outcome.unwrap_or_else(|panic| resume_unwind(panic))
        }
    }

    fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let runtime = Handle::try_current().ok();
        self.push(Box::new(move || {
            let _inside = runtime.as_ref().map(Handle::enter);
            caught(|| drop(sender.send(work())));
        }));
        receiver
    }

    /// If the system starts no thread, and the pool has none, this runs the work inline.
    fn push(&self, work: Box<dyn FnOnce() + Send>) {
        let mut state = lock(&self.queue.state);
        if state.waiting.len() >= state.idle_threads && state.threads < THREADS_MAX {
            let queue = Arc::clone(&self.queue);
            let started = thread::Builder::new()
                .name(self.name.to_owned())
                .stack_size(self.stack_bytes)
                .spawn(move || queue.serve());
            state.threads += usize::from(started.is_ok());
        }
        if state.threads == 0 {
            drop(state);
            return work();
        }
        state.waiting.push_back(work);
        self.queue.has_changed.notify_one();
    }
}

impl Drop for BlockingPool {
    fn drop(&mut self) {
        lock(&self.queue.state).is_closed = true;
        self.queue.has_changed.notify_all();
    }
}

impl BlockingQueue {
    fn serve(&self) {
        loop {
            let mut state = lock(&self.state);
            state.idle_threads += 1;
            let is_idle = |state: &mut BlockingState| state.waiting.is_empty() && !state.is_closed;
            let waited = self
                .has_changed
                .wait_timeout_while(state, IDLE_MAX, is_idle);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            state.idle_threads -= 1;
            let Some(work) = state.waiting.pop_front() else {
                state.threads -= 1;
                return;
            };
            drop(state);
            work();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn blocked_work_delays_no_other_work_and_the_threads_end_with_their_pool() {
        let pool = BlockingPool::new("test", 2 << 20);
        let barrier = Arc::new(Barrier::new(4));
        for _ in 0..2 {
            let meet = |_| {
                let barrier = Arc::clone(&barrier);
                pool.run(move || _ = barrier.wait())
            };
            join_all((0..4).map(meet)).await;
        }
        let queue = Arc::downgrade(&pool.queue);
        drop(pool);
        while queue.strong_count() > 0 {
            thread::yield_now();
        }
    }

    #[tokio::test]
    async fn work_can_use_the_runtime_and_its_panic_reaches_the_caller() {
        let tasks = run_blocking(|| [tokio::spawn(async { 1 })]).await;
        assert!(matches!(join_all(tasks).await[..], [Ok(1)]));
        let panics = || panic!("on purpose");
        let resumed = AssertUnwindSafe(run_blocking::<()>(panics)).catch_unwind();
        assert!(resumed.await.is_err());
        assert!(spawn_blocking::<()>(panics).await.is_err());
    }
}
