//! Actor types that are not persisted, and types that a later release does not register.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::Value;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, NodeBuilder};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::until;

use super::{
    ACTORS, Account, Cache, CacheOnDisk, add_to_all, flush, records_in, three_with_data, with_disk,
};
use crate::actors::counter::{Counter, add};
use crate::actors::{Res, actor, number_of, power_cycle, steady, stop_all};

/// A key that a search in the files can find.
const SECRET: &str = "a name that no disk has";

/// Selects which release of an application the nodes run at their next start.
#[derive(Clone, Default)]
struct Release(Arc<AtomicBool>);

impl Release {
    /// Starts three nodes. The flag tells `builder` whether it builds the next release.
    async fn three(
        &self,
        builder: fn(NodeBuilder, bool) -> NodeBuilder,
    ) -> Res<(Cluster, PathBuf)> {
        let is_next = Arc::clone(&self.0);
        three_with_data(move |config| builder(with_disk(config), is_next.load(SeqCst))).await
    }

    /// Stops all nodes, and starts the next release or the first one.
    async fn switch(&self, cluster: &Cluster, is_next: bool) -> Res {
        stop_all(cluster).await?;
        self.0.store(is_next, SeqCst);
        cluster.power_on().await
    }
}

fn has_secret(data: &Path) -> bool {
    let has = |bytes: Vec<u8>| {
        bytes
            .windows(SECRET.len())
            .any(|it| it == SECRET.as_bytes())
    };
    records_in(data).iter().flat_map(fs::read).any(has)
}

async fn only_the_counters_come_back(cluster: &Cluster, data: &Path) -> Res {
    let node = cluster.node(0);
    add_to_all::<Cache>(&node, 1, 1).await?;
    add(&actor::<Cache>(&node, SECRET), 1).await?;
    add_to_all::<Counter>(&node, 1, 1).await?;
    flush(&node).await?;
    assert!(!has_secret(data));
    power_cycle(cluster).await?;
    add_to_all::<Cache>(&cluster.node(1), 0, 0).await?;
    add_to_all::<Counter>(&cluster.node(1), 0, 1).await
}

#[tokio::test]
async fn a_type_that_stays_off_the_disk_does_not_come_back() -> Res {
    let (cluster, data) = three_with_data(|config| with_disk(config).register(Cache)).await?;
    only_the_counters_come_back(&cluster, &data).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_frontend_does_not_write_the_backups_of_a_type_that_stays_off_the_disk() -> Res {
    let (cluster, data) = three_with_data(|config| match number_of(&config.name) {
        0 => with_disk(config).register(Cache),
        _ => steady(config).disk(),
    })
    .await?;
    only_the_counters_come_back(&cluster, &data).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_type_that_stays_off_the_disk_still_survives_a_node() -> Res {
    let cluster = Cluster::start(3, |config| with_disk(config).register(Cache)).await?;
    add_to_all::<Cache>(&cluster.node(0), 1, 1).await?;
    cluster.restart(0).await?;
    add_to_all::<Cache>(&cluster.node(0), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_type_that_the_next_release_takes_off_the_disk_does_not_come_back() -> Res {
    let release = Release::default();
    let (cluster, data) = release
        .three(|node, is_next| match is_next {
            true => node.register(Cache),
            false => node.register(CacheOnDisk),
        })
        .await?;
    add_to_all::<CacheOnDisk>(&cluster.node(0), 1, 1).await?;
    add(&actor::<CacheOnDisk>(&cluster.node(0), SECRET).durable(), 1).await?;
    assert!(has_secret(&data));

    release.switch(&cluster, true).await?;
    add_to_all::<Cache>(&cluster.node(0), 5, 5).await?;
    until("the old records are gone", async || !has_secret(&data)).await;

    // A rollback must not bring the old states back either.
    release.switch(&cluster, false).await?;
    add_to_all::<CacheOnDisk>(&cluster.node(0), 0, 0).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_type_that_nobody_registers_is_kept_and_exported_under_its_name() -> Res {
    let release = Release::default();
    let (cluster, data) = release
        .three(|node, is_next| match is_next {
            true => node,
            false => node.register(Account),
        })
        .await?;
    add_to_all::<Account>(&cluster.node(0), 7, 7).await?;
    release.switch(&cluster, true).await?;
    let bob = cluster.node(0).actor::<Account>("bob");
    assert_eq!(add(&bob, 1).await, Err(CallError::NotHosted));
    // This node starts with an empty store, and gets its copies from the others.
    cluster.restart(1).await?;
    release.switch(&cluster, true).await?;

    let sandbox = Sandbox::new();
    let file = sandbox.path("servers.jsonl");
    let (data, export) = (data.to_string_lossy(), format!("export {}", file.display()));
    let shell = ["--data", &data, "--remsh", "node1", "--eval", &export];
    let ended = sandbox.run(&shell, "");
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let text = fs::read_to_string(file)?;
    let lines: Vec<Value> = text.lines().flat_map(serde_json::from_str).collect();
    let is_account = |line: &&Value| line["type"] == "account" && line["state"] == 7;
    let accounts = lines.iter().filter(is_account).count();
    assert_eq!(accounts as u64, ACTORS, "{text}");

    release.switch(&cluster, false).await?;
    add_to_all::<Account>(&cluster.node(2), 0, 7).await
}
