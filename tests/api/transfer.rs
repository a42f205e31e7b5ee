//! Export and import as functions of `Node`, on any writer and reader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::door::Question;
use statekeeper::testing::Cluster;
use statekeeper::transfer::{self, ExportCursor, TransferReply, TransferRequest};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
use tokio::io::duplex;
use tokio::time::{sleep, timeout};

/// More actors than one request of an import has.
const ACTORS: u64 = 1_200;

struct Counter;

#[derive(Serialize, Deserialize)]
struct Add(u64, ReplyTo<u64>);

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Add;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Add(n, to): Add,
        total: &mut u64,
    ) -> Result<Answer, BoxError> {
        *total += n;
        to.reply(total)
    }
}

async fn add(node: &Node, key: u64, amount: u64) -> Result<u64, BoxError> {
    let counter = node.server::<Counter>(&key.to_string());
    Ok(counter.call(|to| Add(amount, to)).await?)
}

async fn solo(actors: u64) -> Result<Node, BoxError> {
    let node = Node::builder("solo")
        .register(Counter)
        .solo()
        .start()
        .await?;
    for key in 0..actors {
        add(&node, key, key + 1).await?;
    }
    Ok(node)
}

#[tokio::test]
async fn an_export_streams_into_another_cluster() -> Result<(), BoxError> {
    let from = solo(ACTORS).await?;
    let cluster = Cluster::start(3, |config| Node::builder(config).register(Counter)).await?;
    let (to, (writer, reader)) = (cluster.node(0), duplex(1_000));
    let exported = tokio::spawn(async move { from.export(writer).await });
    let imported = to.import(reader).await?;
    assert_eq!(
        (exported.await??, imported.created, imported.existed),
        (ACTORS, ACTORS, 0)
    );
    for key in 0..ACTORS {
        assert_eq!(add(&cluster.node(1), key, 0).await?, key + 1);
    }
    assert_eq!(to.export(Vec::new()).await?, ACTORS);
    Ok(())
}

#[tokio::test]
async fn an_import_replaces_an_actor_only_if_asked() -> Result<(), BoxError> {
    let (node, mut lines) = (solo(1).await?, Vec::new());
    node.export(&mut lines).await?;
    add(&node, 0, 10).await?;
    assert_eq!(node.import(&lines[..]).await?.existed, 1);
    assert_eq!(add(&node, 0, 0).await?, 11);
    assert_eq!(node.import_replacing(&lines[..]).await?.existed, 1);
    assert_eq!(add(&node, 0, 0).await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_truncated_export_and_a_failed_writer_are_errors() -> Result<(), BoxError> {
    let (node, mut lines) = (solo(3).await?, Vec::new());
    node.export(&mut lines).await?;
    let error = solo(0).await?.import(&lines[..lines.len() - 9]).await;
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
const OPENING_BALANCE: i64 = 100;

/// The receiver that refuses every payment.
const CLOSED: u64 = 0;

struct Account;

#[derive(Serialize, Deserialize)]
enum Payment {
    Pay(u64, ReplyTo<()>),
    Receive(i64),
    Refund(i64),
    Balance(ReplyTo<i64>),
}

impl GenServer for Account {
    const NAME: &'static str = "account";
    type State = i64;
    type Call = Payment;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(OPENING_BALANCE)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Payment,
        balance: &mut i64,
    ) -> Result<Answer, BoxError> {
        match call {
            Payment::Pay(receiver, to) => {
                *balance -= 1;
                cx.send::<Self>(&receiver.to_string(), Payment::Receive(1))?
                    .or_else(Payment::Refund(1))?;
                to.reply(&())
            }
            Payment::Receive(_) if cx.key() == CLOSED.to_string() => Err("it is closed".into()),
            Payment::Receive(amount) | Payment::Refund(amount) => {
                *balance += amount;
                Ok(Answer::NONE)
            }
            Payment::Balance(to) => to.reply(balance),
        }
    }
}

async fn bank() -> Result<Cluster, BoxError> {
    Cluster::start(3, |config| Node::builder(config).register(Account)).await
}

async fn solo_bank() -> Result<Node, BoxError> {
    Ok(Node::builder("solo")
        .register(Account)
        .solo()
        .start()
        .await?)
}

async fn balance(node: &Node, key: u64) -> Result<i64, BoxError> {
    let account = node.server::<Account>(&key.to_string());
    Ok(account.call(Payment::Balance).await?)
}

async fn exported(node: &Node) -> Result<String, BoxError> {
    let mut lines = Vec::new();
    node.export(&mut lines).await?;
    Ok(String::from_utf8(lines)?)
}

/// Waits until no export has this field.
async fn until_without(node: &Node, field: &str) -> Result<(), BoxError> {
    let wait = async {
        while exported(node).await?.contains(&format!("\"{field}\":")) {
            // Each export pauses the sends.
            sleep(Duration::from_millis(300)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(60), wait).await?
}

/// Asks for one page, as a shell does.
async fn page(
    node: &Node,
    from: Option<ExportCursor>,
    knows_sends: bool,
) -> Result<Option<ExportCursor>, String> {
    let request = transfer::encode(&TransferRequest::Export {
        from,
        allows_incomplete: true,
        knows_sends,
        knows_jobs: false,
        knows_events: false,
    });
    let line = format!("{} {request}", transfer::REQUEST_PREFIX);
    let answer = node
        .answer(Question::Run {
            line,
            person: false,
        })
        .await?;
    match transfer::decode(&answer[0])? {
        TransferReply::Exported { next, .. } => Ok(next),
        other => Err(format!("{other:?}")),
    }
}

/// Asks for all pages from this one on.
pub(super) async fn pages(
    node: &Node,
    mut from: Option<ExportCursor>,
    knows_sends: bool,
) -> Result<(), String> {
    while let Some(next) = page(node, from, knows_sends).await? {
        from = Some(next);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_under_load_restore_with_the_right_sum() -> Result<(), BoxError> {
    let (cluster, stops) = (bank().await?, Arc::new(AtomicBool::new(false)));
    let pay = |client: u64| {
        let (node, stops) = (cluster.node(client as usize), Arc::clone(&stops));
        tokio::spawn(async move {
            for round in (client..).take_while(|_| !stops.load(Relaxed)) {
                let from = node.server::<Account>(&(round % ACCOUNTS).to_string());
                let receiver = (round * 7 + round / ACCOUNTS + client) % ACCOUNTS;
                // A full outbox refuses the payment.
                let _ = from.call(|to| Payment::Pay(receiver, to)).await;
            }
        })
    };
    let clients = [0, 1, 2].map(pay);
    let mut exports = Vec::new();
    let export_all = async {
        while exports.len() < 4 {
            // Let some sends through.
            sleep(Duration::from_millis(200)).await;
            let lines = exported(&cluster.node(exports.len() % 3)).await?;
            if lines.contains("\"sends\":") && lines.contains("\"received\":") {
                exports.push(lines);
            }
        }
        Ok::<_, BoxError>(())
    };
    timeout(Duration::from_secs(60), export_all).await??;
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
            sum += balance(&node, key).await? - OPENING_BALANCE;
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
async fn imported_sends_wait_until_an_import_succeeds() -> Result<(), BoxError> {
    let node = solo_bank().await?;
    let sender = UNDER_WAY.lines().next().ok_or("no line")?;
    let error = node.import(format!("{sender}\nbad").as_bytes()).await;
    let error = error.expect_err("a line is bad").to_string();
    assert!(error.contains("sends stay paused"), "{error}");
    let lines = exported(&node).await?;
    assert_eq!(lines.lines().count(), 1, "{lines}");
    assert!(lines.contains(r#""deleted":true"#), "{lines}");

    let counts = node.import(UNDER_WAY.as_bytes()).await?;
    assert_eq!((counts.created, counts.existed), (1, 1));
    until_without(&node, "deleted").await?;
    until_without(&node, "received").await?;
    assert_eq!(balance(&node, 2).await?, 35);
    Ok(())
}

#[tokio::test]
async fn an_export_without_a_pause_fails_only_if_actors_use_sends() -> Result<(), BoxError> {
    let node = solo_bank().await?;
    balance(&node, 3).await?;
    // The cursor of a finished export has no pause any more.
    let lapsed = page(&node, None, true).await?;
    pages(&node, lapsed, true).await?;
    pages(&node, lapsed, true).await?;
    pages(&node, None, false).await?;

    for key in 0..ACCOUNTS {
        let account = node.server::<Account>(&key.to_string());
        account.call(|to| Payment::Pay(1, to)).await?;
    }
    let error = pages(&node, lapsed, true).await.expect_err("it has lapsed");
    assert!(error.contains("sends resumed"), "{error}");
    let error = pages(&node, None, false).await.expect_err("it is old");
    assert!(error.contains("shell of a later release"), "{error}");
    Ok(())
}
