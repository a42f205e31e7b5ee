//! Where and when jobs run: the limit of a type, moves, retries and graceful shutdowns.

use futures_util::future::try_join_all;

use super::*;
use crate::actors::exports::{command, export};
use crate::actors::steady;

fn running(cluster: &Cluster) -> [u64; 3] {
    nodes(cluster).map(|it| it.vitals().jobs_running)
}

async fn start_limited(node: &Node, count: usize) -> Res {
    for key in 0..count {
        let limited = |to| Call::StartLimited(wait("done"), to);
        actor(node, &key.to_string()).call(limited).await?;
    }
    Ok(())
}

async fn fan_out(node: &Node, count: usize) -> Res {
    let start = async |key: usize| start(&actor(node, &key.to_string()), wait("done")).await;
    try_join_all((0..count).map(start)).await.map(drop)
}

#[tokio::test]
async fn jobs_that_wait_for_the_limit_of_their_type_hold_up_no_other_type() -> Res {
    let (node, outside) = solo(Node::builder("test").jobs_max(3)).await?;
    start_limited(&node, 40).await?;
    let ann = actor(&node, "ann");
    start(&ann, Work::Take(10)).await?;
    until("the short job has ended", async || {
        ann.call(Call::Lines).await.is_ok_and(|it| it == ["end"])
    })
    .await;
    outside.has(3, 2).await;
    let waits = |it: &statekeeper::JobInfo| it.to_string().ends_with("of its type as it may");
    until("the others say why they wait", async || {
        node.jobs().into_iter().filter(waits).count() == 38
    })
    .await;
    outside.is_open.store(true, SeqCst);
    outside.has(41, 0).await;
    Ok(())
}

/// The wait for a stable membership does not end in these tests.
fn rebalancing(config: Config) -> NodeBuilder {
    steady(config)
        .jobs_max(30)
        .rebalance_after(Duration::from_secs(3_600))
}

#[tokio::test]
#[ignore = "slow"]
async fn waiting_jobs_move_to_idle_nodes_and_none_begins_twice() -> Res {
    let (cluster, outside) = cluster(rebalancing).await?;
    fan_out(&cluster.node(0), 90).await?;
    until("all jobs run", async || running(&cluster) == [30; 3]).await;
    outside.has(90, 90).await;
    assert_eq!(outside.attempts().len(), 90);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn jobs_that_wait_for_the_limit_of_their_type_move_too() -> Res {
    let (cluster, outside) = cluster(rebalancing).await?;
    start_limited(&cluster.node(0), 12).await?;
    until("each node runs two", async || running(&cluster) == [2; 3]).await;
    outside.is_open.store(true, SeqCst);
    outside.has(12, 0).await;
    assert_eq!(outside.attempts().len(), 12);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_operator_spreads_running_jobs_also_without_automatic_rebalancing() -> Res {
    let (cluster, outside) = cluster(|it| steady(it).jobs_max(20)).await?;
    fan_out(&cluster.node(0), 30).await?;
    let node = cluster.node(0);
    until("the jobs count as load", async || node.vitals().busy == 30).await;
    outside.has(20, 20).await;
    assert_eq!(running(&cluster), [20, 0, 0]);
    node.rebalance().await?;
    until("the jobs are spread", async || {
        let running = running(&cluster);
        running.iter().sum::<u64>() == 30 && running.iter().all(|it| *it >= 5)
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_stops_lets_its_attempts_finish_and_begins_none() -> Res {
    // The drain leaves the attempts enough time on a busy machine.
    let (cluster, outside) = cluster(|it| steady(it).drain(Duration::from_secs(10))).await?;
    let node = cluster.node(0);
    start_limited(&node, 3).await?;
    outside.has(2, 2).await;
    let open = async {
        until("the third job stays back", async || {
            let mut jobs = node.jobs().into_iter();
            jobs.any(|it| it.to_string().ends_with("this node stops"))
        })
        .await;
        outside.is_open.store(true, SeqCst);
    };
    tokio::join!(node.leave(), open).0?;
    let others = [1, 2].map(|it| cluster.node(it));
    for key in ["0", "1", "2"] {
        assert_eq!(lines_at_end(&others, key).await?, ["done"]);
    }
    assert_eq!(outside.attempts().len(), 3);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_retry_keeps_the_id_through_a_kill_and_an_export() -> Res {
    let (cluster, outside) = cluster(steady).await?;
    let tuned = |to| Call::StartTuned(wait("done"), to);
    actor(&cluster.node(0), "ann").call(tuned).await?;
    outside.has(1, 1).await;
    cluster.restart(runner(&cluster)?).await?;
    outside.has(2, 1).await;
    cluster.ready().await?;

    let (restored, there) = solo(Node::builder("new")).await?;
    there.is_open.store(true, SeqCst);
    restored
        .import(export(&cluster.node(0)).await?.as_bytes())
        .await?;
    there.has(1, 0).await;
    assert_eq!(lines_at_end(&[restored], "ann").await?, ["retried", "done"]);
    let attempts = [outside.attempts(), there.attempts()].concat();
    assert!(
        attempts.iter().all(|it| it.0 == attempts[0].0),
        "{attempts:?}"
    );
    assert_eq!(
        (attempts[0].1, attempts[1].1),
        (1, 1),
        "a retry counts anew"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_failure_of_a_discarded_job_says_that_it_must_not_be_retried() -> Res {
    let (node, _outside) = solo(Node::builder("test")).await?;
    start(&actor(&node, "ann"), wait("done")).await?;
    command(&node, "discard worker ann job job").await?;
    assert_eq!(lines_at_end(&[node], "ann").await?, ["discarded"]);
    Ok(())
}
