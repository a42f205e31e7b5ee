use std::collections::HashMap;
use std::sync::mpsc;
use std::time::Duration;

use ractor::{ActorCell, ActorId, ActorStatus};
use tokio::sync::oneshot;

use crate::actors::calls::{CallRejection, CallReply, ClientInfo, ReplySender};
use crate::actors::client::WeakNodeTransport;
use crate::actors::hosted::{Hosted, ServerType};
use crate::actors::instance::Instance;
use crate::actors::load::Queued;
use crate::actors::messages::ToShard;
use crate::actors::residents::NotIdle;
use crate::config::Config;
use crate::gen_server::{Answer, BoxError, Context, GenServer};
use crate::net::until;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::part::FinalSnapshot;
use crate::protocol::placement::Placement;
use crate::protocol::types::{ActorKind, ClusterId, Epoch, Key, Member, NodeId};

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
    fn server(run: impl Fn() + Send + Sync + 'static) -> Arc<dyn Resident> {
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

    fn actor(&self) -> Option<ActorId> {
        None
    }
}

fn key(name: &str) -> Key {
    Key::new(ActorKind::of(Idlers::NAME), name)
}

fn member(name: &str) -> Member {
    Member::new(NodeId::new(name, 1), "127.0.0.1:1")
}

/// Starts a shard with its ractor actor.
async fn start() -> (Arc<Runner>, ActorCell) {
    let (cluster, config, me) = (ClusterId(1), Config::new("a@h"), member("a@h"));
    let idlers: Arc<dyn ServerType> = Arc::new(Hosted::new(Idlers, true));
    let types = HashMap::from([(ActorKind::of(Idlers::NAME), idlers)]);
    let shared = Arc::new_cyclic(|itself| {
        let transport = Arc::new(WeakNodeTransport(itself.clone()));
        Shared::new(
            transport,
            me.id.clone(),
            cluster,
            config,
            types,
            Planted::NONE,
        )
    });
    let runner = Arc::new(Runner::new(Arc::clone(&shared.shards[0])));
    let actor = ShardActor {
        runner: Arc::clone(&runner),
        shared,
    };
    let view = View::alone(cluster, me);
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

/// Asks the shard to kill an actor, without waking the shard. The answer is whether the actor is
/// active there.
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
    shard.residents.insert(Fake::server(|| {}));
    let killed = kill(shard);
    runner.run_if_idle();
    assert_eq!(killed.await, Ok(true));
    let has_ended = || actor.get_status() == ActorStatus::Stopped;
    until("the actor has ended", has_ended).await;
    until("the shard has ended", || shard.inbox.is_closed()).await;
    let refused = shard.call(
        key("one").borrowed(),
        request(),
        ClientInfo::new(Duration::MAX, false),
    );
    assert!(matches!(refused, Err(CallRejection::Closed)));
}

fn request() -> Request {
    Request {
        id: None,
        payload: Default::default(),
        again: false,
        once: false,
        ..Request::default()
    }
}

/// Installs a view of two nodes, and starts an actor whose home is this node. Returns the actor's
/// key.
async fn server_of(shard: &Arc<ShardHandle>) -> Key {
    let mut view = View::alone(ClusterId(1), member("a@h"));
    view.epoch = view.epoch.next();
    view.members.push(member("b@h"));
    let (placement, me) = (Placement::of(&view), member("a@h").id);
    let mut keys = (0..100).map(|n| key(&n.to_string()));
    let key = keys.find(|key| placement.home(key) == Some(&me));
    let key = key.expect("half of them are at home here");
    let left = Vec::new();
    shard.inbox.push(ToShard::Install { view, left });
    let _reply = shard.call(
        key.borrowed(),
        request(),
        ClientInfo::new(Duration::MAX, false),
    );
    let is_here = || shard.residents.get_open(key.borrowed()).is_some();
    until("it is active here", is_here).await;
    key
}

/// An outcome arrives after its activation has ended. The call then goes to the next activation.
#[tokio::test]
async fn the_outcome_of_an_ended_activation_is_discarded() {
    let (runner, _actor) = start().await;
    let shard = &runner.shard;
    let key = server_of(shard).await;
    let resident = || shard.residents.get(key.borrowed());
    let server = Arc::clone(resident().expect("it was waited for").instance());
    shard.inbox.push(ToShard::Ended(Arc::clone(&server)));
    until("it has ended", || server.has_ended()).await;

    let (reply_tx, _answer) = oneshot::channel();
    let ran = Ran::Done {
        reply: Default::default(),
        data: Some(Default::default()),
    };
    shard.load.add_outcome(ran.weight());
    shard.inbox.push(ToShard::Served {
        server: Arc::clone(&server),
        reply_tx: ReplySender::Call(reply_tx, ClientInfo::new(Duration::MAX, false)),
        request: request(),
        ran,
        queued: shard.load.queue(request().weight()),
    });
    let successor = || resident().is_some_and(|next| !Arc::ptr_eq(next.instance(), &server));
    until("its next activation runs here", successor).await;
}

#[tokio::test]
async fn nothing_of_a_server_that_has_crashed_stays_in_memory() {
    let (runner, _actor) = start().await;
    let shard = &runner.shard;
    let key = server_of(shard).await;
    let server = shard.residents.get(key.borrowed());
    let server = server.expect("it was waited for");
    let left = Arc::downgrade(&server);
    let ended = ToShard::Ended(Arc::clone(server.instance()));
    drop(server);
    shard.inbox.push(ended);
    until("its memory is free", || left.strong_count() == 0).await;
}

/// A long-running handler blocks its task. The next task that the shard spawns runs the other
/// actors.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_blocks_its_thread_leaves_the_others_to_the_next_task() {
    let (runner, _actor) = start().await;
    let (unblock, blocked) = mpsc::channel::<()>();
    let blocked = Mutex::new(blocked);
    let slow = Fake::server(move || assert!(lock(&blocked).recv().is_err(), "the test is over"));
    let (reply_tx, has_run) = oneshot::channel();
    let reply_tx = Mutex::new(Some(reply_tx));
    let quick = Fake::server(move || {
        let reply_tx = lock(&reply_tx).take().expect("it runs once");
        let _ = reply_tx.send(());
    });
    lock(&runner.runnable).extend([slow, quick]);
    runner.run_servers();
    // A tick of the shard spawns the next task.
    runner.run_if_idle();
    assert!(has_run.await.is_ok());
    drop(unblock);
}
