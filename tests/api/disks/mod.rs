//! Durability, as a user of the library sees it: what survives a power loss, and a full shutdown.

#[cfg(debug_assertions)]
mod by_default;
mod durable;
mod erasure;
#[cfg(debug_assertions)]
mod hung;
#[cfg(debug_assertions)]
mod long_repair;
mod offloading;
mod outages;
mod patches;
pub(crate) mod recorded;
mod recorded_patches;
mod recorded_tables;
mod recorded_work;
mod restore_mode;
mod sizes;
pub(crate) mod solo;
mod stops;
mod types;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::try_join_all;
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, CallError, Context, GenServer, Node, NodeBuilder, Version};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::counter::Step::{Add, At, CastTo, Delete};
use crate::actors::counter::{Call, Counter, add, run};
use crate::actors::{Res, actor, locate, power_cycle, steady};

/// How many actors a test needs so that each node owns some, and is a keeper of others.
const ACTORS: u64 = 30;

/// Defines an actor type that is like [`Counter`], but for its name and this constant.
macro_rules! counter {
    ($type:ident, $name:literal $(, $constant:ident = $value:literal)?) => {
        struct $type;

        impl GenServer for $type {
            const NAME: &'static str = $name;
            $(const $constant: bool = $value;)?
            type State = u64;
            type Call = Call;

            async fn init(&self, _: &Context<Self>) -> Res<u64> {
                Ok(0)
            }

            async fn handle_call(&self, cx: &Context<Self>, call: Call, total: &mut u64) -> Res<Answer> {
                Counter::default().handle(cx, call, total).await
            }
        }
    };
}

counter!(Account, "account", DURABLE = true);
counter!(Score, "score", WRITE_BEHIND = true);
counter!(Cache, "cache", ON_DISK = false);
// The same type, in a release that persists it.
counter!(CacheOnDisk, "cache");

/// A node with counters.
fn without_disk(config: Config) -> NodeBuilder {
    steady(config).register(Counter::default())
}

/// A node with a disk and counters.
fn with_disk(config: Config) -> NodeBuilder {
    without_disk(config).disk()
}

/// The same, but its calls wait for no disk.
fn with_write_behind(config: Config) -> NodeBuilder {
    with_disk(config).write_behind()
}

/// Starts three nodes. Returns their data directory, too.
async fn three_with_data(
    builder: impl Fn(Config) -> NodeBuilder + Send + Sync + 'static,
) -> Res<(Cluster, PathBuf)> {
    start_with_data(3, builder).await
}

/// Starts that many nodes. Returns their data directory, too.
pub(crate) async fn start_with_data(
    nodes: usize,
    builder: impl Fn(Config) -> NodeBuilder + Send + Sync + 'static,
) -> Res<(Cluster, PathBuf)> {
    let data = Arc::new(OnceLock::new());
    let seen = Arc::clone(&data);
    let builder = move |config: Config| {
        seen.get_or_init(|| config.data.clone());
        builder(config)
    };
    let cluster = Cluster::start(nodes, builder).await?;
    let data = data.get().cloned().flatten().ok_or("no data directory")?;
    Ok((cluster, data))
}

/// Adds `number` to each of the many actors of that type, and checks that each then has `total`.
async fn add_to_all<G: GenServer<Call = Call>>(node: &Node, number: u64, total: u64) -> Res {
    add_to_first::<G>(ACTORS, node, number, total).await
}

/// The same for so many actors.
async fn add_to_first<G: GenServer<Call = Call>>(
    count: u64,
    node: &Node,
    number: u64,
    total: u64,
) -> Res {
    let one = async |key: u64| add(&actor::<G>(node, &key.to_string()), number).await;
    let totals = try_join_all((0..count).map(one)).await?;
    assert_eq!(totals, vec![total; count as usize], "{}", G::NAME);
    Ok(())
}

/// Waits until all changes so far are durable.
async fn flush(node: &Node) -> Res {
    Ok(node.wait_safe(WAIT_TIMEOUT).await?)
}

/// All files below a directory, sorted. A file that is deleted meanwhile may be missing.
pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.path() {
            dir if dir.is_dir() => files.extend(files_in(&dir)),
            file => files.push(file),
        }
    }
    files.sort();
    files
}

/// The log files below a directory, oldest first.
pub(crate) fn records_in(dir: &Path) -> Vec<PathBuf> {
    let mut files = files_in(dir);
    files.retain(|file| file.extension().is_some_and(|it| it == "records"));
    files
}

/// The total size of the log files below a directory, without the zeros at their ends.
fn log_bytes(dir: &Path) -> u64 {
    let logs = records_in(dir).into_iter().flat_map(std::fs::read);
    let last_bytes = logs.filter_map(|log| log.iter().rposition(|byte| *byte != 0));
    last_bytes.map(|last| last as u64 + 1).sum()
}

/// The offsets at which `bytes` have this text.
fn offsets_of(text: &str, bytes: &[u8]) -> Vec<usize> {
    let has_text = |offset: &usize| bytes[*offset..].starts_with(text.as_bytes());
    (0..bytes.len()).filter(has_text).collect()
}

#[tokio::test]
async fn a_change_that_is_older_than_the_disk_lag_survives_a_power_loss() -> Res {
    let cluster = Cluster::start(3, with_write_behind).await?;
    for total in 1..=3 {
        let node = cluster.node(total as usize - 1);
        add_to_all::<Counter>(&node, 1, total).await?;
        let changed = Instant::now();
        until("the disks have caught up", async || {
            let (age, disks) = (changed.elapsed(), node.disks());
            let mut behind = disks.iter().map(|disk| disk.behind);
            disks.len() == 3 && behind.all(|behind| behind.is_some_and(|it| it < age))
        })
        .await;
        power_cycle(&cluster).await?;
    }
    add_to_all::<Counter>(&cluster.node(0), 0, 3).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_from_its_disks_is_the_same_one_and_has_its_backups() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let id = cluster.node(0).view().cluster;
    add_to_all::<Counter>(&cluster.node(0), 7, 7).await?;
    flush(&cluster.node(0)).await?;
    power_cycle(&cluster).await?;
    let view = cluster.node(0).view();
    assert_eq!((view.cluster, view.possible_loss), (id, Vec::new()));
    cluster.kill(0).await;
    add_to_all::<Counter>(&cluster.node(1), 1, 8).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_timer_that_was_due_while_the_power_was_off_fires_once() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    // On a busy machine the timer may fire before the power is off. Then the next attempt gets more
    // time.
    for seconds in [1, 4, 16, 64] {
        let (node, target) = (cluster.node(0), format!("bell{seconds}"));
        let due = SystemTime::now() + Duration::from_secs(seconds);
        let clock = actor::<Counter>(&node, "clock");
        let remind = CastTo(target.clone(), vec![Add(1)]);
        run(&clock.durable(), [At(due, vec![remind])]).await?;
        cluster.power_off().await;
        let was_in_time = SystemTime::now() < due;
        until("the timer is due", async || SystemTime::now() > due).await;
        cluster.power_on().await?;

        // Nobody calls the actor that has the timer.
        let target = actor::<Counter>(&cluster.node(1), &target);
        until("the timer fires", async || add(&target, 0).await != Ok(0)).await;
        if was_in_time {
            let clock = actor::<Counter>(&cluster.node(1), "clock");
            assert!(clock.timers().await?.is_empty());
            assert_eq!(add(&target, 0).await?, 1);
            return Ok(());
        }
    }
    Err("each timer was due before the power was off".into())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_id_of_a_call_still_counts_after_a_power_loss() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let order = |node, id: u64| actor::<Counter>(&cluster.node(node), "shop").with_id(id);
    assert_eq!(add(&order(0, 1), 5).await?, 5);
    assert_eq!(add(&order(0, 2).durable(), 5).await?, 10);
    power_cycle(&cluster).await?;
    assert_eq!(add(&order(1, 1), 5).await?, 5, "the first answer");
    assert_eq!(add(&order(2, 3), 1).await?, 11);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_deleted_actor_stays_deleted_although_a_node_that_was_away_has_it_on_disk() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let node = cluster.node(0);
    add_to_all::<Counter>(&node, 1, 1).await?;
    flush(&node).await?;
    cluster.kill(2).await;
    cluster.ready().await?;
    for key in 0..ACTORS {
        let actor = actor::<Counter>(&node, &key.to_string());
        match key % 2 {
            0 => assert!(actor.delete().await?),
            _ => _ = run(&actor, [Delete]).await?,
        }
    }
    flush(&node).await?;
    for _ in 0..2 {
        power_cycle(&cluster).await?;
        for key in 0..ACTORS {
            let found = locate::<Counter>(&cluster.node(2), &key.to_string()).await;
            assert_eq!(found, None, "actor {key}");
        }
    }
    add_to_all::<Counter>(&cluster.node(1), 5, 5).await
}

/// An external database may have seen a version that the power loss rolled back. It must still
/// accept the next one.
#[tokio::test]
#[ignore = "slow"]
async fn versions_grow_also_past_those_that_a_power_loss_rolled_back() -> Res {
    let cluster = Cluster::start(3, with_disk).await?;
    let mut last = Version::default();
    for round in 0..3 {
        let counter = actor::<Counter>(&cluster.node(round), "counter");
        for counter in [counter.clone().durable(), counter.clone(), counter] {
            let version = counter.call(Call::Change).await?;
            assert!(version > last, "{version:?} after {last:?}");
            last = version;
        }
        power_cycle(&cluster).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_without_a_disk_write_no_store_and_begin_empty() -> Res {
    let (cluster, data) = three_with_data(without_disk).await?;
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    assert_eq!(cluster.node(0).disks(), []);
    power_cycle(&cluster).await?;
    add_to_all::<Counter>(&cluster.node(0), 0, 0).await?;
    for entry in std::fs::read_dir(data)? {
        let path = entry?.path();
        assert!(!path.is_dir(), "{}", path.display());
    }
    Ok(())
}
