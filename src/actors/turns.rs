//! Gives tasks their turns with a server: only one task at a time has the server, and its queued calls are handled in order.
//! `tests/interleavings.rs` tries all interleavings of a few tasks.

use crate::protocol::engine::Queue;
use crate::sync::{Mutex, MutexGuard, lock};

/// A server `P` with its queue of calls `C`. While a handler waits for something, it has the server, and `W` stands for the
/// handler.
pub(crate) struct Turns<P, C, W>(Mutex<State<P, C, W>>);

struct State<P, C, W> {
    /// None while a task has the server, and after the server has ended.
    server: Option<P>,
    queue: Queue<C>,
    waiting: Option<W>,
    has_ended: bool,
}

/// What [`Turns::end`] takes out: the server if it was idle, or its handler if that was waiting. There is neither if a task was
/// running the server: the task still has it, and drops it.
pub(crate) struct Left<P, W> {
    pub(crate) server: Option<P>,
    pub(crate) waiting: Option<W>,
}

impl<P, C, W> Turns<P, C, W> {
    pub(crate) fn new(server: P) -> Self {
        Self(Mutex::new(State {
            server: Some(server),
            queue: Queue::default(),
            waiting: None,
            has_ended: false,
        }))
    }

    fn state(&self) -> MutexGuard<'_, State<P, C, W>> {
        lock(&self.0)
    }

    /// Takes the server, if it is idle and no call waits for it.
    pub(crate) fn take_idle(&self) -> Option<P> {
        let mut state = self.state();
        let is_idle = state.queue.is_empty();
        state.server.take_if(|_| is_idle)
    }

    /// Queues a call. Returns whether the caller must have the queue run: the server is idle, and this is the first call in its
    /// queue. Otherwise another task runs the queue, or is about to. If the server has ended, drops the call.
    pub(crate) fn queue(&self, call: C) -> bool {
        let mut state = self.state();
        if state.has_ended {
            return false;
        }
        state.queue.push_back(call);
        state.server.is_some() && state.queue.len() == 1
    }

    /// Whether such a call is in the queue.
    pub(crate) fn has(&self, is_it: impl FnMut(&C) -> bool) -> bool {
        self.state().queue.iter().any(is_it)
    }

    /// Takes a call out of the queue. `then` gets it under the lock, before anybody takes a later one.
    pub(crate) fn withdraw(&self, is_it: impl FnMut(&C) -> bool, then: impl FnOnce(C)) {
        let mut state = self.state();
        let at = state.queue.iter().position(is_it);
        if let Some(call) = at.and_then(|at| state.queue.remove(at)) {
            then(call);
        }
    }

    /// Takes the server and its next queued call, if the server is idle and has one.
    pub(crate) fn next(&self) -> Option<(P, C)> {
        let mut state = self.state();
        let server = state.server.take()?;
        match state.queue.pop_front() {
            Some(call) => Some((server, call)),
            None => {
                state.server = Some(server);
                None
            }
        }
    }

    /// Puts the server back. Returns whether the caller must have the queue run.
    pub(crate) fn release(&self, server: P) -> bool {
        let mut state = self.state();
        if state.has_ended {
            // The lock is released before the server is dropped.
            drop(state);
            return false;
        }
        state.server = Some(server);
        !state.queue.is_empty()
    }

    /// Begins the wait of a handler, and notes it. `begin` runs under the lock, so that the wait cannot end before it is noted.
    /// If the server has ended, returns false and does not call `begin`.
    pub(crate) fn wait(&self, begin: impl FnOnce() -> W) -> bool {
        let mut state = self.state();
        if !state.has_ended {
            state.waiting = Some(begin());
        }
        !state.has_ended
    }

    /// Ends the wait of a handler. None if the server has ended.
    pub(crate) fn end_wait(&self) -> Option<W> {
        self.state().waiting.take()
    }

    /// Whether the server has something to do.
    pub(crate) fn is_busy(&self) -> bool {
        let state = self.state();
        state.server.is_none() || !state.queue.is_empty()
    }

    /// Ends the server, and forgets its queue. None if it has ended before.
    pub(crate) fn end(&self) -> Option<Left<P, W>> {
        let mut state = self.state();
        if std::mem::replace(&mut state.has_ended, true) {
            return None;
        }
        state.queue = Queue::default();
        let (server, waiting) = (state.server.take(), state.waiting.take());
        Some(Left { server, waiting })
    }
}
