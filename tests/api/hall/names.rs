//! Key scans: listing by prefix, pagination, and counting.

use futures_util::future::try_join_all;
use futures_util::stream;
use statekeeper::CallError;
use statekeeper_harness::depth::at_depth;

use super::*;
use crate::actors::retried;

async fn create(node: &Node, prefix: &str, count: u64) -> Result<Vec<String>, CallError> {
    let names: Vec<String> = (0..count).map(|n| format!("{prefix}{n:05}")).collect();
    let create = async |name: &String| actor::<Hall>(node, name).call(Call::Show).await.map(drop);
    stream::iter(names.iter().map(Ok))
        .try_for_each_concurrent(100, create)
        .await?;
    Ok(names)
}

#[tokio::test]
async fn pages_go_on_through_any_node_and_across_a_loss() -> Res {
    let cluster = Hall::default().cluster(steady).await?;
    let mut wanted = create(&cluster.node(0), "änn:", 36).await?;
    create(&cluster.node(1), "änne:", 10).await?;
    let deleted = actor::<Hall>(&cluster.node(2), &wanted.remove(3));
    deleted.delete().await?;
    let names = |node| cluster.node(node).keys_with_prefix::<Hall>("änn:");
    let mut all = retried(async || names(0).page("", 10).await).await;
    cluster.kill(0).await;
    for (node, len) in [(1, 10), (2, 10), (1, 5), (2, 0)] {
        let page = retried(async || names(node).page(&all[all.len() - 1], 10).await).await;
        assert_eq!(page.len(), len);
        all.extend(page);
    }
    assert_eq!(all, wanted);
    assert_eq!(retried(async || names(1).count().await).await, 35);
    Ok(())
}

#[tokio::test]
async fn many_names_are_counted_and_listed_once_each() -> Res {
    let node = solo(Hall::default()).await?;
    // From the depth `merge` on, a shard has several ranges.
    let count = at_depth(500, 20_000, 90_000);
    let wanted = create(&node, "a", count).await?;
    create(&node, "b", 7).await?;
    let names = node.keys_with_prefix::<Hall>("a");
    assert_eq!(names.count().await?, count);
    assert_eq!(names.page(&wanted[9], 300).await?, wanted[10..310]);
    let mut all: Vec<String> = names.stream().try_collect().await?;
    all.sort();
    assert_eq!(all, wanted);
    assert_eq!(node.keys_with_prefix::<Counter>("").count().await?, 0);
    assert!(matches!(names.page("\n", 1).await, Err(CallError::Key(_))));
    Ok(())
}

#[tokio::test]
async fn many_clients_count_at_once() -> Res {
    let cluster = Hall::default().cluster(steady).await?;
    let names = cluster.node(1).keys_with_prefix::<Hall>("");
    let counts = retried(async || try_join_all((0..50).map(|_| names.count())).await).await;
    assert_eq!(counts, [1; 50]);
    Ok(())
}
