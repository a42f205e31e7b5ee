//! A solo node with a disk.

use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, Node, StartError};
use statekeeper_harness::advice::{advised, follow, shell};
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, reexec, until, wait_until};
use tempfile::tempdir;
use tokio::runtime::Runtime;

use super::{ACTORS, add_to_all, flush, records_in, three_with_data, with_disk, without_disk};
use crate::actors::counter::{Counter, add};
use crate::actors::{Res, actor};

pub(crate) fn config(name: &str, data: &Path) -> Config {
    let mut config = Config::new(name);
    config.data = Some(data.to_owned());
    config
}

async fn start(name: &str, data: &Path) -> Result<Node, StartError> {
    with_disk(config(name, data)).solo().start().await
}

/// Lets a node add one to each counter, and leave.
async fn run(name: &str, data: &Path, total: u64) -> Res {
    let node = start(name, data).await?;
    add_to_all::<Counter>(&node, 1, total).await?;
    Ok(node.leave().await?)
}

/// Returns why a node does not start, and checks that its records are unchanged.
async fn refused(name: &str, data: &Path) -> String {
    let records = || -> Vec<(Option<Vec<u8>>, PathBuf)> {
        let files = records_in(data).into_iter();
        files.map(|file| (fs::read(&file).ok(), file)).collect()
    };
    let before = records();
    assert!(!before.is_empty());
    let error = start(name, data).await.expect_err("the node is refused");
    assert!(records() == before, "{error}");
    error.to_string()
}

#[tokio::test]
async fn a_solo_node_that_leaves_loses_nothing() -> Res {
    let data = tempdir()?;
    for total in 1..=3 {
        run("solo", data.path(), total).await?;
    }
    run("other", data.path(), 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_solo_node_answers_nothing_after_its_final_checkpoint() -> Res {
    let data = tempdir()?;
    let node = start("solo", data.path()).await?;
    let busy = |key: u64| {
        let counter = node.actor::<Counter>(&key.to_string());
        tokio::spawn(async move {
            let mut answered = 0;
            while let Ok(total) = add(&counter, 1).await {
                answered = total;
            }
            answered
        })
    };
    let clients = Vec::from_iter((0..ACTORS).map(busy));
    let first = node.actor::<Counter>("0");
    let is_answered = async || first.state().await.is_ok_and(|total| total > Some(1));
    until("a client has an answer", is_answered).await;
    flush(&node).await?;
    node.leave().await?;
    let answered = try_join_all(clients).await?;
    let node = start("solo", data.path()).await?;
    for (key, answered) in answered.into_iter().enumerate() {
        let total = add(&actor::<Counter>(&node, &key.to_string()), 0).await?;
        assert!(total >= answered, "{key} has {total} of {answered}");
    }
    Ok(())
}

#[test]
fn a_solo_node_that_is_killed_keeps_its_durable_replies() -> Res {
    const ANSWERED: &str = "all is answered";
    if let Some(name) = reexec::name() {
        reexec::run(async {
            let node = with_disk(Config::new(name)).solo().simulate_power_losses();
            let node = node.start().await.expect("the node starts");
            let added = add_to_all::<Counter>(&node, 1, 1).await;
            added.and(flush(&node).await).expect("the node answers");
            eprintln!("{ANSWERED}");
            reexec::input_ends().await;
        });
    }
    let sandbox = Sandbox::new();
    let process = reexec::start(&sandbox, &reexec::this_test(), "solo");
    wait_until(ANSWERED, || sandbox.log("solo").contains(ANSWERED));
    drop(process);
    Runtime::new()?.block_on(run("solo", &sandbox.path("run"), 2))
}

#[tokio::test]
async fn a_solo_node_without_a_disk_has_no_files_and_no_durable_replies() -> Res {
    let data = tempdir()?;
    let node = without_disk(config("solo", data.path()));
    let node = node.solo().start().await?;
    let durable = add(&actor::<Counter>(&node, "0").durable(), 1).await;
    assert!(matches!(durable, Err(CallError::Invalid(why)) if why.contains("no disk on solo@")));
    add_to_all::<Counter>(&node, 1, 1).await?;
    node.leave().await?;
    assert_eq!(fs::read_dir(data.path())?.count(), 0);
    Ok(())
}

#[tokio::test]
async fn stop_all_stops_a_solo_node_and_loses_nothing() -> Res {
    let data = tempdir()?;
    let node = start("solo", data.path()).await?;
    add_to_all::<Counter>(&node, 1, 1).await?;
    node.wait_safe(WAIT_TIMEOUT).await?;
    node.stop_all().await?;
    run("solo", data.path(), 2).await
}

#[tokio::test]
async fn a_second_solo_node_of_the_same_name_is_refused() -> Res {
    let data = tempdir()?;
    let first = start("solo", data.path()).await?;
    // The next container has another host name.
    for name in ["solo", "solo@elsewhere"] {
        let second = start(name, data.path()).await;
        let error = second.expect_err("the store is in use").to_string();
        assert!(error.contains("another node uses"), "{error}");
    }
    add_to_all::<Counter>(&first, 1, 1).await?;
    first.leave().await?;
    run("solo", data.path(), 2).await
}

#[tokio::test]
async fn a_solo_node_refuses_damaged_records_and_leaves_them_as_they_are() -> Res {
    let data = tempdir()?;
    run("solo", data.path(), 1).await?;
    let file = records_in(data.path()).pop().ok_or("no records")?;
    let whole = fs::read(&file)?;
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    fs::write(&file, damaged)?;
    let error = refused("solo", data.path()).await;
    let named = format!("{} is damaged", file.display());
    assert!(error.contains(&named), "{error}");
    assert!(error.contains("--export-stores"), "{error}");
    fs::write(&file, whole)?;
    run("solo", data.path(), 2).await
}

#[tokio::test]
async fn the_advice_for_a_damaged_solo_store_saves_the_intact_actors() -> Res {
    let root = tempdir()?;
    let (data, export) = (root.path().join("my data"), root.path().join("saved"));
    run("solo", &data, 1).await?;
    let file = records_in(&data).pop().ok_or("no records")?;
    let mut damaged = fs::read(&file)?;
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    fs::write(&file, damaged)?;

    let error = refused("solo", &data).await;
    let command = advised(&error, "--export-stores").replacen("statekeeper", binary(), 1);
    shell(&command.replace("> FILE", &format!("> {}", export.display())));
    follow(&error, "mv ");
    let node = start("solo", &data).await?;
    let imported = node.import(&fs::read(export)?[..]).await;
    assert!(imported.is_err_and(|why| why.to_string().contains("incomplete")));
    assert!(node.keys_with_prefix::<Counter>("").count().await? >= ACTORS - 1);
    assert!(data.join("solo.disk.old/records").is_dir());
    Ok(node.leave().await?)
}

#[tokio::test]
async fn a_solo_node_refuses_the_store_of_a_member() -> Res {
    let (cluster, data) = three_with_data(with_disk).await?;
    add_to_all::<Counter>(&cluster.node(0), 1, 1).await?;
    flush(&cluster.node(0)).await?;
    cluster.power_off().await;
    let error = refused("node0", &data).await;
    assert!(error.contains("belongs to a cluster"), "{error}");
    cluster.power_on().await?;
    add_to_all::<Counter>(&cluster.node(0), 0, 1).await
}

#[tokio::test]
#[ignore = "slow"]
async fn the_store_of_a_solo_node_can_bootstrap_a_cluster() -> Res {
    let solo = tempdir()?;
    run("node1", solo.path(), 1).await?;
    let cluster = Cluster::start(3, move |config| {
        super::recorded::bring(solo.path(), &config);
        with_disk(config)
    });
    let cluster = cluster.await?;
    cluster.kill(1).await;
    add_to_all::<Counter>(&cluster.node(0), 0, 1).await
}
