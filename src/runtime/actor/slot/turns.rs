//! Turn-based concurrency for one actor: only one task at a time holds the actor, and its queued
//! calls are handled once. `tests/interleavings.rs` explores all interleavings of a few tasks.

use crate::protocol::engine::Queue;
use crate::util::sync::{Mutex, MutexGuard, lock};

/// An actor `P` with its queue of calls `C`. A suspended handler holds the actor, and `W`
/// represents that handler.
pub(crate) struct Turns<P, C, W>(Mutex<TurnsState<P, C, W>>);

struct TurnsState<P, C, W> {
    /// None while a task holds the actor, and after the actor has ended.
    actor: Option<P>,
    queue: Queue<C>,
    waiting: Option<W>,
    has_ended: bool,
}

/// What [`Turns::end`] takes out: the actor if it was idle, or its handler if that was suspended.
/// Both are None if a task was running the actor: that task still holds it, and drops it.
pub(crate) struct Left<P, W> {
    pub(crate) actor: Option<P>,
    pub(crate) waiting: Option<W>,
}

impl<P, C, W> Turns<P, C, W> {
    pub(crate) fn new(actor: P) -> Self {
        Self(Mutex::new(TurnsState {
            actor: Some(actor),
            queue: Queue::default(),
            waiting: None,
            has_ended: false,
        }))
    }

    fn state(&self) -> MutexGuard<'_, TurnsState<P, C, W>> {
        lock(&self.0)
    }

    /// Takes the actor, if it is idle and its queue is empty.
    pub(crate) fn take_idle(&self) -> Option<P> {
        let mut state = self.state();
        let is_idle = state.queue.is_empty();
        state.actor.take_if(|_| is_idle)
    }

    /// Queues a call. Returns whether the caller must have the queue run, which is the case if the
    /// actor is idle and this is its first queued call. Otherwise another task is running the
    /// queue, or is about to. If the actor has ended, the call is dropped.
    pub(crate) fn queue(&self, call: C) -> bool {
        let mut state = self.state();
        if state.has_ended {
            return false;
        }
        state.queue.push_back(call);
        state.actor.is_some() && state.queue.len() == 1
    }

    pub(crate) fn queue_len(&self) -> usize {
        self.state().queue.len()
    }

    /// Whether a matching call is in the queue.
    pub(crate) fn has(&self, is_it: impl FnMut(&C) -> bool) -> bool {
        self.state().queue.iter().any(is_it)
    }

    /// Removes a call from the queue. `then` receives it under the lock, before any task can take a
    /// later call.
    pub(crate) fn withdraw(&self, is_it: impl FnMut(&C) -> bool, then: impl FnOnce(C)) {
        let mut state = self.state();
        let at = state.queue.iter().position(is_it);
        if let Some(call) = at.and_then(|at| state.queue.remove(at)) {
            then(call);
        }
    }

    /// Takes the actor and a queued call, if the actor is idle and has one. `choose` returns the
    /// position of the call.
    pub(crate) fn next(&self, choose: impl FnOnce(&mut P, &Queue<C>) -> usize) -> Option<(P, C)> {
        let mut state = self.state();
        let mut actor = state.actor.take()?;
        let at = choose(&mut actor, &state.queue);
        match state.queue.remove(at) {
            Some(call) => Some((actor, call)),
            None => {
                state.actor = Some(actor);
                None
            }
        }
    }

    /// Puts the actor back. Returns whether the caller must have the queue run.
    pub(crate) fn release(&self, actor: P) -> bool {
        let mut state = self.state();
        if state.has_ended {
            // The lock is released before the actor is dropped.
            drop(state);
            return false;
        }
        state.actor = Some(actor);
        !state.queue.is_empty()
    }

    /// Records that a handler is suspended. `begin` runs under the lock, so that the handler cannot
    /// complete before it is recorded. If the actor has ended, returns false and does not call
    /// `begin`.
    pub(crate) fn wait(&self, begin: impl FnOnce() -> W) -> bool {
        let mut state = self.state();
        if !state.has_ended {
            state.waiting = Some(begin());
        }
        !state.has_ended
    }

    /// Reads from the suspended handler, if there is one.
    pub(crate) fn inspect_waiting<T>(&self, read: impl FnOnce(&W) -> Option<T>) -> Option<T> {
        self.state().waiting.as_ref().and_then(read)
    }

    /// Records that the suspended handler has completed. None if the actor has ended.
    pub(crate) fn end_wait(&self) -> Option<W> {
        self.state().waiting.take()
    }

    /// Whether the actor is running a handler or has queued calls.
    pub(crate) fn has_work(&self) -> bool {
        let state = self.state();
        state.actor.is_none() || !state.queue.is_empty()
    }

    /// Ends the actor, and drops its queue. None if it had already ended.
    pub(crate) fn end(&self) -> Option<Left<P, W>> {
        let mut state = self.state();
        if std::mem::replace(&mut state.has_ended, true) {
            return None;
        }
        state.queue = Queue::default();
        let (actor, waiting) = (state.actor.take(), state.waiting.take());
        Some(Left { actor, waiting })
    }
}
