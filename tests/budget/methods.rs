//! The allocations of a call through a generated client, against one that is written by hand.

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::bench::Res;

use crate::node::allocations;

const CALLS: u32 = 2_000;

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    total: i64,
}

#[statekeeper::actor(name = "methods")]
impl Counter {
    fn add(&mut self, amount: i64) -> i64 {
        self.total += amount;
        self.total
    }
}

struct ByHand;

#[derive(Serialize, Deserialize)]
enum Call {
    Add { amount: i64, to: ReplyTo<i64> },
}

impl GenServer for ByHand {
    const NAME: &'static str = "by hand";
    type State = Counter;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Counter, BoxError> {
        Ok(Counter::default())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Call::Add { amount, to }: Call,
        counter: &mut Counter,
    ) -> Result<Answer, BoxError> {
        to.reply(&counter.add(amount))
    }
}

/// The allocations per call on a solo node in this process: with methods, and by hand.
pub(crate) fn measure() -> Res<[f64; 2]> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let builder = Node::builder("solo").no_disk().register(Counter::actor());
        let node = builder.register(ByHand).solo().start().await?;
        let mut best = [f64::INFINITY; 2];
        for round in 0..2 * crate::ROUNDS {
            let (kind, before) = (round % 2, allocations());
            for amount in 0..CALLS.into() {
                match kind {
                    0 => node.actor::<Counter>("a").add(amount).await?,
                    _ => {
                        node.actor::<ByHand>("a")
                            .call(|to| Call::Add { amount, to })
                            .await?
                    }
                };
            }
            best[kind] = best[kind].min((allocations() - before) as f64 / f64::from(CALLS));
        }
        Ok(best)
    })
}
