//! Large states: those of the maximum size through any node, and what a refusal costs.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, Context, GenServer, ReplyTo, Server, VALUE_BYTES_MAX};
use statekeeper_harness::depth::at_depth;

use crate::actors::text::{Call, Text};
use crate::actors::{Res, cluster, steady};

/// A text that fits into the longest call.
const LEN: usize = VALUE_BYTES_MAX - 64;

fn text(letter: &str) -> String {
    format!("{}{}", "-".repeat(100), letter.repeat(LEN - 100))
}

/// The calls that a client makes to an actor, which may be on another node.
async fn use_it(actor: Server<Text>, letter: &str) {
    let (first, long) = (
        actor.clone().with_id("first"),
        actor.clone().with_id("long"),
    );
    assert_eq!(first.call(Call::Edit).await, Ok(1));
    let before = long.call(|to| Call::Swap(text(letter), to)).await;
    let before = before.expect("a long answer to a long call");
    assert_eq!(before.len(), LEN);
    for _ in 0..3 {
        assert_eq!(actor.call(Call::Read).await, Ok(text(letter)));
    }
    // Large replies to other calls do not evict these replies from the dedup window.
    assert_eq!(first.call(Call::Edit).await, Ok(1));
    assert_eq!(
        long.call(|to| Call::Swap(text(letter), to)).await,
        Ok(before)
    );
}

#[tokio::test]
async fn a_state_and_an_answer_of_the_greatest_length_pass_through_any_node() -> Res {
    let cluster = cluster(3, &Text, steady).await?;
    let names = ["a", "b", "c"];
    for (node, name) in names.into_iter().enumerate() {
        let own = cluster.node(node).actor::<Text>(name);
        let made = own.call(|to| Call::Swap(text(name), to)).await;
        assert_eq!(made, Ok(String::new()));
    }
    // The first actor lives on the node of the client.
    for name in &names[at_depth(2, 0, 0)..] {
        use_it(cluster.node(0).actor::<Text>(name), name).await;
    }
    Ok(())
}

#[derive(Clone)]
struct Shelves;

#[derive(Serialize, Deserialize)]
enum ShelfCall {
    /// Removes this entry if it exists, and then refuses.
    Refuse(u32, ReplyTo<Result<(), ()>>),
    Keys(ReplyTo<Vec<u32>>),
}

impl GenServer for Shelves {
    const NAME: &'static str = "shelves";
    type State = HashMap<u32, u32>;
    type Call = ShelfCall;

    async fn init(&self, _: &Context<Self>) -> Res<Self::State> {
        Ok((0..10_000).map(|key| (key, key)).collect())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: ShelfCall,
        map: &mut Self::State,
    ) -> Res<Answer> {
        match call {
            ShelfCall::Refuse(key, to) => {
                map.remove(&key);
                to.refuse(())
            }
            ShelfCall::Keys(to) => to.reply(&Vec::from_iter(map.keys().copied())),
        }
    }
}

/// A map that is deserialized again has another order, which would make the next patch useless.
#[tokio::test]
#[ignore = "slow"]
async fn a_refusal_reloads_only_a_state_that_it_has_changed() -> Res {
    let cluster = cluster(2, &Shelves, steady).await?;
    let shelf = cluster.node(0).actor::<Shelves>("one");
    let before = shelf.call(ShelfCall::Keys).await?;
    assert_eq!(
        shelf.call(|to| ShelfCall::Refuse(10_000, to)).await?,
        Err(())
    );
    assert!(shelf.call(ShelfCall::Keys).await? == before);
    assert_eq!(shelf.call(|to| ShelfCall::Refuse(7, to)).await?, Err(()));
    assert_eq!(shelf.call(ShelfCall::Keys).await?.len(), before.len());
    Ok(())
}
