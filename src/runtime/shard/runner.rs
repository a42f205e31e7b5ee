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

use crate::protocol::view::View;
use crate::util::cork::Cork;
use crate::util::panics::caught;
use crate::util::sync::lock;

use super::driver::Driver;
use super::handle::ShardHandle;
use super::residents::Resident;
use crate::runtime::inbox::Wake;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::shared::Shared;

/// The batch size: how many actors a task runs before it lets the driver handle their outcomes.
const ACTORS_AT_ONCE: usize = 16;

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
            let mut cork = Cork::new();
            let mut driver = lock(&self.driver);
            let driver = driver.as_mut().ok_or("the driver of the shard panicked")?;
            self.drive(driver, &mut cork, usage)
        };
        self.run_actors();
        Ok(result)
    }

    /// Handles the items in the shard's inbox, unless another thread is doing so or is about to.
    pub(super) fn run_if_idle(self: &Arc<Self>) {
        self.drive_if_idle();
        self.run_actors();
    }

    /// Sends the shard a tick, and has it handled. A shard coalesces the ticks that it finds in one
    /// batch.
    pub(crate) fn tick(self: &Arc<Self>) {
        self.shard.inbox.put(ToShard::Tick);
        self.run_if_idle();
    }

    fn drive_if_idle(&self) {
        if !self.shard.inbox.claim() {
            return;
        }
        let mut cork = Cork::new();
        let is_done = self.driver.try_lock().is_ok_and(|mut place| {
            let rounds = || {
                let driver = place.as_mut();
                driver.is_some_and(|driver| self.drive(driver, &mut cork, Driver::rounds))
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

    /// Uses the driver. The caller drops the cork after it has released the driver's lock.
    fn drive<R>(
        &self,
        driver: &mut Driver,
        cork: &mut Cork,
        usage: impl FnOnce(&mut Driver) -> R,
    ) -> R {
        let was_busy = driver.is_busy();
        let result = usage(driver);
        if was_busy || driver.is_busy() {
            cork.expect_others();
        }
        let runnable = driver.take_runnable();
        if runnable.len() > 0 {
            lock(&self.runnable).extend(runnable);
        }
        result
    }

    /// Spawns a task that runs the actors with queued calls. One task for many is much cheaper than
    /// one for each.
    fn run_actors(self: &Arc<Self>) {
        if lock(&self.runnable).is_empty() {
            return;
        }
        let runner = Arc::clone(self);
        tokio::spawn(async move {
            while runner.run_some_actors() {
                tokio::task::yield_now().await;
            }
        });
    }

    /// Runs a batch of actors, and lets the driver handle their outcomes. Returns false if the run
    /// queue is empty.
    fn run_some_actors(&self) -> bool {
        for _ in 0..ACTORS_AT_ONCE {
            // The lock is released before the actor runs.
            let actor = lock(&self.runnable).pop_front();
            let Some(actor) = actor else { break };
            actor.run();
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

/// The function by which the disk writer has a shard handle its inbox. An idle shard does that on
/// the writer's thread, which saves a durable call two wake-ups for each shard.
pub(crate) fn for_writer(runners: &[Arc<Runner>]) -> impl Fn(usize) + use<> {
    // The drivers hold the writer, so the writer must not hold them.
    let runners = Vec::from_iter(runners.iter().map(Arc::downgrade));
    let runtime = tokio::runtime::Handle::current();
    move |shard| {
        let _entered = runtime.enter();
        if let Some(runner) = runners[shard].upgrade() {
            runner.run_if_idle();
        }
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
        let (ractor_actor, abnormal) = match event {
            SupervisionEvent::ActorFailed(ractor_actor, _) => (ractor_actor.get_id(), true),
            SupervisionEvent::ActorTerminated(ractor_actor, _, reason) => {
                // We never kill these ractor actors, but ractor lets any code do so.
                let killed = reason.as_deref().is_some_and(|r| r == "killed");
                (ractor_actor.get_id(), killed)
            }
            // The other events depend on ractor's features. None of them is an exit.
            _ => return Ok(()),
        };
        let is_done = self.runner.run(|driver| {
            // The inbox holds the outcomes of the calls that the actor handled before it ended.
            // Read them first, so that the next activation does not get these calls again.
            let is_done = !driver.round();
            driver.ractor_actor_ended(ractor_actor, abnormal);
            is_done
        })?;
        if !is_done {
            let _ = myself.cast(Wake);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::mpsc;
    use std::time::Duration;

    use ractor::{ActorCell, ActorId, ActorStatus};
    use tokio::sync::oneshot;

    use crate::config::Config;
    use crate::gen_server::{Answer, BoxError, Context, GenServer};
    use crate::net::until;
    use crate::protocol::defect::Planted;
    use crate::protocol::engine::{Ran, Request};
    use crate::protocol::placement::Placement;
    use crate::protocol::shard::FinalSnapshot;
    use crate::protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};
    use crate::runtime::actor::activation::Instance;
    use crate::runtime::actor::hosted::{Hosted, HostedType};
    use crate::runtime::client::NodeTransport;
    use crate::runtime::client::pending_replies::{
        CallRejection, CallReply, ClientInfo, ReplySender,
    };
    use crate::runtime::inbox::messages::ToShard;
    use crate::runtime::shard::actors::ActiveActors;
    use crate::runtime::shard::backpressure::Queued;
    use crate::runtime::shard::residents::NotIdle;

    use super::*;

    /// An actor type whose actors do nothing.
    struct Idlers;

    impl GenServer for Idlers {
        const NAME: &'static str = "idlers";
        type State = ();
        type Call = ();

        async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> {
            Ok(())
        }

        async fn handle_call(
            &self,
            _: &Context<Self>,
            (): (),
            (): &mut (),
        ) -> Result<Answer, BoxError> {
            Ok(Answer::NONE)
        }
    }

    /// An actor that runs a closure of the test. Killing it panics, which ends its shard.
    struct Fake {
        instance: Arc<Instance>,
        run: Box<dyn Fn() + Send + Sync>,
    }

    impl Fake {
        fn actor(run: impl Fn() + Send + Sync + 'static) -> Arc<dyn Resident> {
            Arc::new(Self {
                instance: Arc::new(Instance::new(key("fake"), Epoch(1), 0)),
                run: Box::new(run),
            })
        }
    }

    impl Resident for Fake {
        fn instance(&self) -> &Arc<Instance> {
            &self.instance
        }

        fn call(
            self: Arc<Self>,
            request: Request,
            queued: Queued,
            _: ClientInfo,
        ) -> Result<CallReply, (Request, Queued)> {
            Err((request, queued))
        }

        fn queue(&self, _: Request) -> bool {
            false
        }

        fn run(self: Arc<Self>) {
            (self.run)();
        }

        fn queue_len(&self) -> usize {
            0
        }

        fn has_work(&self) -> bool {
            false
        }

        fn final_snapshot(&self) -> Result<Option<FinalSnapshot>, NotIdle> {
            Ok(None)
        }

        fn stop(&self) {}

        fn kill(&self) {
            panic!("a bug of ours");
        }

        fn ractor_actor(&self) -> Option<ActorId> {
            None
        }
    }

    fn key(name: &str) -> Key {
        Key::new(ActorKind::of(Idlers::NAME), name)
    }

    fn member(name: &str) -> Member {
        Member::new(NodeId::new(name, 1), "127.0.0.1:1")
    }

    fn shared() -> Arc<Shared> {
        let (cluster, config, me) = (ClusterId(1), Config::new("a@h"), member("a@h"));
        let idlers: Arc<dyn HostedType> = Arc::new(Hosted::new(Idlers, true));
        let types = HashMap::from([(ActorKind::of(Idlers::NAME), idlers)]);
        Arc::new_cyclic(|itself| {
            let transport = Arc::new(NodeTransport::Internal(itself.clone()));
            Shared::new(
                transport,
                me.id.clone(),
                cluster,
                config,
                types,
                Planted::NONE,
            )
        })
    }

    /// Starts a shard with its ractor actor.
    async fn start() -> (Arc<Runner>, ActorCell) {
        let shared = shared();
        let runner = Arc::new(Runner::new(Arc::clone(&shared.shards[0])));
        let actor = ShardActor {
            runner: Arc::clone(&runner),
            shared,
        };
        let view = View::alone(ClusterId(1), member("a@h"));
        let (actor, _) = Actor::spawn(None, actor, view).await.unwrap();
        runner.shard.inbox.bind(actor.clone());
        (runner, actor.get_cell())
    }

    /// Waits until the shard's ractor actor is idle.
    async fn until_idle(shard: &ShardHandle) {
        loop {
            while !shard.inbox.claim() {
                tokio::task::yield_now().await;
            }
            let mut items = Vec::new();
            if !shard.inbox.take(&mut items) {
                return;
            }
            shard.inbox.hand_over();
        }
    }

    /// Asks the shard to kill an actor, without waking the shard. The answer is whether the actor
    /// is active there.
    fn kill(shard: &ShardHandle) -> oneshot::Receiver<bool> {
        let (reply_tx, answer) = oneshot::channel();
        let key = key("fake");
        shard.inbox.put(ToShard::Kill { key, reply_tx });
        answer
    }

    #[tokio::test]
    async fn while_the_ractor_actor_is_idle_others_run_the_driver() {
        let (runner, _actor) = start().await;
        let shard = &runner.shard;
        until_idle(shard).await;
        let mut here = kill(shard);
        runner.run_if_idle();
        assert_eq!(here.try_recv(), Ok(false));

        assert!(shard.inbox.claim());
        let mut later = kill(shard);
        runner.run_if_idle();
        assert!(later.try_recv().is_err(), "somebody else runs it");
        shard.inbox.hand_over();
        assert_eq!(later.await, Ok(false));
    }

    #[tokio::test]
    async fn a_panic_of_the_driver_ends_the_shard_and_nobody_waits() {
        let (runner, actor) = start().await;
        let shard = &runner.shard;
        until_idle(shard).await;
        shard.residents.insert(Fake::actor(|| {}));
        let killed = kill(shard);
        runner.run_if_idle();
        assert!(killed.await.is_err(), "the kill has not ended");
        let has_ended = || actor.get_status() == ActorStatus::Stopped;
        until("the actor has ended", has_ended).await;
        until("the shard has ended", || shard.inbox.is_closed()).await;
        let refused = shard.call(key("one").borrowed(), Request::default(), client());
        assert!(matches!(refused, Err(CallRejection::Closed)));
    }

    fn client() -> ClientInfo {
        ClientInfo::new(Duration::MAX, false)
    }

    /// Installs a view of two nodes, and starts an actor whose home is this node. Returns the
    /// actor's key.
    async fn actor_of(shard: &Arc<ShardHandle>) -> Key {
        let mut view = View::alone(ClusterId(1), member("a@h"));
        view.epoch = view.epoch.next();
        view.members.push(member("b@h"));
        let (placement, me) = (Placement::of(&view), member("a@h").id);
        let mut keys = (0..100).map(|n| key(&n.to_string()));
        let key = keys.find(|key| placement.home(key) == Some(&me));
        let key = key.expect("half of them are at home here");
        let left = Vec::new();
        shard.inbox.push(ToShard::Install { view, left });
        let _reply = shard.call(key.borrowed(), Request::default(), client());
        let is_here = || shard.residents.get_open(key.borrowed()).is_some();
        until("it is active here", is_here).await;
        key
    }

    #[tokio::test]
    async fn no_direct_call_overtakes_the_calls_that_wait_for_an_actor_to_start() {
        let ((_runner, supervisor), shared) = (start().await, shared());
        let (shard, key) = (Arc::clone(&shared.shards[0]), key("one"));
        let mut actors = ActiveActors::new(shared, Arc::clone(&shard), supervisor);
        actors.start(key.clone(), Epoch(1), Default::default(), 0);
        let _reply = shard.call(key.borrowed(), Request::default(), client());
        let mut items = Vec::new();
        shard.inbox.take(&mut items);
        assert!(matches!(items[..], [ToShard::Call { .. }]), "it is queued");

        actors.open_started();
        assert!(shard.residents.get_open(key.borrowed()).is_some());
    }

    /// An outcome arrives after its activation has ended. The call then goes to the next
    /// activation.
    #[tokio::test]
    async fn the_outcome_of_an_ended_activation_is_discarded() {
        let (runner, _actor) = start().await;
        let shard = &runner.shard;
        let key = actor_of(shard).await;
        let resident = || shard.residents.get(key.borrowed());
        let actor = Arc::clone(resident().expect("it was waited for").instance());
        shard.inbox.push(ToShard::Ended(Arc::clone(&actor)));
        until("it has ended", || actor.has_ended()).await;

        let (reply_tx, _answer) = oneshot::channel();
        let ran = Ran::Done {
            reply: Default::default(),
            data: Some(Default::default()),
        };
        shard.load.add_outcome(ran.weight());
        shard.inbox.push(ToShard::Served {
            actor: Arc::clone(&actor),
            reply_tx: ReplySender::Call(reply_tx, client()),
            request: Request::default(),
            ran,
            queued: shard.load.queue(Request::default().weight()),
        });
        let successor = || resident().is_some_and(|next| !Arc::ptr_eq(next.instance(), &actor));
        until("its next activation runs here", successor).await;
    }

    #[tokio::test]
    async fn nothing_of_an_actor_that_has_crashed_stays_in_memory() {
        let (runner, _actor) = start().await;
        let shard = &runner.shard;
        let key = actor_of(shard).await;
        let actor = shard.residents.get(key.borrowed());
        let actor = actor.expect("it was waited for");
        let left = Arc::downgrade(&actor);
        let ended = ToShard::Ended(Arc::clone(actor.instance()));
        drop(actor);
        shard.inbox.push(ended);
        until("its memory is free", || left.strong_count() == 0).await;
    }

    /// A long-running handler blocks its task. The next task that the shard spawns runs the other
    /// actors.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_actor_that_blocks_its_thread_leaves_the_others_to_the_next_task() {
        let (runner, _actor) = start().await;
        let (unblock, blocked) = mpsc::channel::<()>();
        let blocked = Mutex::new(blocked);
        let slow = Fake::actor(move || assert!(lock(&blocked).recv().is_err(), "the test is over"));
        let (reply_tx, has_run) = oneshot::channel();
        let reply_tx = Mutex::new(Some(reply_tx));
        let quick = Fake::actor(move || {
            let reply_tx = lock(&reply_tx).take().expect("it runs once");
            let _ = reply_tx.send(());
        });
        lock(&runner.runnable).extend([slow, quick]);
        runner.run_actors();
        // A tick of the shard spawns the next task.
        runner.run_if_idle();
        assert!(has_run.await.is_ok());
        drop(unblock);
    }
}
