//! An erasure says what it waits for, which node is missing, and which files it keeps.

use std::time::Duration;

use statekeeper::NodeBuilder;
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper_harness::until;
use tempfile::tempdir;

use super::{
    Diary, DiaryCall, assert_only, erase, erase_until, erasing, secret, swap, until_stored,
};
use crate::actors::auction::Auction;
use crate::actors::counter::Step::Panic;
use crate::actors::counter::{Counter, add, run};
use crate::actors::exports::command;
use crate::actors::text::{Text, set};
use crate::actors::{Res, actor};
use crate::api::disks::{files_in, flush, solo, start_with_data, three_with_data};

/// The status while stored replies are in their grace period.
const AWAITS_RETRIES: &str = "clients may still retry";

/// A node whose grace period outlasts the test.
fn with_long_grace(config: Config) -> NodeBuilder {
    erasing(config).grace_period(Duration::from_secs(3_600))
}

#[track_caller]
fn assert_fails(result: Result<String, String>, reason: &str) {
    let error = result.expect_err(reason);
    assert!(error.contains(reason), "{error}");
}

#[tokio::test]
async fn wrong_options_begin_no_erasure() -> Res {
    let node = crate::actors::solo(Text).await?;
    for options in ["now", "--delete", "--status --delete-old"] {
        assert_fails(erase(&node, options).await, "Usage: cluster erase");
    }
    assert_fails(erase(&node, "--status").await, "no erasure has begun");
    // A node without a disk has nothing to wait for.
    command(&node, "erase").await?;
    erase(&node, "--status").await?;
    Ok(())
}

#[tokio::test]
async fn a_reply_stays_for_its_grace_period_and_a_second_erasure_is_refused() -> Res {
    let data = tempdir()?;
    let node = with_long_grace(solo::config("solo", data.path()))
        .solo()
        .start()
        .await?;
    let text = || node.actor::<Text>("text");
    swap(&text(), "overwritten").await?;
    until_stored(data.path(), &["overwritten"]).await;
    set(&text(), 'x', 1).await?;
    swap(&text(), "reply").await?;
    swap(&text().with_id(1_u64), "live").await?;

    erase_until(&node, "", AWAITS_RETRIES).await;
    assert_only(data.path(), &["reply", "live"]);
    assert_fails(erase(&node, "").await, "one is still running");
    flush(&node).await?;
    assert_eq!(swap(&text().with_id(1_u64), "live").await?, secret("reply"));
    node.leave().await?;
    assert_fails(erase(&node, "--status").await, "incomplete");
    Ok(())
}

#[tokio::test]
async fn a_later_reply_that_no_caller_has_fetched_is_erased() -> Res {
    let data = tempdir()?;
    let builder = erasing(solo::config("solo", data.path())).register(Auction::actor());
    let node = builder.solo().start().await?;
    let auction = node.actor::<Auction>("lamp");
    let hurried = auction.winner(3_600_000).timeout(Duration::from_millis(1));
    hurried.await.expect_err("no reply");
    auction.close(secret("winner")).await?.expect("no refusal");
    until_stored(data.path(), &["winner"]).await;
    erase(&node, "").await?;
    assert_only(data.path(), &[]);
    Ok(())
}

#[tokio::test]
async fn a_tombstone_stays_for_its_grace_period() -> Res {
    let data = tempdir()?;
    let builder = with_long_grace(solo::config("solo", data.path()));
    let node = builder.register(Diary::default()).solo().start().await?;
    // This reply is empty, so the erasure does not wait for it.
    let diary = node.actor::<Diary>(&secret("key")).with_id(1_u64);
    diary.call(DiaryCall::Delete).await?;
    erase_until(&node, "", "waits for the end of tombstones").await;
    until_stored(data.path(), &["key"]).await;
    Ok(node.leave().await?)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_missing_node_is_named_and_is_erased_after_its_return() -> Res {
    let (cluster, data) = three_with_data(erasing).await?;
    let store = |node: usize| data.join(format!("node{node}.disk"));
    let text = |node| actor::<Text>(&cluster.node(node), "text");
    swap(&text(2).durable(), "overwritten").await?;
    let missing = cluster.node(2).name().to_string();
    cluster.kill(2).await;
    cluster.ready().await?;
    set(&text(0), 'x', 1).await?;

    let node = cluster.node(0);
    let old_store = store(0).join("aside-1");
    std::fs::create_dir(&old_store)?;
    assert_fails(erase(&node, "--delete-old").await, &missing);
    assert!(old_store.exists());
    assert_only(&store(0), &[]);
    assert_only(&store(1), &[]);
    until_stored(&store(2), &["overwritten"]).await;

    cluster.power_on().await?;
    erase(&node, "").await?;
    assert_only(&data, &[]);
    assert_eq!(text(2).state().await?.as_deref(), Some("x"));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_has_restarted_since_still_names_the_missing_one() -> Res {
    let cluster = Cluster::start(4, erasing).await?;
    let missing = cluster.node(3).name().to_string();
    cluster.node(3).leave().await?;
    cluster.ready().await?;
    flush(&cluster.node(0)).await?;
    cluster.upgrade(0, erasing).await?;
    assert_fails(erase(&cluster.node(0), "").await, &missing);
    for member in 0..3 {
        // The restarted node may not know the name.
        let _ = cluster.node(member).forget(&[&missing]).await;
    }
    erase(&cluster.node(0), "").await?;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_erasure_fails_and_names_a_node_that_is_killed_meanwhile() -> Res {
    let cluster = Cluster::start(3, with_long_grace).await?;
    let node = cluster.node(0);
    let text = actor::<Text>(&node, "text");
    swap(&text, "live").await?;
    erase_until(&node, "", AWAITS_RETRIES).await;
    let killed = cluster.node(2).name().to_string();
    cluster.kill(2).await;
    assert_fails(erase(&node, "--status").await, &killed);
    assert_eq!(text.state().await?, Some(secret("live")));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn crash_files_and_old_stores_are_deleted_on_request_but_not_during_a_possible_loss() -> Res {
    let builder = |mut config: Config| {
        config.crash_files = true;
        erasing(config).give_up_after(Duration::from_secs(1))
    };
    let (cluster, data) = start_with_data(5, builder).await?;
    let node = cluster.node(0);
    swap(&actor::<Text>(&cluster.node(3), "text"), "set aside").await?;
    flush(&node).await?;
    // The majority goes on without two nodes, which set their stores aside when they return.
    (0..3).for_each(|one| (3..5).for_each(|other| cluster.cut(one, other)));
    until("the majority abandons both nodes", async || {
        let view = node.view();
        !view.possible_loss.is_empty() && view.missing_nodes().is_empty() && view.status.answers()
    })
    .await;
    cluster.heal();
    cluster.ready().await?;
    let old_store = data.join("node3.disk/aside-1");
    until_stored(&old_store, &["set aside"]).await;
    set(&actor::<Text>(&node, "text"), 'x', 1).await?;

    let counter = node.actor::<Counter>("counter");
    add(&counter, 1).await?;
    assert!(run(&counter, [Panic(secret("crash"))]).await.is_err());
    let crashes = data.join("crashes");
    until_stored(&crashes, &["crash"]).await;
    let crash_file = files_in(&crashes).pop().ok_or("no crash file")?;
    let of_poison = data.join("quarantine/1-counter.crash");
    std::fs::create_dir(data.join("quarantine"))?;
    std::fs::copy(&crash_file, &of_poison)?;

    assert_fails(erase(&node, "--delete-old").await, "possible loss");
    node.accept_loss().await?;
    until("no node reports the loss", async || {
        (0..5).all(|number| cluster.node(number).view().possible_loss.is_empty())
    })
    .await;
    cluster.ready().await?;
    for (options, verb) in [("", "kept"), ("--delete-old", "deleted")] {
        until_stored(&data, &["set aside", "crash"]).await;
        let result = erase(&node, options).await?;
        for path in [&old_store, &crash_file, &of_poison] {
            assert!(
                result.contains(&format!("{verb} {}", path.display())),
                "{result}"
            );
            assert_eq!(path.exists(), verb == "kept");
        }
    }
    assert_only(&data, &[]);
    assert_eq!(add(&counter, 0).await?, 1);
    Ok(())
}
