//! A purchase at a slow payment service, as a job. The page "Jobs" of the guide explains it.
//!
//! `cargo run --example purchase` starts three nodes in one process, and kills the order's node
//! during the payment. The card is still charged once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::testing::{self, Cluster};
use statekeeper::{
    Answer, BoxError, CallFilter, Context, GenServer, Job, JobContext, JobFailure, JobType, Node,
    ReplyTo,
};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let (status, charged) = buy_through_a_kill(Duration::from_secs(3)).await?;
    println!("the order is {status:?}, and the card was charged {charged} cents");
    Ok(())
}

async fn buy_through_a_kill(delay: Duration) -> Result<(Status, u64), BoxError> {
    let payments = Payments::new(delay);
    let order = Order {
        payments: payments.clone(),
    };
    let cluster = Cluster::start(3, move |config| {
        Node::builder(config).register(order.clone())
    })
    .await?;

    // The order is created on the node that is asked first.
    let order = cluster.node(0).server::<Order>("7");
    println!("{:?}", order.call(|to| Call::Buy(500, to)).await?);
    while payments.total() == 0 {
        testing::sleep(Duration::from_millis(10)).await;
    }
    println!("the service has charged the card, but node 0 is killed before the reply");
    cluster.kill(0).await;

    let order = cluster
        .node(1)
        .server::<Order>("7")
        .retry_for(Duration::from_secs(30));
    loop {
        match order.call(Call::Status).await? {
            Status::Paying => testing::sleep(Duration::from_millis(100)).await,
            status => return Ok((status, payments.total())),
        }
    }
}

#[derive(Clone)]
struct Order {
    payments: Payments,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Status {
    Open,
    Paying,
    Paid {
        receipt: String,
    },
    /// The service may or may not have charged the card. Somebody must look.
    Unknown(JobFailure),
}

#[derive(Serialize, Deserialize)]
enum Call {
    Buy(u64, ReplyTo<Status>),
    Status(ReplyTo<Status>),
    /// Only the job may make this call.
    Settle(Status),
}

impl GenServer for Order {
    const NAME: &'static str = "order";
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Charge>()];
    const PUBLIC_CALLS: CallFilter<Call> =
        CallFilter::only(|call| !matches!(call, Call::Settle(_)));
    type State = Status;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Status, BoxError> {
        Ok(Status::Open)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        status: &mut Status,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Buy(cents, to) if *status == Status::Open => {
                cx.job("payment").start(Charge { cents })?;
                *status = Status::Paying;
                to.reply(status)
            }
            Call::Buy(_, to) | Call::Status(to) => to.reply(status),
            Call::Settle(result) => {
                *status = result;
                Ok(Answer::NONE)
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Charge {
    cents: u64,
}

impl Job for Charge {
    const NAME: &'static str = "charge";
    type Actor = Order;

    async fn run(self, order: &Order, cx: &JobContext<Order>) -> Result<Call, BoxError> {
        // Each attempt has the same id, so the service charges the card once.
        let receipt = order.payments.charge(&cx.id(), self.cents).await?;
        Ok(Call::Settle(Status::Paid { receipt }))
    }

    fn failed(self, failure: JobFailure) -> Call {
        Call::Settle(Status::Unknown(failure))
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
        assert!(matches!(status, Status::Paid { .. }), "{status:?}");
        assert_eq!(charged, 500);
        Ok(())
    }

    #[test]
    fn the_card_is_charged_once_under_simulated_faults() {
        for seed in 0..50 {
            let payments = Payments::new(Duration::from_secs(15));
            let order = Order {
                payments: payments.clone(),
            };
            let simulation = Simulation::new().register(move || order.clone());
            simulation.run(seed..seed + 1, async |sim| {
                let order = sim.server::<Order>("7").retry_for(Duration::from_secs(60));
                order.call(|to| Call::Buy(500, to)).await?;
                while order.call(Call::Status).await? == Status::Paying {
                    sim.sleep(Duration::from_secs(5)).await;
                }
                assert_eq!(payments.total(), 500);
                Ok(())
            });
        }
    }
}
