//! Harmless sends, timers and requests are not taken for poison messages. Real poison needs
//! processes: see `tests/system/processes/cluster/poison_messages.rs`.

use std::sync::Arc;
use std::time::Duration;

use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, Node, NodeBuilder, Server};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::counter::Step::{self, Add, After, SendTo, TryToPass, Wait};
use crate::actors::counter::{Counter, add, run};
use crate::actors::gate::Gate;
use crate::actors::{self, Res, number_of, power_cycle, with_short_leases};

/// A node whose calls do not time out, and whose failover is quick.
fn with_long_timeout(mut config: Config) -> NodeBuilder {
    config.call_timeout = WAIT_TIMEOUT;
    with_short_leases(config)
}

async fn three(builder: fn(Config) -> NodeBuilder) -> Res<(Cluster, Arc<Gate>)> {
    let counter = Counter::default();
    Ok((actors::cluster(3, &counter, builder).await?, counter.gate))
}

fn actor(cluster: &Cluster, node: usize, key: &str) -> Server<Counter> {
    actors::actor(&cluster.node(node), key)
}

async fn owner(cluster: &Cluster, key: &str) -> Res<usize> {
    let owner = actors::owner::<Counter>(cluster, key).await;
    Ok(owner.ok_or("it is not active")?)
}

/// A send that adds one once the gate is open.
fn slow_send(key: &str) -> [Step; 1] {
    [SendTo(key.into(), vec![Wait, Add(1)])]
}

/// Partitions a node until the others have evicted it.
async fn evict(cluster: &Cluster, node: usize) {
    let others = [(node + 1) % 3, (node + 2) % 3];
    others.iter().for_each(|other| cluster.cut(node, *other));
    let other = cluster.node(others[0]);
    other.wait_for(|view| view.members.len() == 2).await;
    cluster.heal();
}

async fn has_counted(cluster: &Cluster, keys: &[&str], expected: u64) {
    until("all is counted once", async || {
        let mut total = 0;
        for key in keys {
            let state = actor(cluster, 0, key).state().await;
            total += state.ok().flatten().unwrap_or(0);
        }
        total == expected
    })
    .await;
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn sends_arrive_through_faults_in_quick_succession() -> Res {
    let (cluster, _) = three(|config| with_long_timeout(config).disk()).await?;
    let customers = ["a", "b", "c", "d"];
    for round in 0..5 {
        for customer in customers.iter().cycle().take(8) {
            // The shop confirms each order with a send.
            let confirm = SendTo((*customer).into(), vec![Add(1)]);
            let customer = actor(&cluster, round % 3, customer).durable();
            run(&customer, [SendTo("shop".into(), vec![confirm])]).await?;
        }
        match round {
            0..3 => cluster.restart(round).await?,
            3 => power_cycle(&cluster).await?,
            _ => evict(&cluster, 1).await,
        }
        cluster.ready().await?;
    }
    has_counted(&cluster, &customers, 40).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_send_survives_a_graceful_restart_of_its_sender_and_a_crash_in_its_handler() -> Res {
    let (cluster, gate) = three(with_long_timeout).await?;
    add(&actor(&cluster, 1, "receiver"), 1).await?;
    run(&actor(&cluster, 0, "sender"), slow_send("receiver")).await?;
    gate.has(1).await;
    cluster.node(0).leave().await?;
    cluster.restart(0).await?;
    for arrivals in 2..=3 {
        cluster.ready().await?;
        cluster.restart(owner(&cluster, "receiver").await?).await?;
        gate.has(arrivals).await;
    }
    gate.open();
    has_counted(&cluster, &["receiver"], 2).await;
    Ok(())
}

/// A solo node has no peer that could witness its graceful shutdown.
#[tokio::test]
async fn a_slow_send_survives_any_number_of_graceful_restarts() -> Res {
    let (counter, data) = (Counter::default(), tempfile::tempdir()?);
    for arrivals in 1..=6 {
        let mut config = Config::new("solo");
        config.data = Some(data.path().to_owned());
        let builder = Node::builder(config).register(counter.clone());
        let node = builder.solo().disk().start().await?;
        let ann = node.actor::<Counter>("ann").retry_for(WAIT_TIMEOUT);
        if arrivals == 1 {
            run(&ann, slow_send("ann")).await?;
        }
        counter.gate.has(arrivals).await;
        if arrivals == 6 {
            counter.gate.open();
            until("it counts", async || ann.state().await == Ok(Some(1))).await;
        }
        node.leave().await?;
        node.stopped().await;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_send_whose_nodes_are_evicted_but_live_is_not_quarantined() -> Res {
    let (cluster, gate) = three(with_long_timeout).await?;
    run(&actor(&cluster, 0, "ann"), slow_send("ann")).await?;
    for arrivals in 1..=4 {
        gate.has(arrivals).await;
        cluster.ready().await?;
        evict(&cluster, owner(&cluster, "ann").await?).await;
        cluster.ready().await?;
    }
    gate.open();
    has_counted(&cluster, &["ann"], 1).await;
    Ok(())
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_timer_is_not_blamed_for_the_crashes_of_another_node() -> Res {
    let (cluster, gate) = three(with_long_timeout).await?;
    let timer = After(Duration::ZERO, vec![TryToPass, Add(1)]);
    run(&actor(&cluster, 0, "ann"), [timer]).await?;
    for _ in 0..4 {
        gate.has(gate.arrivals() + 1).await;
        cluster.restart(2).await?;
        cluster.ready().await?;
    }
    gate.open();
    has_counted(&cluster, &["ann"], 1).await;
    Ok(())
}

/// Only the first request reaches its handler on the crashed nodes.
#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_request_is_not_blamed_for_crashes_while_it_is_queued() -> Res {
    let counter = Counter::default();
    let gate = Arc::clone(&counter.gate);
    let cluster = Cluster::start(4, move |config| match number_of(&config.name) {
        0 => with_long_timeout(config),
        _ => with_long_timeout(config).register(counter.clone()),
    });
    let cluster = cluster.await?;
    let ann = cluster.node(0).actor::<Counter>("ann");
    add(&actor(&cluster, 0, "ann"), 1).await?;
    let queued = async {
        gate.has(1).await;
        add(&ann, 1).await
    };
    let crashes = async {
        for arrivals in 1..=3 {
            gate.has(arrivals).await;
            cluster.ready().await?;
            cluster.restart(owner(&cluster, "ann").await?).await?;
        }
        Res::Ok(())
    };
    let (running, queued, crashes) = tokio::join!(run(&ann, [Wait, Add(1)]), queued, crashes);
    crashes?;
    assert!(matches!(running, Err(CallError::Crashed(_))), "{running:?}");
    assert_eq!(queued, Ok(2));
    Ok(())
}
