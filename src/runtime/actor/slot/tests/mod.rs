//! Tests actors with and without ractor actors of their own. The test replaces the shard's driver,
//! and checks what the actors put into the shard's inbox. `ends.rs` tests failures and stops.

mod ends;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use ractor::SupervisionEvent;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::call::{self, Operation, StubTransport};
use crate::encoding;
use crate::gen_server::{self, BoxError, Context, GenServer, ReplyTo};
use crate::net::until;
use crate::protocol::blob::{Blob, Raw};
use crate::protocol::shard::requests;
use crate::protocol::snapshot::{SnapshotContent, due};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::{
    ActorKind, ClusterId, DurabilityMode, Epoch, Key, Member, Millis, NodeId, NodeName, RequestId,
};
use crate::protocol::view::View;
use crate::util::clock;
use crate::util::sync::{Mutex, lock};

use super::*;
use crate::runtime::actor::contain::contained;
use crate::runtime::actor::hosted::{Hosted, HostedType, Start};
use crate::runtime::actor::hosting::Hosting;
use crate::runtime::actor::tests::backup;
use crate::runtime::client::pending_replies::{CallRejection, ClientInfo};
use crate::runtime::inbox::Wake;
use crate::runtime::membership::lease::SharedLease;
use crate::runtime::shard::backpressure::ShardLoad;
use crate::runtime::this_node::ThisNode;
use crate::util::discard::all_dropped;

/// Each test runs twice: with one ractor actor per actor (false), and with a shared one (true).
const SHARING_MODES: [bool; 2] = [false, true];

/// Replies with the sum of all numbers so far. The number 0 makes the handler panic, unless
/// `is_fixed` is set. A negative number makes it wait for a permit first.
struct Sums {
    permits: Arc<Semaphore>,
    is_fixed: Arc<AtomicBool>,
}

impl GenServer for Sums {
    const NAME: &'static str = "sums";
    type State = i64;
    type Call = i64;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        number: i64,
        sum: &mut i64,
    ) -> Result<gen_server::Answer, BoxError> {
        let is_fixed = self.is_fixed.load(Relaxed);
        assert!(number != 0 || is_fixed, "nothing to add{:.>9999}", "");
        if number < 0 {
            self.permits.acquire().await.expect("never closed").forget();
        }
        *sum += number.abs();
        ReplyTo::NOBODY.reply(sum)
    }
}

/// An actor type whose states panic when they are dropped.
struct PanicsOnDrop;

#[derive(Serialize, Deserialize)]
struct Sulk;

impl Drop for Sulk {
    fn drop(&mut self) {
        panic!("a destructor of the user's");
    }
}

impl GenServer for PanicsOnDrop {
    const NAME: &'static str = "sulking";
    type State = Sulk;
    type Call = i64;

    async fn init(&self, _: &Context<Self>) -> Result<Sulk, BoxError> {
        Ok(Sulk)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        number: i64,
        _: &mut Sulk,
    ) -> Result<gen_server::Answer, BoxError> {
        ReplyTo::NOBODY.reply(&number)
    }
}

/// An actor type whose actors fail to start.
struct PanicsInInit;

impl GenServer for PanicsInInit {
    const NAME: &'static str = "stillborn";
    type State = i64;
    type Call = i64;

    async fn init(&self, cx: &Context<Self>) -> Result<i64, BoxError> {
        panic!("no {} today", cx.key())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        number: i64,
        _: &mut i64,
    ) -> Result<gen_server::Answer, BoxError> {
        ReplyTo::NOBODY.reply(&number)
    }
}

type Actors = Arc<Mutex<HashMap<ActorId, Arc<Instance>>>>;

/// Stands in for the shard's ractor actor, which notifies the shard when an actor's ractor actor
/// fails.
struct Supervisor {
    shard: Arc<ShardHandle>,
    actors: Actors,
}

impl Actor for Supervisor {
    type Msg = Wake;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Wake>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Wake>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(ractor_actor, _) = event {
            let actor = lock(&self.actors).remove(&ractor_actor.get_id());
            let actor = actor.expect("only the ractor actors of actors fail");
            self.shard.inbox.push(ToShard::Ended(actor));
        }
        Ok(())
    }
}

/// A shard with actors. The test reads the shard's inbox in place of a driver.
struct Bench {
    shard: Arc<ShardHandle>,
    permits: Arc<Semaphore>,
    is_fixed: Arc<AtomicBool>,
    sums: Arc<Hosted<Sums>>,
    supervisor: ActorRef<Wake>,
    actors: Actors,
    /// Items from the shard's inbox that the test has not examined yet.
    heard: Mutex<VecDeque<ToShard>>,
}

impl Bench {
    async fn new(is_shared: bool) -> Self {
        Self::with(1_000, is_shared).await
    }

    /// Creates a shard in which at most `clients_max` clients may wait.
    async fn with(clients_max: usize, is_shared: bool) -> Self {
        let permits = Arc::new(Semaphore::new(0));
        let is_fixed = Arc::default();
        let load = ShardLoad::new(1 << 20, clients_max);
        let transport = Arc::new(StubTransport::at(clock::now_ms()));
        let this_node = ThisNode::new(NodeName::new("a@h"), transport);
        let lease = Arc::new(SharedLease::new());
        let shard = Arc::new(ShardHandle::new(0, Arc::new(this_node), load, lease));
        let actors = Actors::default();
        let supervisor = Supervisor {
            shard: shard.clone(),
            actors: actors.clone(),
        };
        let sums = Sums {
            permits: permits.clone(),
            is_fixed: Arc::clone(&is_fixed),
        };
        Self {
            shard,
            sums: Arc::new(Hosted::new(sums, is_shared)),
            permits,
            is_fixed,
            heard: Mutex::default(),
            supervisor: Actor::spawn(None, supervisor, ()).await.unwrap().0,
            actors,
        }
    }

    fn actor(&self, name: &str) -> Arc<dyn Resident> {
        self.actor_from(&*self.sums, name, (Blob::EMPTY, 0))
    }

    /// Starts an actor from `data`, its backup at version `ver`.
    fn actor_from(
        &self,
        hosted: &dyn HostedType,
        name: &str,
        (data, ver): (Blob, u64),
    ) -> Arc<dyn Resident> {
        let key = Key::new(ActorKind::of(hosted.name()), name);
        // The lock blocks the supervisor until the ractor actor is in the map.
        let mut actors = lock(&self.actors);
        let actor = hosted.start(Start {
            instance: Arc::new(Instance::new(key, Epoch(1), 0)),
            shard: Arc::clone(&self.shard),
            data,
            ver,
            supervisor: self.supervisor.get_cell(),
        });
        if let Some(ractor_actor) = actor.ractor_actor() {
            actors.insert(ractor_actor, Arc::clone(actor.instance()));
        }
        self.shard.residents.insert(actor.clone());
        actor
    }

    /// A client calls an actor.
    fn call(&self, name: &str, number: i64) -> Result<CallReply, CallRejection> {
        self.ask(name, request(number))
    }

    fn ask(&self, name: &str, request: Request) -> Result<CallReply, CallRejection> {
        let key = Key::new(ActorKind::of(Sums::NAME), name);
        let client = ClientInfo::new(Duration::MAX, false);
        self.shard.call(key.borrowed(), request, client)
    }

    /// Describes the next item in the shard's inbox.
    async fn hears(&self) -> String {
        said(&self.hears_item().await)
    }

    async fn hears_item(&self) -> ToShard {
        let mut item = None;
        until("the shard receives an item", || {
            item = self.heard();
            item.is_some()
        })
        .await;
        item.expect("it was waited for")
    }

    /// Describes the next `count` items in the shard's inbox, sorted, since their order is not
    /// deterministic.
    async fn hears_of(&self, count: usize) -> Vec<String> {
        let mut heard = Vec::new();
        while heard.len() < count {
            heard.push(self.hears().await);
        }
        heard.sort_unstable();
        heard
    }

    /// The next item in the shard's inbox, if there is one.
    fn heard(&self) -> Option<ToShard> {
        let mut heard = lock(&self.heard);
        let mut items = Vec::new();
        self.shard.inbox.take(&mut items);
        // These reports depend on how long a handler happens to take.
        items.retain(|item| !matches!(item, ToShard::Mailbox { .. }));
        heard.extend(items);
        heard.pop_front()
    }
}

/// Queues a call as the shard does, and runs the queue.
fn give(actor: &Arc<dyn Resident>, request: Request) {
    if actor.queue(request) {
        Arc::clone(actor).run();
    }
}

fn request(number: i64) -> Request {
    call::sample_request(None, &[], None, &number)
}

fn said(item: &ToShard) -> String {
    match item {
        ToShard::Served { actor, ran, .. } => format!("{} {}", actor.key.name(), outcome(ran)),
        ToShard::Ran { actor, ran } => format!("{} gave {}", actor.key.name(), outcome(ran)),
        ToShard::Ended(actor) => format!("{} ended", actor.key.name()),
        ToShard::Call { key, request, .. } => {
            let Some(Operation::Call { call, .. }) = Operation::read(request.call()) else {
                unreachable!("nothing else is asked");
            };
            let call: i64 = encoding::read(call).unwrap();
            format!("{} was asked {call}", key.name())
        }
        _ => "something else".to_owned(),
    }
}

fn outcome(ran: &Ran) -> String {
    match ran {
        Ran::Unchanged { data: None, .. } => "read".to_owned(),
        Ran::Done { reply, .. } | Ran::Unchanged { reply, .. } => match call::read_outcome(reply) {
            Ok(sum) => encoding::read::<i64>(sum).unwrap().to_string(),
            Err(_) => "failed".to_owned(),
        },
        Ran::Unknown => "unknown".to_owned(),
    }
}

#[tokio::test]
async fn while_one_waits_the_others_go_on_and_its_own_calls_keep_their_order() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let (slow, _quick) = (bench.actor("slow"), bench.actor("quick"));
        for number in [-10, -20, 5] {
            give(&slow, request(number));
        }
        let _reply = bench.call("quick", 1);
        assert_eq!(bench.hears().await, "quick 1");
        bench.permits.add_permits(1);
        assert_eq!(bench.hears().await, "slow gave 10");
        let _again = bench.call("quick", 1);
        assert_eq!(bench.hears().await, "quick 2");
        bench.permits.add_permits(1);
        assert_eq!(bench.hears().await, "slow gave 30");
        assert_eq!(bench.hears().await, "slow gave 35");
    }
}

#[tokio::test]
async fn a_call_that_finds_its_actor_busy_goes_to_the_shard() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let actor = bench.actor("one");
        let first = bench.call("one", -10).unwrap();
        assert!(matches!(first, CallReply::FromHandler(_)));
        assert!(actor.has_work());
        let second = bench.call("one", 1).unwrap();
        assert!(matches!(second, CallReply::Later(_)));
        assert_eq!(bench.hears().await, "one was asked 1");
        bench.permits.add_permits(1);
        assert_eq!(bench.hears().await, "one 10");
        until("it is idle", || !actor.has_work()).await;
    }
}

/// Clients and the shard call one actor concurrently. The actor handles one call at a time, and the
/// shard must receive the outcomes in the same order.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn outcomes_are_reported_in_order_whoever_called() {
    const CLIENTS: i64 = 4;
    const CALLS: i64 = 200;
    for is_shared in SHARING_MODES {
        let bench = Arc::new(Bench::new(is_shared).await);
        let actor = bench.actor("one");
        for _ in 0..CLIENTS {
            let bench = Arc::clone(&bench);
            tokio::spawn(async move {
                for _ in 0..CALLS {
                    let _reply = bench.call("one", 1).unwrap();
                    tokio::task::yield_now().await;
                }
            });
        }
        let mut sum = 0;
        while sum < CLIENTS * CALLS {
            match bench.hears_item().await {
                ToShard::Call { request, .. } => {
                    if actor.queue(request) {
                        let actor = Arc::clone(&actor);
                        tokio::spawn(async move { actor.run() });
                    }
                }
                ToShard::Served { ran, .. } | ToShard::Ran { ran, .. } => {
                    sum += 1;
                    assert_eq!(outcome(&ran), sum.to_string());
                    bench.shard.load.take_outcomes(ran.weight());
                }
                _ => unreachable!("nothing else happens"),
            }
        }
    }
}

/// The client gets the answer at once, and the shard never sees the call.
#[tokio::test]
async fn a_read_of_what_is_backed_up_waits_for_nobody() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let _actor = bench.actor("one");
        let id = Some(RequestId(7));
        let again = || bench.ask("one", Request { id, ..request(5) }).unwrap();
        assert!(matches!(again(), CallReply::Later(_)));
        let ToShard::Served { actor, .. } = bench.hears_item().await else {
            unreachable!("its state has changed");
        };
        // The read must go through the shard, since the new state is not replicated yet.
        assert!(matches!(again(), CallReply::Later(_)));
        assert_eq!(bench.hears().await, "one 5");
        let member = Member::new(NodeId::new("a@h", 1), "h:1");
        let view = View::alone(ClusterId(7), member);
        bench.shard.lease.set(&view, Millis(u64::MAX));
        actor.set_backed_up(&view, 1, DurabilityMode::Default);
        let waits = || (bench.shard.load.bytes(), bench.shard.load.clients());
        let before = waits();
        let CallReply::Now(CallAnswer::Reply(reply)) = again() else {
            unreachable!("nobody has to be asked");
        };
        assert_eq!(call::read_outcome(&reply).map(encoding::read), Ok(Ok(5)));
        assert!(bench.heard().is_none());
        assert_eq!(waits(), before);
        actor.end();
        assert!(matches!(again(), CallReply::Later(_)));
    }
}

#[tokio::test]
async fn where_too_many_wait_nothing_is_handled() {
    for is_shared in SHARING_MODES {
        let bench = Bench::with(1, is_shared).await;
        let _actor = bench.actor("one");
        let first = bench.call("one", 1);
        assert_eq!(bench.hears().await, "one 1");
        assert!(matches!(
            bench.call("one", 1),
            Err(CallRejection::Overloaded)
        ));
        assert!(bench.heard().is_none());
        drop(first);
        let _second = bench.call("one", 1);
        assert_eq!(bench.hears().await, "one 2");
    }
}

/// If the inner handler ran nested in the outer one, the stack could grow without bound, and one
/// panic could get the other's report.
#[tokio::test]
async fn a_handler_that_calls_another_actor_leaves_the_call_to_the_shard() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let _actor = bench.actor("inner");
        let outer = std::pin::pin!(async {
            drop(bench.call("inner", 0));
            panic!("the outer one");
        });
        let report: Result<(), String> = contained(None, outer).await;
        let report = report.expect_err("it panics");
        assert!(report.starts_with("the outer one"), "{report}");
        assert_eq!(bench.hears().await, "inner was asked 0");
    }
}

#[tokio::test]
async fn many_calls_of_one_actor_do_not_hold_up_other_tasks() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        // A run also ends after a slow handler, and a busy machine can make any handler slow.
        let mut longest_run = 0;
        for attempt in 0..100 {
            let actor = bench.actor(&attempt.to_string());
            for _ in 0..10 * AT_ONCE_MAX {
                actor.queue(request(1));
            }
            Arc::clone(&actor).run();
            // No other task has run yet, so these are the outcomes of the first run alone.
            let mut outcomes = std::iter::from_fn(|| bench.heard()).count();
            longest_run = longest_run.max(outcomes);
            until("the others follow", || {
                outcomes += std::iter::from_fn(|| bench.heard()).count();
                outcomes == 10 * AT_ONCE_MAX
            })
            .await;
            if longest_run >= AT_ONCE_MAX {
                break;
            }
        }
        assert_eq!(longest_run, AT_ONCE_MAX);
    }
}

#[tokio::test]
async fn actors_wait_while_the_shard_has_too_many_outcomes() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let actor = bench.actor("one");
        bench.shard.load.add_outcome(1 << 20);
        give(&actor, request(1));
        tokio::task::yield_now().await;
        assert!(bench.heard().is_none());
        bench.shard.load.take_outcomes(1 << 20);
        assert_eq!(bench.hears().await, "one gave 1");
    }
}
