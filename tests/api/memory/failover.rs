//! Failover in a cluster whose memory is full.

use statekeeper::Status;

use super::*;

/// Fills three nodes, kills one of them, and adds the node `added`. The cluster knows four names,
/// and the last one is absent at first.
async fn survive(builder: fn(Config) -> NodeBuilder, added: usize) -> Res {
    let cluster = Cluster::start(4, builder).await?;
    cluster.node(3).leave().await?;
    cluster.kill(3).await;
    cluster.ready().await?;
    let (mut stored, _) = fill(&nodes(&cluster, &[0, 1, 2])).await;
    // With another name, the keys are distributed differently over three nodes, and one may get
    // more than it had.
    for number in stored.split_off(stored.len() * 88 / 100) {
        text(&cluster.node(0), number).delete().await?;
    }
    cluster.kill(2).await;
    let survivors = nodes(&cluster, &[0, 1]);
    let says_why = |node: &Node| {
        let mut alarms = node.alarms().into_iter();
        alarms.any(|it| {
            it.kind == AlarmKind::CopyMissing && it.text.contains("no memory for all copies")
        })
    };
    until("the alarm names the cause", async || {
        survivors.iter().all(says_why)
    })
    .await;
    let lacks_copies = |node: &Node| node.vitals().copies_missing > 0;
    assert!(survivors.iter().any(lacks_copies));
    for number in &stored {
        let (node, name) = (&survivors[number % 2], number.to_string());
        assert!(node.whereis::<Text>(&name).await?.is_some(), "{name}");
    }
    assert_eq!(survivors[0].whereis::<Text>("none").await?, None);
    read_all(&survivors, &stored).await?;

    // A write that does not grow the state succeeds if its actor has a backup, and is not executed
    // otherwise.
    let (mut backed_up, mut unbacked) = (Vec::new(), Vec::new());
    for number in stored.drain(..60) {
        match set(&text(&survivors[number % 2], number), 'b', BYTES).await {
            Ok(()) => backed_up.push(number),
            Err(CallError::Full) => unbacked.push(number),
            Err(error) => return Err(error.into()),
        }
    }
    assert!(!backed_up.is_empty());
    let with_id =
        text(&survivors[0], *unbacked.first().ok_or("all have a backup")?).with_id("write");
    assert_eq!(set(&with_id, 'b', BYTES).await, Err(CallError::Full));
    let deleted = unbacked.pop().ok_or("all have a backup")?;
    assert!(text(&survivors[0], deleted).delete().await?);
    stored.extend(unbacked);
    assert!(
        survivors
            .iter()
            .all(|it| it.view().status == Status::Syncing)
    );

    cluster.restart(added).await?;
    cluster.ready().await?;
    // All copies are in place, so the cluster survives the next loss.
    cluster.kill(0).await;
    let survivors = nodes(&cluster, &[1, added]);
    read_all(&survivors, &stored).await?;
    for number in backed_up {
        assert_eq!(
            read(&text(&survivors[0], number)).await?,
            (Some('b'), BYTES)
        );
    }
    assert_eq!(text(&survivors[1], deleted).state().await?, None);
    assert!(
        survivors
            .iter()
            .all(|it| it.view().possible_loss.is_empty())
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_survivors_keep_what_fits_answer_all_reads_and_catch_up_when_the_node_returns() -> Res {
    survive(limited, 2).await
}

#[tokio::test]
#[ignore = "slow"]
async fn the_survivors_catch_up_when_a_node_with_another_name_is_added() -> Res {
    survive(limited, 3).await
}

#[tokio::test]
#[ignore = "slow"]
async fn the_survivors_catch_up_with_disks_too() -> Res {
    survive(with_small_disk, 3).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_that_reserves_is_fully_replicated_after_a_loss() -> Res {
    let builder = |config: Config| match number_of(&config.name) {
        0 => limited(config).reserve_for_failover(),
        _ => limited(config),
    };
    let cluster = Cluster::start(3, builder).await?;
    let (stored, _) = fill(&nodes(&cluster, &[0, 1, 2])).await;
    assert!(
        stored.len() * BYTES > BUDGET as usize / 2,
        "{}",
        stored.len()
    );
    cluster.kill(2).await;
    cluster.ready().await?;
    let survivors = nodes(&cluster, &[0, 1]);
    read_all(&survivors, &stored).await?;
    for number in stored.iter().step_by(7) {
        set(&text(&survivors[0], *number), 'b', BYTES).await?;
    }
    Ok(())
}
