//! Whether a node may stop, and what a cluster without disks reports as missing.

use std::time::Duration;

use crate::actors::with_idle;
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, Failure, Node, StopCheckError};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::account::{Account, add};
use crate::actors::exports::command;
use crate::actors::{Res, actor, cluster, steady};

async fn may_stop(asked: &Node, node: &Node) -> Res {
    Ok(asked.ok_to_stop(node.name().short(), WAIT_TIMEOUT).await?)
}

async fn refuses(asked: &Node, node: &Node, reason: &str) {
    let answer = asked.ok_to_stop(node.name().as_str(), Duration::ZERO).await;
    let refusal = answer.expect_err(reason).to_string();
    assert!(refusal.contains(reason), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn after_the_loss_of_one_node_of_three_no_other_may_stop() -> Res {
    let cluster = cluster(3, &Account, steady).await?;
    let [a, b, c] = [0, 1, 2].map(|number| cluster.node(number));
    assert_eq!(command(&a, "node ok-to-stop --wait 1m").await?, ["ok"]);
    let unknown = a.ok_to_stop("nobody", Duration::ZERO).await;
    assert!(matches!(
        unknown,
        Err(StopCheckError::Name(Failure::Unknown(_)))
    ));

    cluster.kill(2).await;
    // The view may still have the dead node.
    refuses(&a, &b, "do not stop").await;
    until("the alarm names the node", async || {
        let text = format!("{} is missing, so the cluster has 2 of 3", c.name());
        let mut alarms = b.alarms().into_iter();
        alarms.any(|alarm| alarm.kind == AlarmKind::MemberMissing && alarm.text.contains(&text))
    })
    .await;
    assert_eq!(command(&a, "wait_safe").await?, ["ok"]);
    let advice = format!("would leave 1; first start {}", c.name());
    refuses(&a, &b, &advice).await;
    may_stop(&a, &c).await?;

    cluster.restart(2).await?;
    may_stop(&a, &b).await?;
    assert_eq!(a.vitals().missing_members, []);

    // The check waits for a node that restarts.
    cluster.node(2).leave().await?;
    until("it has left", async || a.view().members.len() == 2).await;
    let (checked, restarted) = tokio::join!(may_stop(&a, &c), cluster.restart(2));
    checked?;
    restarted?;

    cluster.kill(2).await;
    until("it is missing", async || !a.missing_members().is_empty()).await;
    assert_eq!(command(&a, "node forget node2").await?, ["ok"]);
    until("it is forgotten", async || b.missing_members().is_empty()).await;
    let absent = command(&a, "whereis account nobody").await;
    assert_eq!(absent.unwrap_err(), "error: there is no account 'nobody'");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_nodes_with_two_backups_may_stop() -> Res {
    let two_backups = |mut config: Config| {
        config.backups = 2;
        steady(config)
    };
    let cluster = cluster(3, &Account, two_backups).await?;
    let [a, b, c] = [0, 1, 2].map(|number| cluster.node(number));
    may_stop(&a, &c).await?;
    c.leave().await?;
    assert_eq!(add(&actor(&a, "ann"), 1).await?, 1);
    refuses(&a, &b, "a stop would leave 1").await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_host_of_a_type_may_not_stop_nor_any_node_while_another_leaves() -> Res {
    let builder = |config: Config| match config.name.starts_with("node0@") {
        true => steady(config).register(Account),
        false => steady(config).drain(WAIT_TIMEOUT),
    };
    let cluster = Cluster::start(3, builder).await?;
    let [host, b, c] = [0, 1, 2].map(|number| cluster.node(number));
    may_stop(&host, &b).await?;
    refuses(&host, &host, "hosts the type 'account'").await;
    tokio::select! {
        _ = c.leave() => panic!("the drain has ended"),
        () = until("the node drains", async || !c.is_ready()) => {}
    }
    refuses(&host, &b, "is leaving").await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copies_of_passivating_actors_are_not_missing() -> Res {
    let idle = Duration::from_millis(100);
    let cluster = cluster(3, &Account, move |config| steady(with_idle(config, idle))).await?;
    let node = cluster.node(0);
    for key in 0..200 {
        add(&actor(&node, &key.to_string()), 1).await?;
    }
    until("all actors are passivated", async || {
        let vitals = node.vitals();
        assert_eq!(vitals.copies_missing, 0);
        vitals.awake == 0 && vitals.at_rest > 0
    })
    .await;
    Ok(())
}
