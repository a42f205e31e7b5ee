//! The sample of `docs/disks.md`.

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};

struct Account;

#[derive(Serialize, Deserialize)]
struct Pay(i64, ReplyTo<i64>);

impl GenServer for Account {
    const NAME: &'static str = "account";
    type State = i64;
    type Call = Pay;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Pay(amount, to): Pay,
        total: &mut i64,
    ) -> Result<Answer, BoxError> {
        *total += amount;
        to.reply(total)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_durable_call_survives_a_power_loss() -> Result<(), BoxError> {
    let builder = |config| Node::builder(config).register(Account).disk();
    let cluster = Cluster::start(3, builder).await?;
    let alice = |node| cluster.node(node).server::<Account>("alice");
    alice(0).sure().call(|to| Pay(5, to)).await?;

    cluster.power_off().await;
    cluster.power_on().await?;
    assert_eq!(alice(1).call(|to| Pay(2, to)).await?, 7);
    Ok(())
}
