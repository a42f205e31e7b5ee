//! The shop example under load, while its active backend is killed: each order buys once, and
//! nothing is oversold.
//!
//! Four nodes: two backends, and two frontends with customers.

#[path = "../../examples/shop/store.rs"]
mod store;

use std::time::Duration;

use statekeeper::testing::Cluster;
use statekeeper::{BoxError, Node, Server};
use store::{Call, STORE, Store};
use tokio::time::{sleep, timeout};

const BACKENDS: [usize; 2] = [0, 1];
const FRONTENDS: [usize; 2] = [2, 3];
/// How many customers a frontend has, and how many pieces each wants. 500 pieces are in stock.
const CUSTOMERS: u64 = 20;
const WANTED: u64 = 20;
const IN_STOCK: u64 = 500;

/// The timeout of the test.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn each_order_buys_once_while_a_backend_is_killed() -> Result<(), BoxError> {
    let cluster = Cluster::start(4, |config| {
        let mut backends = BACKENDS.iter().map(|node| format!("node{node}@"));
        let is_backend = backends.any(|name| config.name.starts_with(&name));
        let node = Node::builder(config);
        if is_backend {
            node.register(Store)
        } else {
            node
        }
    });
    let cluster = cluster.await?;
    timeout(TEST_TIMEOUT, buy_all(&cluster)).await?
}

async fn buy_all(cluster: &Cluster) -> Result<(), BoxError> {
    let store = |node| cluster.node(node).server::<Store>(STORE);
    let customers = FRONTENDS.iter().flat_map(|frontend| {
        let customers = (0..CUSTOMERS).map(|_| tokio::spawn(buy(store(*frontend))));
        customers.collect::<Vec<_>>()
    });
    let customers: Vec<_> = customers.collect();
    // Wait until some customers have bought, and others have not.
    while sold(&store(BACKENDS[0])).await? <= IN_STOCK / 10 {}
    let at = cluster.node(FRONTENDS[0]).whereis::<Store>(STORE).await?;
    let at = at.and_then(|at| at.node).ok_or("the store is nowhere")?;
    let is_active = |node: &usize| *cluster.node(*node).name() == at;
    let (active, others): (Vec<usize>, Vec<usize>) = BACKENDS.iter().partition(|it| is_active(it));
    cluster.kill(active[0]).await;
    let mut bought = 0;
    for customer in customers {
        bought += customer.await?;
    }
    assert_eq!(bought, IN_STOCK);
    assert_eq!(sold(&store(others[0])).await?, IN_STOCK);
    Ok(())
}

async fn sold(store: &Server<Store>) -> Result<u64, BoxError> {
    let items = store.call(Call::All).await?;
    Ok(IN_STOCK - u64::from(items[&1].left))
}

/// Orders one piece after another, and retries each order until it is answered. Returns how many
/// pieces were bought.
async fn buy(store: Server<Store>) -> u64 {
    let mut bought = 0;
    for _ in 0..WANTED {
        let (item, order) = (1, rand::random());
        let answer = loop {
            match store.call(|to| Call::Buy { item, order, to }).await {
                Ok(answer) => break answer,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        };
        bought += u64::from(answer.is_ok());
    }
    bought
}
