//! Large states: those of the maximum size through any node, and what a refusal costs.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use statekeeper::config::Timings;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Server, VALUE_BYTES_MAX};

use crate::support::WAIT_TIMEOUT;
use crate::support::depth::at_depth;

/// A text that fits into the longest call.
const LEN: usize = VALUE_BYTES_MAX - 64;

#[derive(Serialize, Deserialize)]
enum Call {
    Read(ReplyTo<String>),
    /// Stores this text, and replies with the previous one.
    Swap(String, ReplyTo<String>),
    /// Changes a letter, and replies with the number of edits so far.
    Edit(ReplyTo<usize>),
}

struct Text;

impl GenServer for Text {
    const NAME: &'static str = "text";
    type State = String;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<String, BoxError> {
        Ok(String::new())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        text: &mut String,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Read(to) => to.reply(text),
            Call::Swap(new, to) => to.reply(&std::mem::replace(text, new)),
            Call::Edit(to) => {
                let edits = text.find('-').unwrap_or(text.len());
                text.replace_range(edits..edits + 1, "x");
                to.reply(&(edits + 1))
            }
        }
    }
}

fn text(letter: &str) -> String {
    format!("{}{}", "-".repeat(100), letter.repeat(LEN - 100))
}

/// The calls that a client makes to an actor, which may be on another node.
async fn use_it(server: Server<Text>, letter: &str) {
    let (first, long) = (
        server.clone().with_id("first"),
        server.clone().with_id("long"),
    );
    let edits = first.call(Call::Edit).await;
    let before = long.call(|to| Call::Swap(text(letter), to)).await;
    let before = before.expect("a long answer to a long call");
    assert_eq!(before.len(), LEN);
    for _ in 0..3 {
        assert_eq!(server.call(Call::Read).await, Ok(text(letter)));
    }
    // Large replies to other calls do not evict these replies from the dedup window.
    assert_eq!(first.call(Call::Edit).await, edits);
    assert_eq!(
        long.call(|to| Call::Swap(String::new(), to)).await,
        Ok(before)
    );
}

#[tokio::test]
async fn a_state_and_an_answer_of_the_greatest_length_pass_through_any_node() -> Result<(), BoxError>
{
    let cluster = Cluster::start(3, |mut config| {
        // No call may fail, even if the machine is busy.
        config.timings = Timings::default();
        config.call_timeout = WAIT_TIMEOUT;
        Node::builder(config).register(Text)
    });
    let cluster = cluster.await?;
    let names = ["a", "b", "c"];
    for (node, name) in names.into_iter().enumerate() {
        let own = cluster.node(node).server::<Text>(name);
        let made = own.call(|to| Call::Swap(text(name), to)).await;
        assert_eq!(made, Ok(String::new()));
    }
    // The first actor lives on the node of the client.
    for name in &names[at_depth(2, 0, 0)..] {
        use_it(cluster.node(0).server(name), name).await;
    }
    Ok(())
}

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

    async fn init(&self, _: &Context<Self>) -> Result<Self::State, BoxError> {
        Ok((0..10_000).map(|key| (key, key)).collect())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: ShelfCall,
        map: &mut Self::State,
    ) -> Result<Answer, BoxError> {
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
async fn a_refusal_reloads_only_a_state_that_it_has_changed() -> Result<(), BoxError> {
    let cluster = Cluster::start(2, |config| Node::builder(config).register(Shelves)).await?;
    let shelf = cluster.node(0).server::<Shelves>("one");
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
