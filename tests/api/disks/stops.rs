//! Graceful shutdowns: of all nodes at once, and of one after the other.

use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use statekeeper::testing::Cluster;
use statekeeper::{DiskError, Stopped};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use super::{add_to_all, records_in, three_with_data, with_disk, without_disk};
use crate::actors::counter::Step::{Add, CastTo, Sleep};
use crate::actors::counter::{Counter, add, run};
use crate::actors::{Res, actor, number_of, power_cycle, with_short_leases};

#[tokio::test]
async fn stop_all_ends_each_node_and_loses_nothing() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    for total in 1..=2 {
        add_to_all::<Counter>(&cluster.node(0), 1, total).await?;
        cluster.node(total as usize).stop_all().await?;
        let stopped = join_all((0..3).map(|node| cluster.node(node).stopped())).await;
        assert_eq!(stopped, vec![Stopped::Left(Ok(())); 3]);
        cluster.power_on().await?;
    }
    add_to_all::<Counter>(&cluster.node(0), 0, 2).await
}

#[tokio::test]
#[ignore = "slow"]
async fn stores_that_are_removed_while_their_nodes_run_are_written_again() -> Res {
    let (cluster, data) = three_with_data(with_disk).await?;
    let removed = ["", "/records", "/records/0000000001.records"];
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    cluster.node(0).wait_safe(WAIT_TIMEOUT).await?;
    for (node, what) in removed.iter().enumerate() {
        let path = data.join(format!("node{node}.disk{what}"));
        std::fs::rename(path, data.join(format!("removed{node}")))?;
    }
    cluster.node(0).stop_all().await?;
    cluster.power_on().await?;
    assert_eq!(cluster.node(0).view().possible_loss, []);
    add_to_all::<Counter>(&cluster.node(0), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn stop_all_stops_nobody_if_a_member_has_no_disk_and_names_it() -> Res {
    let cluster = Cluster::start(3, |config| match number_of(&config.name) {
        2 => without_disk(config).write_behind(),
        _ => with_disk(config).write_behind(),
    });
    let cluster = cluster.await?;
    let without = vec![cluster.node(2).name().clone()];
    for (node, total) in (0..3).map(|node| cluster.node(node)).zip(1..) {
        add_to_all::<Counter>(&node, 1, total).await?;
        let refused = node.stop_all().await;
        assert_eq!(refused, Err(DiskError::NoDisk(without.clone())));
    }
    add_to_all::<Counter>(&cluster.node(0), 0, 3).await
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_that_all_leave_at_once_lose_nothing() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    try_join_all((0..3).map(async |node| cluster.node(node).leave().await)).await?;
    cluster.power_on().await?;
    add_to_all::<Counter>(&cluster.node(0), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_chain_of_casts_arrives_before_all_nodes_stop() -> Res {
    const CASTS: usize = 16;
    let cluster = Cluster::start(3, with_disk).await?;
    // On a busy machine a shutdown may take so long that the drain times out.
    for first in ["a", "b", "c", "d", "e"] {
        let key = |link: usize| first.to_owned() + &"+".repeat(link);
        // A whole chain takes longer than a shutdown that does not drain it.
        let pause = Duration::from_millis(60);
        let mut steps = vec![Sleep(pause), Add(1)];
        for link in (1..=CASTS).rev() {
            steps = vec![Sleep(pause), Add(1), CastTo(key(link), steps)];
        }
        run(&actor::<Counter>(&cluster.node(0), first), steps).await?;
        let began = Instant::now();
        try_join_all((0..3).map(async |node| cluster.node(node).leave().await)).await?;
        let was_in_time = began.elapsed() < Duration::from_secs(3);
        cluster.power_on().await?;
        if was_in_time {
            let last = actor::<Counter>(&cluster.node(1), &key(CASTS));
            assert_eq!(add(&last, 0).await?, 1);
            return Ok(());
        }
    }
    Err("each stop has waited for as long as it may".into())
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_that_leave_one_after_the_other_lose_nothing() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    cluster.node(0).leave().await?;
    add_to_all::<Counter>(&cluster.node(1), 1, 2).await?;
    cluster.node(1).leave().await?;
    cluster.node(2).leave().await?;
    cluster.power_on().await?;
    add_to_all::<Counter>(&cluster.node(0), 0, 2).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_leaves_for_good_sets_its_records_aside() -> Res {
    let (cluster, data) = three_with_data(with_disk).await?;
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    cluster.node(2).wait_safe(WAIT_TIMEOUT).await?;
    let store_dir = data.join("node2.disk");
    assert!(!records_in(&store_dir).is_empty());
    cluster.node(2).leave_for_good().await?;
    assert!(!store_dir.join("records").exists());
    assert!(!records_in(&store_dir.join("aside-1")).is_empty());
    add_to_all::<Counter>(&cluster.node(0), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn after_wait_safe_the_copies_of_a_restarted_node_are_on_disk() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    for (node, total) in (0..3).zip(1..) {
        add_to_all::<Counter>(&cluster.node(node), 1, total).await?;
        cluster.restart(node).await?;
        cluster.node(node).wait_safe(WAIT_TIMEOUT).await?;
    }
    power_cycle(&cluster).await?;
    add_to_all::<Counter>(&cluster.node(0), 0, 3).await
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn wait_safe_says_for_whom_a_node_waits() -> Res {
    let cluster = Cluster::start(3, |config| {
        with_short_leases(config)
            .register(Counter::default())
            .disk()
    })
    .await?;
    let node = cluster.node(0);
    node.wait_safe(WAIT_TIMEOUT).await?;
    cluster.cut(0, 1);
    cluster.cut(0, 2);
    until("the node names the others", async || {
        let reported = node.wait_safe(Duration::from_millis(1)).await;
        matches!(reported, Err(DiskError::NotSafe(why)) if why.contains("node1") && why.contains("node2"))
    })
    .await;
    cluster.heal();
    Ok(node.wait_safe(WAIT_TIMEOUT).await?)
}

#[tokio::test]
#[ignore = "slow"]
async fn without_disks_wait_safe_waits_for_the_memories_alone() -> Res {
    let cluster = Cluster::start(2, without_disk).await?;
    Ok(cluster.node(0).wait_safe(WAIT_TIMEOUT).await?)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_shows_all_disks_and_the_size_of_its_own() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let node = cluster.node(1);
    node.wait_safe(WAIT_TIMEOUT).await?;
    let disks = node.disks();
    assert!(disks.iter().map(|it| &it.node).eq(&node.view().members));
    for disk in disks {
        assert!(disk.has_all_copies && !disk.is_given_up, "{disk}");
        assert_eq!(disk.bytes > Some(0), disk.node == *node.name(), "{disk:?}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn after_wait_safe_a_power_loss_takes_no_earlier_change() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    for total in 1..=3 {
        cluster.node(0).wait_safe(WAIT_TIMEOUT).await?;
        add_to_all::<Counter>(&cluster.node(0), 1, total).await?;
        cluster.node(1).wait_safe(WAIT_TIMEOUT).await?;
        power_cycle(&cluster).await?;
    }
    add_to_all::<Counter>(&cluster.node(0), 0, 3).await
}
