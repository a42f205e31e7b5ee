//! Jobs through kills, shutdowns, partitions, upgrades, imports and moves.

use super::*;
use crate::actors::exports::export;
use crate::actors::{steady, stop_all, with_short_leases};

/// Starts three nodes, and a job that waits until the test lets it end.
async fn with_job(builder: fn(Config) -> NodeBuilder) -> Res<(Cluster, Arc<Outside>)> {
    let (cluster, outside) = cluster(builder).await?;
    start(&actor(&cluster.node(0), "ann"), wait("done")).await?;
    Ok((cluster, outside))
}

/// Lets the job end. It must end once, and its attempts must have one id and growing numbers.
async fn finish(cluster: &Cluster, outside: &Outside) -> Res {
    outside.is_open.store(true, SeqCst);
    assert_eq!(lines_at_end(&nodes(cluster), "ann").await?, ["done"]);
    let attempts = outside.attempts();
    let is_one_job = attempts.is_sorted_by(|a, b| a.0 == b.0 && a.1 < b.1);
    assert!(is_one_job, "{attempts:?}");
    Ok(())
}

#[tokio::test]
async fn a_job_starts_again_without_a_call_after_a_kill_and_after_each_graceful_stop() -> Res {
    let (cluster, outside) = with_job(steady).await?;
    for (begun, is_graceful) in (1..).zip([false, true, true, false, true]) {
        outside.has(begun, 1).await;
        let node = runner(&cluster)?;
        if is_graceful {
            cluster.node(node).leave().await?;
        }
        cluster.restart(node).await?;
        cluster.ready().await?;
    }
    outside.has(6, 1).await;
    finish(&cluster, &outside).await
}

#[tokio::test]
#[ignore = "slow"]
async fn an_innocent_job_that_loses_three_nodes_is_reported_to_its_actor() -> Res {
    let (cluster, outside) = with_job(steady).await?;
    for begun in 1..=3 {
        outside.has(begun, 1).await;
        cluster.restart(runner(&cluster)?).await?;
        cluster.ready().await?;
    }
    let lines = lines_at_end(&nodes(&cluster), "ann").await?;
    assert_eq!(
        lines,
        ["failed: too many nodes were lost while they ran the job"]
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_node_without_a_lease_stops_its_jobs() -> Res {
    let (cluster, outside) = with_job(|mut config| {
        // The partitioned node must not be evicted, so that nothing else stops its job.
        config.timings.suspicion = Millis(60_000);
        with_short_leases(config)
    })
    .await?;
    outside.has(1, 1).await;
    let node = runner(&cluster)?;
    for other in (0..3).filter(|it| *it != node) {
        cluster.cut(node, other);
    }
    outside.has(1, 0).await;
    cluster.heal();
    outside.has(2, 1).await;
    outside.is_open.store(true, SeqCst);
    assert_eq!(lines_at_end(&nodes(&cluster), "ann").await?, ["done"]);
    Ok(())
}

/// The power fails as soon as the job has had an effect outside the nodes.
#[tokio::test]
#[ignore = "slow"]
async fn a_job_that_has_begun_survives_a_power_loss_and_full_shutdowns() -> Res {
    let (cluster, outside) = with_job(|config| steady(config).disk()).await?;
    for begun in 1..=3 {
        outside.has(begun, 1).await;
        match begun {
            1 => cluster.power_off().await,
            _ => {
                cluster.ready().await?;
                stop_all(&cluster).await?;
            }
        }
        cluster.power_on().await?;
    }
    outside.has(4, 1).await;
    finish(&cluster, &outside).await
}

/// The job's node stops last, so it has no keeper to record the release of its attempt.
#[tokio::test]
#[ignore = "slow"]
async fn nodes_that_stop_one_after_the_other_do_not_count_as_lost() -> Res {
    let (cluster, outside) = with_job(|config| steady(config).disk()).await?;
    for begun in 1..=2 {
        outside.has(begun, 1).await;
        cluster.ready().await?;
        let last = runner(&cluster)?;
        for node in [last + 1, last + 2, last] {
            cluster.node(node % 3).leave().await?;
        }
        cluster.power_on().await?;
    }
    outside.is_open.store(true, SeqCst);
    assert_eq!(lines_at_end(&nodes(&cluster), "ann").await?, ["done"]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_job_waits_for_a_release_that_has_its_type() -> Res {
    let (worker, has_jobs): (Worker, _) = (Worker::default(), Arc::new(AtomicBool::new(true)));
    let (outside, deployed) = (Arc::clone(&worker.0), Arc::clone(&has_jobs));
    let cluster = Cluster::start(3, move |config| match deployed.load(SeqCst) {
        true => steady(config).register(worker.clone()),
        false => steady(config).register(Worker::<false>::default()),
    });
    let cluster = cluster.await?;
    start(&actor(&cluster.node(0), "ann"), wait("done")).await?;
    let deploy = async |with_jobs| -> Res {
        has_jobs.store(with_jobs, SeqCst);
        for node in 0..3 {
            cluster.node(node).leave().await?;
            cluster.restart(node).await?;
            cluster.ready().await?;
        }
        Ok(())
    };
    deploy(false).await?;
    until("the job says why it waits", async || {
        let mut jobs = nodes(&cluster).into_iter().flat_map(|it| it.jobs());
        jobs.any(|it| it.to_string().contains("'worker' has no job type 'work'"))
    })
    .await;
    outside.is_open.store(true, SeqCst);
    deploy(true).await?;
    assert_eq!(lines_at_end(&nodes(&cluster), "ann").await?, ["done"]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_imported_job_continues_with_its_id_once_the_import_has_succeeded() -> Res {
    let (node, outside) = solo(Node::builder("old")).await?;
    start(&actor(&node, "ann"), wait("done")).await?;
    outside.has(1, 1).await;
    let lines = export(&node).await?;

    let (restored, there) = solo(Node::builder("new")).await?;
    there.is_open.store(true, SeqCst);
    let invalid = [lines.as_bytes(), b"{}\n"].concat();
    let error = restored.import(&invalid[..]).await.unwrap_err().to_string();
    assert!(error.contains("jobs and sends stay paused"), "{error}");
    until("the job waits for the import", async || {
        let mut jobs = restored.jobs().into_iter();
        jobs.any(|it| it.to_string().contains("its import has not ended"))
    })
    .await;
    restored.import(lines.as_bytes()).await?;
    assert_eq!(lines_at_end(&[restored], "ann").await?, ["done"]);
    assert_eq!(there.attempts(), [(outside.attempts()[0].0.clone(), 2)]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_rebalancer_moves_actors_with_jobs_only_if_it_must() -> Res {
    for (with_jobs, must_move) in [(10, false), (60, true)] {
        let (cluster, outside) = cluster(steady).await?;
        let keys = Vec::from_iter((0..60).map(|it: usize| it.to_string()));
        for (number, key) in keys.iter().enumerate() {
            match number < with_jobs {
                true => start(&actor(&cluster.node(0), key), wait("done")).await?,
                false => _ = actor(&cluster.node(0), key).call(Call::Lines).await?,
            }
            // An actor may move only after calls through two nodes. If those with jobs got them
            // first, they would be the only ones that can.
            actor(&cluster.node(1), key).call(Call::Lines).await?;
        }
        outside.has(with_jobs, with_jobs).await;
        let load = async {
            for (round, key) in keys.iter().cycle().enumerate() {
                let node = cluster.node(round / keys.len() % 3);
                let _ = actor(&node, key).call(Call::Lines).await;
            }
        };
        let rebalanced = async {
            let node = cluster.node(0);
            until("the actors are busy", async || node.vitals().busy == 60).await;
            node.rebalance().await
        };
        tokio::select! {
            () = load => {}
            rebalanced = rebalanced => assert!(rebalanced.is_ok(), "{rebalanced:?}"),
        }
        assert!(cluster.node(0).vitals().moves > 0);
        // The jobs of an actor that has moved start again on its new node.
        outside
            .has(with_jobs + usize::from(must_move), with_jobs)
            .await;
        assert_eq!(cluster.node(0).jobs().len() < with_jobs, must_move);
    }
    Ok(())
}
