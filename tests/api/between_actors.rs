//! Actors that call other actors, and how errors propagate to their clients. Each test has its own
//! node, without a network.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, CallError, Context, GenServer, Node, ReplyTo, Server};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::counter::Step::{Add, Fail, Wait};
use crate::actors::counter::{Counter, run};
use crate::actors::gate::Gate;
use crate::actors::{Res, actor};

/// How many seats the purse can pay for.
const AFFORDABLE: u64 = 4;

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

/// Charges a purse for each seat. The purse is a counter, which waits at its gate.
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

    async fn init(&self, _: &Context<Self>) -> Res<Vec<u64>> {
        Ok(Vec::new())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Ask, sold: &mut Vec<u64>) -> Res<Answer> {
        match call {
            Ask::Sell(number, way, to) => {
                sold.push(number);
                let purse = cx.actor::<Counter>("ann").with_id(("seat", number));
                let purse = purse.timeout(Duration::from_millis(50));
                let charge = if number < AFFORDABLE { Add(25) } else { Fail };
                let paid = run(&purse, [Wait, charge]).await;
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
            Ask::Delete(name, to) => to.reply(&cx.actor::<Hall>(&name).delete().await?),
        }
    }
}

/// Starts a node. Returns the hall "opera", and the gate of the purse.
async fn start() -> (Node, Server<Hall>, Arc<Gate>) {
    let purse = Counter::default();
    let builder = Node::builder("test")
        .no_disk()
        .register(purse.clone())
        .register(Hall);
    let node = builder.solo().start().await.expect("a node");
    let hall = node.actor::<Hall>("opera");
    (node, hall, purse.gate)
}

#[tokio::test]
async fn a_client_hears_that_a_handler_does_not_know_the_outcome_and_may_ask_again() {
    let (node, opera, purse) = start().await;
    let ways = [
        Way::Plain,
        Way::Transparent,
        Way::Caused,
        Way::Anyhow,
        Way::Text,
    ];
    for (number, way) in (0..).zip(ways) {
        let hall = opera.clone().with_id(("order", number));
        // The last order finds an empty purse.
        let is_rich = number < AFFORDABLE;
        purse.close();
        let unknown = hall.call(|to| Ask::Sell(number, way, to)).await;
        assert_eq!(
            unknown,
            Err(CallError::Unknown { timeout_ms: 50 }),
            "{way:?}"
        );
        purse.open();
        // On a busy machine, even the open purse may answer too late.
        let hall = hall.retry_for(WAIT_TIMEOUT);
        for _ in 0..2 {
            let sold = hall.call(|to| Ask::Sell(number, way, to)).await;
            match is_rich {
                true => assert_eq!(sold, Ok(number as usize + 1)),
                false => assert!(matches!(sold, Err(CallError::Failed(_))), "{sold:?}"),
            }
        }
    }
    assert_eq!(opera.call(Ask::Sold).await, Ok(4));
    let paid = node.actor::<Counter>("ann").state().await;
    assert_eq!(paid, Ok(Some(100)), "each seat is paid once");
}

#[tokio::test]
async fn a_timer_whose_handler_did_not_reach_another_actor_fires_again() {
    let (_node, hall, purse) = start().await;
    assert_eq!(hall.call(|to| Ask::SellSoon(1, to)).await, Ok(()));
    purse.has(1).await;
    // The first firing has timed out by then.
    tokio::time::sleep(Duration::from_millis(500)).await;
    purse.open();
    until("it is sold", async || hall.call(Ask::Sold).await == Ok(1)).await;
}

#[tokio::test]
async fn a_deletion_with_an_id_counts_once() {
    let (node, hall, purse) = start().await;
    purse.open();
    let sell = async |number| {
        let order = actor::<Hall>(&node, "opera").with_id(("order", number));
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
    for number in 0..400 {
        let read = hall.clone().with_id(("read", number));
        assert_eq!(read.call(Ask::Sold).await, Ok(1));
    }
    for _ in 0..2 {
        let late = deletion.delete().await;
        assert!(matches!(late, Err(CallError::Answer(_))), "{late:?}");
    }
    assert_eq!(hall.call(Ask::Sold).await, Ok(1));
    // A handler can delete another actor, but not one that waits for the handler.
    let other = node.actor::<Hall>("arena");
    let delete = |name: &str| {
        let name = name.to_owned();
        other.call(move |to| Ask::Delete(name, to))
    };
    assert_eq!(delete("opera").await, Ok(true));
    assert_eq!(delete("arena").await, Err(CallError::Loop));
}
