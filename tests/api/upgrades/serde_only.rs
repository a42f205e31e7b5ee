//! A state migration that only uses serde, without the hook of `docs/build/migrations.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, ReplyTo};

use crate::actors::steady;

/// Adds to the balance, and replies with the new one, in the unit of the release.
#[derive(Serialize, Deserialize)]
struct Deposit(u64, ReplyTo<u64>);

/// The actor type in the previous release.
struct OldAccount;

#[derive(Serialize, Deserialize)]
struct OldBalance {
    euros: u64,
}

impl GenServer for OldAccount {
    const NAME: &'static str = "account";
    type State = OldBalance;
    type Call = Deposit;

    async fn init(&self, _: &Context<Self>) -> Result<OldBalance, BoxError> {
        Ok(OldBalance { euros: 0 })
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Deposit(euros, to): Deposit,
        balance: &mut OldBalance,
    ) -> Result<Answer, BoxError> {
        balance.euros += euros;
        to.reply(&balance.euros)
    }
}

struct Account;

#[derive(Serialize, Deserialize)]
#[serde(from = "Stored")]
struct Balance {
    cents: u64,
}

/// Every format that was ever stored, the newest first.
#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    V1 { cents: u64 },
    V0 { euros: u64 },
}

impl From<Stored> for Balance {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::V1 { cents } => Self { cents },
            Stored::V0 { euros } => Self { cents: euros * 100 },
        }
    }
}

impl GenServer for Account {
    const VERSION: u32 = 1;
    const NAME: &'static str = "account";
    type State = Balance;
    type Call = Deposit;

    async fn init(&self, _: &Context<Self>) -> Result<Balance, BoxError> {
        Ok(Balance { cents: 0 })
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Deposit(cents, to): Deposit,
        balance: &mut Balance,
    ) -> Result<Answer, BoxError> {
        balance.cents += cents;
        to.reply(&balance.cents)
    }
}

/// Makes a durable deposit through the first node.
async fn deposit<G: GenServer<Call = Deposit>>(
    cluster: &Cluster,
    key: &str,
    amount: u64,
) -> Result<u64, CallError> {
    let account = cluster.node(0).actor::<G>(key).durable();
    account.call(|to| Deposit(amount, to)).await
}

#[tokio::test]
async fn a_state_is_converted_when_read_and_stored_anew_when_changed() -> Result<(), BoxError> {
    let is_new = Arc::new(AtomicBool::new(false));
    let builds_new = is_new.clone();
    let cluster = Cluster::start(3, move |config| {
        let builder = steady(config).disk();
        match builds_new.load(Ordering::Relaxed) {
            true => builder.register(Account),
            false => builder.register(OldAccount),
        }
    })
    .await?;
    deposit::<OldAccount>(&cluster, "changed", 5).await?;
    deposit::<OldAccount>(&cluster, "read", 7).await?;

    cluster.power_off().await;
    is_new.store(true, Ordering::Relaxed);
    cluster.power_on().await?;
    assert_eq!(deposit::<Account>(&cluster, "changed", 1).await?, 501);
    assert_eq!(deposit::<Account>(&cluster, "read", 0).await?, 700);

    // A rollback shows which states still have the old format.
    cluster.power_off().await;
    is_new.store(false, Ordering::Relaxed);
    cluster.power_on().await?;
    assert_eq!(deposit::<OldAccount>(&cluster, "read", 0).await?, 7);
    let refused = deposit::<OldAccount>(&cluster, "changed", 0).await;
    assert_eq!(refused, Err(CallError::OtherRelease));
    Ok(())
}
