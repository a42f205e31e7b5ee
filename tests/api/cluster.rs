//! `testing::Cluster`, as a user tests actors with it: several nodes in this process, which are
//! killed, partitioned and restarted.

use std::collections::HashMap;
use std::env::temp_dir;
use std::fs;
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::support::depth::at_depth;

type Res = Result<(), BoxError>;

struct Counter;

#[derive(Serialize, Deserialize)]
struct Add(u64, ReplyTo<u64>);

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Add;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Add(n, to): Add,
        total: &mut u64,
    ) -> Result<Answer, BoxError> {
        *total += n;
        to.reply(total)
    }
}

async fn counters(nodes: usize) -> Result<Cluster, BoxError> {
    Cluster::start(nodes, |config| Node::builder(config).register(Counter)).await
}

async fn add(cluster: &Cluster, node: usize, n: u64) -> Result<u64, CallError> {
    let server = cluster.node(node).server::<Counter>("visits");
    let server = server.with_id(rand::random::<u64>());
    loop {
        match server.call(|to| Add(n, to)).await {
            // On a busy machine, live nodes may be evicted as well. The id makes the retry
            // idempotent.
            Err(CallError::Suspended(_) | CallError::Lost | CallError::Unknown { .. }) => {
                sleep(Duration::from_millis(5)).await;
            }
            answer => return answer,
        }
    }
}

#[tokio::test]
async fn a_node_between_two_that_are_partitioned_from_each_other_comes_back() -> Res {
    let cluster = counters(3).await?;
    assert_eq!(add(&cluster, 0, 1).await?, 1);
    cluster.cut(0, 1);
    assert_eq!(add(&cluster, 1, 1).await?, 2);
    sleep(Duration::from_secs(1)).await;
    cluster.ready().await?;
    cluster.kill(2).await;
    cluster.restart(2).await?;
    cluster.ready().await?;
    for node in 0..3 {
        assert_eq!(add(&cluster, node, 1).await?, 3 + node as u64);
    }
    Ok(())
}

/// The calls begin at various moments of an idle node's tick period, which is longer than that of a
/// busy node.
#[tokio::test]
async fn no_call_is_given_up_before_its_time() -> Res {
    let cluster = counters(2).await?;
    let call_timeout = Duration::from_millis(100);
    let mut given_up = 0;
    for round in 0..8 {
        add(&cluster, 0, 1).await?;
        sleep(Duration::from_millis(300 + 25 * round)).await;
        cluster.cut(0, 1);
        let begun = Instant::now();
        let server = cluster.node(0).server::<Counter>("visits");
        let answer = server.timeout(call_timeout).call(|to| Add(1, to)).await;
        if let Err(CallError::Unknown { .. }) = answer {
            assert!(begun.elapsed() >= call_timeout, "{:?}", begun.elapsed());
            given_up += 1;
        }
        cluster.heal();
    }
    assert!(given_up > 0);
    Ok(())
}

#[tokio::test]
async fn what_was_answered_survives_each_node() -> Res {
    let cluster = counters(3).await?;
    assert_eq!(add(&cluster, 0, 1).await?, 1);
    assert_eq!(add(&cluster, 1, 1).await?, 2, "any node passes it on");
    for node in 0..3 {
        let old = cluster.node(node);
        cluster.kill(node).await;
        assert!(
            TcpStream::connect(old.addr()).is_err(),
            "its port is closed"
        );
        assert!(matches!(
            add(&cluster, node, 1).await,
            Err(CallError::Leaving)
        ));
        let next = (node + 1) % 3;
        assert_eq!(add(&cluster, next, 1).await?, 3 + node as u64);
        cluster.restart(node).await?;
        cluster.ready().await?;
        assert_eq!(cluster.node(node).addr(), old.addr());
    }
    assert_eq!(add(&cluster, 0, 0).await?, 5);
    Ok(())
}

#[tokio::test]
async fn a_partitioned_node_answers_nobody_and_comes_back() -> Res {
    let cluster = counters(3).await?;
    assert_eq!(add(&cluster, 0, 1).await?, 1);
    cluster.cut(0, 1);
    cluster.cut(0, 2);
    assert_eq!(add(&cluster, 1, 1).await?, 2, "the majority goes on");
    let stranded = cluster.node(0).server::<Counter>("visits");
    let answer = stranded.call(|to| Add(10, to)).await;
    assert!(answer.is_err(), "{answer:?}");
    cluster.heal();
    cluster.ready().await?;
    // The outcome of that call is unknown.
    let total = add(&cluster, 0, 1).await?;
    assert!(total == 3 || total == 13, "{total}");
    Ok(())
}

/// Adds when the test allows it.
struct Slow {
    begun: Arc<AtomicUsize>,
    goes_on: Arc<Semaphore>,
    ended: Arc<AtomicUsize>,
}

impl GenServer for Slow {
    const NAME: &'static str = "slow";
    type State = u64;
    type Call = Add;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        Add(n, to): Add,
        total: &mut u64,
    ) -> Result<Answer, BoxError> {
        if n > 0 {
            self.begun.fetch_add(1, SeqCst);
            self.goes_on.acquire().await?.forget();
            cx.server::<Counter>("visits").call(|to| Add(n, to)).await?;
            self.ended.fetch_add(1, SeqCst);
        }
        *total += n;
        to.reply(total)
    }
}

#[tokio::test]
async fn what_ran_on_a_killed_node_has_no_effect() -> Res {
    let (begun, ended) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let goes_on = Arc::new(Semaphore::new(0));
    let (counts, semaphore) = ((begun.clone(), ended.clone()), goes_on.clone());
    let cluster = Cluster::start(3, move |config| {
        let slow = Slow {
            begun: counts.0.clone(),
            ended: counts.1.clone(),
            goes_on: semaphore.clone(),
        };
        Node::builder(config).register(slow).register(Counter)
    });
    let cluster = cluster.await?;
    let slow = cluster.node(0).server::<Slow>("slow");
    let call = tokio::spawn(async move { slow.call(|to| Add(1, to)).await });
    while begun.load(SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    cluster.kill(0).await;
    goes_on.add_permits(10);
    assert!(call.await?.is_err());
    cluster.ready().await?;
    let slow = cluster.node(1).server::<Slow>("slow");
    assert_eq!(slow.call(|to| Add(0, to)).await?, 0);
    assert_eq!(add(&cluster, 1, 0).await?, 0);
    assert_eq!(ended.load(SeqCst), 0);
    Ok(())
}

/// Has a deliberate bug: it keeps its count in the memory of its node, and not in its state.
#[derive(Default)]
struct Forgetful(Mutex<HashMap<String, u64>>);

impl GenServer for Forgetful {
    const NAME: &'static str = "forgetful";
    type State = ();
    type Call = Add;

    async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        Add(n, to): Add,
        (): &mut (),
    ) -> Result<Answer, BoxError> {
        let mut totals = self.0.lock().expect("no handler panics");
        let total = totals.entry(cx.key().to_owned()).or_default();
        *total += n;
        to.reply(total)
    }
}

/// A test as a user would write it: the answers must not depend on a lost node.
async fn counts_on<G: GenServer<Call = Add>>(server: fn() -> G) -> Result<bool, BoxError> {
    let cluster = Cluster::start(3, move |config| Node::builder(config).register(server()));
    let cluster = cluster.await?;
    let add = async |node: usize| {
        let server = cluster.node(node).server::<G>("visits");
        server.call(|to| Add(1, to)).await
    };
    assert_eq!(add(0).await?, 1);
    cluster.kill(0).await;
    cluster.ready().await?;
    Ok(add(1).await? == 2)
}

#[tokio::test]
async fn a_loss_shows_what_a_server_does_not_save() -> Res {
    assert!(counts_on(|| Counter).await?);
    assert!(!counts_on(Forgetful::default).await?);
    Ok(())
}

#[tokio::test]
async fn many_nodes_are_one_cluster_and_survive_losses() -> Res {
    let nodes = at_depth(6, 10, 30);
    let cluster = counters(nodes).await?;
    for lost in 0..3 {
        let total = 1 + lost as u64;
        assert_eq!(add(&cluster, nodes - 1, 1).await?, total);
        cluster.kill(lost).await;
        assert_eq!(add(&cluster, lost + 1, 0).await?, total);
    }
    Ok(())
}

#[tokio::test]
async fn clusters_live_side_by_side() -> Res {
    let clusters = try_join_all((0..at_depth(3, 10, 10)).map(|_| counters(3))).await?;
    for (n, cluster) in (1..).zip(&clusters) {
        assert_eq!(add(cluster, 0, n).await?, n);
        cluster.kill(0).await;
    }
    for (n, cluster) in (1..).zip(&clusters) {
        assert_eq!(add(cluster, 1, 0).await?, n);
    }
    Ok(())
}

#[test]
fn a_cluster_outlives_no_runtime_and_leaves_nothing_behind() -> Res {
    for _ in 0..2 {
        let cluster = Runtime::new()?.block_on(counters(2))?;
        // The runtime that started the cluster has ended. The nodes have their own.
        let addr = cluster.node(0).addr();
        assert_eq!(Runtime::new()?.block_on(add(&cluster, 0, 1))?, 1);
        drop(cluster);
        // A process that another test has just forked holds a copy of the socket until it execs.
        crate::support::wait_until("nobody listens", || TcpStream::connect(addr).is_err());
        let ip = addr.ip().to_string();
        let files = fs::read_dir(temp_dir())?.filter_map(Result::ok);
        let left = files.filter(|file| file.file_name().to_string_lossy().contains(&ip));
        assert_eq!(left.count(), 0);
    }
    Ok(())
}
