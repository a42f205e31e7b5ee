//! Backpressure for one shard: counts its waiting clients, calls and outcomes, and decides whether
//! to admit another call.
//!
//! ```text
//!   client (waiting) ──▶ inbox (queued) ──▶ engine (held) ──▶ actor ── wait ──▶ inbox (outcomes)
//! ```
//! The engine limits the bytes that it holds itself. This file limits the calls and outcomes that
//! are queued in front of the engine.

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use tokio::sync::Notify;

/// Backpressure on actors: queued outcomes may use `bytes_max / OUTCOMES_SHARE` bytes. Beyond that,
/// actors handle no more calls.
const OUTCOMES_SHARE: usize = 4;

/// The counters and limits of one shard.
#[derive(Debug)]
pub(crate) struct ShardLoad {
    bytes_max: usize,
    /// How many bytes the node's memory has headroom for, at most `bytes_max`.
    capacity: AtomicUsize,
    clients_max: usize,
    /// Clients that wait for an answer.
    clients: AtomicUsize,
    /// Bytes of calls that the engine has not seen yet.
    queued: AtomicUsize,
    /// Bytes that the engine holds.
    held: AtomicUsize,
    /// Bytes of states and replies that the engine has not seen yet.
    outcomes: AtomicUsize,
    /// Whether the engine's reply cache is full.
    is_cache_full: AtomicBool,
    /// Notifies actors that outcomes were taken, or that the reply cache has capacity again.
    taken: Notify,
}

/// Counts one client as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingGuard(Arc<ShardLoad>);

/// Counts the bytes of a call as queued until it is dropped.
#[derive(Debug)]
pub(crate) struct Queued {
    load: Arc<ShardLoad>,
    bytes: usize,
}

impl ShardLoad {
    pub(crate) fn new(bytes_max: usize, clients_max: usize) -> Self {
        Self {
            bytes_max,
            capacity: AtomicUsize::new(bytes_max),
            clients_max,
            clients: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            outcomes: AtomicUsize::new(0),
            is_cache_full: AtomicBool::new(false),
            taken: Notify::new(),
        }
    }

    /// The most bytes that may wait.
    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// All bytes that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.queued.load(Relaxed) + self.held.load(Relaxed) + self.outcomes.load(Relaxed)
    }

    /// How many clients wait.
    pub(crate) fn clients(&self) -> usize {
        self.clients.load(Relaxed)
    }

    /// Whether to admit one more client with a call of this size. Concurrent clients may exceed the
    /// limit, but only by one call per thread. Outcomes do not count here:
    /// [`has_capacity`](Self::has_capacity) limits them.
    pub(crate) fn admits(&self, bytes: usize) -> bool {
        let waiting = self.queued.load(Relaxed) + self.held.load(Relaxed);
        // One call may always wait, so that a full node serves large calls one by one.
        let capacity = if waiting == 0 {
            self.bytes_max
        } else {
            self.capacity.load(Relaxed)
        };
        waiting.saturating_add(bytes) <= capacity && self.clients() < self.clients_max
    }

    /// Sets how many bytes the node's memory has headroom for.
    pub(crate) fn set_capacity(&self, bytes: usize) {
        self.capacity.store(bytes.min(self.bytes_max), Relaxed);
    }

    /// Whether the waiting bytes or clients exceed half of their limit.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes() > self.bytes_max / 2 || self.clients() > self.clients_max / 2
    }

    /// Counts one more client.
    pub(crate) fn wait(self: &Arc<Self>) -> WaitingGuard {
        self.clients.fetch_add(1, Relaxed);
        WaitingGuard(Arc::clone(self))
    }

    /// Counts a call that is on its way to the engine.
    pub(crate) fn queue(self: &Arc<Self>, bytes: usize) -> Queued {
        self.queued.fetch_add(bytes, Relaxed);
        let load = Arc::clone(self);
        Queued { load, bytes }
    }

    /// Drops these calls of this shard, with one atomic subtraction for all.
    pub(crate) fn release_all(&self, calls: &mut Vec<Queued>) {
        if !calls.is_empty() {
            let bytes = calls.drain(..).map(|mut call| take(&mut call.bytes));
            self.queued.fetch_sub(bytes.sum(), Relaxed);
        }
    }

    /// Whether a call is on its way to the engine.
    pub(crate) fn has_queued_calls(&self) -> bool {
        self.queued.load(Relaxed) > 0
    }

    /// Sets how many bytes the engine holds now.
    pub(crate) fn set_held(&self, bytes: usize) {
        self.held.store(bytes, Relaxed);
    }

    /// Sets whether the engine's reply cache is full.
    pub(crate) fn set_cache_full(&self, is_full: bool) {
        if self.is_cache_full.load(Relaxed) != is_full {
            self.is_cache_full.store(is_full, Relaxed);
            self.taken.notify_waiters();
        }
    }

    /// Whether actors may handle more calls.
    pub(crate) fn has_capacity(&self) -> bool {
        self.outcomes.load(Relaxed) < self.capacity.load(Relaxed) / OUTCOMES_SHARE
            && !self.is_cache_full.load(Relaxed)
    }

    /// Waits until actors may handle more calls.
    pub(crate) async fn wait_for_capacity(&self) {
        while !self.has_capacity() {
            let taken = self.taken.notified();
            // The outcomes may have been taken meanwhile.
            if self.has_capacity() {
                return;
            }
            taken.await;
        }
    }

    /// Counts an outcome that is on its way to the engine.
    pub(crate) fn add_outcome(&self, bytes: usize) {
        self.outcomes.fetch_add(bytes, Relaxed);
    }

    /// Records that the engine has seen this many bytes of outcomes.
    pub(crate) fn take_outcomes(&self, bytes: usize) {
        if bytes > 0 {
            self.outcomes.fetch_sub(bytes, Relaxed);
            self.taken.notify_waiters();
        }
    }
}

impl Drop for WaitingGuard {
    fn drop(&mut self) {
        self.0.clients.fetch_sub(1, Relaxed);
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.load.queued.fetch_sub(self.bytes, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_call_is_admitted_while_bytes_and_clients_are_below_their_limits() {
        let load = Arc::new(ShardLoad::new(100, 2));
        assert!(load.admits(100));
        assert!(!load.admits(101));
        let queued = load.queue(60);
        assert!(!load.admits(60));
        load.set_held(50);
        drop(queued);
        assert!(load.admits(50));
        let (first, second) = (load.wait(), load.wait());
        assert_eq!((load.bytes(), load.clients()), (50, 2));
        assert!(!load.admits(0), "it fits, but too many wait");
        drop(first);
        assert!(load.admits(0));
        drop(second);
        assert_eq!((load.bytes(), load.clients()), (50, 0));
        assert!(!load.admits(usize::MAX));
    }

    #[test]
    fn an_actor_waits_while_the_reply_cache_is_full() {
        let load = ShardLoad::new(100, 1);
        load.set_cache_full(true);
        let mut waiting = Box::pin(load.wait_for_capacity());
        assert!((&mut waiting).now_or_never().is_none());
        load.set_cache_full(false);
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn an_actor_waits_until_outcomes_are_taken() {
        let load = ShardLoad::new(100, 1);
        assert!(load.wait_for_capacity().now_or_never().is_some());
        load.add_outcome(30);
        let mut waiting = Box::pin(load.wait_for_capacity());
        assert!((&mut waiting).now_or_never().is_none());
        load.take_outcomes(30);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(load.bytes(), 0);
    }
}
