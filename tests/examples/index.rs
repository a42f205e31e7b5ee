//! Tests the recipe for an index, `examples/recipes/index.rs`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::try_join_all;
use statekeeper::config::Config;
use statekeeper::testing::{Cluster, Simulation};
use statekeeper::{NodeBuilder, VALUE_BYTES_MAX};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::{Res, steady};

#[allow(unreachable_pub, reason = "users copy it into a module of their own")]
#[path = "../../examples/recipes/index.rs"]
mod recipe;

use recipe::{ALL, Entry, Index, Listing};

/// The right reply to a query.
fn expected(
    all: &BTreeMap<String, Entry>,
    prices: RangeInclusive<u64>,
    limit: usize,
) -> Vec<(String, Entry)> {
    let mut found = Vec::from_iter(all.clone());
    found.retain(|it| prices.contains(&it.1.price));
    found.sort_by_key(|it| it.1.price);
    found.into_iter().rev().take(limit).collect()
}

fn hosting(config: Config) -> NodeBuilder {
    steady(config)
        .register(Listing::actor())
        .register(Index::actor())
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
        let index = sim.actor::<Index>(ALL);
        let top_ten = index.find(0..=u64::MAX, 10).await?;
        assert_eq!(top_ten, expected(&all, 0..=100, 10));
        assert_eq!(index.find(40..=70, 99).await?, expected(&all, 40..=70, 99));
        Ok(())
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn the_index_outgrows_one_state_and_survives_a_kill() -> Res {
    const LISTINGS: u64 = 300;
    let cluster = Cluster::start(3, hosting).await?;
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

    let index = cluster.node(1).actor::<Index>(ALL).retry_for(WAIT_TIMEOUT);
    for prices in [0..=149, 150..=LISTINGS] {
        let wanted = Ok(expected(&all, prices.clone(), usize::MAX));
        until("the index has these listings", async || {
            index.find(prices.clone(), usize::MAX).await == wanted
        })
        .await;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_listing_that_finds_the_index_full_sets_a_timer_to_try_again() -> Res {
    // With this budget, the index holds 2 MiB, or 34 of these entries.
    let cluster = Cluster::start(3, |config| hosting(config).memory_max(64 << 20)).await?;
    let node = cluster.node(0);
    let listing = |price: u64| node.actor::<Listing>(&price.to_string());
    let set = async |price| {
        let title = "x".repeat(60_000);
        listing(price).set(Some(Entry { price, title })).await
    };
    let is_indexed = async |price| {
        let found = node.actor::<Index>(ALL).find(price..=price, 1).await;
        found.is_ok_and(|found| !found.is_empty())
    };
    for price in 0..34 {
        set(price).await?;
        until("it is indexed", async || is_indexed(price).await).await;
    }
    set(34).await?;
    until("the timer is set", async || {
        listing(34).timers().await.is_ok_and(|all| all.len() == 1)
    })
    .await;
    listing(0).set(None).await?;
    until("it has left the index", async || !is_indexed(0).await).await;
    listing(34).reindex().await?;
    until("it is indexed", async || is_indexed(34).await).await;
    Ok(())
}
