//! Methods that reply later: on real nodes, and in the simulation.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::{Cluster, Simulation};
use statekeeper::{
    Answer, CallError, Context, GenServer, Node, NodeBuilder, Outcome, PENDING_REPLIES_MAX,
    Pending, ReplyTo,
};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::task::JoinHandle;

use crate::actors::auction::{Auction, AuctionClient, Declined, Purse};
use crate::actors::exports::command;
use crate::actors::{Res, power_cycle, solo, steady};

const HOUR_MS: u64 = 3_600_000;
const RETRY: Duration = Duration::from_secs(120);

fn hosting(config: Config) -> NodeBuilder {
    steady(config)
        .register(Auction::actor())
        .register(Purse::actor())
}

async fn one_node() -> Res<Node> {
    Ok(hosting(Config::new("solo")).solo().start().await?)
}

fn ask_winner(auction: AuctionClient) -> JoinHandle<Result<String, CallError>> {
    tokio::spawn(auction.winner(HOUR_MS).into_future())
}

async fn runs(auction: &AuctionClient) -> u64 {
    let state = auction.state().await.ok().flatten();
    state.map_or(0, |auction| auction.runs)
}

async fn until_runs(auction: &AuctionClient, count: usize) {
    until("the calls have run", async || {
        runs(auction).await == count as u64
    })
    .await;
}

#[tokio::test]
async fn a_reply_travels_with_a_result_a_timer_and_a_job() -> Res {
    let cluster = Cluster::start(3, hosting).await?;
    let auction = |node| cluster.node(node).actor::<Auction>("lamp");
    assert_eq!(auction(0).bid("ann".into(), 0).await?, Err(Declined::Zero));
    assert_eq!(auction(1).bid("ann".into(), 60).await?, Ok(60));
    assert_eq!(
        auction(2).bid("ann".into(), 60).await?,
        Err(Declined::TooPoor)
    );
    assert_eq!(
        runs(&auction(0)).await,
        2,
        "only the first refusal rolls back"
    );
    assert_eq!(auction(0).appraise(false).await?, "worth 7");
    assert_eq!(auction(1).appraise(true).await?, "quick");
    Ok(())
}

#[tokio::test]
async fn a_reply_commits_with_its_method_and_is_given_once() -> Res {
    let node = one_node().await?;
    let auction = node.actor::<Auction>("lamp");
    let with_id = || auction.clone().with_id("first");
    let callers = [auction.clone(), with_id(), with_id()].map(ask_winner);
    until_runs(&auction, 2).await;
    assert_eq!(auction.close(String::new()).await?, Err(Declined::Zero));
    for name in ["ann", "bob"] {
        auction.close(name.into()).await?.expect("no refusal");
    }
    for winner in try_join_all(callers).await? {
        assert_eq!(winner?, "ann");
    }
    auction.appraise(true).await?;
    assert_eq!(with_id().winner(HOUR_MS).await?, "ann");
    assert_eq!(runs(&auction).await, 3);
    Ok(())
}

#[tokio::test]
async fn a_timeout_the_deadline_and_a_deletion_leave_the_outcome_unknown() -> Res {
    let node = one_node().await?;
    let auction = node.actor::<Auction>("lamp");
    let hurried = auction.winner(HOUR_MS).timeout(Duration::from_millis(50));
    assert_eq!(hurried.await, Err(CallError::Unknown { timeout_ms: 50 }));
    for _ in 0..2 {
        let expired = auction.winner(50).with_id("short").retry_for(RETRY).await;
        assert_eq!(expired, Err(CallError::Abandoned));
    }
    assert_eq!(CallError::Abandoned.outcome(), Outcome::Unknown);

    let caller = ask_winner(auction.clone());
    until_runs(&auction, 3).await;
    auction.delete().await?;
    assert_eq!(caller.await?, Err(CallError::Abandoned));

    // A reply outlives the actor that gives it.
    let caller = ask_winner(auction.clone());
    until_runs(&auction, 1).await;
    auction.close("deleter".into()).await?.expect("no refusal");
    assert_eq!(caller.await??, "deleter");
    assert!(auction.state().await?.is_none());
    Ok(())
}

#[tokio::test]
async fn the_retries_of_many_abandoned_calls_are_not_reported_as_done() -> Res {
    let node = one_node().await?;
    let auction = node.actor::<Auction>("lamp");
    let ask = |id: u64| auction.winner(HOUR_MS).with_id(id).retry_for(RETRY);
    let callers = Vec::from_iter((0..300).map(|id| tokio::spawn(ask(id).into_future())));
    until_runs(&auction, callers.len()).await;
    auction.delete().await?;
    try_join_all(callers).await?;
    for id in 0..300 {
        assert_eq!(ask(id).await, Err(CallError::Abandoned), "{id}");
    }
    Ok(())
}

#[tokio::test]
async fn a_caller_goes_on_waiting_for_a_moment_while_its_node_leaves() -> Res {
    let cluster = Cluster::start(3, hosting).await?;
    let auction = |node| cluster.node(node).actor::<Auction>("lamp");
    auction(2).close("nobody".into()).await?.expect("a reply");
    let caller = ask_winner(auction(0).timeout(WAIT_TIMEOUT));
    until_runs(&auction(2), 1).await;
    let (node, began) = (cluster.node(0), tokio::time::Instant::now());
    let leave = tokio::spawn(async move { node.leave().await });
    let is_leaving = async || matches!(auction(0).state().await, Err(CallError::Leaving));
    until("the node leaves", is_leaving).await;
    let closed = auction(2).close("ann".into()).retry_for(RETRY).await?;
    closed.expect("a reply");
    match caller.await? {
        // A slow machine may use up the time.
        Err(CallError::Lost) => assert!(began.elapsed() > Duration::from_millis(900)),
        reply => assert_eq!(reply?, "ann"),
    }
    Ok(leave.await??)
}

#[tokio::test]
async fn neither_a_handler_nor_a_send_waits_and_no_other_actor_replies() -> Res {
    let node = one_node().await?;
    let [auction, other] = ["lamp", "other"].map(|key| node.actor::<Auction>(key));
    assert!(auction.pry().await?.contains("a handler cannot wait"));
    let failure = async || auction.state().await.ok()??.failure;
    until("the result is there", async || failure().await.is_some()).await;
    assert!(
        failure()
            .await
            .is_some_and(|text| text.contains("`send_with_result` cannot wait"))
    );
    assert!(other.state().await?.is_none());

    let caller = ask_winner(auction.clone());
    until_runs(&auction, 1).await;
    let pending = auction.state().await?.expect("a state").waiting[0];
    let error = other.give(pending).await.expect_err("it is not its own");
    assert!(
        error.to_string().contains("belongs to another actor"),
        "{error}"
    );
    auction.give(pending).await?;
    assert_eq!(caller.await??, "given");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_pending_replies_are_bounded_and_shown_and_their_callers_outlast_a_failover() -> Res {
    let cluster = Cluster::start(3, hosting).await?;
    let auction = |node| {
        cluster
            .node(node)
            .actor::<Auction>("lamp")
            .timeout(10 * WAIT_TIMEOUT)
    };
    auction(2)
        .close(String::from("nobody"))
        .await?
        .expect("no refusal");
    let mut callers = Vec::new();
    // Without batches, the mailbox would refuse some.
    while callers.len() < PENDING_REPLIES_MAX {
        callers.extend((0..100).map(|number| ask_winner(auction(number % 2))));
        until_runs(&auction(0), callers.len()).await;
    }
    assert_eq!(auction(0).winner(HOUR_MS).await, Err(CallError::Overloaded));

    let node = cluster.node(0);
    let details = node
        .inspect()
        .timeout(WAIT_TIMEOUT)
        .actor("auction", "lamp")
        .await?;
    let count = details.pending_replies.len() + details.pending_replies_omitted;
    assert_eq!(count, PENDING_REPLIES_MAX);
    // Each node has at most one query and one watch under way.
    assert!(details.queue <= 4, "{}", details.queue);
    let shown = command(&node, "actor show auction lamp").await?.join("\n");
    assert!(
        shown.contains("pending replies") && shown.contains("winner"),
        "{shown}"
    );

    cluster.kill(2).await;
    auction(1)
        .close("ann".into())
        .retry_for(RETRY)
        .await?
        .expect("no refusal");
    for winner in try_join_all(callers).await? {
        assert_eq!(winner?, "ann");
    }
    assert_eq!(auction(0).bid("ann".into(), 1).await?, Ok(1));
    Ok(())
}

#[tokio::test]
async fn an_id_outlasts_its_window_a_deploy_and_a_power_loss_while_its_reply_is_pending() -> Res {
    let with_disk = |config| steady(config).disk().register(Barrier);
    let cluster = Cluster::start(3, with_disk).await?;
    let barrier = |node| cluster.node(node).actor::<Barrier>("gate");
    let first = barrier(0)
        .with_id("first")
        .timeout(Duration::from_millis(1));
    until("the call has run", async || {
        let outcome = first.call(BarrierCall::Wait).await;
        assert!(outcome.is_err(), "{outcome:?}");
        barrier(0).state().await.is_ok_and(|state| state.is_some())
    })
    .await;
    // These push the id out of the dedup window, and out of the applied ids.
    let end = tokio::time::Instant::now() + 3 * Barrier::ID_WINDOW;
    for id in (0_u64..).take_while(|id| *id < 400 || tokio::time::Instant::now() < end) {
        barrier(1).with_id(id).call(BarrierCall::Count).await?;
    }
    power_cycle(&cluster).await?;

    let retry = barrier(1).with_id("first");
    let retry = tokio::spawn(async move { retry.call(BarrierCall::Wait).await });
    for node in [0, 2] {
        cluster.upgrade(node, with_disk).await?;
    }
    assert_eq!(barrier(2).call(BarrierCall::Open).await?, 1);
    assert_eq!(retry.await??, 7);
    Ok(())
}

/// A `GenServer` that is written by hand.
struct Barrier;

#[derive(Serialize, Deserialize)]
enum BarrierCall {
    Wait(ReplyTo<u8>),
    Count(ReplyTo<()>),
    /// Replies with the number of callers that have waited.
    Open(ReplyTo<usize>),
}

impl GenServer for Barrier {
    const NAME: &'static str = "barrier";
    const ID_WINDOW: Duration = Duration::from_secs(1);
    type State = (Vec<Pending<u8>>, u64);
    type Call = BarrierCall;

    async fn init(&self, _: &Context<Self>) -> Res<Self::State> {
        Ok((Vec::new(), 0))
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: BarrierCall,
        (waiting, count): &mut Self::State,
    ) -> Res<Answer> {
        match call {
            BarrierCall::Wait(to) => {
                let (later, pending) = cx.later();
                waiting.push(pending);
                to.reply_later(later)
            }
            BarrierCall::Count(to) => {
                *count += 1;
                to.reply(&())
            }
            BarrierCall::Open(to) => {
                waiting
                    .iter()
                    .try_for_each(|pending| pending.reply(cx, &7))?;
                to.reply(&waiting.len())
            }
        }
    }
}

#[tokio::test]
async fn another_call_under_the_id_of_a_pending_reply_is_refused() -> Res {
    let node = solo(Barrier).await?;
    let barrier = node.actor::<Barrier>("gate").with_id("first");
    let waiting = barrier.clone();
    let caller = tokio::spawn(async move { waiting.call(BarrierCall::Wait).await });
    until("it waits", async || {
        barrier.state().await.is_ok_and(|state| state.is_some())
    })
    .await;
    let reused = node
        .actor::<Barrier>("gate")
        .with_id("first")
        .call(BarrierCall::Open)
        .await;
    assert_eq!(reused, Err(CallError::IdReused { was_applied: true }));
    caller.abort();
    Ok(())
}

#[test]
fn each_simulated_bid_runs_once_and_gets_the_decision_of_its_purse() {
    let simulation = Simulation::new()
        .register(Auction::actor())
        .register(Purse::actor());
    simulation.run(seeds_at_depth(5, 30, 300), async |sim| {
        let auction = sim.actor::<Auction>("lamp").retry_for(RETRY);
        let bids = (0..6).map(|_| auction.bid("ann".into(), 30).into_future());
        let mut reserved = Vec::new();
        for decision in join_all(bids).await {
            reserved.push(decision?.unwrap_or_default());
        }
        reserved.sort_unstable();
        assert_eq!(reserved, [0, 0, 0, 30, 60, 90]);
        assert_eq!(auction.appraise(false).await?, "worth 7");
        sim.settle().await;
        assert_eq!(runs(&auction).await, 7);
        Ok(())
    });
}

#[test]
fn an_abandoned_call_stays_abandoned_for_as_long_as_its_retries_renew_its_id() {
    let simulation = Simulation::new().register(Auction::actor());
    simulation.run(0..1, async |sim| {
        sim.settle().await;
        let auction = sim.actor::<Auction>("lamp");
        for round in 0..20_u64 {
            let retry = auction.winner(50).with_id("first").await;
            assert_eq!(retry, Err(CallError::Abandoned), "round {round}");
            for number in 0..40_u64 {
                let other = auction.close("ann".into()).with_id((round, number));
                other.await?.expect("no refusal");
            }
            sim.sleep(Duration::from_secs(55)).await;
        }
        assert_eq!(runs(&auction).await, 1);
        Ok(())
    });
}
