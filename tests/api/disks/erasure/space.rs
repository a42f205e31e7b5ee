//! Large stores: an erasure rewrites value files, and deletions free space without a command.

use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use statekeeper::Node;
use statekeeper_harness::until;
use tempfile::tempdir;

use super::{assert_only, erase, erasing, secret, secrets_in, swap};
use crate::actors::text::{Call, Text, set};
use crate::actors::{Res, actor, power_cycle};
use crate::api::disks::{files_in, flush, solo, start_with_data};

const MIB: u64 = 1 << 20;
const BUDGET: u64 = 64 * MIB;

/// The size of a state.
const BYTES: usize = 100_000;

fn value_files(data: &Path) -> Vec<PathBuf> {
    let mut files = files_in(data);
    files.retain(|file| file.extension().is_some_and(|suffix| suffix == "values"));
    files
}

/// Creates texts until the secrets of a test are offloaded. Returns how many it took.
async fn fill_until(node: &Node, are_offloaded: impl Fn() -> bool) -> Res<usize> {
    const BATCH: usize = 8;
    let fill = async |number: usize| set(&actor(node, &number.to_string()), 'a', BYTES).await;
    let mut count = 0;
    while !are_offloaded() {
        assert!(
            count * BYTES < 4 * BUDGET as usize,
            "the secrets are not offloaded"
        );
        for _ in 0..16 {
            try_join_all((count..count + BATCH).map(&fill)).await?;
            count += BATCH;
        }
    }
    Ok(count)
}

#[tokio::test]
#[ignore = "slow"]
async fn only_the_value_files_with_old_data_are_rewritten() -> Res {
    let (cluster, data) = start_with_data(2, |config| erasing(config).memory_max(BUDGET)).await?;
    let text = |key: &str| actor::<Text>(&cluster.node(0), key);
    let large = |name: &str| secret(name) + &"x".repeat(BYTES);
    // The next call of this actor replies with the secret.
    swap(&text("live"), "reply").await?;
    for name in ["live", "deleted", "overwritten"] {
        text(name).call(|to| Call::Swap(large(name), to)).await?;
    }
    let are_offloaded = || secrets_in(&value_files(&data)).len() >= 4;
    let count = fill_until(&cluster.node(0), are_offloaded).await?;
    assert!(text("deleted").delete().await?);
    set(&text("overwritten"), 'x', 1).await?;

    erase(&cluster.node(1), "").await?;
    assert_only(&data, &["live"]);
    let clean = value_files(&data);
    assert!(!clean.is_empty());
    erase(&cluster.node(1), "").await?;
    for file in clean {
        assert!(file.exists(), "{} was rewritten", file.display());
    }

    power_cycle(&cluster).await?;
    assert!(text("live").state().await? == Some(large("live")));
    assert_eq!(text("overwritten").state().await?.as_deref(), Some("x"));
    assert_eq!(text("deleted").state().await?, None);
    for number in 0..count {
        let measured = text(&number.to_string()).call(Call::Measure).await?;
        assert_eq!(measured, (Some('a'), BYTES));
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_value_file_whose_only_old_data_is_a_stored_reply_is_rewritten() -> Res {
    let (cluster, data) = start_with_data(2, |config| erasing(config).memory_max(BUDGET)).await?;
    let text = |node| cluster.node(node).actor::<Text>("live");
    swap(&text(0), "reply").await?;
    // Node 1 forwards this call, so the dedup window stores its reply.
    text(1).call(|to| Call::Swap("x".repeat(BYTES), to)).await?;
    // The power loss may leave other obsolete bytes in the newest file.
    let is_in_older_file = || {
        let mut files = value_files(&data.join("node0.disk"));
        files.pop();
        secrets_in(&files).contains("reply")
    };
    fill_until(&cluster.node(0), is_in_older_file).await?;
    flush(&cluster.node(0)).await?;

    // The next forwarded call with an id evicts that reply, and leaves the value as it is. So the
    // cold start finds the same stub with a newer dedup window.
    set(&text(0), 'x', BYTES).await?;
    set(&text(1).with_id(1_u64), 'x', BYTES).await?;
    flush(&cluster.node(0)).await?;
    power_cycle(&cluster).await?;
    assert!(secrets_in(&value_files(&data)).contains("reply"));

    erase(&cluster.node(1), "").await?;
    assert_only(&data, &[]);
    assert!(text(0).state().await? == Some("x".repeat(BYTES)));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn deleting_all_actors_frees_the_disk_without_a_command() -> Res {
    const ACTORS: u64 = 90;
    let data = tempdir()?;
    let node = erasing(solo::config("solo", data.path()))
        .solo()
        .start()
        .await?;
    let text = |number: u64| actor::<Text>(&node, &number.to_string());
    let bytes = || -> u64 {
        let files = files_in(data.path()).into_iter().flat_map(fs::metadata);
        files.map(|file| file.len()).sum()
    };
    for number in 0..ACTORS {
        set(&text(number), 'a', MIB as usize).await?;
    }
    // The growth causes a compaction, which must not see the deletions.
    let first = data.path().join("solo.disk/records/0000000001.records");
    flush(&node).await?;
    until("the log is compacted", async || !first.exists()).await;
    assert!(bytes() >= ACTORS * MIB);

    for number in 0..ACTORS {
        assert!(text(number).delete().await?);
    }
    until("the space is free", async || bytes() < ACTORS * MIB / 2).await;
    Ok(node.leave().await?)
}
