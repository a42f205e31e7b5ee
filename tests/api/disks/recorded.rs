//! The on-disk format is backward compatible: the stores in `tests/stores` open in every later
//! release.
//!
//! ```text
//!   tests/stores/1/cluster/node0.disk …     format 1: the stores of a cluster of three
//!   tests/stores/1/solo/solo.disk           and that of a solo node
//!   tests/stores/1-checksums                the same format, with a checksum for each entry
//!   tests/stores/2/cluster                  format 2: with stubs, value files and window entries
//!   tests/stores/3/work                     format 3: see `recorded_work.rs`
//!   tests/stores/4/patches                  format 4: see `recorded_patches.rs`
//!   tests/stores/4/tables                   with tables: see `recorded_tables.rs`
//!   tests/stores/4/imported                 with imported values: see `upgrades/imports.rs`
//! ```
//! **These files never change**, and neither do [`Player`] and what [`check`] expects of them. If
//! this test fails, the product is wrong. Each set has a deleted actor, timers, several files, and
//! one torn tail. The cluster also has records that were removed because they moved to another
//! node.
//!
//! The release that raises the format records a further set beside the others, and commits it.
//! Without the variable, this test records only into a temporary directory:
//!
//! ```text
//!   RECORD_STORES=1 cargo test --test all newly_recorded -- --ignored
//! ```

use std::fs::{self, DirBuilder, OpenOptions};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{Answer, Context, GenServer, Node, NodeBuilder, ReplyTo, Server};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tempfile::tempdir;

use super::{files_in, records_in, solo, three_with_data};
use crate::actors::{Res, actor, locate, steady, stop_all};

const PLAYERS: u64 = 12;

/// The player that was deleted.
const DELETED: u64 = 5;

/// The due time of the timer that never fires, since 1970. This is in the year 2286.
const FAR: Duration = Duration::from_secs(10_000_000_000);

/// The size of the item of the player who is offloaded.
const HOARDED_BYTES: usize = 2_000;

/// The actor type of all recorded stores.
struct Player;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct State {
    points: u64,
    items: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Give(u64, String, ReplyTo<()>),
    /// Sets a timer, which gives one point and an item of the timer's name.
    GiveAt(SystemTime, String, ReplyTo<()>),
    Show(ReplyTo<State>),
}

impl GenServer for Player {
    const NAME: &'static str = "player";
    type State = State;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<State> {
        Ok(State::default())
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, state: &mut State) -> Res<Answer> {
        match call {
            Call::Give(points, item, to) => {
                state.points += points;
                state.items.push(item);
                to.reply(&())
            }
            Call::GiveAt(time, item, to) => {
                let give = Call::Give(1, item.clone(), ReplyTo::NOBODY);
                cx.timer(item).at(time, give)?;
                to.reply(&())
            }
            Call::Show(to) => to.reply(state),
        }
    }
}

fn builder(config: Config) -> NodeBuilder {
    steady(config).register(Player).disk()
}

async fn start_solo(data: &Path) -> Res<Node> {
    let config = solo::config("solo@127.0.0.1", data);
    Ok(builder(config).solo().start().await?)
}

fn player(node: &Node, number: u64) -> Server<Player> {
    actor(node, &format!("player{number}"))
}

pub(crate) fn fixtures_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores")
}

/// The recorded sets of that kind, one for each format.
fn recorded(kind: &str) -> Res<Vec<PathBuf>> {
    let formats = fs::read_dir(fixtures_dir())?.flatten();
    let sets = formats.map(|format| format.path().join(kind));
    let sets = Vec::from_iter(sets.filter(|it| it.exists()));
    assert!(!sets.is_empty());
    Ok(sets)
}

/// Copies all stores in `from`, without their lock files.
pub(crate) fn copy(from: &Path, to: &Path) -> Res {
    for file in files_in(from) {
        let name = file.strip_prefix(from)?;
        if name.iter().count() > 1 && !name.ends_with("lock") {
            let copy = to.join(name);
            let dir = copy.parent().ok_or("no directory")?;
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            fs::copy(&file, copy)?;
        }
    }
    Ok(())
}

/// Copies the stores in `from` into the data directory of a cluster, before its first node starts.
pub(super) fn bring(from: &Path, config: &Config) {
    let data = config.data.as_deref().expect("a data directory");
    if !data.exists() {
        copy(from, data).expect("the stores are copied");
    }
}

/// The format number of the stores in a data directory.
pub(super) fn format_of(data: &Path) -> Res<String> {
    let bytes = fs::read(records_in(data).pop().ok_or("no records")?)?;
    let text = String::from_utf8_lossy(&bytes);
    let title = text.lines().next().unwrap_or_default();
    let format = title.strip_prefix("statekeeper records, format ");
    Ok(format.ok_or("no title")?.to_owned())
}

/// Checks each actor of a recorded set.
async fn check(node: &Node) -> Res {
    let state = |points, items: &[&str]| State {
        points,
        items: items.iter().map(ToString::to_string).collect(),
    };
    for number in (0..PLAYERS).filter(|number| *number != DELETED) {
        let expected = match number % 2 {
            0 => state(number + 100, &["sword", "shield"]),
            _ => state(number, &["sword"]),
        };
        assert_eq!(player(node, number).call(Call::Show).await?, expected);
    }
    let deleted = locate::<Player>(node, &format!("player{DELETED}")).await;
    assert_eq!(deleted, None);

    let sleeper = actor::<Player>(node, "sleeper");
    until("the timer fires", async || {
        sleeper.call(Call::Show).await == Ok(state(1, &["soon"]))
    })
    .await;
    let timers = sleeper.timers().await?.into_iter();
    let timers: Vec<_> = timers.map(|timer| (timer.name, timer.due)).collect();
    assert_eq!(timers, [("far".to_owned(), UNIX_EPOCH + FAR)]);
    Ok(())
}

/// Opens a copy of the recorded stores of a cluster, and checks it.
async fn open_cluster(set: PathBuf) -> Res {
    let is_value_file = |it: &PathBuf| it.extension().is_some_and(|it| it == "values");
    let has_stubs = files_in(&set).iter().any(is_value_file);
    let cluster = Cluster::start(3, move |config| {
        bring(&set, &config);
        builder(config)
    });
    let cluster = cluster.await?;
    assert_eq!(cluster.node(0).view().possible_loss, []);
    check(&cluster.node(0)).await?;
    if has_stubs {
        let hoarder = actor::<Player>(&cluster.node(0), "hoarder");
        assert_eq!(
            hoarder.call(Call::Show).await?.items,
            ["x".repeat(HOARDED_BYTES)]
        );
    }
    // Now the stores have files of this release beside the old ones.
    stop_all(&cluster).await?;
    cluster.power_on().await?;
    check(&cluster.node(1)).await
}

/// Opens a copy of the recorded store of a solo node, and checks it.
async fn open_solo(set: &Path) -> Res {
    let data = tempdir()?;
    copy(set, data.path())?;
    for _ in 0..2 {
        let node = start_solo(data.path()).await?;
        check(&node).await?;
        node.leave().await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_recorded_stores_of_a_cluster_open_in_each_format() -> Res {
    for set in recorded("cluster")? {
        open_cluster(set).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_recorded_store_of_a_solo_node_opens_in_each_format() -> Res {
    for set in recorded("solo")? {
        open_solo(&set).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_format_of_this_release_is_recorded() -> Res {
    let data = tempdir()?;
    let node = start_solo(data.path()).await?;
    player(&node, 0).durable().call(Call::Show).await?;
    node.leave().await?;
    let format = format_of(data.path())?;
    let is_there = fixtures_dir().join(&format).exists();
    assert!(
        is_there,
        "record format {format}: see the head of this file"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn newly_recorded_stores_open() -> Res {
    let is_kept = std::env::var_os("RECORD_STORES").is_some();
    // A set that is kept must have its timer. Any other may have lost it to a busy machine.
    let check_timer = |due| {
        let is_in_time = SystemTime::now() < due;
        assert!(is_in_time || !is_kept, "the timer has fired; record again");
    };
    let alone = tempdir()?;
    let node = start_solo(alone.path()).await?;
    first_run(&node).await?;
    node.leave().await?;
    let node = start_solo(alone.path()).await?;
    let due = second_run(&node).await?;
    node.leave().await?;
    check_timer(due);
    tear(&alone.path().join("solo.disk"))?;

    let (cluster, data) = three_with_data(builder).await?;
    first_run(&cluster.node(0)).await?;
    // The others make more copies while this node is away, and remove them when it is back.
    cluster.node(2).leave().await?;
    cluster.node(0).wait_safe(WAIT_TIMEOUT).await?;
    cluster.restart(2).await?;
    cluster.node(2).wait_safe(WAIT_TIMEOUT).await?;
    for _ in 0..10 {
        player(&cluster.node(0), 0)
            .durable()
            .call(Call::Show)
            .await?;
    }
    stop_all(&cluster).await?;
    cluster.power_on().await?;
    let due = second_run(&cluster.node(0)).await?;
    stop_all(&cluster).await?;
    check_timer(due);
    tear(&data.join("node0.disk"))?;

    open_solo(alone.path()).await?;
    open_cluster(data.clone()).await?;
    if is_kept {
        let set = fixtures_dir().join(format_of(&data)?);
        assert!(!set.exists(), "a recorded format never changes");
        copy(alone.path(), &set.join("solo"))?;
        copy(&data, &set.join("cluster"))?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn newly_recorded_stores_with_stubs_open() -> Res {
    let disk_max = Arc::new(AtomicU64::new(1 << 30));
    let limit = Arc::clone(&disk_max);
    let limited = move |config| {
        builder(config)
            .memory_max(64 << 20)
            .disk_max(limit.load(Relaxed))
    };
    let (cluster, data) = three_with_data(limited).await?;
    let node = cluster.node(0);
    let give = async |key: &str, bytes| {
        let give = |to| Call::Give(1, "x".repeat(bytes), to);
        actor::<Player>(&node, key).call(give).await
    };
    first_run(&node).await?;
    give("hoarder", HOARDED_BYTES).await?;
    let ballast = Vec::from_iter((0..300).map(|it| format!("ballast{it}")));
    for key in &ballast {
        give(key, 300_000).await?;
    }
    for key in &ballast {
        actor::<Player>(&node, key).delete().await?;
    }
    stop_all(&cluster).await?;
    // A store that is short of space frees all that it can.
    disk_max.store(160 << 20, Relaxed);
    cluster.power_on().await?;
    let nodes = [0, 1, 2].map(|it| cluster.node(it));
    until("the stores are small", async || {
        nodes
            .iter()
            .all(|it| it.vitals().disk_bytes < Some(200_000))
    })
    .await;
    let is_offloaded = nodes.iter().any(|it| it.vitals().offloaded > 0);
    actor::<Player>(&nodes[0], "hoarder")
        .durable()
        .call(Call::Show)
        .await?;
    let due = second_run(&nodes[0]).await?;
    stop_all(&cluster).await?;
    let is_whole = is_offloaded && SystemTime::now() < due;
    open_cluster(data.clone()).await?;
    if std::env::var_os("RECORD_STORES").is_some() {
        let set = fixtures_dir().join("2/cluster");
        assert!(is_whole && !set.exists(), "record again, but only once");
        copy(&data, &set)?;
    }
    Ok(())
}

async fn first_run(node: &Node) -> Res {
    for number in 0..PLAYERS {
        let give = |to| Call::Give(number, "sword".to_owned(), to);
        player(node, number).durable().call(give).await?;
    }
    Ok(())
}

/// Returns the due time of the timer that must fire in the test.
async fn second_run(node: &Node) -> Res<SystemTime> {
    for number in (0..PLAYERS).step_by(2) {
        let give = |to| Call::Give(100, "shield".to_owned(), to);
        player(node, number).call(give).await?;
    }
    assert!(player(node, DELETED).delete().await?);
    let soon = SystemTime::now() + Duration::from_secs(10);
    for (time, item) in [(soon, "soon"), (UNIX_EPOCH + FAR, "far")] {
        let give = |to| Call::GiveAt(time, item.to_owned(), to);
        actor::<Player>(node, "sleeper").call(give).await?;
    }
    Ok(soon)
}

/// Truncates the last frame, which is empty and marks the clean close.
fn tear(store_dir: &Path) -> Res {
    // This file declares the frame durable, which would turn the truncation into damage.
    fs::remove_file(store_dir.join("records/newest"))?;
    let last = records_in(store_dir).pop().ok_or("no records")?;
    let file = OpenOptions::new().write(true).open(last)?;
    Ok(file.set_len(file.metadata()?.len() - 10)?)
}
