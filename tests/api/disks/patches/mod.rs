//! Patches in the log: a small change is a small write, and a replay gives the bytes that were in
//! memory (D3).

mod budget;
mod damage;

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use statekeeper::config::Config;
use statekeeper::{CallError, Node, NodeBuilder};
use statekeeper_harness::until;
use tempfile::tempdir;

use super::{flush, log_bytes, solo, three_with_data, with_disk};
use crate::actors::text::{Text, append, set};
use crate::actors::{Res, actor, locate, number_of, owner, power_cycle};

/// The size of a large state.
const BYTES: usize = 100_000;

/// The most bytes that one small change may add to the logs of all nodes.
const WRITE_BYTES_MAX: u64 = 4_000;

/// A node with a disk and texts. It passivates no idle actor.
fn with_texts(mut config: Config) -> NodeBuilder {
    config.idle = Duration::ZERO;
    with_disk(config).register(Text)
}

/// A text that gets one digit from each write. The number of a write is its id.
struct Digits {
    key: String,
    base_len: usize,
}

impl Digits {
    async fn create(node: &Node, key: &str, base_len: usize) -> Res<Self> {
        set(&actor(node, key), '-', base_len).await?;
        flush(node).await?;
        let key = key.to_owned();
        Ok(Self { key, base_len })
    }

    /// Makes or repeats these durable writes, and checks their replies.
    async fn write(&self, node: &Node, numbers: Range<usize>) -> Res {
        for number in numbers {
            let text = actor(node, &self.key).with_id(number as u64).durable();
            let len = append(&text, &digit(number)).await?;
            assert_eq!(len, self.base_len + number + 1);
        }
        Ok(())
    }

    /// Checks the latest stored replies and the state, after so many writes.
    async fn check(&self, node: &Node, writes: usize) -> Res {
        self.write(node, writes.saturating_sub(50)..writes).await?;
        let expected = "-".repeat(self.base_len) + &String::from_iter((0..writes).map(digit));
        assert!(actor::<Text>(node, &self.key).state().await? == Some(expected));
        Ok(())
    }
}

fn digit(number: usize) -> String {
    (number % 10).to_string()
}

/// Runs `work`, which makes so many writes, and checks the growth of the logs below `dirs`.
async fn assert_small(dirs: &[&Path], writes: u64, work: impl Future<Output = Res>) -> Res {
    let total = || dirs.iter().copied().map(log_bytes).sum::<u64>();
    let before = total();
    work.await?;
    let bytes = (total() - before) / writes;
    assert!(bytes <= WRITE_BYTES_MAX, "{bytes} bytes for each write");
    Ok(())
}

#[tokio::test]
async fn a_small_change_of_a_large_state_is_a_small_write() -> Res {
    let (cluster, data) = three_with_data(with_texts).await?;
    let digits = Digits::create(&cluster.node(0), "large", BYTES).await?;
    assert_small(&[&data], 20, digits.write(&cluster.node(0), 0..20)).await?;
    power_cycle(&cluster).await?;
    digits.check(&cluster.node(1), 20).await?;

    // The first change after a cold start is the base of the next ones.
    digits.write(&cluster.node(1), 20..21).await?;
    flush(&cluster.node(1)).await?;
    assert_small(&[&data], 20, digits.write(&cluster.node(1), 21..41)).await?;
    power_cycle(&cluster).await?;
    digits.check(&cluster.node(2), 41).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_call_with_an_id_does_not_write_the_whole_dedup_window() -> Res {
    const IDS: u64 = 1_000;
    let (cluster, data) = three_with_data(with_texts).await?;
    let node = cluster.node(0);
    for id in IDS..2 * IDS {
        append(&actor(&node, "small").with_id(id), "").await?;
    }
    let digits = Digits::create(&node, "small", 100).await?;
    assert_small(&[&data], 80, digits.write(&node, 0..80)).await?;
    power_cycle(&cluster).await?;

    // The window has only the id of the oldest call.
    let oldest = cluster.node(1).actor::<Text>("small").with_id(IDS);
    let retry = append(&oldest, "").await;
    assert!(matches!(retry, Err(CallError::Answer(_))), "{retry:?}");
    digits.check(&cluster.node(1), 80).await
}

/// An owner that is no holder drops its base at each passivation, so its log gets whole records.
#[tokio::test]
#[ignore = "slow"]
async fn the_holders_of_an_actor_write_patches_across_its_passivations() -> Res {
    const WRITES: usize = 6;
    let builder = |mut config: Config| {
        config.idle = Duration::from_millis(100);
        with_disk(config).register(Text)
    };
    let (cluster, data) = three_with_data(builder).await?;
    let nodes = [0, 1, 2].map(|index| cluster.node(index));
    let digits = Digits::create(&nodes[0], "idle", BYTES).await?;
    let passivate = async || {
        let is_passivated = async || owner::<Text>(&cluster, "idle").await.is_none();
        until("the actor is passivated", is_passivated).await;
        flush(&nodes[0]).await
    };
    passivate().await?;
    let place = locate::<Text>(&nodes[0], "idle").await.ok_or("no actor")?;
    let holders = place.keepers.iter().map(|name| number_of(name.as_str()));
    let stores = Vec::from_iter(holders.map(|node| data.join(format!("node{node}.disk"))));
    assert_eq!(stores.len(), 2);
    let work = async {
        for number in 0..WRITES {
            digits.write(&nodes[number % 3], number..number + 1).await?;
            passivate().await?;
        }
        Ok(())
    };
    assert_small(&[&stores[0], &stores[1]], WRITES as u64, work).await?;
    power_cycle(&cluster).await?;
    digits.check(&cluster.node(1), WRITES).await
}

#[tokio::test]
async fn a_solo_node_writes_patches() -> Res {
    let data = tempdir()?;
    let start = || with_texts(solo::config("solo", data.path())).solo().start();
    let node = start().await?;
    let digits = Digits::create(&node, "large", BYTES).await?;
    assert_small(&[data.path()], 20, digits.write(&node, 0..20)).await?;
    node.leave().await?;
    let node = start().await?;
    digits.check(&node, 20).await?;
    Ok(node.leave().await?)
}
