//! The lifecycle of a node as an application sees it: startup, shutdown, panic isolation, and
//! cleanup.
//!
//! A process runs one node at a time, so each test re-executes itself in its own process and
//! sandbox.

use std::fs::File;
use std::path::PathBuf;
use std::pin::pin;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use futures_util::FutureExt;
use futures_util::future::join_all;
use ractor::ActorCell;
use ractor::registry::get_all_pids;
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::{
    Answer, CallError, Context, GenServer, Node, NodeBuilder, ReplyTo, StartError, Status, Stopped,
};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::{until, wait_until};
use tokio::runtime;

use crate::actors::Res;
use crate::actors::counter::Step::{Panic, Wait};
use crate::actors::counter::{self, Counter, run};
use crate::actors::own_process::alone;

/// The variable for the data directory, where node names are claimed.
const DATA_DIR: &str = "STATEKEEPER_DATA";

fn config(name: &str) -> Config {
    let mut config = Config::new(format!("{name}@localhost"));
    config.listen = Some(([127, 0, 0, 1], 0).into());
    config
}

fn builder(name: &str) -> NodeBuilder {
    Node::builder(config(name))
        .no_disk()
        .register(Counter::default())
}

/// Adds 1 to that counter.
async fn add(node: &Node, key: &str) -> Result<u64, CallError> {
    counter::add(&node.actor::<Counter>(key), 1).await
}

/// Starts a node, without connecting it.
async fn start(name: &str) -> Node {
    builder(name).start().await.expect("a node")
}

/// Starts another process, which keeps the backups of this node's actors.
async fn with_keeper(node: &Node) -> KillOnDrop {
    let mut keeper = Command::new(binary());
    keeper
        .args(["keeper", "--no-shell", "--no-disk"])
        .stdin(Stdio::null());
    let keeper = KillOnDrop::spawn(&mut keeper);
    until("it connects", async || node.connect("keeper").await.is_ok()).await;
    node.wait_for(|view| view.status == Status::Serving).await;
    keeper
}

/// The node's internal ractor actors: the roots and their children. (Deeper ones are restarted by
/// their supervisors, or run the application's actors.)
fn inside() -> Vec<ActorCell> {
    let is_near_top = |actor: &ActorCell| {
        let above = actor.try_get_supervisor();
        above.is_none_or(|above| above.try_get_supervisor().is_none())
    };
    let mut actors = get_all_pids();
    actors.retain(is_near_top);
    actors.sort_by_key(|actor| actor.get_id().pid());
    actors
}

#[test]
fn all_who_ask_hear_why_a_node_stopped() {
    alone(async {
        let node = start("a").await;
        let early = [node.stopped(), node.stopped()].map(tokio::spawn);
        assert!(node.stopped().now_or_never().is_none());
        let leaving = [node.leave(), node.leave()];
        assert_eq!(join_all(leaving).await, [Ok(()), Ok(())]);
        for waiting in early {
            assert_eq!(waiting.await.expect("it waits"), Stopped::Left(Ok(())));
        }
        assert_eq!(node.stopped().await, Stopped::Left(Ok(())));
        assert_eq!(node.leave().await, Ok(()));
    });
}

#[test]
#[ignore = "slow"]
fn a_node_stops_when_any_actor_of_its_inside_ends_and_another_can_start() {
    alone(async {
        let mut ended = 0;
        loop {
            let node = start("a").await;
            let actors = inside();
            // The root, the membership, the shards, and the watcher of remotable ractor actors.
            assert!(actors.len() > 5, "{actors:?}");
            let Some(actor) = actors.get(ended / 2) else {
                break;
            };
            if ended % 2 == 0 {
                actor.kill();
            } else {
                actor.stop(None);
            }
            let why = node.stopped().await;
            assert!(matches!(why, Stopped::Failed(_)), "{actor:?}: {why:?}");
            assert!(node.leave().await.is_err());
            ended += 1;
        }
    });
}

#[test]
fn a_leave_that_nobody_waits_for_goes_on() {
    alone(async {
        let node = start("a").await;
        assert!(node.leave().now_or_never().is_none(), "it has begun");
        assert_eq!(node.leave().await, Ok(()));
        start("b").await;
    });
}

#[test]
fn a_node_that_nobody_has_any_more_leaves() {
    alone(async {
        let node = start("a").await;
        let (addr, stopped, other) = (node.addr(), node.stopped(), node.clone());
        drop(node);
        assert!(
            std::net::TcpStream::connect(addr).is_ok(),
            "a handle is left"
        );
        drop(other);
        assert_eq!(stopped.await, Stopped::Left(Ok(())));
        start("a").await;
    });
}

#[test]
fn a_node_that_has_stopped_leaves_nothing_in_memory() {
    alone(async {
        let counter = Counter::default();
        let builder = Node::builder(config("a"))
            .no_disk()
            .register(counter.clone());
        let node = builder.start().await.expect("a node");
        let keeper = with_keeper(&node).await;
        assert_eq!(add(&node, "one").await, Ok(1));
        node.leave().await.expect("it hands over");
        drop((node, keeper));
        let is_dropped = async || Arc::strong_count(&counter.gate) == 1;
        until("the actor type is dropped", is_dropped).await;
    });
}

#[test]
fn a_start_that_failed_leaves_nothing_behind() {
    alone(async {
        // The disk is full when the node writes its listen address.
        let record = record_of("a");
        std::os::unix::fs::symlink("/dev/full", &record).expect("a link");
        let failed = builder("a").start().await;
        assert!(matches!(failed, Err(StartError::Other(_))), "{failed:?}");
        assert_eq!(get_all_pids().len(), 0);
        std::fs::remove_file(record).expect("the link");
        start("a").await;
    });
}

#[test]
fn a_cancelled_start_leaves_nothing_behind() {
    alone(async {
        assert!(builder("a").start().now_or_never().is_none());
        // Whatever the dropped start had begun is cleaned up in the background.
        until("a node starts", async || builder("a").start().await.is_ok()).await;
    });
}

#[test]
fn a_start_that_waits_for_its_name_lets_other_tasks_go_on() {
    alone(async {
        let other = File::create(record_of("a")).expect("a record");
        other.lock().expect("nobody has it");
        let mut starting = pin!(tokio::spawn(builder("a").start()));
        // There is one thread, so this task runs after the other has begun.
        tokio::spawn(async {}).await.expect("it runs");
        assert!(starting.as_mut().now_or_never().is_none());
        let refused = starting.await.expect("it does not panic");
        assert!(matches!(refused, Err(StartError::NameInUse { .. })));
    });
}

fn record_of(name: &str) -> PathBuf {
    let dir = std::env::var_os(DATA_DIR).expect("a sandbox");
    PathBuf::from(dir).join(format!("{name}@localhost.node"))
}

#[test]
#[ignore = "slow"]
fn who_waits_for_an_answer_of_a_node_that_ends_hears_that_it_got_lost() {
    alone(async {
        let node = start("a").await;
        let _keeper = with_keeper(&node).await;
        assert_eq!(add(&node, "one").await, Ok(1));
        let one = node.actor::<Counter>("one");
        let mut waiting = pin!(run(&one, [Wait]));
        assert!(waiting.as_mut().now_or_never().is_none());
        inside().pop().expect("the node's actors").kill();
        assert_eq!(waiting.await, Err(CallError::Lost));
    });
}

#[test]
fn the_report_of_a_crash_has_its_message_whoever_has_the_panic_hook() {
    alone(async {
        let node = start("a").await;
        let _keeper = with_keeper(&node).await;
        assert_eq!(add(&node, "one").await, Ok(1));
        std::panic::set_hook(Box::new(|_| {}));
        let one = node.actor::<Counter>("one");
        let crashed = run(&one, [Panic("no such thing".to_owned())]);
        let crashed = crashed.await.expect_err("it panics").to_string();
        assert!(crashed.contains("no such thing"), "{crashed}");
    });
}

/// A state whose destructor blocks until the test releases it.
#[derive(Serialize, Deserialize)]
struct Stubborn(u64);

static IS_DROPPED: AtomicBool = AtomicBool::new(false);
static IS_LET_GO: AtomicBool = AtomicBool::new(false);

impl Drop for Stubborn {
    fn drop(&mut self) {
        IS_DROPPED.store(true, SeqCst);
        wait_until("the destructor is let go", || IS_LET_GO.load(SeqCst));
    }
}

impl GenServer for Stubborn {
    const NAME: &'static str = "stubborn";
    type State = Self;
    type Call = (u64, ReplyTo<u64>);

    async fn init(&self, _: &Context<Self>) -> Res<Self> {
        Ok(Self(0))
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        (number, to): Self::Call,
        sum: &mut Self,
    ) -> Res<Answer> {
        sum.0 += number;
        to.reply(&sum.0)
    }
}

#[test]
fn a_destructor_that_blocks_holds_nobody_up() {
    alone(async {
        let node = builder("a").register(Stubborn(0)).start().await;
        let node = node.expect("a node");
        let _keeper = with_keeper(&node).await;
        let one = node.actor::<Stubborn>("one");
        assert_eq!(one.call(|to| (1, to)).await, Ok(1));
        assert_eq!(node.kill::<Stubborn>("one").await, Ok(true));
        while !IS_DROPPED.load(SeqCst) {
            thread::yield_now();
        }
        // The previous state is still being dropped, and there is only one thread for actors and
        // the network.
        assert_eq!(one.call(|to| (1, to)).await, Ok(2));
        assert_eq!(add(&node, "other").await, Ok(1));
        IS_LET_GO.store(true, SeqCst);
    });
}

/// Panics wherever a node runs application code.
struct Hostile;

/// Panics when it is dropped.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
struct Trap(u64);

/// Whether the traps panic. A static is safe, since each test has its own process.
static IS_SET: AtomicBool = AtomicBool::new(false);

impl Drop for Trap {
    fn drop(&mut self) {
        // A second panic during unwinding aborts the process, even if the first one is caught.
        assert!(!IS_SET.load(SeqCst) || thread::panicking(), "a trap");
    }
}

impl Drop for Hostile {
    fn drop(&mut self) {
        assert!(!IS_SET.load(SeqCst), "the server type is a trap");
    }
}

/// A waker that panics.
struct PanickingWaker;

static WAS_WOKEN: AtomicBool = AtomicBool::new(false);

impl std::task::Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        WAS_WOKEN.store(true, SeqCst);
        panic!("it cannot be woken")
    }
}

/// An error whose `Display` panics.
#[derive(Debug)]
struct PanickingDisplay;

impl std::fmt::Display for PanickingDisplay {
    fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        panic!("it cannot be shown")
    }
}

impl std::error::Error for PanickingDisplay {}

/// A value that panics when it is serialized, or when it is deserialized.
#[derive(Clone, Copy)]
enum Unwritten {
    Write,
    Read,
}

impl Serialize for Unwritten {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Write => panic!("it cannot be written"),
            Self::Read => to.serialize_unit(),
        }
    }
}

impl<'de> Deserialize<'de> for Unwritten {
    fn deserialize<D: serde::Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("it cannot be read")
    }
}

#[derive(Serialize, Deserialize)]
enum Attack {
    Add(Trap, ReplyTo<Trap>),
    Payload(ReplyTo<u64>),
    Error(ReplyTo<u64>),
    Answer(ReplyTo<Unwritten>),
    Call(Unwritten, ReplyTo<u64>),
}

impl GenServer for Hostile {
    const NAME: &'static str = "hostile";
    type State = Trap;
    type Call = Attack;

    async fn init(&self, cx: &Context<Self>) -> Res<Trap> {
        assert_ne!(cx.key(), "unborn", "it cannot begin");
        Ok(Trap(0))
    }

    async fn handle_call(&self, _: &Context<Self>, attack: Attack, sum: &mut Trap) -> Res<Answer> {
        match attack {
            Attack::Add(ref number, to) => {
                sum.0 += number.0;
                let answer = to.reply(sum);
                std::mem::forget(attack);
                answer
            }
            Attack::Payload(_) => std::panic::panic_any(Trap(1)),
            Attack::Error(_) => Err(PanickingDisplay.into()),
            Attack::Answer(to) => to.reply(&Unwritten::Write),
            Attack::Call(..) => Ok(Answer::NONE),
        }
    }

    fn redact(&self, _: Option<&mut Trap>, _: &mut Attack) {
        panic!("nothing is blanked")
    }
}

#[test]
fn no_panic_of_the_applications_code_ends_a_node() {
    alone(async {
        let builder = builder("a").register(Hostile);
        let builder = builder.commands(|_, _| async { panic!("no command") });
        let node = builder.start().await.expect("a node");
        let _keeper = with_keeper(&node).await;
        IS_SET.store(true, SeqCst);
        let actor = node.actor::<Hostile>("one");
        let broken = std::task::Waker::from(Arc::new(PanickingWaker));
        for round in 1..4 {
            let number = std::mem::ManuallyDrop::new(Trap(1));
            let sum = actor.call(|to| Attack::Add(Trap(number.0), to));
            // The call and the answer are dropped in the client's task.
            let _ = std::panic::AssertUnwindSafe(sum).catch_unwind().await;
            for attack in [Attack::Payload, Attack::Error] {
                assert!(actor.call(attack).await.is_err());
            }
            assert!(actor.call(Attack::Answer).await.is_err());
            let unread = actor.call(|to| Attack::Call(Unwritten::Read, to));
            assert!(unread.await.is_err());
            // A task whose waker panics waits for an answer.
            let mut context = std::task::Context::from_waker(&broken);
            let slow = node.actor::<Counter>("slow");
            // On a busy machine the answer may be ready at the first poll.
            let waiting = loop {
                let mut call = Box::pin(counter::add(&slow, 1));
                if call.as_mut().poll(&mut context).is_pending() {
                    break call;
                }
            };
            while !WAS_WOKEN.swap(false, SeqCst) {
                tokio::task::yield_now().await;
            }
            let sum = waiting.await.expect("the answer is there");
            assert_eq!(add(&node, "slow").await, Ok(sum + 1));
            let unborn = node.actor::<Hostile>("unborn");
            assert!(unborn.call(Attack::Error).await.is_err());
            let admin = statekeeper::admin::Attached::to("a", None).expect("an admin socket");
            let asked = statekeeper::admin::Question::Run {
                line: "x".to_owned(),
                person: false,
            };
            assert!(admin.ask(&asked).await.is_err());
            node.kill::<Hostile>("one").await.expect("the node runs");
            assert_eq!(add(&node, "other").await, Ok(round));
        }
        assert_eq!(node.leave().await, Ok(()));
        // The last handle drops the actor types, in the application's task.
        let dropped = std::panic::AssertUnwindSafe(async { drop((node, actor)) });
        let _ = dropped.catch_unwind().await;
        start("a").await;
    });
}

#[test]
fn a_node_can_start_when_the_runtime_of_another_has_ended() {
    alone(async {
        let first = thread::spawn(|| {
            let runtime = runtime::Runtime::new().expect("a runtime");
            runtime.block_on(async { drop(start("a").await.stopped()) });
        });
        first.join().expect("it does not panic");
        until("a node starts", async || builder("a").start().await.is_ok()).await;
    });
}
