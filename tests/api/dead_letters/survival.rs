//! Dead letters through failovers, cold starts, exports and the deletion of their actor.

use statekeeper::config::Config;
use statekeeper::testing::Cluster;

use super::*;
use crate::actors::{power_cycle, steady, with_idle};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_kind_survives_a_failover_a_power_loss_and_an_export_and_runs_once() -> Res {
    let outside = Outside::default();
    outside.set(Database::Fails);
    let services = outside.clone();
    let builder = move |config: Config| {
        let builder = steady(with_idle(config, Duration::from_millis(300))).disk();
        builder.register(Shop::actor(services.clone()))
    };
    let cluster = Cluster::start(3, builder).await?;
    let nodes = || [0, 1, 2].map(|node| cluster.node(node));
    let ann = shop(&cluster.node(0), "ann");
    ann.begin([all_kinds(), vec![Work::Pad]].concat()).await?;
    let before = until_letters(&cluster.node(1), 4).await;
    assert!(
        before
            .iter()
            .all(|letter| letter.error == "the database is down"),
        "{before:?}"
    );
    assert!(ann.is_charging().await?);
    until_alarm(&nodes(), true).await;

    cluster.kill(0).await;
    assert_eq!(letters(&cluster.node(1)).await, before);
    cluster.restart(0).await?;
    power_cycle(&cluster).await?;
    assert_eq!(letters(&cluster.node(2)).await, before);
    until("each is counted once", async || {
        nodes()
            .iter()
            .map(|node| node.vitals().dead_letters)
            .sum::<u64>()
            == 4
    })
    .await;
    until_alarm(&nodes(), true).await;

    let (copy, of_copy) = solo(Database::Works).await?;
    copy.import(export(&cluster.node(0)).await?.as_bytes())
        .await?;
    assert_eq!(letters(&copy).await, before);
    retry_all_kinds(&copy).await?;

    outside.set(Database::Works);
    retry_all_kinds(&cluster.node(1)).await?;
    until_alarm(&nodes(), false).await;
    assert_eq!([outside.charges(), of_copy.charges()].concat(), [100]);
    Ok(())
}

#[tokio::test]
async fn a_send_that_fails_after_the_deletion_of_its_sender_is_kept() -> Res {
    let (node, _) = solo(Database::Fails).await?;
    let ann = shop(&node, "ann");
    ann.begin(vec![Work::Pad]).await?;
    ann.begin(vec![send("sent"), Work::Delete]).await?;
    let before = until_letters(&node, 1).await;

    let (copy, _) = solo(Database::Works).await?;
    copy.import(export(&node).await?.as_bytes()).await?;
    assert_eq!(letters(&copy).await, before);
    assert_eq!(copy.retry_dead_letters(|_| true).await?, 1);
    until_lines(&copy, "bob", &["sent"]).await;
    assert!(shop(&copy, "ann").state().await?.is_none());
    Ok(())
}

#[tokio::test]
async fn the_recorded_export_with_dead_letters_is_imported_whole() -> Res {
    let (node, outside) = solo(Database::Works).await?;
    node.import(&include_bytes!("../../exports/6.jsonl")[..])
        .await?;
    until_lines(&node, "cy", &["paid Some(1)", "paid Some(2)"]).await;
    assert_eq!(node.retry_dead_letters(|_| true).await?, 3);
    until_lines(&node, "ann", &["once", "paid Some(100)", "paid Some(7)"]).await;
    until_lines(&node, "bob", &["sent"]).await;
    assert_eq!(outside.charges(), [2, 7]);
    Ok(())
}
