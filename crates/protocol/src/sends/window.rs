//! Limits the requests that a courier has in flight, so that a backlog does not crowd out clients.
//!
//! Each actor has a small window of its own. The window for all actors counts only the requests of
//! the current tick, so actors that do not answer hold up no others. Requests to one actor keep
//! their order. The outboxes bound the queues.

use std::collections::VecDeque;

use crate::maps::Index;
use crate::types::Key;

/// The most requests in flight to one actor.
const ACTOR_WINDOW: usize = 64;

/// The most requests in flight that began in the current tick.
const NODE_WINDOW: usize = 1_024;

/// The requests of a courier that are queued or in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct SendWindow<T> {
    /// By the hash of an actor's key: how many requests have passed its window, and those that wait
    /// for it.
    actors: Index<(usize, VecDeque<(Key, T)>)>,
    /// The requests that wait for the node's window.
    ready: VecDeque<(Key, T)>,
    recent: usize,
}

impl<T> SendWindow<T> {
    pub(super) fn new() -> Self {
        Self {
            actors: Index::default(),
            ready: VecDeque::new(),
            recent: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.actors.is_empty()
    }

    pub(super) fn push(&mut self, to: Key, request: T) {
        let (open, waiting) = self.actors.get_or_insert(to.hash(), Default::default);
        if *open < ACTOR_WINDOW {
            debug_assert!(waiting.is_empty(), "requests to one actor keep their order");
            *open += 1;
            self.ready.push_back((to, request));
        } else {
            waiting.push_back((to, request));
        }
    }

    /// Takes the next request that may begin.
    pub(super) fn pop(&mut self) -> Option<(Key, T)> {
        if self.recent >= NODE_WINDOW {
            return None;
        }
        self.ready.pop_front().inspect(|_| self.recent += 1)
    }

    /// Records that a request to this actor has ended.
    pub(super) fn end(&mut self, to: &Key) {
        self.recent = self.recent.saturating_sub(1);
        let Some((open, waiting)) = self.actors.get_mut(to.hash()) else {
            return;
        };
        debug_assert!(
            (1..=ACTOR_WINDOW).contains(open),
            "a listed actor has open requests, within its window"
        );
        match waiting.pop_front() {
            Some(next) => self.ready.push_back(next),
            None if *open > 1 => *open -= 1,
            None => drop(self.actors.remove(to.hash())),
        }
    }

    pub(super) fn tick(&mut self) {
        self.recent = 0;
        if self.actors.is_empty() {
            self.actors.clear();
        }
    }
}
