//! The samples of the pages on errors, retries, other actors, timers, subscriptions, placement and
//! state.

use std::time::Duration;

use futures_util::TryStreamExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo};

use crate::actors::steady;

struct Shop;

#[derive(Serialize, Deserialize)]
struct Buy(u32, ReplyTo<Result<u32, SoldOut>>);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SoldOut;

impl GenServer for Shop {
    const NAME: &'static str = "shop";
    type State = u32;
    type Call = Buy;

    async fn init(&self, _: &Context<Self>) -> Result<u32, BoxError> {
        Ok(10)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Buy(count, to): Buy,
        stock: &mut u32,
    ) -> Result<Answer, BoxError> {
        if count > *stock {
            return to.refuse(SoldOut);
        }
        *stock -= count;
        to.reply(&Ok(*stock))
    }
}

#[tokio::test]
async fn a_refusal_is_a_typed_reply() -> Result<(), BoxError> {
    let node = Node::builder("shop").register(Shop).solo().start().await?;
    let shop = node.server::<Shop>("books");
    assert_eq!(shop.call(|to| Buy(50, to)).await?, Err(SoldOut));
    assert_eq!(shop.state().await?, None);
    assert_eq!(shop.call(|to| Buy(3, to)).await?, Ok(7));
    Ok(())
}

#[tokio::test]
async fn a_call_with_an_id_is_applied_once() -> Result<(), BoxError> {
    let node = Node::builder("shop").register(Shop).solo().start().await?;
    let shop = node.server::<Shop>("books");
    let shop = shop.retry_for(Duration::from_secs(10));
    assert_eq!(shop.call(|to| Buy(1, to)).await?, Ok(9));
    assert_eq!(shop.call(|to| Buy(1, to)).await?, Ok(8)); // a new id

    let order = shop.with_id(("order", 4711));
    assert_eq!(order.call(|to| Buy(3, to)).await?, Ok(5));
    assert_eq!(order.call(|to| Buy(3, to)).await?, Ok(5)); // applied once
    Ok(())
}

#[tokio::test]
async fn a_call_needs_a_node_that_hosts_its_type() -> Result<(), BoxError> {
    let frontend = Node::builder("frontend1").solo().start().await?;
    let shop = frontend.server::<Shop>("books");
    assert_eq!(shop.call(|to| Buy(1, to)).await, Err(CallError::NotHosted));
    Ok(())
}

struct Room;

#[derive(Serialize, Deserialize)]
enum Call {
    Say(String, ReplyTo<()>),
    SayIn(String, String, ReplyTo<()>),
    Lines(ReplyTo<Vec<String>>),
    Count(ReplyTo<usize>),
    SayBriefly(String, ReplyTo<()>),
    Expire(String),
}

const LIFETIME: Duration = Duration::from_millis(50);

impl GenServer for Room {
    const NAME: &'static str = "room";
    type State = Vec<String>;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Vec<String>, BoxError> {
        Ok(Vec::new())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        lines: &mut Vec<String>,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Say(line, to) => {
                lines.push(line);
                to.reply(&())
            }
            Call::SayIn(key, line, to) => {
                let other = cx.server::<Room>(&key);
                other.cast(Call::Say(line, ReplyTo::NOBODY))?;
                to.reply(&())
            }
            Call::Lines(to) => to.reply(lines),
            Call::Count(to) => Ok(to.reply(&lines.len())?.unchanged()),
            Call::SayBriefly(line, to) => {
                let expire = Call::Expire(line.clone());
                cx.timer(&line).after(LIFETIME, expire)?;
                lines.push(line);
                to.reply(&())
            }
            Call::Expire(line) => {
                lines.retain(|other| *other != line);
                Ok(Answer::NONE)
            }
        }
    }
}

#[tokio::test]
async fn a_subscription_yields_each_change_until_its_node_leaves() -> Result<(), BoxError> {
    let node = Node::builder("chat").register(Room).solo().start().await?;
    let room = node.server::<Room>("kitchen");
    let mut lines = room.follow(Call::Lines);
    assert_eq!(lines.try_next().await?, Some(vec![]));

    room.call(|to| Call::Say("dinner!".into(), to)).await?;
    assert_eq!(lines.try_next().await?, Some(vec!["dinner!".into()]));

    node.leave().await?;
    assert_eq!(lines.try_next().await?, None);
    Ok(())
}

/// Waits until a room has that many lines.
async fn wait_for_lines(node: &Node, key: &str, count: usize) -> Result<(), BoxError> {
    let mut counts = node.server::<Room>(key).follow(Call::Count);
    let wait = async {
        while counts.try_next().await?.ok_or("the node has left")? != count {}
        Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await?
}

#[tokio::test]
async fn a_cast_reaches_another_actor() -> Result<(), BoxError> {
    let node = Node::builder("chat").register(Room).solo().start().await?;
    let say = |to| Call::SayIn("hall".into(), "dinner!".into(), to);
    node.server::<Room>("kitchen").call(say).await?;
    wait_for_lines(&node, "hall", 1).await
}

#[tokio::test]
async fn a_timer_removes_a_line() -> Result<(), BoxError> {
    let node = Node::builder("chat").register(Room).solo().start().await?;
    let say = |to| Call::SayBriefly("dinner!".into(), to);
    node.server::<Room>("kitchen").call(say).await?;
    wait_for_lines(&node, "kitchen", 0).await
}

#[tokio::test]
async fn an_actor_moves_to_its_caller_on_request() -> Result<(), BoxError> {
    let cluster = Cluster::start(2, |config| steady(config).register(Room)).await?;
    let (first, second) = (cluster.node(0), cluster.node(1));
    let say = |to| Call::Say("hello".into(), to);
    first.server::<Room>("hall").call(say).await?;
    for _ in 0..25 {
        second.server::<Room>("hall").call(say).await?;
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
    let builder = Node::builder("holder").register(Holder(state));
    let node = builder.solo().start().await?;
    let holder = node.server::<Holder<T>>("one");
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
