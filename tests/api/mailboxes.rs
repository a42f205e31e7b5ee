//! Tests which requests the mailbox of a slow actor admits, refuses and drops, and their order.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all, try_join_all};
use futures_util::{FutureExt, StreamExt};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, BoxError, CallError, Context, JobFailure, Node};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, timeout};

use crate::actors::gate::Gate;
use crate::actors::{Res, steady};

/// At this pace, fewer than [`BURST`] calls fit into the timeout.
const SLOW_MS: u64 = WAIT_TIMEOUT.as_millis() as u64 / 500;
const BURST: usize = 600;

/// The marks of the timer and of the job, and the first one of the sends.
const TIMER: usize = 10_000;
const JOB: usize = 10_001;
const SENT: usize = 20_000;

/// The marks of the handlers that have run, in order.
#[derive(Default, Serialize, Deserialize)]
struct Desk(Vec<usize>);

#[statekeeper::actor(name = "desk", services = Arc<Gate>)]
impl Desk {
    async fn work(&mut self, mark: usize, ms: u64) -> usize {
        if ms > 0 {
            sleep(Duration::from_millis(ms)).await;
        }
        self.0.push(mark);
        mark
    }

    async fn wait(&mut self, gate: &Arc<Gate>) -> usize {
        gate.pass().await;
        gate.arrivals()
    }

    fn look(&self, gate: &Arc<Gate>) {
        gate.arrive();
    }

    async fn wait_and_schedule(
        &mut self,
        cx: &Context<Self>,
        gate: &Arc<Gate>,
    ) -> Result<(), BoxError> {
        gate.pass().await;
        cx.timer("now")
            .after(Duration::ZERO, cx.me().arrive(TIMER))?;
        cx.job("now").start(NothingJob { mark: JOB })?;
        cx.actor::<Self>("relay").relay().send(cx)?;
        Ok(())
    }

    #[job(result = ended)]
    async fn nothing(mark: usize) -> Result<usize, BoxError> {
        Ok(mark)
    }

    fn ended(&mut self, gate: &Arc<Gate>, result: Result<usize, JobFailure>) {
        self.0.extend(result);
        gate.arrive();
    }

    fn relay(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.actor::<Self>("hot").arrive(SENT).send(cx)?;
        Ok(())
    }

    fn arrive(&mut self, gate: &Arc<Gate>, mark: usize) {
        self.0.push(mark);
        gate.arrive();
    }

    /// Is slow until the gate has had so many arrivals.
    async fn dawdle(&mut self, gate: &Arc<Gate>, mark: usize, arrivals: usize) -> usize {
        let ms = if gate.arrivals() < arrivals { 50 } else { 0 };
        self.work(mark, ms).await
    }

    fn flood(&mut self, cx: &Context<Self>, mark: usize) -> Result<(), BoxError> {
        cx.actor::<Self>("hot").dawdle(mark, 1).send(cx)?;
        Ok(())
    }

    /// Uses so much CPU time, and then holds its thread until the gate is open.
    fn compute(&mut self, gate: &Arc<Gate>, ms: u64) {
        let end = cpu_time() + Duration::from_millis(ms);
        while cpu_time() < end {}
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !gate.arrive() {
            assert!(Instant::now() < deadline, "the gate stays closed");
            std::thread::sleep(Duration::from_millis(5));
        }
        self.0.push(0);
    }

    /// Uses 5 ms of CPU time and a timer of tokio. Returns the thread that has done so.
    async fn compute_thread(&mut self) -> String {
        let end = cpu_time() + Duration::from_millis(5);
        while cpu_time() < end {}
        let thread = format!("{:?}", std::thread::current().id());
        sleep(Duration::from_millis(1)).await;
        thread
    }

    fn send_for_task(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        cx.actor::<Self>("receiver").record_task().send(cx)?;
        Ok(())
    }

    fn record_task(&mut self, gate: &Arc<Gate>) {
        // On a slow machine, the handler moves to the compute pool, which has no tasks.
        let task = tokio::task::try_id().and_then(|id| id.to_string().parse().ok());
        self.0.push(task.unwrap_or(usize::MAX - self.0.len()));
        gate.arrive();
    }
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Two nodes, of which the first owns the desk "hot".
struct Office {
    cluster: Cluster,
    gate: Arc<Gate>,
}

impl Office {
    async fn start() -> Res<Self> {
        let gate = Arc::<Gate>::default();
        let services = Arc::clone(&gate);
        let builder = move |config| steady(config).register(Desk::actor(Arc::clone(&services)));
        let cluster = Cluster::start(2, builder).await?;
        let office = Self { cluster, gate };
        for node in 0..2 {
            office.hot(node).work(0, 0).await?;
        }
        Ok(office)
    }

    fn hot(&self, node: usize) -> DeskClient {
        self.cluster.node(node).actor::<Desk>("hot")
    }

    /// Runs handlers of these times, and then one with the id "wait" that waits at the gate.
    async fn block_after(&self, times_ms: &[u64]) -> Res {
        for ms in times_ms {
            self.hot(0).work(0, *ms).await?;
        }
        drop(begun(self.hot(0).wait().with_id("wait")));
        self.gate.has(1).await;
        Ok(())
    }

    /// Makes quick calls, and returns once the mailbox has admitted or refused each of them.
    async fn burst(&self, desk: DeskClient, len: usize) -> Res<Vec<Begun<usize>>> {
        let calls = Vec::from_iter((1..=len).map(|mark| begun(desk.work(mark, 0))));
        desk.committed_state().await?;
        Ok(calls)
    }

    async fn marks(&self) -> Res<Vec<usize>> {
        let desk = self.hot(0).committed_state().await?.ok_or("no desk")?;
        Ok(desk.0.into_iter().filter(|mark| *mark > 0).collect())
    }
}

type Begun<T> = BoxFuture<'static, Result<T, CallError>>;

/// Polls a call once, so that it is sent.
fn begun<T: Send + 'static>(
    call: impl IntoFuture<Output = Result<T, CallError>, IntoFuture: Send + 'static>,
) -> Begun<T> {
    let mut call = call.into_future().boxed();
    match unconstrained(&mut call).now_or_never() {
        Some(outcome) => std::future::ready(outcome).boxed(),
        None => call,
    }
}

/// The replies, after a check that all other calls were refused.
async fn admitted<T>(calls: Vec<Begun<T>>) -> Vec<T> {
    let outcomes = join_all(calls).await.into_iter();
    let check = |error| assert_eq!(error, CallError::Overloaded);
    outcomes
        .flat_map(|outcome| outcome.map_err(check))
        .collect()
}

fn overload_alarm(node: &Node) -> Option<String> {
    let mut alarms = node.alarms().into_iter();
    Some(
        alarms
            .find(|alarm| alarm.kind == AlarmKind::Overloaded)?
            .text,
    )
}

#[tokio::test]
#[ignore = "slow"]
async fn a_late_call_is_refused_at_once_and_casts_and_admitted_calls_run() -> Res {
    let office = Office::start().await?;
    office.block_after(&[3 * SLOW_MS; 4]).await?;
    let calls = office.burst(office.hot(1), BURST).await?;
    let owner = office.cluster.node(0);
    until("the alarm names the actor", async || {
        for node in 0..2 {
            assert_eq!(
                office.hot(node).work(1, 0).await,
                Err(CallError::Overloaded)
            );
        }
        overload_alarm(&owner).is_some_and(|text| text.contains("desk 'hot'"))
    })
    .await;
    office.hot(1).work(1_000, 0).cast()?;
    let patient = begun(office.hot(1).timeout(10 * WAIT_TIMEOUT).work(1_001, 0));
    office.hot(1).committed_state().await?;

    office.gate.open();
    let mut expected = admitted(calls).await;
    assert!((1..BURST).contains(&expected.len()), "{}", expected.len());
    expected.extend([1_000, patient.await?]);
    assert_eq!(office.marks().await?, expected);
    until("the alarm ends", async || overload_alarm(&owner).is_none()).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_burst_that_fits_is_admitted_after_one_slow_call_and_despite_a_short_timeout() -> Res {
    let office = Office::start().await?;
    office
        .block_after(&[[2; 30].as_slice(), &[35 * SLOW_MS]].concat())
        .await?;
    let hasty = office.hot(0).timeout(Duration::from_millis(1));
    for outcome in join_all((1..=BURST).map(|mark| begun(hasty.work(mark, 0)))).await {
        assert!(
            matches!(outcome, Err(CallError::Unknown { .. })),
            "{outcome:?}"
        );
    }
    // The handler at the gate may be a second slow one, so this call is admitted before it ends.
    let last = begun(office.hot(0).work(0, 0));
    office.hot(0).committed_state().await?;
    office.gate.open();
    last.await?;
    assert_eq!(office.marks().await?, Vec::from_iter(1..=BURST));
    Ok(())
}

#[tokio::test]
async fn the_retry_of_a_finished_call_overtakes_the_calls_that_would_evict_its_reply() -> Res {
    let office = Office::start().await?;
    let finished = || office.hot(0).work(SENT, 0).with_id("finished");
    finished().await?;
    office.block_after(&[30; 4]).await?;
    let _calls = Vec::from_iter((0..400_u64).map(|id| begun(office.hot(0).work(1, 1).with_id(id))));
    let retry = begun(finished());
    office.hot(0).committed_state().await?;
    office.gate.open();
    assert_eq!(retry.await, Ok(SENT));
    Ok(())
}

#[tokio::test]
async fn a_full_mailbox_refuses_no_retry_of_a_finished_running_or_queued_call() -> Res {
    let office = Office::start().await?;
    office.hot(0).work(SENT, 0).with_id("finished").await?;
    office.block_after(&[]).await?;
    let queued = begun(office.hot(0).work(JOB, 0).with_id("queued"));
    let calls = office.burst(office.hot(0), 1_600).await?;
    let retries = [
        begun(office.hot(1).work(SENT, 0).with_id("finished")),
        begun(office.hot(1).wait().with_id("wait")),
        begun(office.hot(1).work(JOB, 0).with_id("queued")),
    ];
    assert_eq!(
        office.hot(1).wait().with_id("new").await,
        Err(CallError::Overloaded)
    );
    office.gate.open();
    assert_eq!(try_join_all(retries).await?, [SENT, 1, queued.await?]);
    assert!(admitted(calls).await.len() < 1_600);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_try_that_would_outlast_its_retry_period_is_refused_under_overload() -> Res {
    let office = Office::start().await?;
    office.block_after(&[3 * SLOW_MS; 4]).await?;
    let _calls = office.burst(office.hot(0), BURST).await?;
    let patient = office.hot(0).timeout(10 * WAIT_TIMEOUT);
    assert!(
        patient
            .clone()
            .retry_for(Duration::from_millis(300))
            .work(JOB, 0)
            .await
            .is_err()
    );
    office.gate.open();
    patient.state().await?;
    assert!(!office.marks().await?.contains(&JOB));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_abandoned_read_is_dropped_only_if_a_follower_has_made_it() -> Res {
    let office = Office::start().await?;
    let hasty = office.hot(0).timeout(Duration::from_millis(100));
    let mut follower = hasty.look().follow();
    follower.next().await.ok_or("it has ended")??;
    let blocker = begun(office.hot(0).wait());
    office.gate.has(2).await;
    let mut second = hasty.look().follow();
    assert!(
        timeout(Duration::from_millis(500), second.next())
            .await
            .is_err()
    );
    drop((follower, second));
    // This read outlasts the timeouts of the others.
    assert!(hasty.timeout(Duration::from_secs(2)).look().await.is_err());
    office.gate.open();
    let before = blocker.await?;
    office.hot(0).state().await?;
    assert_eq!(office.gate.arrivals(), before + 1);
    Ok(())
}

#[tokio::test]
async fn a_timer_a_job_and_a_send_overtake_calls_which_keep_their_order_and_replies() -> Res {
    let office = Office::start().await?;
    office
        .cluster
        .node(1)
        .actor::<Desk>("relay")
        .work(0, 0)
        .await?;
    office.hot(1).wait_and_schedule().cast()?;
    let calls = Vec::from_iter((1..=BURST).map(|mark| begun(office.hot(1).dawdle(mark, 4))));
    office.hot(1).committed_state().await?;
    office.gate.open();
    let in_order = Vec::from_iter(1..=BURST);
    assert_eq!(try_join_all(calls).await?, in_order);
    let mut marks = office.marks().await?;
    assert_eq!((marks.len(), marks.last()), (BURST + 3, Some(&BURST)));
    marks.retain(|mark| *mark < TIMER);
    assert_eq!(marks, in_order);
    Ok(())
}

#[tokio::test]
async fn a_follower_gets_updates_while_the_mailbox_is_full_of_calls() -> Res {
    let office = Office::start().await?;
    let _calls = Vec::from_iter((1..=1_600).map(|mark| begun(office.hot(0).dawdle(mark, 3))));
    let mut follower = office.hot(1).look().follow();
    for _ in 0..2 {
        timeout(WAIT_TIMEOUT, follower.next())
            .await?
            .ok_or("it has ended")??;
    }
    assert!(office.marks().await?.len() < 1_000);
    Ok(())
}

#[tokio::test]
async fn a_call_overtakes_a_flood_of_sends() -> Res {
    let office = Office::start().await?;
    let sender = |number: usize| office.cluster.node(1).actor::<Desk>(&number.to_string());
    try_join_all((0..BURST).map(|number| begun(sender(number).flood(SENT + number)))).await?;
    let count = async || office.marks().await.map_or(0, |marks| marks.len());
    until("the flood has arrived", async || count().await >= 10).await;
    let call = begun(office.hot(0).arrive(1));
    let before = count().await;
    call.await?;
    until("all sends arrive", async || count().await == BURST + 1).await;
    let marks = office.marks().await?;
    assert!(
        marks.iter().take(before + 5).any(|mark| *mark == 1),
        "{before}: {marks:?}"
    );
    Ok(())
}

async fn solo_office() -> Res<(Node, Arc<Gate>)> {
    let gate = Arc::<Gate>::default();
    let builder = steady(Config::new("solo")).register(Desk::actor(Arc::clone(&gate)));
    Ok((builder.solo().start().await?, gate))
}

/// The runtime has one thread, so a handler that held it would stop the test.
#[tokio::test]
#[ignore = "slow"]
async fn methods_that_compute_leave_the_workers_free_and_their_late_calls_are_refused() -> Res {
    let (node, gate) = solo_office().await?;
    let desk = |number: usize| node.actor::<Desk>(&number.to_string());
    try_join_all((0..=BURST).map(|number| begun(desk(number).work(1, 0)))).await?;
    gate.open();
    desk(0).compute(SLOW_MS).await?;
    desk(0).compute(SLOW_MS).await?;
    gate.close();
    let arrivals = gate.arrivals();
    let mut calls = vec![begun(desk(1).compute(0))];
    gate.has(arrivals + 1).await;
    calls.extend((2..=BURST).map(|number| begun(desk(number).compute(0))));
    until("the alarm names the processors", async || {
        assert_eq!(desk(0).compute(0).await, Err(CallError::Overloaded));
        assert_eq!(desk(0).work(2, 0).await, Ok(2));
        overload_alarm(&node)
            .is_some_and(|text| text.contains("processor") && text.contains("compute of desk '"))
    })
    .await;
    gate.open();
    let answered = admitted(calls).await.len();
    let mut computed = 0;
    for number in 1..=BURST {
        computed += desk(number).state().await?.ok_or("no desk")?.0.len() - 1;
    }
    assert!(
        answered == computed && (1..BURST).contains(&answered),
        "{answered}, {computed}"
    );
    Ok(())
}

#[test]
fn a_node_starts_and_computes_while_the_blocking_pool_of_tokio_is_full() -> Res {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.max_blocking_threads(1).enable_all().build()?;
    let (_unblock, blocked) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || blocked.recv());
    runtime.block_on(async {
        let (node, _) = timeout(WAIT_TIMEOUT, solo_office()).await??;
        let desk = node.actor::<Desk>("renderer");
        let worker = format!("{:?}", std::thread::current().id());
        until("the method has left the worker", async || {
            desk.compute_thread().await.expect("it computes") != worker
        })
        .await;
        Ok(())
    })
}

#[tokio::test]
async fn the_handlers_of_sends_do_not_all_run_in_the_task_of_the_courier() -> Res {
    let (node, gate) = solo_office().await?;
    let receiver = node.actor::<Desk>("receiver");
    receiver.work(0, 0).await?;
    for sent in 1..=5 {
        node.actor::<Desk>("sender").send_for_task().await?;
        gate.has(sent).await;
    }
    let mut tasks = receiver.state().await?.ok_or("no desk")?.0;
    tasks.dedup();
    assert!(tasks.len() > 4, "{tasks:?}");
    Ok(())
}
