//! Tests the recipe for an index, `examples/recipes/index.rs`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::try_join_all;
use statekeeper::VALUE_BYTES_MAX;
use statekeeper::testing::{Cluster, Simulation};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::{Res, steady};

#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../examples/recipes/index.rs"]
mod recipe;

use recipe::{Entry, Found, Index, Listing, find, top_ten};

/// The right reply to a query.
fn expected(all: &BTreeMap<String, Entry>, prices: RangeInclusive<u64>, limit: usize) -> Found {
    let mut found = Found::from_iter(all.clone());
    found.retain(|it| prices.contains(&it.1.price));
    found.sort_by_key(|it| Reverse(it.1.price));
    found.into_iter().take(limit).collect()
}

#[test]
fn the_index_follows_each_change_and_deletion_under_simulated_faults() {
    let simulation = Simulation::new()
        .register(Listing::actor())
        .register(Index::actor());
    simulation.run(seeds_at_depth(5, 20, 100), async |sim| {
        let (mut all, minute) = (BTreeMap::new(), Duration::from_secs(60));
        for title in 0..40 {
            let (key, price) = (sim.random(0..15).to_string(), sim.random(0..100));
            let title = title.to_string();
            let entry = (price >= 20).then_some(Entry { price, title });
            let listing = sim.actor::<Listing>(&key).retry_for(minute);
            listing.set(entry.clone()).await?;
            all.remove(&key);
            all.extend(entry.map(|it| (key, it)));
            sim.sleep(Duration::from_millis(sim.random(0..200))).await;
        }
        sim.settle().await;
        let index = |key: &str| sim.actor::<Index>(key);
        assert_eq!(top_ten(index).await?, expected(&all, 0..=100, 10));
        assert_eq!(find(index, 40..=70, 99).await?, expected(&all, 40..=70, 99));
        Ok(())
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn the_index_outgrows_one_state_and_survives_a_kill() -> Res {
    const LISTINGS: u64 = 300;
    let builder = |config| {
        steady(config)
            .register(Listing::actor())
            .register(Index::actor())
    };
    let cluster = Cluster::start(3, builder).await?;
    let (node, title) = (cluster.node(0), "x".repeat(VALUE_BYTES_MAX / 256));
    let entry = |number| Entry {
        price: number * 7 % LISTINGS,
        title: title.clone(),
    };
    let all = BTreeMap::from_iter((0..LISTINGS).map(|it| (it.to_string(), entry(it))));
    let set = async |(key, entry): (&String, &Entry)| {
        let listing = node.actor::<Listing>(key).retry_for(WAIT_TIMEOUT);
        listing.set(Some(entry.clone())).await
    };
    try_join_all(all.iter().map(set)).await?;
    cluster.kill(0).await;

    let node = cluster.node(1);
    let index = |key: &str| node.actor::<Index>(key).retry_for(WAIT_TIMEOUT);
    let everything = expected(&all, 0..=LISTINGS, usize::MAX);
    until("the index has all listings", async || {
        find(index, 0..=LISTINGS, usize::MAX).await.as_ref() == Ok(&everything)
    })
    .await;
    assert!(top_ten(index).await? == everything[..10]);
    assert!(find(index, 100..=150, 20).await? == expected(&all, 100..=150, 20));
    Ok(())
}

#[test]
fn a_listing_is_indexed_once_its_full_partition_has_shrunk() {
    let simulation = Simulation::new()
        .register(Listing::actor())
        .register(Index::actor());
    simulation.run(0..1, async |sim| {
        sim.settle().await;
        // These keys are sixteen apart, and so share a partition.
        let (keys, title) = (["!", "1", "A", "Q", "a", "q"], "x".repeat(500_000));
        let keys = Vec::from_iter(
            ["", "0"]
                .iter()
                .flat_map(|head| keys.map(|it| format!("{head}{it}"))),
        );
        let entry = Some(Entry { price: 1, title });
        let set = async |key: &str, entry| {
            let listing = sim.actor::<Listing>(key);
            listing.set(entry).await?;
            sim.sleep(Duration::from_secs(2)).await;
            Res::Ok(())
        };
        for key in &keys[..9] {
            set(key, entry.clone()).await?;
        }
        let indexed = async || {
            let found = top_ten(|key| sim.actor::<Index>(key))
                .await
                .expect("a reply");
            (found.len(), found.iter().any(|it| it.0 == keys[8]))
        };
        assert_eq!(indexed().await, (8, false));
        set(&keys[0], None).await?;
        sim.sleep(Duration::from_secs(70)).await;
        assert_eq!(indexed().await, (8, true));
        Ok(())
    });
}
