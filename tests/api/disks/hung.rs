//! One disk of three nodes with write-behind hangs. Only builds with debug assertions can inject
//! that.

use std::fs;

use statekeeper::{CallError, Node};
use statekeeper_harness::until;

use super::{flush, three_with_data, with_write_behind};
use crate::actors::counter::Step::{Add, SendTo};
use crate::actors::counter::{Counter, add, run};
use crate::actors::{Res, actor, locate, power_cycle};

/// Creates actors on this node, until it has two whose keeper is that node.
async fn kept_by(owner: &Node, keeper: &Node) -> Res<[String; 2]> {
    let mut keys = Vec::new();
    for key in (0..).map(|number| format!("{}-{number}", keeper.name())) {
        add(&actor::<Counter>(owner, &key), 0).await?;
        let found = locate::<Counter>(owner, &key).await.ok_or("no actor")?;
        keys.extend(found.keepers.contains(keeper.name()).then_some(key));
        if keys.len() == 2 {
            break;
        }
    }
    keys.try_into().map_err(|_| "too few keys".into())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_hung_disk_delays_only_the_actors_with_a_copy_on_it() -> Res {
    let (cluster, data) = three_with_data(with_write_behind).await?;
    let [node, other, hung] = [0, 1, 2].map(|at| cluster.node(at));
    let [free, free_receiver] = kept_by(&node, &other).await?;
    let [held, held_receiver] = kept_by(&node, &hung).await?;
    let counter = |key: &str| actor::<Counter>(&node, key);
    let has = async |key: &str, total| add(&counter(key), 0).await == Ok(total);
    let send = |to: &str| [SendTo(to.to_owned(), vec![Add(1)])];
    let is_failed = || node.disks().iter().any(|it| it.is_given_up);
    flush(&node).await?;
    let fault = data.join("node2.disk/fault");
    fs::write(&fault, "slow")?;

    // A sync round would wait until the disk is marked failed, and would fail then.
    for round in 1..=2 {
        for (at, via) in (1..).zip([&node, &other, &hung]) {
            let total = add(&actor::<Counter>(via, &free).durable(), 1).await?;
            assert_eq!(total, 3 * (round - 1) + at);
        }
        run(&counter(&free), send(&free_receiver)).await?;
        until("the send arrives", async || {
            has(&free_receiver, round).await
        })
        .await;
        until("the disk is marked failed", async || is_failed()).await;
    }

    let refused = Err(CallError::DiskFailed(vec![hung.name().clone()]));
    let without_retries = node.actor::<Counter>(&held).durable();
    assert_eq!(add(&without_retries, 1).await, refused);
    assert!(has(&held, 0).await, "the refused call has changed nothing");
    run(&counter(&held), send(&free_receiver)).await?;
    run(&counter(&free), send(&held_receiver)).await?;
    until("both sends are listed with their cause", async || {
        let reasons = node.waiting_sends().into_iter().filter_map(|it| it.reason);
        reasons.filter(|it| it.contains("disk")).count() == 2
    })
    .await;
    assert!(has(&free_receiver, 2).await && has(&held_receiver, 0).await);

    fs::remove_file(fault)?;
    until("both sends arrive", async || {
        has(&free_receiver, 3).await && has(&held_receiver, 1).await
    })
    .await;
    assert_eq!(add(&counter(&held).durable(), 1).await, Ok(1));
    power_cycle(&cluster).await?;
    let node = cluster.node(0);
    assert_eq!(add(&actor::<Counter>(&node, &free), 0).await, Ok(6));
    assert_eq!(add(&actor::<Counter>(&node, &held), 0).await, Ok(1));
    Ok(())
}
