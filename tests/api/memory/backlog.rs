//! A cluster that is full of sends or events frees itself.

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, Context, GenServer, History, HistoryError, Position, ReplyTo, Retention,
};
use tokio::sync::watch;

use super::*;
use crate::actors::stop_all;

/// The size of a send, and how many fit into an outbox for one receiver.
const PARCEL_BYTES: usize = 60_000;
const PARCELS: usize = 8;

/// The depots that a send makes grow. One is not enough, since a few states may fit after `fill`.
fn growers() -> impl Iterator<Item = String> {
    (0..30).map(|number| format!("grower{number}"))
}

/// An actor that sends, or counts what it receives. It takes a send only when the test has reached
/// its stage.
#[derive(Clone)]
struct Depot(watch::Receiver<u8>);

#[derive(Serialize, Deserialize)]
enum Order {
    Ship(ReplyTo<()>),
    Count(String),
    /// Makes other depots grow by far more than the sends free.
    Commission(ReplyTo<()>),
    Grow,
}

impl GenServer for Depot {
    const NAME: &'static str = "depot";
    type State = (usize, String);
    type Call = Order;

    async fn init(&self, _: &Context<Self>) -> Res<Self::State> {
        Ok((0, String::new()))
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        order: Order,
        state: &mut Self::State,
    ) -> Res<Answer> {
        let reached = |stage| {
            (*self.0.borrow() >= stage)
                .then_some(())
                .ok_or(CallError::Overloaded)
        };
        match order {
            Order::Ship(to) => {
                for _ in 0..PARCELS {
                    cx.send::<Self>("counter", Order::Count("x".repeat(PARCEL_BYTES)))?;
                }
                return to.reply(&());
            }
            Order::Commission(to) => {
                for key in growers() {
                    cx.send::<Self>(&key, Order::Grow)?;
                }
                return to.reply(&());
            }
            Order::Grow => {
                reached(1)?;
                state.1 = "x".repeat(BYTES);
            }
            Order::Count(_) => {
                reached(2)?;
                state.0 += 1;
            }
        }
        Ok(Answer::NONE)
    }
}

fn refused(nodes: &[Node]) -> u64 {
    nodes.iter().map(|it| it.vitals().writes_refused).sum()
}

async fn until_a_state_fits(node: &Node) {
    let text = text(node, usize::MAX);
    until("a state is created", async || {
        set(&text, 'a', BYTES).await.is_ok()
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_full_cluster_delivers_its_backlog_and_then_grows_again() -> Res {
    let (stage, reached) = watch::channel(0);
    let builder = move |config| limited(config).register(Depot(reached.clone()));
    let cluster = Cluster::start(3, builder).await?;
    let nodes = nodes(&cluster, &[0, 1, 2]);
    let depot = |key: &str| {
        nodes[key.len() % 3]
            .actor::<Depot>(key)
            .retry_for(WAIT_TIMEOUT)
    };
    let senders = 60;
    // This also creates the counter, which a full cluster would refuse.
    depot("counter").call(Order::Commission).await?;
    for number in 0..senders {
        depot(&number.to_string()).call(Order::Ship).await?;
    }
    fill(&nodes).await;

    let before = refused(&nodes);
    stage.send_replace(1);
    until("growth is refused", async || refused(&nodes) > before).await;
    let mut states = Vec::new();
    for key in growers() {
        states.push(depot(&key).state().await?);
    }
    assert!(states.contains(&None), "all have grown");

    stage.send_replace(2);
    let counter = ("counter".to_owned(), (senders * PARCELS, 0));
    for (key, expected) in growers().map(|key| (key, (0, BYTES))).chain([counter]) {
        until(&format!("{key} has its sends"), async || {
            let state = depot(&key).state().await.ok().flatten();
            state.is_some_and(|(count, text)| (count, text.len()) == expected)
        })
        .await;
    }
    until_a_state_fits(&nodes[0]).await;
    Ok(())
}

/// An actor that emits a text of the given length, and keeps ten events if `IS_LIMITED`.
struct Room<const IS_LIMITED: bool>;

impl<const IS_LIMITED: bool> History for Room<IS_LIMITED> {
    type Event = String;
    const RETENTION: Retention = match IS_LIMITED {
        true => Retention::UNLIMITED.count(10),
        false => Retention::UNLIMITED,
    };
}

impl<const IS_LIMITED: bool> GenServer for Room<IS_LIMITED> {
    const NAME: &'static str = "room";
    type State = ();
    type Call = (usize, ReplyTo<u64>);

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        (len, to): Self::Call,
        (): &mut (),
    ) -> Res<Answer> {
        to.reply(&cx.emit(&"x".repeat(len))?)
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn one_event_under_a_lowered_retention_frees_a_full_cluster() -> Res {
    let (release, released) = watch::channel(1);
    let builder = move |config| match *released.borrow() {
        1 => with_small_disk(config).register(Room::<false>),
        _ => with_small_disk(config).register(Room::<true>),
    };
    let cluster = Cluster::start(3, builder).await?;
    let room = || {
        cluster
            .node(0)
            .actor::<Room<true>>("hall")
            .retry_for(WAIT_TIMEOUT)
    };
    for _ in 0..100 {
        room().call(|to| (BYTES, to)).await?;
    }
    stop_all(&cluster).await?;
    release.send_replace(2);
    cluster.power_on().await?;
    let nodes = nodes(&cluster, &[0, 1, 2]);
    fill(&nodes).await;

    assert_eq!(room().call(|to| (1, to)).await?, 101);
    until("ten events are left", async || {
        let first = room().events().after(Position::START, 1).await;
        matches!(first, Err(HistoryError::Dropped { resume }) if resume.number() == 91)
    })
    .await;
    until_a_state_fits(&nodes[0]).await;
    Ok(())
}
