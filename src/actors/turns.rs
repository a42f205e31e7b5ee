//! Gives tasks their turns with a player: only one task at a time has the player, and its queued calls are handled in order.
//! `tests/interleavings.rs` tries all interleavings of a few tasks.

use crate::protocol::engine::Queue;
use crate::sync::{Mutex, MutexGuard, lock};

/// A player `P` with its queue of calls `C`. While a handler waits for something, it has the player, and `W` stands for the
/// handler.
pub(crate) struct Turns<P, C, W>(Mutex<State<P, C, W>>);

struct State<P, C, W> {
    /// None while a task has the player, and after the player has ended.
    player: Option<P>,
    queue: Queue<C>,
    waiting: Option<W>,
    has_ended: bool,
}

/// What [`Turns::end`] takes out: the player if it was idle, or its handler if that was waiting. There is neither if a task was
/// running the player: the task still has it, and drops it.
pub(crate) struct Left<P, W> {
    pub(crate) player: Option<P>,
    pub(crate) waiting: Option<W>,
}

impl<P, C, W> Turns<P, C, W> {
    pub(crate) fn new(player: P) -> Self {
        Self(Mutex::new(State {
            player: Some(player),
            queue: Queue::default(),
            waiting: None,
            has_ended: false,
        }))
    }

    fn state(&self) -> MutexGuard<'_, State<P, C, W>> {
        lock(&self.0)
    }

    /// Takes the player, if it is idle and no call waits for it.
    pub(crate) fn take_idle(&self) -> Option<P> {
        let mut state = self.state();
        let is_idle = state.queue.is_empty();
        state.player.take_if(|_| is_idle)
    }

    /// Queues a call. Returns whether the caller must have the queue run: the player is idle, and this is the first call in its
    /// queue. Otherwise another task runs the queue, or is about to. If the player has ended, drops the call.
    pub(crate) fn queue(&self, call: C) -> bool {
        let mut state = self.state();
        if state.has_ended {
            return false;
        }
        state.queue.push_back(call);
        state.player.is_some() && state.queue.len() == 1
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

    /// Takes the player and its next queued call, if the player is idle and has one.
    pub(crate) fn next(&self) -> Option<(P, C)> {
        let mut state = self.state();
        let player = state.player.take()?;
        match state.queue.pop_front() {
            Some(call) => Some((player, call)),
            None => {
                state.player = Some(player);
                None
            }
        }
    }

    /// Puts the player back. Returns whether the caller must have the queue run.
    pub(crate) fn release(&self, player: P) -> bool {
        let mut state = self.state();
        if state.has_ended {
            // The lock is released before the player is dropped.
            drop(state);
            return false;
        }
        state.player = Some(player);
        !state.queue.is_empty()
    }

    /// Begins the wait of a handler, and notes it. `begin` runs under the lock, so that the wait cannot end before it is noted.
    /// If the player has ended, returns false and does not call `begin`.
    pub(crate) fn wait(&self, begin: impl FnOnce() -> W) -> bool {
        let mut state = self.state();
        if !state.has_ended {
            state.waiting = Some(begin());
        }
        !state.has_ended
    }

    /// Ends the wait of a handler. None if the player has ended.
    pub(crate) fn end_wait(&self) -> Option<W> {
        self.state().waiting.take()
    }

    /// Whether the player has something to do.
    pub(crate) fn is_busy(&self) -> bool {
        let state = self.state();
        state.player.is_none() || !state.queue.is_empty()
    }

    /// Ends the player, and forgets its queue. None if it has ended before.
    pub(crate) fn end(&self) -> Option<Left<P, W>> {
        let mut state = self.state();
        if std::mem::replace(&mut state.has_ended, true) {
            return None;
        }
        state.queue = Queue::default();
        let (player, waiting) = (state.player.take(), state.waiting.take());
        Some(Left { player, waiting })
    }
}
