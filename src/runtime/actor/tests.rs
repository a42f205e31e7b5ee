//! Tests how an actor deduplicates requests that failed, and how its timers fire.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::call::{self, StubTransport, Version};
use crate::encoding;
use crate::error::CallError;
use crate::gen_server::{Answer, BoxError, Context, GenServer, ReplyTo};
use crate::protocol::blob::{Blob, Raw};
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::dedup::{DedupWindow, REMEMBERED_MS};
use crate::protocol::engine::{Ran, Request};
use crate::protocol::shard::{Retry, requests};
use crate::protocol::snapshot::{self, SnapshotContent, SnapshotRef};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::{ActorKind, DurabilityMode, Epoch, Key, NodeName, RequestId};
use crate::util::clock;
use crate::util::sync::lock;

use super::activation::Instance;
use super::active::ActiveActor;
use super::hosting::Hosting;
use super::ids::reply_to_retry;
use crate::runtime::this_node::ThisNode;

/// Calls another actor the first time, and counts how often it is called.
struct Asking(AtomicUsize);

impl GenServer for Asking {
    const NAME: &'static str = "asking";
    type State = usize;
    type Call = ();

    async fn init(&self, _: &Context<Self>) -> Result<usize, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        (): (),
        sum: &mut usize,
    ) -> Result<Answer, BoxError> {
        *sum += 1;
        if self.0.fetch_add(1, Relaxed) == 0 {
            cx.actor::<Self>("other").call(|_: ReplyTo<()>| ()).await?;
        }
        ReplyTo::NOBODY.reply(sum)
    }
}

/// A transport on which every call to another actor is lost.
fn lossy() -> Arc<StubTransport> {
    Arc::new(StubTransport {
        on_ask: Box::new(|_| Err(CallError::Lost)),
        ..StubTransport::at(clock::now_ms())
    })
}

fn this_node(transport: Arc<StubTransport>) -> ThisNode {
    ThisNode::new(NodeName::new("a@h"), transport)
}

/// A backup with these timers, and an empty dedup window.
pub(super) fn backup(content: SnapshotContent<Raw<'_>>, named_timers: &[&StoredTimer]) -> Blob {
    let snapshot = SnapshotRef {
        history: None,
        attempts: &[],
        tables: &[],
        dead_letters: &[],
        later_replies: &[],
        content,
        dedup: &DedupWindow::default(),
        named_timers,
        send_state: None,
        jobs: &[],
        later: &Default::default(),
    };
    snapshot.encode().expect("it is written")
}

#[tokio::test]
async fn a_client_may_retry_what_nobody_knows_but_no_copy_of_the_first_try_counts() {
    let hosting = Arc::new(Hosting::new(Asking(AtomicUsize::new(0))));
    let mut actor = ActiveActor::new(Arc::clone(&hosting), Blob::EMPTY, 0);
    let instance = Instance::new(Key::new(ActorKind::of(Asking::NAME), "one"), Epoch(1), 0);
    let this_node = this_node(lossy());
    let once = call::sample_request(Some(RequestId(7)), &[], None, &());
    let of_node = |id| Request {
        id: Some(RequestId(id)),
        ..once.clone()
    };
    let copy = Request {
        again: true,
        ..of_node(1)
    };
    // The node sends the first try twice. Then the client retries, through another node.
    let mut heard = Vec::new();
    for request in [of_node(1), copy, of_node(2 << 80), of_node(3 << 80)] {
        let served = actor
            .serve::<Asking>(&instance, &this_node, &request, &drop)
            .await;
        let Ran::Done { reply, .. } = served.ran else {
            panic!("the actor knows the outcome");
        };
        heard.push(call::read_outcome(&reply).map(encoding::read::<usize>));
    }
    let lost = || Err(CallError::Lost);
    assert_eq!(heard, [lost(), lost(), Ok(Ok(1)), Ok(Ok(1))]);
    assert_eq!(hosting.handlers.0.load(Relaxed), 2);
}

#[tokio::test]
async fn a_handler_asks_others_when_what_it_saw_is_backed_up() {
    let hosting = Arc::new(Hosting::new(Asking(AtomicUsize::new(1))));
    let mut actor = ActiveActor::new(Arc::clone(&hosting), Blob::EMPTY, 0);
    let instance = Instance::new(Key::new(ActorKind::of(Asking::NAME), "one"), Epoch(5), 0);
    let transport = lossy();
    let this_node = this_node(Arc::clone(&transport));
    let call = call::sample_request(None, &[], None, &());
    for number in 1..4 {
        actor
            .serve::<Asking>(&instance, &this_node, &call, &drop)
            .await;
        assert_eq!(*lock(&transport.awaited), None, "it asked nobody");
        hosting.handlers.0.store(0, Relaxed);
        actor
            .serve::<Asking>(&instance, &this_node, &call, &drop)
            .await;
        let generation = 5;
        let seen = Some(Version { generation, number });
        assert_eq!(lock(&transport.awaited).take(), seen);
    }
}

#[tokio::test]
async fn a_timer_fires_when_its_change_is_backed_up_even_without_disks() {
    let now = clock::now_ms();
    let call = encoding::write(&()).expect("it is written");
    let state = encoding::write_state(0, &7_usize).expect("it is written");
    let content = SnapshotContent::Timed(StoredTimer::new(now, 0, call), Raw(&state));
    // This handler asks nobody, so only the timer can have waited.
    let hosting = Arc::new(Hosting::new(Asking(AtomicUsize::new(1))));
    let mut actor = ActiveActor::new(hosting, backup(content, &[]), 1);
    let instance = Instance::new(Key::new(ActorKind::of(Asking::NAME), "one"), Epoch(1), 0);
    let transport = lossy();
    let this_node = this_node(Arc::clone(&transport));
    actor
        .serve::<Asking>(&instance, &this_node, &requests::timer(now, now), &drop)
        .await;
    assert!(lock(&transport.awaited).is_some());
}

#[tokio::test]
async fn even_an_overdue_timer_fires_again_while_the_other_actor_is_unreachable() {
    for age in [0, REMEMBERED_MS + 1_000] {
        let now = clock::now_ms();
        let call = encoding::write(&()).expect("it is written");
        let state = encoding::write_state(0, &7_usize).expect("it is written");
        let (due, after) = (now - age, 0);
        let content = SnapshotContent::Timed(StoredTimer::new(due, after, call), Raw(&state));
        let hosting = Arc::new(Hosting::new(Asking(AtomicUsize::new(0))));
        let mut actor = ActiveActor::new(hosting, backup(content, &[]), 1);
        let instance = Instance::new(Key::new(ActorKind::of(Asking::NAME), "one"), Epoch(1), 0);
        let this_node = this_node(lossy());
        let served = actor
            .serve::<Asking>(&instance, &this_node, &requests::timer(now, now), &drop)
            .await;
        let Ran::Done { data, .. } = served.ran else {
            panic!("it is no retry");
        };
        let data = data.expect("the time of the first attempt is stored");
        assert!(snapshot::due(&data).is_some());
        assert_eq!(snapshot::dead_letter_count(&data), 0);
    }
}

#[tokio::test]
async fn an_overdue_timer_of_a_durable_actor_stays_while_a_disk_has_failed() {
    let now = clock::now_ms();
    let call = encoding::write(&()).expect("it is written");
    let state = encoding::write_state(0, &7_usize).expect("it is written");
    let timer = StoredTimer::new(now - REMEMBERED_MS - 1_000, 0, call);
    let mut hosting = Hosting::new(Asking(AtomicUsize::new(1)));
    hosting.durability = DurabilityMode::Durable;
    let content = SnapshotContent::Timed(timer, Raw(&state));
    let mut actor = ActiveActor::new(Arc::new(hosting), backup(content, &[]), 1);
    let instance = Instance::new(Key::new(ActorKind::of(Asking::NAME), "one"), Epoch(1), 0);
    let mut conditions = ClusterConditions::default();
    conditions.has_stores = true;
    let this_node = this_node(Arc::new(StubTransport {
        conditions: Arc::new(conditions),
        on_disk: Err(CallError::DiskFailed(Vec::new())),
        ..StubTransport::at(now)
    }));
    let served = actor
        .serve::<Asking>(&instance, &this_node, &requests::timer(now, now), &drop)
        .await;
    // Without a new backup, the old one still has the timer.
    assert!(matches!(served.ran, Ran::Done { data: None, .. }));
}

#[test]
fn a_client_whose_reply_is_forgotten_hears_how_the_call_ended() {
    let error = |retry| call::read_outcome(&reply_to_retry(retry)?).err();
    assert!(matches!(
        error(Retry::Executed),
        Some(crate::CallError::Answer(_))
    ));
    assert!(matches!(
        error(Retry::Failed),
        Some(CallError::FailureForgotten)
    ));
}

#[tokio::test]
async fn timers_that_are_due_together_fire_each_other_and_wait_for_no_tick() {
    let call = encoding::write(&()).expect("it is written");
    let state = encoding::write_state(0, &0_usize).expect("it is written");
    let timers = [("a", 5), ("b", 6), ("c", 7), ("d", 8)].map(|(name, due)| StoredTimer {
        name: name.into(),
        ..StoredTimer::new(due, 0, call.clone())
    });
    let backup = backup(SnapshotContent::State(Raw(&state)), &timers.each_ref());
    let hosting = Arc::new(Hosting::new(Asking(AtomicUsize::new(1))));
    let mut actor = ActiveActor::new(hosting, backup, 0);
    let instance = Instance::new(Key::new(ActorKind::of(Asking::NAME), "one"), Epoch(1), 0);
    let this_node = this_node(lossy());
    let (mut next, mut versions) = (Some(requests::timer(5, 7)), Vec::new());
    while let Some(request) = next {
        let mut served = actor
            .serve::<Asking>(&instance, &this_node, &request, &drop)
            .await;
        let again = actor
            .serve::<Asking>(&instance, &this_node, &request, &drop)
            .await;
        assert!(again.casts.is_empty(), "the home has fired it, too");
        versions.push(again.ver);
        next = served.casts.pop().map(|cast| cast.request);
    }
    assert_eq!(versions, [1, 2, 3]);
}
