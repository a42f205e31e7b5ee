//! Export and import as functions of `Node`, on any writer and reader.

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
use tokio::io::duplex;

/// More actors than one request of an import has.
const ACTORS: u64 = 1_200;

struct Counter;

#[derive(Serialize, Deserialize)]
struct Add(u64, ReplyTo<u64>);

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Add;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Add(n, to): Add,
        total: &mut u64,
    ) -> Result<Answer, BoxError> {
        *total += n;
        to.reply(total)
    }
}

async fn add(node: &Node, key: u64, amount: u64) -> Result<u64, BoxError> {
    let counter = node.server::<Counter>(&key.to_string());
    Ok(counter.call(|to| Add(amount, to)).await?)
}

async fn solo(actors: u64) -> Result<Node, BoxError> {
    let node = Node::builder("solo")
        .register(Counter)
        .solo()
        .start()
        .await?;
    for key in 0..actors {
        add(&node, key, key + 1).await?;
    }
    Ok(node)
}

#[tokio::test]
async fn an_export_streams_into_another_cluster() -> Result<(), BoxError> {
    let from = solo(ACTORS).await?;
    let cluster = Cluster::start(3, |config| Node::builder(config).register(Counter)).await?;
    let (to, (writer, reader)) = (cluster.node(0), duplex(1_000));
    let exported = tokio::spawn(async move { from.export(writer).await });
    let imported = to.import(reader).await?;
    assert_eq!(
        (exported.await??, imported.created, imported.existed),
        (ACTORS, ACTORS, 0)
    );
    for key in 0..ACTORS {
        assert_eq!(add(&cluster.node(1), key, 0).await?, key + 1);
    }
    assert_eq!(to.export(Vec::new()).await?, ACTORS);
    Ok(())
}

#[tokio::test]
async fn an_import_replaces_an_actor_only_if_asked() -> Result<(), BoxError> {
    let (node, mut lines) = (solo(1).await?, Vec::new());
    node.export(&mut lines).await?;
    add(&node, 0, 10).await?;
    assert_eq!(node.import(&lines[..]).await?.existed, 1);
    assert_eq!(add(&node, 0, 0).await?, 11);
    assert_eq!(node.import_replacing(&lines[..]).await?.existed, 1);
    assert_eq!(add(&node, 0, 0).await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_truncated_export_and_a_failed_writer_are_errors() -> Result<(), BoxError> {
    let (node, mut lines) = (solo(3).await?, Vec::new());
    node.export(&mut lines).await?;
    let error = solo(0).await?.import(&lines[..lines.len() - 9]).await;
    let error = error.expect_err("it is incomplete").to_string();
    for words in ["2 actors were created", "refused line 3", "the last line"] {
        assert!(error.contains(words), "{error}");
    }
    let (unread, _) = duplex(1);
    let error = node.export(unread).await.expect_err("nobody reads");
    assert!(error.to_string().contains("not whole"), "{error}");
    Ok(())
}
