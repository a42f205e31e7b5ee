//! The samples of the pages on errors, retries, other actors, timers, subscriptions, placement and
//! state.

use std::time::Duration;

use futures_util::TryStreamExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statekeeper::testing::{self, Cluster};
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, Reply, ReplyTo};

use crate::actors::steady;

#[derive(Serialize, Deserialize)]
struct Shop {
    stock: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SoldOut;

impl statekeeper::Refusal for SoldOut {}

#[statekeeper::actor(name = "shop", event = u32)]
impl Shop {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    fn init() -> Self {
        Self { stock: 10 }
    }

    fn buy(&mut self, cx: &Context<Self>, count: u32) -> Reply<u32, SoldOut> {
        self.stock = self.stock.checked_sub(count).ok_or(SoldOut)?; // may refuse
        cx.emit(&count)?; // may fail
        Ok(self.stock)
    }
}

#[derive(Serialize, Deserialize)]
struct Wallet {
    owner: String,
    cents: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum WalletError {
    NotFound,
    Taken,
}

#[statekeeper::actor(name = "wallet", missing = WalletError::NotFound)]
impl Wallet {
    #[create(exists = WalletError::Taken)]
    fn open(owner: String) -> Self {
        Self { owner, cents: 0 }
    }

    fn balance(&self) -> u64 {
        self.cents
    }
}

#[tokio::test]
async fn a_wallet_must_be_opened() -> Result<(), BoxError> {
    let node = testing::solo().register(Wallet::actor()).start().await?;
    let wallet = node.actor::<Wallet>("ann");
    assert_eq!(wallet.balance().await?, Err(WalletError::NotFound));
    assert_eq!(wallet.open("Ann".into()).await?, Ok(()));
    assert_eq!(wallet.balance().await?, Ok(0));
    Ok(())
}

#[tokio::test]
async fn a_refusal_is_a_typed_reply() -> Result<(), BoxError> {
    let node = testing::solo().register(Shop::actor()).start().await?;
    let shop = node.actor::<Shop>("books");
    assert_eq!(shop.buy(50).await?, Err(SoldOut));
    assert!(shop.state().await?.is_none());
    assert_eq!(shop.buy(3).await?, Ok(7));
    Ok(())
}

#[tokio::test]
async fn a_call_with_an_id_is_applied_once() -> Result<(), BoxError> {
    let node = testing::solo().register(Shop::actor()).start().await?;
    let shop = node.actor::<Shop>("books");
    let shop = shop.retry_for(Duration::from_secs(10));
    assert_eq!(shop.buy(1).await?, Ok(9));
    assert_eq!(shop.buy(1).await?, Ok(8)); // a new id

    let order = shop.with_id(("order", 4711));
    assert_eq!(order.buy(3).await?, Ok(5));
    assert_eq!(order.buy(3).await?, Ok(5)); // applied once
    Ok(())
}

#[tokio::test]
async fn a_call_needs_a_node_that_hosts_its_type() -> Result<(), BoxError> {
    let frontend = Node::builder("frontend1").no_disk().solo().start().await?;
    let shop = frontend.actor::<Shop>("books");
    assert_eq!(shop.buy(1).await, Err(CallError::NotHosted));
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Room {
    lines: Vec<String>,
}

const LIFETIME: Duration = Duration::from_millis(50);

#[statekeeper::actor(name = "room")]
impl Room {
    fn say(&mut self, line: String) {
        self.lines.push(line);
    }

    fn say_in(&mut self, cx: &Context<Self>, key: String, line: String) -> Result<(), BoxError> {
        cx.actor::<Room>(&key).say(line).cast()?;
        Ok(())
    }

    fn lines(&self) -> &[String] {
        &self.lines
    }

    fn say_briefly(&mut self, cx: &Context<Self>, line: String) -> Result<(), CallError> {
        self.lines.push(line.clone());
        cx.timer(&line).after(LIFETIME, cx.me().expire(line))
    }

    fn expire(&mut self, line: String) {
        self.lines.retain(|other| *other != line);
    }
}

#[tokio::test]
async fn a_subscription_yields_each_change_until_its_node_leaves() -> Result<(), BoxError> {
    let node = testing::solo().register(Room::actor()).start().await?;
    let room = node.actor::<Room>("kitchen");
    let mut lines = room.lines().follow();
    assert_eq!(lines.try_next().await?, Some(vec![]));

    room.say("dinner!".into()).await?;
    assert_eq!(lines.try_next().await?, Some(vec!["dinner!".into()]));

    node.leave().await?;
    assert_eq!(lines.try_next().await?, None);
    Ok(())
}

/// Waits until a room has that many lines.
async fn wait_for_lines(node: &Node, key: &str, count: usize) -> Result<(), BoxError> {
    let mut lines = node.actor::<Room>(key).lines().follow();
    let wait = async {
        while lines.try_next().await?.ok_or("the node has left")?.len() != count {}
        Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await?
}

#[tokio::test]
async fn a_cast_reaches_another_actor() -> Result<(), BoxError> {
    let node = testing::solo().register(Room::actor()).start().await?;
    let kitchen = node.actor::<Room>("kitchen");
    kitchen.say_in("hall".into(), "dinner!".into()).await?;
    wait_for_lines(&node, "hall", 1).await
}

#[tokio::test]
async fn a_timer_removes_a_line() -> Result<(), BoxError> {
    let node = testing::solo().register(Room::actor()).start().await?;
    let kitchen = node.actor::<Room>("kitchen");
    kitchen.say_briefly("dinner!".into()).await?;
    wait_for_lines(&node, "kitchen", 0).await
}

#[tokio::test]
async fn an_actor_moves_to_its_caller_on_request() -> Result<(), BoxError> {
    let cluster = Cluster::start(2, |config| steady(config).register(Room::actor())).await?;
    let (first, second) = (cluster.node(0), cluster.node(1));
    first.actor::<Room>("hall").say("hello".into()).await?;
    for _ in 0..25 {
        second.actor::<Room>("hall").say("hello".into()).await?;
    }
    assert_eq!(first.rebalance().await?.moved, 1);
    let found = first.whereis::<Room>("hall").await?;
    assert_eq!(found.and_then(|it| it.node).as_ref(), Some(second.name()));
    Ok(())
}

/// An actor whose state is a given value.
struct Holder<T>(T);

impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> GenServer for Holder<T> {
    const NAME: &'static str = "holder";
    type State = T;
    type Call = ReplyTo<()>;

    async fn init(&self, _: &Context<Self>) -> Result<T, BoxError> {
        Ok(self.0.clone())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        to: ReplyTo<()>,
        _: &mut T,
    ) -> Result<Answer, BoxError> {
        to.reply(&())
    }
}

/// What a state is after serialization. None if the round-trip check rejects it.
async fn round_trip<T>(state: T) -> Result<Option<T>, BoxError>
where
    Holder<T>: GenServer<State = T, Call = ReplyTo<()>>,
{
    let builder = Node::builder("holder").no_disk().register(Holder(state));
    let node = builder.solo().start().await?;
    let holder = node.actor::<Holder<T>>("one");
    match holder.call(|to| to).await {
        Err(CallError::Codec(_)) => return Ok(None),
        other => other?,
    }
    Ok(holder.state().await?)
}

#[tokio::test]
async fn the_listed_values_do_not_survive_serialization() -> Result<(), BoxError> {
    use serde_json::Value;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Setting {
        Unset,
        Set(Option<u8>),
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Cached(u8, #[serde(skip)] u8);
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        First(u8),
        Second(u8),
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Wide { number: u128 },
    }

    assert_eq!(round_trip(Some(None::<u8>)).await?, None);
    assert_eq!(round_trip(Some(())).await?, None);
    assert_eq!(round_trip(Some(Value::Null)).await?, None);
    assert_eq!(round_trip(Tagged::Wide { number: 5 }).await?, None);

    // The check does not notice these.
    assert_eq!(round_trip(Cached(1, 2)).await?, Some(Cached(1, 0)));
    let (first, second) = (Untagged::First(1), Untagged::Second(1));
    assert_eq!(round_trip(second).await?, Some(first));

    // The replacements survive.
    assert_eq!(round_trip(Value::Null).await?, Some(Value::Null));
    for setting in [Setting::Unset, Setting::Set(None)] {
        assert_eq!(round_trip(setting.clone()).await?, Some(setting));
    }
    Ok(())
}
