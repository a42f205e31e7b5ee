//! `testing::Cluster`, as a user tests actors with it: several nodes in this process, which are
//! killed, partitioned and restarted.

use std::env::temp_dir;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, GenServer};
use statekeeper_harness::depth::at_depth;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::actors::counter::Step::{Add, Arrive, CallTo, Wait};
use crate::actors::counter::{self, Call, Counter, Forgetful, run};
use crate::actors::{Res, actor, cluster, steady, with_short_leases};

async fn counters(nodes: usize) -> Res<Cluster> {
    cluster(nodes, &Counter::default(), steady).await
}

/// Adds to the counter "visits" through that node.
async fn add(cluster: &Cluster, node: usize, n: u64) -> Result<u64, CallError> {
    let actor = cluster.node(node).actor::<Counter>("visits");
    let actor = actor.with_id(rand::random::<u64>());
    loop {
        match counter::add(&actor, n).await {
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
#[ignore = "needs a responsive machine"]
async fn a_node_between_two_that_are_partitioned_from_each_other_comes_back() -> Res {
    let cluster = cluster(3, &Counter::default(), with_short_leases).await?;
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
#[ignore = "needs a responsive machine"]
async fn no_call_times_out_early() -> Res {
    let cluster = cluster(2, &Counter::default(), with_short_leases).await?;
    let call_timeout = Duration::from_millis(100);
    let mut timed_out = 0;
    for round in 0..8 {
        add(&cluster, 0, 1).await?;
        sleep(Duration::from_millis(300 + 25 * round)).await;
        cluster.cut(0, 1);
        let begun = Instant::now();
        let actor = cluster.node(0).actor::<Counter>("visits");
        let answer = counter::add(&actor.timeout(call_timeout), 1).await;
        if let Err(CallError::Unknown { .. }) = answer {
            assert!(begun.elapsed() >= call_timeout, "{:?}", begun.elapsed());
            timed_out += 1;
        }
        cluster.heal();
    }
    assert!(timed_out > 0);
    Ok(())
}

/// A process that another test has just forked holds a copy of the socket until it execs.
fn wait_until_closed(addr: SocketAddr) {
    statekeeper_harness::wait_until("nobody listens", || TcpStream::connect(addr).is_err());
}

#[tokio::test]
async fn what_was_answered_survives_each_node() -> Res {
    let cluster = counters(3).await?;
    assert_eq!(add(&cluster, 0, 1).await?, 1);
    assert_eq!(add(&cluster, 1, 1).await?, 2, "any node passes it on");
    for node in 0..3 {
        let old = cluster.node(node);
        cluster.kill(node).await;
        wait_until_closed(old.addr());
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
#[ignore = "needs a responsive machine"]
async fn a_partitioned_node_answers_nobody_and_comes_back() -> Res {
    let cluster = cluster(3, &Counter::default(), with_short_leases).await?;
    assert_eq!(add(&cluster, 0, 1).await?, 1);
    cluster.cut(0, 1);
    cluster.cut(0, 2);
    assert_eq!(add(&cluster, 1, 1).await?, 2, "the majority goes on");
    let stranded = cluster.node(0).actor::<Counter>("visits");
    let answer = counter::add(&stranded, 10).await;
    assert!(answer.is_err(), "{answer:?}");
    cluster.heal();
    cluster.ready().await?;
    // The outcome of that call is unknown.
    let total = add(&cluster, 0, 1).await?;
    assert!(total == 3 || total == 13, "{total}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn what_ran_on_a_killed_node_has_no_effect() -> Res {
    let counter = Counter::default();
    let cluster = cluster(3, &counter, steady).await?;
    let slow = cluster.node(0).actor::<Counter>("slow");
    let steps = [Wait, CallTo("visits".into(), vec![Add(1)]), Arrive, Add(1)];
    let call = tokio::spawn(async move { run(&slow, steps).await });
    counter.gate.has(1).await;
    cluster.kill(0).await;
    counter.gate.open();
    assert!(call.await?.is_err());
    cluster.ready().await?;
    let slow = actor::<Counter>(&cluster.node(1), "slow");
    assert_eq!(counter::add(&slow, 0).await?, 0);
    assert_eq!(add(&cluster, 1, 0).await?, 0);
    assert_eq!(counter.gate.arrivals(), 1, "no handler has ended");
    Ok(())
}

/// A test as a user would write it: the answers must not depend on a lost node.
async fn counts_on<G: GenServer<Call = Call> + Default>() -> Res<bool> {
    let cluster = Cluster::start(3, |config| steady(config).register(G::default())).await?;
    let add = async |node| counter::add(&actor::<G>(&cluster.node(node), "visits"), 1).await;
    assert_eq!(add(0).await?, 1);
    cluster.kill(0).await;
    cluster.ready().await?;
    Ok(add(1).await? == 2)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_loss_shows_what_an_actor_does_not_save() -> Res {
    assert!(counts_on::<Counter>().await?);
    assert!(!counts_on::<Forgetful>().await?);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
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
#[ignore = "slow"]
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
#[ignore = "slow"]
fn a_cluster_outlives_no_runtime_and_leaves_nothing_behind() -> Res {
    for _ in 0..2 {
        let cluster = Runtime::new()?.block_on(counters(2))?;
        // The runtime that started the cluster has ended. The nodes have their own.
        let addr = cluster.node(0).addr();
        assert_eq!(Runtime::new()?.block_on(add(&cluster, 0, 1))?, 1);
        drop(cluster);
        wait_until_closed(addr);
        let ip = addr.ip().to_string();
        let files = fs::read_dir(temp_dir())?.filter_map(Result::ok);
        let left = files.filter(|file| file.file_name().to_string_lossy().contains(&ip));
        assert_eq!(left.count(), 0);
    }
    Ok(())
}
