//! Rebalancing: actors move to their callers and to idle nodes, and no client notices.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{
    Answer, BoxError, Context, GenServer, Node, NodeBuilder, RebalanceError, ReplyTo, Server,
};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::support::WAIT_TIMEOUT;
use crate::support::slow::skip_at_quick_depth;

type Res<T = ()> = Result<T, BoxError>;

const COUNTERS: usize = 60;

/// The actor type, with the data that the handlers of one test share.
#[derive(Clone, Default)]
struct Counter {
    /// How often a handler has added.
    runs: Arc<AtomicU64>,
    /// Ends a `Wait`.
    go: Arc<Notify>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    /// Adds one, here and by a cast at the counter "sum".
    Add(ReplyTo<u64>),
    Read(ReplyTo<u64>),
    /// Adds one, ten times a second.
    Repeat(ReplyTo<()>),
    Wait(ReplyTo<()>),
}

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, total: &mut u64) -> Res<Answer> {
        match call {
            Call::Add(to) => {
                *total += 1;
                if cx.key() != "sum" {
                    self.runs.fetch_add(1, Relaxed);
                    cx.server::<Self>("sum").cast(Call::Add(ReplyTo::NOBODY))?;
                }
                to.reply(total)
            }
            Call::Read(to) => to.reply(total),
            Call::Repeat(to) => {
                let add = Call::Add(ReplyTo::NOBODY);
                cx.timer("add").every(Duration::from_millis(100), add)?;
                to.reply(&())
            }
            Call::Wait(to) => {
                self.runs.fetch_add(1, Relaxed);
                self.go.notified().await;
                to.reply(&())
            }
        }
    }
}

async fn start(counter: &Counter, more: fn(NodeBuilder) -> NodeBuilder) -> Res<Cluster> {
    let counter = counter.clone();
    let builder = move |config| {
        let config = Config {
            call_timeout: WAIT_TIMEOUT,
            ..config
        };
        more(Node::builder(config).register(counter.clone()))
    };
    Cluster::start(3, builder).await
}

fn counter(cluster: &Cluster, node: usize, key: impl ToString) -> Server<Counter> {
    cluster.node(node).server(&key.to_string())
}

/// Creates a counter on node 0, and reads it often through the node `through`.
async fn pull(cluster: &Cluster, key: &str, through: usize) -> Res {
    counter(cluster, 0, key).call(Call::Read).await?;
    for _ in 0..30 {
        counter(cluster, through, key).call(Call::Read).await?;
    }
    Ok(())
}

async fn owner(cluster: &Cluster, key: &str) -> Res<Option<usize>> {
    let found = cluster.node(0).whereis::<Counter>(key).await?;
    let name = found.and_then(|it| it.node);
    Ok((0..3).find(|it| Some(cluster.node(*it).name()) == name.as_ref()))
}

/// How many of the numbered counters each node owns.
async fn spread(cluster: &Cluster) -> Res<[usize; 3]> {
    let mut owned = [0; 3];
    for key in 0..COUNTERS {
        owner(cluster, &key.to_string())
            .await?
            .into_iter()
            .for_each(|it| owned[it] += 1);
    }
    Ok(owned)
}

/// Creates the numbered counters on node 0, and adds to them through all nodes in turn until
/// `is_over`. Returns how often each was called.
async fn add_evenly(cluster: &Cluster, is_over: &AtomicBool) -> Res<u64> {
    let mut rounds = 0;
    while !is_over.load(Relaxed) {
        let add = |key| async move {
            counter(cluster, rounds as usize % 3, key)
                .call(Call::Add)
                .await
        };
        let totals = try_join_all((0..COUNTERS).map(add)).await?;
        rounds += 1;
        assert_eq!(totals, [rounds; COUNTERS]);
        sleep(Duration::from_millis(10)).await;
    }
    Ok(rounds)
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> Res<bool>) -> Res {
    let began = Instant::now();
    while !holds().await? {
        assert!(began.elapsed() < WAIT_TIMEOUT, "never: {what}");
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

fn is_even(owned: [usize; 3]) -> bool {
    owned.iter().all(|it| it.abs_diff(COUNTERS / 3) <= 2)
}

#[tokio::test]
async fn a_request_evens_the_load_and_no_call_or_cast_is_lost_or_handled_twice() -> Res {
    let shared = Counter::default();
    let (cluster, is_over) = (start(&shared, |it| it).await?, AtomicBool::new(false));
    let rebalance = async {
        until("all are called", async || {
            Ok(shared.runs.load(Relaxed) > 6 * COUNTERS as u64)
        })
        .await?;
        assert_eq!(spread(&cluster).await?, [COUNTERS, 0, 0]);
        let moved = cluster.node(1).rebalance().await?.moved;
        let owned = spread(&cluster).await?;
        assert!(
            is_even(owned) && (38..60).contains(&moved),
            "{moved} moves: {owned:?}"
        );
        is_over.store(true, Relaxed);
        Res::Ok(())
    };
    let (rounds, ()) = tokio::try_join!(add_evenly(&cluster, &is_over), rebalance)?;
    let calls = rounds * COUNTERS as u64;
    assert_eq!(shared.runs.load(Relaxed), calls);
    let sum = counter(&cluster, 0, "sum");
    until("all casts arrive", async || {
        Ok(sum.call(Call::Read).await? == calls)
    })
    .await
}

#[tokio::test]
async fn a_request_ends_while_actors_are_passivated_and_activated_again() -> Res {
    let builder = |config| {
        let (idle, call_timeout) = (Duration::from_millis(300), WAIT_TIMEOUT);
        let config = Config {
            idle,
            call_timeout,
            ..config
        };
        Node::builder(config).register(Counter::default())
    };
    let cluster = Cluster::start(3, builder).await?;
    // Each counter is activated on node 0, gets mixed callers, and then idles.
    let load = async {
        for key in (0..10 * COUNTERS).cycle() {
            for node in 0..3 {
                counter(&cluster, node, key).call(Call::Read).await?;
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
async fn actors_move_by_themselves_but_in_a_test_only_if_it_asks() -> Res {
    skip_at_quick_depth!();
    let asked = start(&Counter::default(), |it| {
        it.rebalance_after(Duration::from_secs(1))
    })
    .await?;
    let (unasked, is_over) = (
        start(&Counter::default(), |it| it).await?,
        AtomicBool::new(false),
    );
    let watch = async {
        until("the load is even", async || {
            Ok(is_even(spread(&asked).await?))
        })
        .await?;
        is_over.store(true, Relaxed);
        Res::Ok(())
    };
    tokio::try_join!(
        add_evenly(&asked, &is_over),
        add_evenly(&unasked, &is_over),
        watch
    )?;
    assert_eq!(spread(&unasked).await?, [COUNTERS, 0, 0]);
    Ok(())
}

#[tokio::test]
async fn locality_outranks_balance() -> Res {
    let cluster = start(&Counter::default(), |it| it).await?;
    let caller = |key: usize| if key < 10 { 2 } else { 0 };
    for key in 0..COUNTERS {
        pull(&cluster, &key.to_string(), caller(key)).await?;
    }
    assert_eq!(cluster.node(0).rebalance().await?.moved, 10);
    for key in 0..COUNTERS {
        assert_eq!(
            owner(&cluster, &key.to_string()).await?,
            Some(caller(key)),
            "{key}"
        );
    }
    assert_eq!(
        cluster.node(2).rebalance().await?.moved,
        0,
        "nothing moves back"
    );
    Ok(())
}

#[tokio::test]
async fn an_actor_that_is_never_idle_moves_with_its_timer_and_its_followers() -> Res {
    let cluster = start(&Counter::default(), |it| it).await?;
    counter(&cluster, 0, "hot").call(Call::Repeat).await?;
    let mut totals = counter(&cluster, 1, "hot").follow(Call::Read);
    totals.next().await.ok_or("no first answer")??;
    let (hot, is_over) = (counter(&cluster, 1, "hot"), AtomicBool::new(false));
    let client = async || {
        while !is_over.load(Relaxed) {
            hot.call(Call::Add).await?;
        }
        Res::Ok(())
    };
    let rebalance = async {
        until("it moves", async || {
            cluster.node(0).rebalance().await?;
            Ok(owner(&cluster, "hot").await? == Some(1))
        })
        .await?;
        is_over.store(true, Relaxed);
        Res::Ok(())
    };
    tokio::try_join!(try_join_all((0..16).map(|_| client())), rebalance)?;
    // Only the timer adds from now on.
    let last = hot.call(Call::Read).await?;
    while timeout(WAIT_TIMEOUT, totals.next())
        .await?
        .ok_or("the stream has ended")??
        < last + 3
    {}
    Ok(())
}

#[tokio::test]
async fn an_actor_whose_handler_waits_stays_and_goes_on() -> Res {
    let shared = Counter::default();
    let cluster = start(&shared, |it| it).await?;
    pull(&cluster, "slow", 1).await?;
    let slow = counter(&cluster, 1, "slow");
    let rebalance = async {
        until("the handler waits", async || {
            Ok(shared.runs.load(Relaxed) == 1)
        })
        .await?;
        assert_eq!(cluster.node(1).rebalance().await?.moved, 0);
        shared.go.notify_one();
        Res::Ok(())
    };
    tokio::try_join!(async { Ok(slow.call(Call::Wait).await?) }, rebalance)?;
    assert_eq!(
        (slow.call(Call::Add).await?, shared.runs.load(Relaxed)),
        (1, 2)
    );
    Ok(())
}

#[tokio::test]
async fn a_node_that_has_left_says_that_it_cannot_rebalance() -> Res {
    let cluster = start(&Counter::default(), |it| it).await?;
    cluster.node(0).leave().await?;
    assert_eq!(
        cluster.node(0).rebalance().await,
        Err(RebalanceError::Unavailable)
    );
    Ok(())
}
