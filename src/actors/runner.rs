//! Schedules the driver of a shard, on one thread at a time: in the shard's ractor actor, or inline
//! in the task that has just read a few frames for the shard. The latter saves a wake-up.
//!
//! ```text
//!   wake-ups, actor exits ──▶ ractor actor ──┐
//!                                            ├──▶ Driver ──▶ actors with queued calls ──▶ a task
//!   a few frames of a peer ──▶ their reader ─┘
//! ```

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

use crate::panics::caught;
use crate::protocol::view::View;
use crate::sync::lock;

use super::driver::Driver;
use super::inbox::Wake;
use super::messages::ToShard;
use super::part::ShardHandle;
use super::residents::Resident;
use super::shared::Shared;

/// The batch size: how many actors a task runs before it lets the driver handle their outcomes.
const SERVERS_AT_ONCE: usize = 16;

/// Runs one shard.
pub(crate) struct Runner {
    shard: Arc<ShardHandle>,
    /// None before the shard's ractor actor has started, after the shard has ended, and after the
    /// driver has panicked.
    driver: Mutex<Option<Box<Driver>>>,
    /// The run queue: actors with queued calls. Any task may run them, so if a handler blocks one
    /// task, other tasks run the others.
    runnable: Mutex<VecDeque<Arc<dyn Resident>>>,
}

impl Runner {
    pub(crate) fn new(shard: Arc<ShardHandle>) -> Self {
        Self {
            shard,
            driver: Mutex::new(None),
            runnable: Mutex::default(),
        }
    }

    /// The shard that it runs.
    pub(crate) fn shard(&self) -> &Arc<ShardHandle> {
        &self.shard
    }

    /// Runs the driver from the shard's ractor actor.
    ///
    /// # Errors
    /// The driver has panicked in [`run_if_idle`](Self::run_if_idle).
    fn run<R>(self: &Arc<Self>, usage: impl FnOnce(&mut Driver) -> R) -> Result<R, &'static str> {
        let result = {
            let mut driver = lock(&self.driver);
            let driver = driver.as_mut().ok_or("the driver of the shard panicked")?;
            let result = usage(driver);
            self.add_runnable(driver);
            result
        };
        self.run_servers();
        Ok(result)
    }

    /// Handles the items in the shard's inbox, unless another thread is doing so or is about to.
    pub(super) fn run_if_idle(self: &Arc<Self>) {
        self.drive_if_idle();
        self.run_servers();
    }

    /// Sends the shard a tick, and has it handled. A shard coalesces the ticks that it finds in one
    /// batch.
    pub(super) fn tick(self: &Arc<Self>) {
        self.shard.inbox.put(ToShard::Tick);
        self.run_if_idle();
    }

    fn drive_if_idle(&self) {
        if !self.shard.inbox.claim() {
            return;
        }
        let is_done = self.driver.try_lock().is_ok_and(|mut place| {
            let rounds = || {
                place.as_mut().is_some_and(|driver| {
                    let is_done = driver.rounds();
                    self.add_runnable(driver);
                    is_done
                })
            };
            caught(rounds).unwrap_or_else(|| {
                // The ractor actor then finds no driver, and fails as if it had panicked itself.
                *place = None;
                false
            })
        });
        if !is_done {
            self.shard.inbox.hand_over();
        }
    }

    fn add_runnable(&self, driver: &mut Driver) {
        let runnable = driver.take_runnable();
        if !runnable.is_empty() {
            lock(&self.runnable).extend(runnable);
        }
    }

    /// Spawns a task that runs the actors with queued calls. One task for many is much cheaper than
    /// one for each.
    fn run_servers(self: &Arc<Self>) {
        if lock(&self.runnable).is_empty() {
            return;
        }
        let runner = Arc::clone(self);
        tokio::spawn(async move {
            while runner.run_some_servers() {
                tokio::task::yield_now().await;
            }
        });
    }

    /// Runs a batch of actors, and lets the driver handle their outcomes. Returns false if the run
    /// queue is empty.
    fn run_some_servers(&self) -> bool {
        for _ in 0..SERVERS_AT_ONCE {
            // The lock is released before the actor runs.
            let server = lock(&self.runnable).pop_front();
            let Some(server) = server else { break };
            server.run();
        }
        self.drive_if_idle();
        !lock(&self.runnable).is_empty()
    }

    /// Shuts the shard down: the driver is dropped, the actors end, and waiting clients learn that
    /// no answer will come.
    pub(crate) fn close(&self) {
        let driver = lock(&self.driver).take();
        // The lock is released before the actors are dropped.
        drop(driver);
        self.shard.close();
        let runnable = std::mem::take(&mut *lock(&self.runnable));
        drop(runnable);
    }
}

/// The ractor actor of a shard. It supervises the shard's actors.
pub(crate) struct ShardActor {
    pub(crate) runner: Arc<Runner>,
    pub(crate) shared: Arc<Shared>,
}

impl Drop for ShardActor {
    fn drop(&mut self) {
        self.runner.close();
    }
}

impl Actor for ShardActor {
    type Msg = Wake;
    type State = ();
    type Arguments = View;

    async fn pre_start(
        &self,
        myself: ActorRef<Wake>,
        view: View,
    ) -> Result<(), ActorProcessingErr> {
        let shard = Arc::clone(self.runner.shard());
        let (shared, supervisor) = (Arc::clone(&self.shared), myself.get_cell());
        let driver = Driver::new(shared, shard, view, supervisor);
        *lock(&self.runner.driver) = Some(Box::new(driver));
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<Wake>,
        Wake: Wake,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if self.runner.run(|driver| driver.has_background_work())? {
            // Background work can wait: other tasks go first.
            tokio::task::yield_now().await;
        } else {
            self.runner.shard.yield_for_batching().await;
        }
        let is_done = self.runner.run(|driver| {
            let is_done = driver.rounds();
            driver.work_in_background();
            is_done
        })?;
        if !is_done {
            // Continue after supervision events and other ractor actors have had their turn.
            let _ = myself.cast(Wake);
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Wake>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let (actor, abnormal) = match event {
            SupervisionEvent::ActorFailed(actor, _) => (actor.get_id(), true),
            SupervisionEvent::ActorTerminated(actor, _, reason) => {
                // We never kill these ractor actors, but ractor lets any code do so.
                let killed = reason.as_deref().is_some_and(|r| r == "killed");
                (actor.get_id(), killed)
            }
            // The other events depend on ractor's features. None of them is an exit.
            _ => return Ok(()),
        };
        let is_done = self.runner.run(|driver| {
            // The inbox holds the outcomes of the calls that the actor handled before it ended.
            // Read them first, so that the next activation does not get these calls again.
            let is_done = !driver.round();
            driver.actor_ended(actor, abnormal);
            is_done
        })?;
        if !is_done {
            let _ = myself.cast(Wake);
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "runner_tests.rs"]
mod tests;
