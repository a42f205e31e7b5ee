//! The sample of `docs/reference/disks.md`.

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{BoxError, Node};

#[derive(Default, Serialize, Deserialize)]
struct Account(i64);

#[statekeeper::actor(name = "account")]
impl Account {
    fn pay(&mut self, amount: i64) -> i64 {
        self.0 += amount;
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a responsive machine"]
async fn a_durable_call_survives_a_power_loss() -> Result<(), BoxError> {
    let builder = |config| Node::builder(config).register(Account::actor()).disk();
    let cluster = Cluster::start(3, builder).await?;
    let alice = |node| cluster.node(node).actor::<Account>("alice");
    alice(0).pay(5).durable().await?;

    cluster.power_off().await;
    cluster.power_on().await?;
    assert_eq!(alice(1).pay(2).await?, 7);
    Ok(())
}
