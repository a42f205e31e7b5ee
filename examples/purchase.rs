//! A purchase at a slow payment service, as a job. The page "Jobs" of the guide explains it.
//!
//! `cargo run --example purchase` starts three nodes in one process, and kills the order's node
//! during the payment. The card is still charged once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::{self, Cluster};
use statekeeper::{BoxError, Context, JobContext, JobFailure, Node};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let (status, charged) = buy_through_a_kill(Duration::from_secs(3)).await?;
    println!("the order is {status:?}, and the card was charged {charged} cents");
    Ok(())
}

async fn buy_through_a_kill(delay: Duration) -> Result<(Order, u64), BoxError> {
    let payments = Payments::new(delay);
    let service = payments.clone();
    let node = move |config| Node::builder(config).register(Order::actor(service.clone()));
    let cluster = Cluster::start(3, node).await?;

    // The order is created on the node that is asked first.
    let order = cluster.node(0).actor::<Order>("7");
    println!("{:?}", order.buy(500).await?);
    while payments.total() == 0 {
        testing::sleep(Duration::from_millis(10)).await;
    }
    println!("the service has charged the card, but node 0 is killed before the reply");
    cluster.kill(0).await;

    let order = cluster
        .node(1)
        .actor::<Order>("7")
        .retry_for(Duration::from_secs(30));
    loop {
        match order.status().await? {
            Order::Paying => testing::sleep(Duration::from_millis(100)).await,
            status => return Ok((status, payments.total())),
        }
    }
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
enum Order {
    #[default]
    Open,
    Paying,
    Paid {
        receipt: String,
    },
    /// The service may or may not have charged the card. A retry finds out.
    Unknown(u64, JobFailure),
}

#[statekeeper::actor(name = "order", services = Payments)]
impl Order {
    #[public]
    fn buy(&mut self, cx: &Context<Self>, cents: u64) -> Result<&Self, BoxError> {
        if *self == Self::Open {
            cx.job("payment").start(ChargeJob { cents })?;
            *self = Self::Paying;
        }
        Ok(self)
    }

    #[public]
    fn status(&self) -> &Self {
        self
    }

    #[job(result = settle)]
    async fn charge(cx: &JobContext<Self>, to: &Payments, cents: u64) -> Result<String, BoxError> {
        // Each attempt has the same id, so the service charges the card once.
        to.charge(&cx.id(), cents).await
    }

    fn settle(&mut self, cents: u64, result: Result<String, JobFailure>) {
        *self = match result {
            Ok(receipt) => Self::Paid { receipt },
            Err(failure) => Self::Unknown(cents, failure),
        };
    }

    /// Only the staff may call this.
    fn retry(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        if let Self::Unknown(cents, failure) = self.clone()
            && !failure.is_discarded
        {
            cx.job("payment").retry(&failure.id, ChargeJob { cents })?;
            *self = Self::Paying;
        }
        Ok(())
    }
}

/// A mock of a payment service. It charges once for each idempotency key, and replies slowly. Its
/// first reply for each key is lost.
#[derive(Clone)]
struct Payments {
    delay: Duration,
    charged: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Payments {
    fn new(delay: Duration) -> Self {
        let charged = Arc::default();
        Self { delay, charged }
    }

    async fn charge(&self, key: &str, cents: u64) -> Result<String, BoxError> {
        let before = self.charged.lock().unwrap().insert(key.to_owned(), cents);
        testing::sleep(self.delay).await;
        match before {
            None => Err("the service has timed out".into()),
            Some(_) => Ok(format!("receipt {key}")),
        }
    }

    fn total(&self) -> u64 {
        self.charged.lock().unwrap().values().sum()
    }
}

#[cfg(test)]
mod tests {
    use statekeeper::testing::Simulation;

    use super::*;

    #[tokio::test]
    async fn the_card_is_charged_once_through_a_kill() -> Result<(), BoxError> {
        let (status, charged) = buy_through_a_kill(Duration::from_millis(300)).await?;
        assert!(matches!(status, Order::Paid { .. }), "{status:?}");
        assert_eq!(charged, 500);
        Ok(())
    }

    #[test]
    fn the_card_is_charged_once_under_simulated_faults() {
        for seed in 0..50 {
            let payments = Payments::new(Duration::from_secs(15));
            let simulation = Simulation::new().register(Order::actor(payments.clone()));
            simulation.run(seed..seed + 1, async |sim| {
                let order = sim.actor::<Order>("7").retry_for(Duration::from_secs(60));
                order.buy(500).await?;
                while order.status().await? == Order::Paying {
                    sim.sleep(Duration::from_secs(5)).await;
                }
                assert_eq!(payments.total(), 500);
                Ok(())
            });
        }
    }
}
