//! Large states, and the size limit of a store.

use bytes::Bytes;
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{
    Answer, CallError, Context, DiskError, GenServer, Node, ReplyTo, VALUE_BYTES_MAX,
};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use super::{add_to_all, flush, log_bytes, three_with_data, with_disk, with_write_behind};
use crate::actors::counter::{Counter, add};
use crate::actors::{Res, actor, power_cycle};

/// The smallest value that `disk_max` accepts.
const LIMIT: u64 = 1 << 20;

/// Holds bytes.
struct Shelf;

#[derive(Serialize, Deserialize)]
enum Call {
    Put(Bytes, ReplyTo<()>),
    Get(ReplyTo<Bytes>),
}

impl GenServer for Shelf {
    const NAME: &'static str = "shelf";
    type State = Bytes;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<Bytes> {
        Ok(Bytes::new())
    }

    async fn handle_call(&self, _: &Context<Self>, call: Call, held: &mut Bytes) -> Res<Answer> {
        match call {
            Call::Put(bytes, to) => {
                *held = bytes;
                to.reply(&())
            }
            Call::Get(to) => to.reply(held),
        }
    }
}

fn noise(seed: u64, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    StdRng::seed_from_u64(seed).fill(&mut bytes[..]);
    bytes.into()
}

async fn put(node: &Node, key: &str, bytes: &Bytes) -> Result<(), CallError> {
    let shelf = actor::<Shelf>(node, key);
    shelf.call(|to| Call::Put(bytes.clone(), to)).await
}

async fn get(node: &Node, key: &str) -> Result<Bytes, CallError> {
    actor::<Shelf>(node, key).call(Call::Get).await
}

#[tokio::test]
#[ignore = "slow"]
async fn the_largest_state_comes_back_with_its_last_small_change() -> Res {
    let cluster = Cluster::start(3, |config| with_disk(config).register(Shelf)).await?;
    let (node, first) = (cluster.node(0), noise(1, VALUE_BYTES_MAX - 1_024));
    put(&node, "large", &first).await?;
    flush(&node).await?;
    // The keeper gets only the piece that has changed.
    let mut second = first.to_vec();
    second[VALUE_BYTES_MAX / 2] ^= 1;
    let second = Bytes::from(second);
    put(&node, "large", &second).await?;
    flush(&node).await?;
    power_cycle(&cluster).await?;
    assert!(get(&cluster.node(1), "large").await? == second);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_files_stay_below_their_limit_under_many_changes_and_nothing_is_lost() -> Res {
    const SHELVES: u64 = 12;
    const ROUNDS: u64 = 40;
    const LEN: usize = 10_000;
    let builder = |config| with_disk(config).register(Shelf).disk_max(LIMIT);
    let (cluster, data) = three_with_data(builder).await?;
    let node = cluster.node(0);
    // These actors never change again, so only compaction can bring them into the new files.
    add_to_all::<Counter>(&node, 1, 1).await?;
    // Each disk gets several times its limit.
    for round in 0..ROUNDS {
        let one = async |key: u64| put(&node, &key.to_string(), &noise(round + key, LEN)).await;
        try_join_all((0..SHELVES).map(one)).await?;
        flush(&node).await?;
        for node in 0..3 {
            let bytes = log_bytes(&data.join(format!("node{node}.disk")));
            assert!(
                (1..=LIMIT).contains(&bytes),
                "{bytes} bytes in round {round}"
            );
        }
    }
    power_cycle(&cluster).await?;
    for key in 0..SHELVES {
        let held = get(&cluster.node(1), &key.to_string()).await?;
        assert!(held == noise(ROUNDS - 1 + key, LEN), "shelf {key}");
    }
    add_to_all::<Counter>(&cluster.node(1), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn at_the_limit_answers_go_on_and_the_node_says_so_and_restarts_fix_it() -> Res {
    let builder = |config| with_write_behind(config).register(Shelf).disk_max(LIMIT);
    let cluster = Cluster::start(2, builder).await?;
    let node = cluster.node(0);
    put(&node, "large", &noise(1, 2 * LIMIT as usize)).await?;
    until("both disks are given up", async || {
        let disks = node.disks();
        disks.iter().filter(|disk| disk.is_given_up).count() == 2
    })
    .await;
    let trouble = node.disks().into_iter().find_map(|disk| disk.trouble);
    assert!(trouble.is_some_and(|text| text.contains("limit")));
    add_to_all::<Counter>(&node, 1, 1).await?;
    let durable = add(&node.actor::<Counter>("0").durable(), 1).await;
    assert_eq!(durable, Err(CallError::DiskFailed(node.view().members)));
    let stop = node.stop_all().await;
    assert_eq!(stop, Err(DiskError::GivenUp(node.view().members)));

    assert!(actor::<Shelf>(&node, "large").delete().await?);
    for restarted in 0..2 {
        cluster.kill(restarted).await;
        cluster.restart(restarted).await?;
        cluster.ready().await?;
    }
    let node = cluster.node(0);
    node.wait_safe(WAIT_TIMEOUT).await?;
    flush(&node).await?;
    power_cycle(&cluster).await?;
    add_to_all::<Counter>(&cluster.node(1), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_limit_that_is_too_small_is_refused() {
    let refused = Cluster::start(2, |config| with_disk(config).disk_max(LIMIT - 1)).await;
    let error = refused.expect_err("the limit is too small").to_string();
    assert!(error.contains("disk_max"), "{error}");
}
