//! A sleep that takes virtual time inside a simulation, and real time elsewhere.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use crate::call::Executor;

thread_local! {
    /// The clock of the simulation that runs on this thread.
    static CLOCK: RefCell<Option<Arc<dyn Executor>>> = const { RefCell::new(None) };
}

/// Sleeps in virtual time inside a [`Simulation`](super::Simulation), and like tokio's `sleep`
/// elsewhere. Use it in the mock of a slow service, which a [job](crate::Job) or a handler calls.
pub async fn sleep(time: Duration) {
    match CLOCK.with_borrow(|clock| Some(clock.as_ref()?.sleep(time))) {
        Some(slept) => slept.await,
        None => tokio::time::sleep(time).await,
    }
}

/// Lets [`sleep`] use a simulation's clock on this thread, until it is dropped.
pub(super) struct ClockGuard(Option<Arc<dyn Executor>>);

impl ClockGuard {
    pub(super) fn enter(clock: Arc<dyn Executor>) -> Self {
        Self(CLOCK.replace(Some(clock)))
    }
}

impl Drop for ClockGuard {
    fn drop(&mut self) {
        CLOCK.set(self.0.take());
    }
}
