//! Durable calls, whose replies wait for fsync also on nodes with write-behind.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, Outcome};

use super::{ACTORS, Account, add_to_all, with_disk, with_write_behind, without_disk};
use crate::actors::counter::{Counter, add};
use crate::actors::{Res, actor, locate, number_of, power_cycle};

#[tokio::test]
async fn a_durable_call_and_a_durable_deletion_survive_an_immediate_power_loss() -> Res {
    let cluster = Cluster::start(3, with_write_behind).await?;
    let counter = |node| actor::<Counter>(&cluster.node(node), "visits");
    for node in 0..3 {
        assert_eq!(add(&counter(node).durable(), 1).await?, node as u64 + 1);
        power_cycle(&cluster).await?;
    }
    assert_eq!(add(&counter(0), 0).await?, 3);
    assert!(counter(1).durable().delete().await?);
    power_cycle(&cluster).await?;
    assert_eq!(locate::<Counter>(&cluster.node(2), "visits").await, None);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn all_replies_of_a_durable_type_survive_an_immediate_power_loss() -> Res {
    let cluster = Cluster::start(3, |config| with_write_behind(config).register(Account)).await?;
    add_to_all::<Account>(&cluster.node(0), 4, 4).await?;
    power_cycle(&cluster).await?;
    add_to_all::<Account>(&cluster.node(1), 0, 4).await?;

    assert!(actor::<Account>(&cluster.node(1), "1").delete().await?);
    power_cycle(&cluster).await?;
    assert!(cluster.node(2).delete::<Account>("2").await?);
    power_cycle(&cluster).await?;
    for key in ["1", "2"] {
        assert_eq!(locate::<Account>(&cluster.node(0), key).await, None);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn concurrent_durable_calls_share_their_fsyncs() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let node = cluster.node(0);
    let one = async |key: u64| add(&actor::<Counter>(&node, &key.to_string()).durable(), 1).await;
    let (mut in_a_row, mut together) = (Duration::MAX, Duration::MAX);
    // Alternate the two, so that a busy machine slows both. Each needs a round without a stall.
    let mut rounds = 0;
    while rounds < 3 || (rounds < 30 && 2 * together >= in_a_row) {
        rounds += 1;
        let begun = Instant::now();
        for key in 0..ACTORS {
            one(key).await?;
        }
        in_a_row = in_a_row.min(begun.elapsed());
        let begun = Instant::now();
        try_join_all((0..ACTORS).map(one)).await?;
        together = together.min(begun.elapsed());
    }
    assert!(2 * together < in_a_row, "{together:?} and {in_a_row:?}");
    power_cycle(&cluster).await?;
    add_to_all::<Counter>(&cluster.node(1), 0, 2 * rounds).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_durable_call_is_not_carried_out_if_a_member_has_no_disk_and_names_it() -> Res {
    let cluster = Cluster::start(3, |config| match number_of(&config.name) {
        2 => without_disk(config).write_behind().register(Account),
        _ => with_write_behind(config).register(Account),
    });
    let cluster = cluster.await?;
    for node in (0..3).map(|node| cluster.node(node)) {
        let counter = actor::<Counter>(&node, "visits");
        let by_call = add(&counter.clone().durable(), 1).await;
        let by_type = add(&actor::<Account>(&node, "bob"), 1).await;
        for refused in [by_call, by_type] {
            let error = refused.expect_err("a member has no disk");
            assert!(matches!(error, CallError::Invalid(_)), "{error:?}");
            assert!(error.to_string().contains("no disk on node2@"), "{error}");
            assert_eq!(error.outcome(), Outcome::NotDone);
        }
        assert_eq!(add(&counter, 0).await?, 0);
        assert_eq!(locate::<Account>(&node, "bob").await, None);
    }
    Ok(())
}
