//! The shop example under load, while its active backend is killed: each order buys once, and
//! nothing is oversold.
//!
//! Four nodes: two backends, and two frontends with customers.

#[path = "../../examples/shop/store.rs"]
mod store;

use std::time::Duration;

use statekeeper::testing::Cluster;
use statekeeper_harness::WAIT_TIMEOUT;
use store::{STORE, Store, StoreActor, StoreClient};
use tokio::time::{sleep, timeout};

use crate::actors::{Res, number_of, owner, steady};

const BACKENDS: [usize; 2] = [0, 1];
const FRONTENDS: [usize; 2] = [2, 3];
/// How many customers a frontend has, and how many pieces each wants. 500 pieces are in stock.
const CUSTOMERS: u64 = 20;
const WANTED: u64 = 20;
const IN_STOCK: u64 = 500;

#[tokio::test]
#[ignore = "slow"]
async fn each_order_buys_once_while_a_backend_is_killed() -> Res {
    let cluster = Cluster::start(4, |config| {
        match BACKENDS.contains(&number_of(&config.name)) {
            true => steady(config).register(Store::actor()),
            false => steady(config),
        }
    });
    let cluster = cluster.await?;
    timeout(WAIT_TIMEOUT, buy_all(&cluster)).await?
}

async fn buy_all(cluster: &Cluster) -> Res {
    let store = |node| cluster.node(node).actor::<Store>(STORE);
    let customers = FRONTENDS.iter().flat_map(|frontend| {
        let customers = (0..CUSTOMERS).map(|_| tokio::spawn(buy(store(*frontend))));
        customers.collect::<Vec<_>>()
    });
    let customers: Vec<_> = customers.collect();
    // Wait until some customers have bought, and others have not.
    while sold(&store(BACKENDS[0])).await? <= IN_STOCK / 10 {}
    let active = owner::<StoreActor>(cluster, STORE).await;
    let active = active.ok_or("the store is nowhere")?;
    let standby = BACKENDS[1 - active];
    cluster.kill(active).await;
    let mut bought = 0;
    for customer in customers {
        bought += customer.await?;
    }
    assert_eq!(bought, IN_STOCK);
    assert_eq!(sold(&store(standby)).await?, IN_STOCK);
    Ok(())
}

async fn sold(store: &StoreClient) -> Res<u64> {
    let items = store.all().await?;
    Ok(IN_STOCK - u64::from(items[&1].left))
}

/// Orders one piece after another, and retries each order until it is answered. Returns how many
/// pieces were bought.
async fn buy(store: StoreClient) -> u64 {
    let mut bought = 0;
    for _ in 0..WANTED {
        let order = rand::random();
        let answer = loop {
            match store.buy(1, order).await {
                Ok(answer) => break answer,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        };
        bought += u64::from(answer.is_ok());
    }
    bought
}
