//! Rebalancing: actors move to their callers and to idle nodes, and no client notices.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::actors::with_idle;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use statekeeper::testing::Cluster;
use statekeeper::{RebalanceError, Server};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::time::{sleep, timeout};

use crate::actors::counter::Step::{self, Add, Arrive, CastTo, Every, Wait};
use crate::actors::counter::{Call, Counter, add, run};
use crate::actors::{Res, cluster, owner, steady};

const COUNTERS: usize = 60;

/// Adds one, here and by a cast at the counter "sum". The gate counts the runs of this script.
fn add_and_cast() -> Vec<Step> {
    vec![Add(1), Arrive, CastTo("sum".into(), vec![Add(1)])]
}

async fn start() -> Res<Cluster> {
    cluster(3, &Counter::default(), steady).await
}

fn counter(cluster: &Cluster, node: usize, key: impl ToString) -> Server<Counter> {
    cluster.node(node).actor::<Counter>(&key.to_string())
}

/// Creates a counter on node 0, and reads it often through the node `through`.
async fn pull(cluster: &Cluster, key: &str, through: usize) -> Res {
    add(&counter(cluster, 0, key), 0).await?;
    for _ in 0..30 {
        add(&counter(cluster, through, key), 0).await?;
    }
    Ok(())
}

/// How many of the numbered counters each node owns.
async fn spread(cluster: &Cluster) -> [usize; 3] {
    let mut owned = [0; 3];
    for key in 0..COUNTERS {
        if let Some(node) = owner::<Counter>(cluster, &key.to_string()).await {
            owned[node] += 1;
        }
    }
    owned
}

/// Creates the numbered counters on node 0, and adds to them through all nodes in turn until
/// `is_over`. Returns how often each was called.
async fn add_evenly(cluster: &Cluster, is_over: &AtomicBool) -> Res<u64> {
    let mut rounds = 0;
    while !is_over.load(Relaxed) {
        let node = rounds as usize % 3;
        let add = async |key| run(&counter(cluster, node, key), add_and_cast()).await;
        let totals = try_join_all((0..COUNTERS).map(add)).await?;
        rounds += 1;
        assert_eq!(totals, [rounds; COUNTERS]);
        sleep(Duration::from_millis(10)).await;
    }
    Ok(rounds)
}

fn is_even(owned: [usize; 3]) -> bool {
    owned.iter().all(|it| it.abs_diff(COUNTERS / 3) <= 2)
}

#[tokio::test]
async fn a_request_evens_the_load_and_no_call_or_cast_is_lost_or_handled_twice() -> Res {
    let shared = Counter::default();
    let (cluster, is_over) = (cluster(3, &shared, steady).await?, AtomicBool::new(false));
    let rebalance = async {
        shared.gate.has(6 * COUNTERS + 1).await;
        assert_eq!(spread(&cluster).await, [COUNTERS, 0, 0]);
        let moved = cluster.node(1).rebalance().await?.moved;
        assert!((38..60).contains(&moved), "{moved} moves");
        // With late load reports, node 0 gives too many away. Those move again only after further
        // calls, which the request does not wait for.
        let is_done = async || {
            is_even(spread(&cluster).await) || {
                cluster.node(1).rebalance().await.expect("it ends");
                false
            }
        };
        until("the load is even", is_done).await;
        is_over.store(true, Relaxed);
        Res::Ok(())
    };
    let (rounds, ()) = tokio::try_join!(add_evenly(&cluster, &is_over), rebalance)?;
    let calls = rounds * COUNTERS as u64;
    assert_eq!(shared.gate.arrivals() as u64, calls);
    let sum = counter(&cluster, 0, "sum");
    let has_all = async || add(&sum, 0).await.expect("the sum") == calls;
    until("all casts arrive", has_all).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_request_ends_while_actors_are_passivated_and_activated_again() -> Res {
    let idle = Duration::from_millis(300);
    let builder = move |config| steady(with_idle(config, idle));
    let cluster = cluster(3, &Counter::default(), builder).await?;
    // Each counter is activated on node 0, gets mixed callers, and then idles.
    let load = async {
        for key in (0..10 * COUNTERS).cycle() {
            for node in 0..3 {
                add(&counter(&cluster, node, key), 0).await?;
            }
            sleep(Duration::from_millis(10)).await;
        }
        Res::Ok(())
    };
    let node = cluster.node(1);
    tokio::select! {
        ended = load => ended?,
        rebalanced = timeout(WAIT_TIMEOUT, node.rebalance()) => { rebalanced??; }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn actors_move_by_themselves_but_in_a_test_only_if_it_asks() -> Res {
    let automatic = |config| steady(config).rebalance_after(Duration::from_secs(1));
    let asked = cluster(3, &Counter::default(), automatic).await?;
    let (unasked, is_over) = (start().await?, AtomicBool::new(false));
    let watch = async {
        until("the load is even", async || is_even(spread(&asked).await)).await;
        is_over.store(true, Relaxed);
        Res::Ok(())
    };
    tokio::try_join!(
        add_evenly(&asked, &is_over),
        add_evenly(&unasked, &is_over),
        watch
    )?;
    assert_eq!(spread(&unasked).await, [COUNTERS, 0, 0]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn locality_outranks_balance() -> Res {
    let cluster = start().await?;
    let caller = |key: usize| if key < 10 { 2 } else { 0 };
    // Only the calls of the last 30 s count, and a busy machine needs longer for them one by one.
    let pull = async |key: usize| pull(&cluster, &key.to_string(), caller(key)).await;
    try_join_all((0..COUNTERS).map(pull)).await?;
    assert_eq!(cluster.node(0).rebalance().await?.moved, 10);
    for key in 0..COUNTERS {
        let owner = owner::<Counter>(&cluster, &key.to_string()).await;
        assert_eq!(owner, Some(caller(key)), "{key}");
    }
    assert_eq!(
        cluster.node(2).rebalance().await?.moved,
        0,
        "nothing moves back"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_actor_that_is_never_idle_moves_with_its_timer_and_its_followers() -> Res {
    let cluster = start().await?;
    let repeat = Every(Duration::from_millis(100), add_and_cast());
    run(&counter(&cluster, 0, "hot"), [repeat]).await?;
    let mut totals = counter(&cluster, 1, "hot").follow(|to| Call::Add(0, to));
    totals.next().await.ok_or("no first answer")??;
    let (hot, is_over) = (counter(&cluster, 1, "hot"), AtomicBool::new(false));
    let client = async || {
        while !is_over.load(Relaxed) {
            run(&hot, add_and_cast()).await?;
        }
        Res::Ok(())
    };
    let rebalance = async {
        until("it moves", async || {
            cluster.node(0).rebalance().await.expect("it rebalances");
            owner::<Counter>(&cluster, "hot").await == Some(1)
        })
        .await;
        is_over.store(true, Relaxed);
        Res::Ok(())
    };
    tokio::try_join!(try_join_all((0..16).map(|_| client())), rebalance)?;
    // Only the timer adds from now on.
    let last = add(&hot, 0).await?;
    while timeout(WAIT_TIMEOUT, totals.next())
        .await?
        .ok_or("the stream has ended")??
        < last + 3
    {}
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_request_reports_an_actor_that_stays_because_its_handler_waits() -> Res {
    let shared = Counter::default();
    let cluster = cluster(3, &shared, steady).await?;
    pull(&cluster, "slow", 1).await?;
    let slow = counter(&cluster, 1, "slow");
    let rebalance = async {
        shared.gate.has(1).await;
        assert_eq!(
            cluster.node(1).rebalance().await,
            Err(RebalanceError::Stalled)
        );
        shared.gate.open();
        Res::Ok(())
    };
    tokio::try_join!(async { Ok(run(&slow, [Wait]).await?) }, rebalance)?;
    let total = run(&slow, add_and_cast()).await?;
    assert_eq!((total, shared.gate.arrivals()), (1, 2));
    assert_eq!(cluster.node(1).rebalance().await?.moved, 1);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_has_left_says_that_it_cannot_rebalance() -> Res {
    let cluster = start().await?;
    cluster.node(0).leave().await?;
    assert_eq!(
        cluster.node(0).rebalance().await,
        Err(RebalanceError::Unavailable)
    );
    Ok(())
}
