//! A deterministic single-threaded executor: polls futures in an order that depends only on which
//! of them were woken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::task::coop::unconstrained;

use crate::util::sync::lock;

/// The id of a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId(u64);

/// A set of tasks that each return a `T`.
pub(super) struct Tasks<'a, T> {
    running: BTreeMap<TaskId, (LocalBoxFuture<'a, T>, Waker)>,
    woken: Arc<Mutex<BTreeSet<TaskId>>>,
    spawned: u64,
}

struct TaskWaker(TaskId, Arc<Mutex<BTreeSet<TaskId>>>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.1).insert(self.0);
    }
}

impl<'a, T> Tasks<'a, T> {
    pub(super) fn new() -> Self {
        Self {
            running: BTreeMap::new(),
            woken: Arc::default(),
            spawned: 0,
        }
    }

    pub(super) fn spawn(&mut self, task: LocalBoxFuture<'a, T>) -> TaskId {
        self.spawned += 1;
        let id = TaskId(self.spawned);
        let waker = Waker::from(Arc::new(TaskWaker(id, Arc::clone(&self.woken))));
        waker.wake_by_ref();
        self.running.insert(id, (task, waker));
        id
    }

    pub(super) fn abort(&mut self, id: TaskId) {
        self.running.remove(&id);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Wakes all tasks. Inside a runtime, tokio's `yield_now` defers its wake to that runtime,
    /// whose thread we block.
    pub(super) fn wake_all(&self) {
        lock(&self.woken).extend(self.running.keys());
    }

    pub(super) fn has_woken(&self) -> bool {
        !lock(&self.woken).is_empty()
    }

    pub(super) fn take_woken(&self) -> BTreeSet<TaskId> {
        std::mem::take(&mut lock(&self.woken))
    }

    /// Polls a task once. Returns its result if it has just finished.
    pub(super) fn poll(&mut self, id: TaskId) -> Option<T> {
        let (task, waker) = self.running.get_mut(&id)?;
        // Inside a runtime, tokio's channels would stall once the outer task has spent its
        // cooperative budget.
        let Poll::Ready(result) = unconstrained(task).poll_unpin(&mut Context::from_waker(waker))
        else {
            return None;
        };
        self.running.remove(&id);
        Some(result)
    }
}
