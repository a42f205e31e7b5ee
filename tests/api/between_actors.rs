//! Actors that call other actors, and how errors propagate to their clients. Each test has its own
//! node, without a network.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo, Server};
use tokio::sync::watch;

/// A purse with 100 coins. Its handler waits while the purse is closed.
struct Purse(Arc<watch::Sender<bool>>);

#[derive(Serialize, Deserialize)]
struct Charge(u64, ReplyTo<u64>);

impl GenServer for Purse {
    const NAME: &'static str = "purse";
    type State = u64;
    type Call = Charge;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(100)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Charge(price, to): Charge,
        coins: &mut u64,
    ) -> Result<Answer, BoxError> {
        self.0.subscribe().wait_for(|is_open| *is_open).await?;
        *coins = coins.checked_sub(price).ok_or("not enough")?;
        to.reply(coins)
    }
}

/// How a handler propagates the error of a call.
#[derive(Clone, Copy, Serialize, Deserialize, Debug)]
enum Way {
    Plain,
    Transparent,
    Caused,
    Anyhow,
    Text,
}

#[derive(Debug, thiserror::Error)]
enum HallError {
    #[error(transparent)]
    Call(CallError),
    #[error("the purse did not pay")]
    Purse(#[source] CallError),
}

struct Hall;

#[derive(Serialize, Deserialize)]
enum Ask {
    /// Sells a seat under this number. Answers how many are sold.
    Sell(u64, Way, ReplyTo<usize>),
    /// Sells a seat later, from a timer.
    SellSoon(u64, ReplyTo<()>),
    Sold(ReplyTo<usize>),
    Delete(String, ReplyTo<bool>),
}

impl GenServer for Hall {
    const NAME: &'static str = "hall";
    type State = Vec<u64>;
    type Call = Ask;

    async fn init(&self, _: &Context<Self>) -> Result<Vec<u64>, BoxError> {
        Ok(Vec::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Ask,
        sold: &mut Vec<u64>,
    ) -> Result<Answer, BoxError> {
        match call {
            Ask::Sell(number, way, to) => {
                sold.push(number);
                let purse = cx.server::<Purse>("ann").with_id(("seat", number));
                let purse = purse.timeout(Duration::from_millis(50));
                let paid = purse.call(|to| Charge(25, to)).await;
                match way {
                    Way::Plain => drop(paid?),
                    Way::Transparent => drop(paid.map_err(HallError::Call)?),
                    Way::Caused => drop(paid.map_err(HallError::Purse)?),
                    Way::Anyhow => drop(paid.map_err(anyhow::Error::from)?),
                    Way::Text => drop(paid.map_err(|error| format!("the purse: {error}"))?),
                }
                to.reply(&sold.len())
            }
            Ask::SellSoon(number, to) => {
                let sell = Ask::Sell(number, Way::Plain, ReplyTo::NOBODY);
                cx.send_after(Duration::ZERO, sell)?;
                to.reply(&())
            }
            Ask::Sold(to) => to.reply(&sold.len()),
            Ask::Delete(name, to) => to.reply(&cx.server::<Hall>(&name).delete().await?),
        }
    }
}

struct Fixture {
    node: Node,
    purse: Arc<watch::Sender<bool>>,
}

impl Fixture {
    async fn new() -> Self {
        let purse = Arc::new(watch::Sender::new(true));
        let builder = Node::builder("test")
            .register(Purse(Arc::clone(&purse)))
            .register(Hall);
        let node = builder.solo().start().await.expect("a node");
        Self { node, purse }
    }

    fn hall(&self) -> Server<Hall> {
        self.node.server("opera")
    }
}

#[tokio::test]
async fn a_client_hears_that_a_handler_does_not_know_the_outcome_and_may_ask_again() {
    let fixture = Fixture::new().await;
    let ways = [
        Way::Plain,
        Way::Transparent,
        Way::Caused,
        Way::Anyhow,
        Way::Text,
    ];
    for (number, way) in (0..).zip(ways) {
        let hall = fixture.hall().with_id(("order", number));
        // The last order finds an empty purse.
        let is_rich = number < 4;
        fixture.purse.send_replace(false);
        let unknown = hall.call(|to| Ask::Sell(number, way, to)).await;
        assert_eq!(
            unknown,
            Err(CallError::Unknown { timeout_ms: 50 }),
            "{way:?}"
        );
        fixture.purse.send_replace(true);
        for _ in 0..2 {
            let sold = loop {
                match hall.call(|to| Ask::Sell(number, way, to)).await {
                    Err(CallError::Unknown { .. }) => {} // On a slow machine.
                    sold => break sold,
                }
            };
            match is_rich {
                true => assert_eq!(sold, Ok(number as usize + 1)),
                false => assert!(matches!(sold, Err(CallError::Failed(_))), "{sold:?}"),
            }
        }
    }
    assert_eq!(fixture.hall().call(Ask::Sold).await, Ok(4));
}

#[tokio::test]
async fn a_timer_whose_handler_did_not_reach_another_actor_fires_again() {
    let fixture = Fixture::new().await;
    fixture.purse.send_replace(false);
    let hall = fixture.hall();
    assert_eq!(hall.call(|to| Ask::SellSoon(1, to)).await, Ok(()));
    let opened = async {
        // The first firing has timed out by then.
        tokio::time::sleep(Duration::from_millis(500)).await;
        fixture.purse.send_replace(true);
    };
    let sold = async {
        while hall.call(Ask::Sold).await != Ok(1) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::join!(opened, sold);
}

#[tokio::test]
async fn a_deletion_with_an_id_counts_once() {
    let fixture = Fixture::new().await;
    let hall = fixture.hall();
    let sell = async |number| {
        let order = hall.clone().with_id(("order", number));
        order.call(|to| Ask::Sell(number, Way::Plain, to)).await
    };
    let deletion = hall.clone().with_id("the opera moves");
    assert_eq!(deletion.delete().await, Ok(false));
    assert_eq!(sell(1).await, Ok(1));
    assert_eq!(deletion.delete().await, Ok(false), "as before");
    let deletion = hall.clone().with_id("the opera moves again");
    assert_eq!(deletion.delete().await, Ok(true));
    assert_eq!(hall.call(Ask::Sold).await, Ok(0));
    assert_eq!(sell(2).await, Ok(1));
    // Make so many calls that the reply leaves the dedup window, but the id is still remembered.
    for number in 0..100 {
        let read = hall.clone().with_id(("read", number));
        assert_eq!(read.call(Ask::Sold).await, Ok(1));
    }
    for _ in 0..2 {
        let late = deletion.delete().await;
        assert!(matches!(late, Err(CallError::Answer(_))), "{late:?}");
    }
    assert_eq!(hall.call(Ask::Sold).await, Ok(1));
    // A handler can delete another actor, but not one that waits for the handler.
    let other = fixture.node.server::<Hall>("arena");
    let delete = |name: &str| {
        let name = name.to_owned();
        other.call(move |to| Ask::Delete(name, to))
    };
    assert_eq!(delete("opera").await, Ok(true));
    assert_eq!(delete("arena").await, Err(CallError::Loop));
}
