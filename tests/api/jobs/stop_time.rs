//! Running jobs on a node that stops, with a stop time that no test waits out unless it says so.

use futures_util::future::try_join_all;
use statekeeper_harness::WAIT_TIMEOUT;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;
use crate::actors::{steady, with_short_leases};

const HOUR: Duration = Duration::from_secs(3_600);

/// Longer than a node waits for a job by default, and than the window of a full shutdown.
const LONG_JOB_MS: u64 = 4_000;

fn patient(config: Config) -> NodeBuilder {
    steady(config).stop_time(HOUR)
}

fn begin_leave(node: Node) -> JoinHandle<Result<(), statekeeper::Failure>> {
    tokio::spawn(async move { node.leave().await })
}

async fn leave(node: Node) -> Res {
    Ok(timeout(WAIT_TIMEOUT, node.leave()).await??)
}

/// Whether the actor is active on the first node, as the second one sees it.
async fn is_on_first(cluster: &Cluster, key: &str) -> Option<bool> {
    let found = cluster.node(1).whereis::<Worker>(key).await.ok()??;
    Some(found.node? == *cluster.node(0).name())
}

#[tokio::test]
#[ignore = "slow"]
async fn jobs_run_once_through_a_rolling_restart() -> Res {
    let (cluster, outside) = cluster(|config| patient(config).disk()).await?;
    for node in 0..3 {
        for job in 0..3 {
            let worker = actor(&cluster.node(node), &format!("{node}-{job}"));
            start(&worker, Work::Take(LONG_JOB_MS)).await?;
        }
        until("the jobs have begun", async || {
            outside.attempts().len() >= 3 * (node + 1)
        })
        .await;
        leave(cluster.node(node)).await?;
        cluster.restart(node).await?;
        cluster.ready().await?;
    }
    for number in 0..9 {
        let key = format!("{}-{}", number / 3, number % 3);
        assert_eq!(lines_at_end(&nodes(&cluster), &key).await?, ["end"]);
    }
    assert_eq!(outside.attempts().len(), 9);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_waits_for_a_job_moves_its_other_actors_and_jobs_away() -> Res {
    let (cluster, outside) = cluster(patient).await?;
    let first = cluster.node(0);
    start(&actor(&first, "ann"), wait("done")).await?;
    actor(&first, "endless").call(Call::StartEndless).await?;
    let write = |to| Call::Log("line".into(), to);
    actor(&first, "idle").call(write).await?;
    outside.has(2, 2).await;
    let leaving = begin_leave(first.clone());
    for key in ["idle", "endless"] {
        until("the actor has moved", async || {
            is_on_first(&cluster, key).await == Some(false)
        })
        .await;
    }
    outside.has(3, 2).await;

    start(&actor(&first, "late"), wait("done")).await?;
    outside.has(4, 3).await;
    assert_eq!(is_on_first(&cluster, "late").await, Some(false));
    assert_eq!(is_on_first(&cluster, "ann").await, Some(true));
    assert!(!leaving.is_finished());

    outside.is_open.store(true, SeqCst);
    timeout(WAIT_TIMEOUT, leaving).await???;
    let lines = actor(&cluster.node(1), "ann").call(Call::Lines).await?;
    assert_eq!(lines, ["done"]);
    assert_eq!(outside.attempts().len(), 4);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_endless_job_with_a_stop_time_of_its_own_goes_on_elsewhere() -> Res {
    let (cluster, outside) = cluster(patient).await?;
    let ann = actor(&cluster.node(0), "ann");
    ann.call(Call::StartEndless).await?;
    outside.has(1, 1).await;
    leave(cluster.node(0)).await?;
    outside.has(2, 1).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_without_jobs_does_not_wait_for_those_of_another_node_that_stops() -> Res {
    let (cluster, outside) = cluster(|config| patient(config).disk()).await?;
    start(&actor(&cluster.node(0), "ann"), wait("done")).await?;
    outside.has(1, 1).await;
    let waiting = begin_leave(cluster.node(0));
    leave(cluster.node(1)).await?;
    assert!(!waiting.is_finished());
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_full_shutdown_waits_for_uneven_jobs_and_moves_nothing() -> Res {
    for is_ordered in [false, true] {
        let (cluster, outside) = cluster(|config| patient(config).disk()).await?;
        let all = nodes(&cluster);
        for node in &all {
            let write = |to| Call::Log("line".into(), to);
            actor(node, node.name().as_str()).call(write).await?;
        }
        actor(&all[1], "endless").call(Call::StartEndless).await?;
        start(&actor(&all[0], "long"), Work::Take(2 * LONG_JOB_MS)).await?;
        start(&actor(&all[1], "short"), Work::Take(LONG_JOB_MS)).await?;
        // Pings report the jobs to the third node, which has none left after this one.
        start(&actor(&all[2], "first"), Work::Take(1_500)).await?;
        outside.has(4, 3).await;
        if is_ordered {
            timeout(WAIT_TIMEOUT, all[2].stop_all()).await??;
        }
        try_join_all(all.clone().map(leave)).await?;
        for node in &all {
            assert_eq!(node.view().members.len(), 3, "no node has handed over");
            assert_eq!(node.vitals().moves, 0);
        }
        cluster.power_on().await?;
        outside.has(5, 1).await;
        for key in ["long", "short"] {
            let lines = actor(&cluster.node(0), key).call(Call::Lines).await?;
            assert_eq!(lines, ["end"]);
        }
        assert_eq!(outside.attempts().len(), 5, "only the endless job repeats");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_node_without_a_lease_does_not_wait_out_its_stop_time() -> Res {
    let (cluster, outside) = cluster(|config| with_short_leases(config).stop_time(HOUR)).await?;
    start(&actor(&cluster.node(0), "ann"), wait("done")).await?;
    outside.has(1, 1).await;
    let node = runner(&cluster)?;
    let leaving = begin_leave(cluster.node(node));
    for other in (0..3).filter(|other| *other != node) {
        cluster.cut(node, other);
    }
    assert!(timeout(WAIT_TIMEOUT, leaving).await??.is_err());
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn automatic_rebalancing_restarts_only_the_jobs_that_a_stop_would_not_wait_for() -> Res {
    let eager = |config| patient(config).rebalance_after(Duration::ZERO);
    let (cluster, outside) = cluster(eager).await?;
    let first = cluster.node(0);
    let keys: Vec<String> = (0..60).map(|number: u8| number.to_string()).collect();
    for (number, key) in keys.iter().enumerate() {
        if number % 4 == 0 {
            actor(&first, key).call(Call::StartEndless).await?;
        } else {
            start(&actor(&first, key), wait("done")).await?;
        }
    }
    outside.has(60, 60).await;
    let load = async {
        for (round, key) in keys.iter().cycle().enumerate() {
            let node = cluster.node(round / keys.len() % 3);
            let _ = actor(&node, key).call(Call::Lines).await;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::select! {
        () = load => {}
        () = outside.has(65, 60) => {}
    }
    let jobs = first.jobs();
    assert_eq!(jobs.iter().filter(|job| job.job_type == "work").count(), 45);
    Ok(())
}

#[tokio::test]
async fn a_stop_time_must_cover_the_drain_and_the_handover() {
    let builder = |seconds| {
        Node::builder("test")
            .drain(Duration::from_secs(3))
            .stop_time(Duration::from_secs(seconds))
    };
    let error = solo(builder(9)).await.err().expect("it is too short");
    assert!(error.to_string().contains("give at least 10s"), "{error}");
    for seconds in [10, u64::MAX] {
        assert!(solo(builder(seconds)).await.is_ok());
    }
}
