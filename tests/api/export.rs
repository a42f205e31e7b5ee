//! Export and import as functions of `Node`, on any writer and reader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use statekeeper::Node;
use statekeeper_harness::WAIT_TIMEOUT;
use tokio::io::duplex;
use tokio::time::{sleep, timeout};

use crate::actors::account::{self, Account, Call};
use crate::actors::exports::{export, page, pages};
use crate::actors::text::Text;
use crate::actors::{Res, cluster, solo, steady};

/// More actors than one request of an import has.
const ACTORS: u64 = 1_200;

async fn add(node: &Node, key: u64, amount: i64) -> Res<i64> {
    Ok(account::add(&node.actor::<account::Account>(&key.to_string()), amount).await?)
}

/// Starts a solo node with that many accounts. Each has one more than its key.
async fn solo_with(actors: u64) -> Res<Node> {
    let node = solo(Account).await?;
    for key in 0..actors {
        add(&node, key, key as i64 + 1).await?;
    }
    Ok(node)
}

/// A batch of the import can delay the heartbeats on a busy machine. With a short lease, a plain
/// call could then fail, and a line that is retried could count its actor as existing.
#[tokio::test]
async fn an_export_streams_into_another_cluster() -> Res {
    let from = solo_with(ACTORS).await?;
    let cluster = cluster(3, &Account, steady).await?;
    let (to, (writer, reader)) = (cluster.node(0), duplex(1_000));
    let exported = tokio::spawn(async move { from.export(writer).await });
    let imported = to.import(reader).await?;
    assert_eq!(
        (exported.await??, imported.created, imported.existed),
        (ACTORS, ACTORS, 0)
    );
    for key in 0..ACTORS {
        assert_eq!(add(&cluster.node(1), key, 0).await?, key as i64 + 1);
    }
    assert_eq!(to.export(Vec::new()).await?, ACTORS);
    Ok(())
}

#[tokio::test]
async fn an_import_replaces_an_actor_only_if_asked() -> Res {
    let (node, mut lines) = (solo_with(1).await?, Vec::new());
    node.export(&mut lines).await?;
    add(&node, 0, 10).await?;
    assert_eq!(node.import(&lines[..]).await?.existed, 1);
    assert_eq!(add(&node, 0, 0).await?, 11);
    assert_eq!(node.import_replacing(&lines[..]).await?.existed, 1);
    assert_eq!(add(&node, 0, 0).await?, 1);
    Ok(())
}

#[tokio::test]
async fn the_last_line_of_an_actor_wins_although_batches_are_concurrent() -> Res {
    let node = solo(Text).await?;
    // Each line fills a batch, and the later ones are faster.
    let lens = (4..10).rev().map(|step| step * 110_000);
    let line = |len| {
        format!(
            "{{\"type\":\"text\",\"key\":\"k\",\"state\":\"{}\"}}\n",
            "x".repeat(len)
        )
    };
    let lines: String = lens.chain([1]).map(line).collect();
    assert_eq!(node.import_replacing(lines.as_bytes()).await?.existed, 6);
    assert_eq!(node.actor::<Text>("k").state().await?.as_deref(), Some("x"));
    Ok(())
}

#[tokio::test]
async fn a_truncated_export_and_a_failed_writer_are_errors() -> Res {
    let (node, mut lines) = (solo_with(3).await?, Vec::new());
    node.export(&mut lines).await?;
    let error = solo_with(0).await?.import(&lines[..lines.len() - 9]).await;
    let error = error.expect_err("it is incomplete").to_string();
    for words in ["2 actors were created", "refused line 3", "the last line"] {
        assert!(error.contains(words), "{error}");
    }
    let (unread, _) = duplex(1);
    let error = node.export(unread).await.expect_err("nobody reads");
    assert!(error.to_string().contains("not whole"), "{error}");
    Ok(())
}

const ACCOUNTS: u64 = 40;

/// Waits until no export has this field.
async fn until_without(node: &Node, field: &str) -> Res {
    let wait = async {
        while export(node).await?.contains(&format!("\"{field}\":")) {
            // Each export pauses the sends.
            sleep(Duration::from_millis(300)).await;
        }
        Ok(())
    };
    timeout(WAIT_TIMEOUT, wait).await?
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_under_load_restore_with_the_right_sum() -> Res {
    let bank = async || cluster(3, &Account, steady).await;
    let (cluster, stops) = (bank().await?, Arc::new(AtomicBool::new(false)));
    let pay = |client: u64| {
        let (node, stops) = (cluster.node(client as usize), Arc::clone(&stops));
        tokio::spawn(async move {
            for round in (client..).take_while(|_| !stops.load(Relaxed)) {
                let from = node.actor::<Account>(&(round % ACCOUNTS).to_string());
                let receiver = (round * 7 + round / ACCOUNTS + client) % ACCOUNTS;
                // A full outbox refuses the payment. Account 0 refuses to receive it.
                let _ = from.call(|to| Call::Pay(receiver.to_string(), to)).await;
            }
        })
    };
    let clients = [0, 1, 2].map(pay);
    let mut exports = Vec::new();
    let export_all = async {
        while exports.len() < 4 {
            // Let some sends through.
            sleep(Duration::from_millis(200)).await;
            let lines = export(&cluster.node(exports.len() % 3)).await?;
            if lines.contains("\"sends\":") && lines.contains("\"received\":") {
                exports.push(lines);
            }
        }
        Res::Ok(())
    };
    timeout(WAIT_TIMEOUT, export_all).await??;
    stops.store(true, Relaxed);
    for client in clients {
        client.await?;
    }
    drop(cluster);
    for lines in exports {
        let restored = bank().await?;
        let node = restored.node(0);
        node.import(lines.as_bytes()).await?;
        until_without(&node, "sends").await?;
        let mut sum = 0;
        for key in 0..ACCOUNTS {
            sum += add(&node, key, 0).await?;
        }
        assert_eq!(sum, 0, "{lines}");
    }
    Ok(())
}

/// A deleted sender with two sends, and a receiver that has had the first.
const UNDER_WAY: &str = concat!(
    r#"{"type":"account","key":"1","stream":"2a","deleted":true,"sends":["#,
    r#"{"type":"account","key":"2","number":1,"made_ms":1,"call":{"Receive":5}},"#,
    r#"{"type":"account","key":"2","number":2,"made_ms":1,"call":{"Receive":30}}]}"#,
    "\n",
    r#"{"type":"account","key":"2","state":5,"received":["#,
    r#"{"type":"account","key":"1","stream":"2a","number":1,"outcome":"accepted"}]}"#,
    "\n",
);

#[tokio::test]
async fn imported_sends_wait_until_an_import_succeeds() -> Res {
    let node = solo(Account).await?;
    let sender = UNDER_WAY.lines().next().ok_or("no line")?;
    let error = node.import(format!("{sender}\nbad").as_bytes()).await;
    let error = error.expect_err("a line is bad").to_string();
    assert!(error.contains("sends stay paused"), "{error}");
    let lines = export(&node).await?;
    assert_eq!(lines.lines().count(), 1, "{lines}");
    assert!(lines.contains(r#""deleted":true"#), "{lines}");

    let counts = node.import(UNDER_WAY.as_bytes()).await?;
    assert_eq!((counts.created, counts.existed), (1, 1));
    until_without(&node, "deleted").await?;
    until_without(&node, "received").await?;
    assert_eq!(add(&node, 2, 0).await?, 35);
    Ok(())
}

#[tokio::test]
async fn an_export_without_a_pause_fails_only_if_actors_use_sends() -> Res {
    let node = solo(Account).await?;
    add(&node, 3, 0).await?;
    // The cursor of a finished export has no pause any more.
    let lapsed = page(&node, None).await?;
    pages(&node, lapsed).await?;
    pages(&node, lapsed).await?;

    for key in 0..ACCOUNTS {
        let account = node.actor::<Account>(&key.to_string());
        account.call(|to| Call::Pay("1".into(), to)).await?;
    }
    let error = pages(&node, lapsed).await.expect_err("it has lapsed");
    assert!(error.contains("sends resumed"), "{error}");
    Ok(())
}
