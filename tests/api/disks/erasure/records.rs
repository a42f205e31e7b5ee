//! An erasure clears each place of a record that can have old data, and keeps the current data.

use std::cell::Cell;
use std::time::Duration;

use futures_util::TryStreamExt;
use statekeeper::CallError;
use statekeeper_harness::until;
use tempfile::tempdir;
use tokio::time::sleep;

use super::{
    Diary, DiaryCall, RETAINED, assert_only, erase, erase_until, erasing, secret, swap,
    until_stored,
};
use crate::actors::counter::{Counter, add};
use crate::actors::exports::command;
use crate::actors::project::{Project, Step, Tickets, project};
use crate::actors::text::{Text, append, set};
use crate::actors::{Res, actor, locate, number_of, owner, power_cycle};
use crate::api::disks::{flush, log_bytes, solo, three_with_data};

#[tokio::test]
async fn a_solo_node_erases_a_deleted_actor_and_its_key() -> Res {
    let data = tempdir()?;
    let start = || erasing(solo::config("solo", data.path())).solo().start();
    let node = start().await?;
    let deleted = node.actor::<Text>(&secret("key"));
    swap(&deleted, "deleted").await?;
    swap(&node.actor::<Text>("live"), "live").await?;
    until_stored(data.path(), &["key", "deleted", "live"]).await;
    assert!(deleted.delete().await?);

    let result = erase(&node, "").await?;
    assert_only(data.path(), &["live"]);
    assert_eq!(erase(&node, "--status").await?, result);
    node.leave().await?;
    let node = start().await?;
    assert_eq!(
        actor::<Text>(&node, "live").state().await?,
        Some(secret("live"))
    );
    Ok(node.leave().await?)
}

#[tokio::test]
#[ignore = "slow"]
async fn states_keys_and_replies_leave_all_disks_while_calls_go_on() -> Res {
    let (cluster, data) = three_with_data(erasing).await?;
    let text = |node, key: &str| cluster.node(node).actor::<Text>(key);
    let names = ["overwritten", "with id", "forwarded", "created again"];
    for name in names {
        swap(&text(0, name), name).await?;
    }
    swap(&text(0, &secret("key")), "deleted").await?;
    until_stored(&data, &names).await;
    until_stored(&data, &["key", "deleted"]).await;

    assert!(text(1, &secret("key")).delete().await?);
    set(&text(0, "overwritten"), 'x', 1).await?;
    // From here on, only these replies have the other secrets.
    for (name, handle) in [
        ("with id", text(0, "with id").with_id(1_u64)),
        ("forwarded", text(1, "forwarded")),
        ("created again", text(0, "created again").with_id(1_u64)),
    ] {
        assert_eq!(swap(&handle, "replaced").await?, secret(name));
    }
    assert!(text(0, "created again").delete().await?);
    for name in names {
        swap(&text(0, name), "live").await?;
    }

    let has_ended = Cell::new(false);
    let erasure = async {
        let result = erase(&cluster.node(2), "").await;
        has_ended.set(true);
        result
    };
    let calls = async {
        let mut total = 0_u64;
        while !has_ended.get() {
            total += 1;
            let busy = cluster.node(total as usize % 3).actor::<Counter>("busy");
            assert_eq!(add(&busy.with_id(total), 1).await, Ok(total));
            sleep(Duration::from_millis(20)).await;
        }
        total
    };
    let (result, total) = tokio::join!(erasure, calls);
    let result = result?;
    assert_only(&data, &["live"]);
    for node in 0..3 {
        assert!(
            result.contains(cluster.node(node).name().as_str()),
            "{result}"
        );
    }

    let check = async || -> Res {
        let retry = swap(&text(1, "with id").with_id(1_u64), "replaced").await;
        assert!(matches!(retry, Err(CallError::Answer(_))), "{retry:?}");
        for name in names {
            assert_eq!(text(2, name).state().await?, Some(secret("live")), "{name}");
        }
        assert_eq!(
            add(&actor::<Counter>(&cluster.node(0), "busy"), 0).await?,
            total
        );
        Ok(())
    };
    check().await?;
    flush(&cluster.node(0)).await?;
    power_cycle(&cluster).await?;
    check().await?;
    assert_only(&data, &["live"]);
    assert_eq!(text(0, &secret("key")).state().await?, None);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_secret_that_only_a_patch_has_is_erased() -> Res {
    const BYTES: usize = 100_000;
    let (cluster, data) = three_with_data(erasing).await?;
    let text = || actor::<Text>(&cluster.node(0), "patched").durable();
    set(&text(), 'x', BYTES).await?;
    flush(&cluster.node(0)).await?;
    let before = log_bytes(&data);
    append(&text(), &secret("removed")).await?;
    set(&text(), 'x', BYTES).await?;
    append(&text(), &secret("live")).await?;
    until_stored(&data, &["removed", "live"]).await;
    assert!(
        log_bytes(&data) - before < BYTES as u64,
        "a change was written whole"
    );

    erase(&cluster.node(1), "").await?;
    assert_only(&data, &["live"]);
    power_cycle(&cluster).await?;
    assert!(text().state().await? == Some("x".repeat(BYTES) + &secret("live")));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_outdated_record_of_a_holder_that_is_no_keeper_is_erased() -> Res {
    let (cluster, data) = three_with_data(erasing).await?;
    let text = |node| cluster.node(node).actor::<Text>("moved");
    swap(&text(0).durable(), "outdated").await?;
    // After a cold start the actor is passivated, and no node has a hint.
    power_cycle(&cluster).await?;
    let passivated = locate::<Text>(&cluster.node(0), "moved")
        .await
        .ok_or("no actor")?;
    assert_eq!((passivated.node, passivated.keepers.len()), (None, 2));
    let holders = Vec::from_iter(
        passivated
            .keepers
            .iter()
            .map(|name| number_of(name.as_str())),
    );
    for holder in &holders {
        until_stored(&data.join(format!("node{holder}.disk")), &["outdated"]).await;
    }
    let third = (0..3)
        .find(|node| !holders.contains(node))
        .ok_or("no third node")?;
    set(&text(third), 'x', 1).await?;

    erase(&cluster.node(0), "").await?;
    assert_only(&data, &[]);
    assert_eq!(owner::<Text>(&cluster, "moved").await, Some(third));

    // The refreshed record must not win against a later version.
    assert_eq!(swap(&text(third).durable(), "live").await?, "x");
    power_cycle(&cluster).await?;
    assert_eq!(text(0).state().await?, Some(secret("live")));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn dropped_events_and_the_pages_of_a_deleted_actor_are_erased() -> Res {
    let builder = |config| erasing(config).register(Diary::default());
    let (cluster, data) = three_with_data(builder).await?;
    let diary = |key: &str| actor::<Diary>(&cluster.node(0), key);
    let fill = async |key: &str, name: &str| {
        diary(key)
            .call(|to| DiaryCall::Fill(secret(name), to))
            .await
    };
    fill("kept", "dropped").await?;
    fill(&secret("key"), "deleted").await?;
    // This waits until the pages are archived, and must keep them.
    erase(&cluster.node(1), "").await?;
    until_stored(&data, &["dropped", "key", "deleted"]).await;

    // Retention keeps somewhat more than its limit.
    for _ in 0..2 {
        fill("kept", "live").await?;
    }
    assert!(diary(&secret("key")).delete().await?);
    erase(&cluster.node(1), "").await?;
    assert_only(&data, &["live"]);

    power_cycle(&cluster).await?;
    let events = diary("kept").events().last(RETAINED).await?.events;
    let texts = Vec::from_iter(events.iter().map(|event| event.value.trim_end()));
    assert_eq!(texts, vec![secret("live"); RETAINED]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_erasure_waits_for_the_sends_and_results_of_deleted_actors() -> Res {
    const WAITS: &str = "waits for the end of sends";
    let gates = Diary::default();
    let hosted = gates.clone();
    let builder = move |config| erasing(config).register(hosted.clone());
    let (cluster, data) = three_with_data(builder).await?;
    let diary = |key: &str| actor::<Diary>(&cluster.node(0), key);
    let send = |to| DiaryCall::SendAndDelete(secret("send"), to);
    diary(&secret("key")).call(send).await?;
    let ask = |to| DiaryCall::AskAndDelete(secret("request"), to);
    diary("asker").call(ask).await?;

    let node = cluster.node(1);
    erase_until(&node, "", WAITS).await;
    until_stored(&data, &["key", "send", "request"]).await;
    gates.sends.open();
    gates.results.has(1).await;
    erase_until(&node, "--status", "among them diary 'asker'").await;
    until_stored(&data, &["result"]).await;
    gates.results.open();
    erase(&node, "--status").await?;
    assert_only(&data, &[]);

    power_cycle(&cluster).await?;
    assert_eq!(diary("receiver").state().await?, Some(2));
    assert_eq!(diary("asker").state().await?, Some(1));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_erasure_waits_for_the_dead_letter_of_a_deleted_sender() -> Res {
    let (cluster, data) = three_with_data(|it| erasing(it).register(Diary::default())).await?;
    let node = cluster.node(0);
    let sender = actor::<Diary>(&node, &secret("key"));
    let send = |to| DiaryCall::SendAndDelete(secret("unwelcome"), to);
    sender.call(send).await?;
    until("the send has failed", async || {
        matches!(node.dead_letters().try_next().await, Ok(Some(_)))
    })
    .await;

    erase_until(&node, "", "waits for the end of sends").await;
    until_stored(&data, &["key", "unwelcome"]).await;
    assert!(!sender.delete().await?);
    erase(&node, "--status").await?;
    assert_only(&data, &[]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn removed_and_overwritten_rows_leave_all_disks_after_a_rewrite() -> Res {
    let builder = |config| erasing(config).register(Project::actor());
    let (cluster, data) = three_with_data(builder).await?;
    let node = cluster.node(0);
    let project = project(&node, "apollo");
    let put = |number, name| Step::Put(number..number + 1, secret(name));
    let mut rows = Tickets::default();
    let steps = [put(500, "removed"), put(501, "overwritten")];
    rows.edit(&project, &steps).await?;
    rows.fill(&project, 200, "a").await?;
    rows.edit(&project, &[put(502, "recent")]).await?;
    until_stored(&data, &["removed", "overwritten", "recent"]).await;
    let steps = [Step::Remove(500..503), put(501, "live")];
    rows.edit(&project, &steps).await?;

    let lines = command(&node, "migrate project").await?;
    assert_eq!(lines[1], "rewritten tables: 1");
    let result = erase(&node, "").await?;
    assert!(result.contains("'type migrate project'"), "{result}");
    assert_only(&data, &["live"]);
    assert_eq!(project.digest().await?, rows.digest());
    Ok(())
}
