//! A restore gives exactly the backup: nothing that an import brings runs before it has succeeded.

use serde_json::{Value, json};
use statekeeper::admin::requests::transfer::{TransferReply, TransferRequest};
use statekeeper::testing::Cluster;
use statekeeper::{AlarmKind, Node};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::io::{AsyncWriteExt, duplex};

use crate::actors::account::{Account, Call, add};
use crate::actors::exports::{ask, command, export};
use crate::actors::{Res, actor, cluster, power_cycle, solo, steady};

async fn three() -> Res<Cluster> {
    cluster(3, &Account, |config| steady(config).disk()).await
}

async fn balance(node: &Node, key: &str) -> i64 {
    add(&actor(node, key), 0).await.expect("a balance")
}

async fn has_balance(node: &Node, key: &str, wanted: i64) {
    let what = format!("{key} has {wanted}");
    until(&what, async || balance(node, key).await == wanted).await;
}

/// Waits for a timer that no import has brought. Any imported timer was due long before.
async fn another_timer_fires(node: &Node, after_ms: u64) -> Res {
    let clock = actor::<Account>(node, "clock");
    let before = clock.call(|to| Call::AddLater(after_ms, to)).await?;
    has_balance(node, "clock", before + 1).await;
    Ok(())
}

/// The line of an account with a balance of 100, and with these timers.
fn line(key: &str, timers: &[Value]) -> String {
    let line = json!({"type": "account", "key": key, "state": 100, "timers": timers});
    format!("{line}\n")
}

fn overdue(call: &str, to: &str) -> Value {
    json!({"name": call, "due_ms": 1, "call": {call: to}})
}

/// How many nodes have the alarm for paused actors.
fn alarms(cluster: &Cluster) -> usize {
    let alarms = (0..3).flat_map(|it| cluster.node(it).alarms());
    let paused = alarms.filter(|it| it.kind == AlarmKind::ImportPaused);
    paused.count()
}

/// The importing node dies between the lines of the payers and that of their receiver.
async fn restore_through_a_kill_and_a_power_loss(replaces: bool) -> Res {
    let payers = ["Send", "Cast", "Ask"];
    let mut first = String::from_iter(payers.map(|it| line(it, &[overdue(it, "heir")])));
    // This line is so long that the import sends what it has read.
    first += &line("long", &[]).replace("100", &format!("{}100", " ".repeat(500_000)));
    let (cluster, (mut writer, reader)) = (three().await?, duplex(1 << 20));
    let (importer, other) = (cluster.node(0), cluster.node(1));
    let import = tokio::spawn(async move { importer.import(reader).await });
    writer.write_all(first.as_bytes()).await?;
    let accounts = other.keys_with_prefix::<Account>("");
    until("the first lines have arrived", async || {
        assert!(!import.is_finished(), "the import has failed");
        accounts.count().await == Ok(4)
    })
    .await;
    another_timer_fires(&other, 300).await?;
    cluster.kill(0).await;
    import.abort();
    cluster.restart(0).await?;
    cluster.ready().await?;
    another_timer_fires(&other, 300).await?;
    other.wait_safe(WAIT_TIMEOUT).await?;
    power_cycle(&cluster).await?;
    // One node may be the home of all payers.
    until("the alarm is raised", async || alarms(&cluster) > 0).await;

    let (node, all) = (cluster.node(2), first + &line("heir", &[]));
    for payer in payers {
        assert_eq!(balance(&node, payer).await, 100, "{payer} has paid early");
    }
    match replaces {
        true => node.import_replacing(all.as_bytes()).await?,
        false => node.import(all.as_bytes()).await?,
    };
    for payer in payers {
        has_balance(&node, payer, 99).await;
    }
    has_balance(&node, "heir", 103).await;
    Ok(())
}

#[tokio::test]
async fn due_timers_wait_for_the_repeated_import_of_a_node_that_died() -> Res {
    restore_through_a_kill_and_a_power_loss(false).await
}

#[tokio::test]
#[ignore = "slow"]
async fn due_timers_wait_for_a_repeated_import_that_replaces() -> Res {
    restore_through_a_kill_and_a_power_loss(true).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_failed_import_raises_an_alarm_until_its_actors_are_resumed() -> Res {
    let cluster = three().await?;
    let (importer, other) = (cluster.node(0), cluster.node(1));
    let round = json!({"name": "round", "due_ms": 1, "every_ms": 50, "call": {"Cast": "heir"}});
    let lines = line("ann", &[round]) + "bad\n";
    let error = importer.import(lines.as_bytes()).await.unwrap_err();
    assert!(
        error.to_string().contains("'cluster resume-import'"),
        "{error}"
    );

    // As long as requests of an import arrive at one node, no node raises the alarm.
    let goes_on = until("the other timer fires", async || {
        let begun = ask(&importer, &TransferRequest::Begin).await;
        begun.expect("the request arrives");
        assert_eq!(alarms(&cluster), 0);
        false
    });
    tokio::select! {
        () = goes_on => {}
        fired = another_timer_fires(&other, 5_000) => fired?,
    }
    until("the home of the actor raises it", async || {
        alarms(&cluster) == 1
    })
    .await;
    assert_eq!(balance(&other, "ann").await, 100);

    assert_eq!(command(&other, "resume_imported").await?, ["resumed: 1"]);
    until("the timer repeats", async || {
        balance(&other, "heir").await > 1
    })
    .await;
    until("the alarm ends", async || alarms(&cluster) == 0).await;
    assert_eq!(command(&other, "resume_imported").await?, ["resumed: 0"]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_paused_actor_takes_calls_keeps_its_old_events_and_is_exported_with_its_timers() -> Res {
    let old = solo(Account).await?;
    actor::<Account>(&old, "ann").call(Call::Emit).await?;
    let mut ann: Value = serde_json::from_str(&export(&old).await?)?;
    ann["history"]["events"][0]["time_ms"] = 1.into();

    let node = solo(Account).await?;
    let lines = format!("{ann}\n{}bad\n", line("bob", &[overdue("Send", "ann")]));
    node.import(lines.as_bytes()).await.unwrap_err();
    let [ann, bob] = ["ann", "bob"].map(|key| actor::<Account>(&node, key));
    assert_eq!(add(&bob, 5).await?, 105);
    another_timer_fires(&node, 300).await?;
    assert_eq!(ann.events().last(9).await?.events.len(), 1);

    let next = solo(Account).await?;
    next.import(export(&node).await?.as_bytes()).await?;
    has_balance(&next, "ann", 1).await;
    assert_eq!(balance(&next, "bob").await, 104);
    until("the old event is dropped", async || {
        let page = actor::<Account>(&next, "ann").events().last(9).await;
        page.is_ok_and(|it| it.events.is_empty())
    })
    .await;
    Ok(())
}

/// Sends one to ann, and waits until the node reports that her pause holds the send up.
async fn send_waits_for_ann(node: &Node) -> Res {
    actor::<Account>(node, "bob").cast(Call::Send("ann".to_owned()))?;
    until("the send waits", async || {
        let waiting = command(node, "send list")
            .await
            .unwrap_or_default()
            .concat();
        waiting.contains("the import of its receiver has not ended")
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_replaced_actor_takes_no_send_until_its_import_has_succeeded() -> Res {
    let (node, ann) = (solo(Account).await?, line("ann", &[]));
    let lines = format!("{ann}bad\n");
    node.import_replacing(lines.as_bytes()).await.unwrap_err();
    send_waits_for_ann(&node).await?;
    assert_eq!(balance(&node, "ann").await, 100);
    node.import(ann.as_bytes()).await?;
    has_balance(&node, "ann", 101).await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_actor_is_resumed_before_all_lines_are_durable_or_after_a_cold_start() -> Res {
    let cluster = three().await?;
    let node = cluster.node(0);
    let TransferReply::Synced(since) = ask(&node, &TransferRequest::Begin).await? else {
        return Err("the node serves".into());
    };
    let lines = line("ann", &[overdue("Send", "heir")]) + &line("heir", &[]);
    node.import(lines.as_bytes()).await?;
    power_cycle(&cluster).await?;

    let node = cluster.node(0);
    // The power loss may have taken the resumption back, but no line.
    command(&node, "resume_imported").await?;
    has_balance(&node, "heir", 101).await;
    let error = ask(&node, &TransferRequest::Sync(since)).await.unwrap_err();
    assert!(error.contains("actors may be missing"), "{error}");
    Ok(())
}
