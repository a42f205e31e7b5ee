//! What waits for the disks without any option. Only builds with debug assertions can make a disk
//! hang.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, ClusterDurability, Node, StartError};
use statekeeper_harness::until;
use tokio::time::timeout;

use super::{
    ACTORS, Account, Score, add_to_all, flush, offsets_of, records_in, start_with_data,
    three_with_data, with_disk,
};
use crate::actors::counter::Step::{Add, After, Arrive, CallTo, CastTo};
use crate::actors::counter::{Counter, add, run};
use crate::actors::{Res, actor, number_of, power_cycle, steady};

/// For how long a test watches that nothing happens. A busy machine cannot make it fail.
const QUIET: Duration = Duration::from_millis(500);

#[tokio::test]
async fn each_acknowledged_write_survives_an_immediate_power_loss() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    assert_eq!(
        cluster.node(0).view().durability,
        ClusterDurability::Durable
    );
    for node in 0..3 {
        add_to_all::<Counter>(&cluster.node(node), 1, node as u64 + 1).await?;
        power_cycle(&cluster).await?;
    }
    add_to_all::<Counter>(&cluster.node(0), 0, 3).await
}

#[tokio::test]
async fn a_builder_does_not_start_until_it_knows_whether_it_has_a_disk() {
    let started = Node::builder("undecided").solo().start().await;
    assert!(matches!(started, Err(StartError::DiskNotChosen)));
}

#[tokio::test]
async fn a_test_cluster_does_not_start_if_only_some_nodes_have_disks() {
    let cluster = Cluster::start(3, |config| match number_of(&config.name) {
        2 => steady(config),
        _ => with_disk(config),
    });
    let error = cluster.await.expect_err("a node does not join").to_string();
    assert!(error.contains("no write would be durable"), "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn only_write_behind_leaves_an_actor_while_a_disk_hangs() -> Res {
    let counters = Counter::default();
    let gate = Arc::clone(&counters.gate);
    let builder = move |config| {
        let builder = steady(config).disk().register(counters.clone());
        builder.register(Score).register(Account)
    };
    let (cluster, data) = start_with_data(2, builder).await?;
    let node = cluster.node(0);
    let counter = |key: &str| actor::<Counter>(&node, key);
    for key in ["untouched", "receiver"] {
        add(&counter(key).durable(), 0).await?;
    }
    flush(&node).await?;
    let fault = data.join("node1.disk/fault");
    fs::write(&fault, "slow")?;

    assert_eq!(add(&counter("untouched"), 0).await?, 0);
    assert_eq!(add(&actor::<Score>(&node, "ann"), 1).await?, 1);
    assert_eq!(add(&counter("changed").write_behind(), 1).await?, 1);
    let cast = [Add(1), CastTo("receiver".to_owned(), vec![Arrive])];
    run(&counter("caster").write_behind(), cast).await?;
    let timer = [After(Duration::ZERO, vec![Arrive])];
    run(&counter("clock").write_behind(), timer).await?;

    let mut held = Box::pin(async {
        let account = actor::<Account>(&node, "ann").write_behind();
        let (read, written) = (counter("changed"), counter("written"));
        let call = [CallTo("receiver".to_owned(), vec![Arrive])];
        tokio::select! {
            _ = add(&account, 1) => "a durable type",
            _ = add(&read, 0) => "a read",
            _ = add(&written, 1) => "a write",
            _ = run(&read, call) => "a call",
        }
    });
    assert_eq!(timeout(QUIET, &mut held).await.ok(), None);
    assert_eq!(gate.arrivals(), 0, "no cast, timer or call has left");

    fs::remove_file(fault)?;
    held.await;
    gate.has(2).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_call_with_retries_fails_while_a_node_steps_out_and_returns() -> Res {
    let (cluster, data) = three_with_data(with_disk).await?;
    let (node, hung) = (cluster.node(0), cluster.node(2));
    let one = async |key: u64| add(&actor::<Counter>(&hung, &key.to_string()), 1).await;
    try_join_all((0..ACTORS).map(one)).await?;
    flush(&node).await?;
    let fault = data.join("node2.disk/fault");
    fs::write(&fault, "slow")?;

    // These calls begin on the node that steps out, and end after it has handed over.
    let own = async |key: u64| add(&actor::<Counter>(&hung, &format!("own {key}")), 1).await;
    let (others, own) = tokio::join!(
        add_to_all::<Counter>(&node, 1, 2),
        try_join_all((0..ACTORS).map(own))
    );
    others?;
    assert_eq!(own?, [1; ACTORS as usize]);
    until("the node is listed", async || {
        node.stopped_members().iter().any(|it| it.has_stepped_out)
    })
    .await;
    assert!(hung.view().has_stepped_out);

    fs::remove_file(fault)?;
    let mut total = 2;
    while !node.stopped_members().is_empty() {
        total += 1;
        add_to_all::<Counter>(&node, 1, total).await?;
    }
    power_cycle(&cluster).await?;
    add_to_all::<Counter>(&cluster.node(2), 0, total).await
}

#[tokio::test]
#[ignore = "slow"]
async fn damage_in_the_logs_of_all_nodes_is_found_and_written_again() -> Res {
    const KEY: &str = "a record that nobody touches";
    let (cluster, data) = start_with_data(2, with_disk).await?;
    add(&actor::<Counter>(&cluster.node(0), KEY), 7).await?;
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    let damaged = records_in(&data);
    for file in &damaged {
        let bytes = fs::read(file)?;
        let file = fs::OpenOptions::new().write(true).open(file)?;
        for offset in offsets_of(KEY, &bytes) {
            std::os::unix::fs::FileExt::write_all_at(&file, b"?", offset as u64)?;
        }
    }

    for node in [cluster.node(0), cluster.node(1)] {
        until("the alarm is raised", async || {
            node.alarms()
                .iter()
                .any(|it| it.kind == AlarmKind::StoreDamaged)
        })
        .await;
    }
    until("the damaged files are gone", async || {
        !damaged.iter().any(|it| it.exists())
    })
    .await;
    power_cycle(&cluster).await?;
    assert_eq!(add(&actor::<Counter>(&cluster.node(1), KEY), 0).await?, 7);
    assert_eq!(cluster.node(0).view().possible_loss, []);
    Ok(())
}
