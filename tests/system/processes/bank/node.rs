//! A node of the bank with its clients, in a process of its own. It answers each line in JSON,
//! after the number of the line, as a shell does:
//!
//! ```text
//!   help         ->  null                        the node has started
//!   safe         ->  null                        three nodes serve, and all changes are durable
//!   open FIRST   ->  null                        creates every third account from FIRST
//!   load, stop   ->  null                        starts or stops the clients
//!   progress     ->  [ACKNOWLEDGED, DELIVERIES]  since the process started
//!   members      ->  how many members the node serves with, or 0
//!   books        ->  the books of all accounts, or the error
//!   export FILE  ->  the number of accounts, or the error
//!   import FILE  ->  the number of created accounts, or the error
//!   leave        ->  whether the node has handed everything over
//! ```

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statekeeper::config::Millis;
use statekeeper::{Node, Server, Status};
use statekeeper_harness::process::{Res, lines};
use statekeeper_harness::{WAIT_TIMEOUT, reexec};
use tokio::fs::File;
use tokio::task::JoinSet;

use super::account::{ACCOUNTS, Account, Book, Call, DELIVERIES, any_account};

/// The variable with the [`Settings`] of a node, in JSON.
pub(super) const SETTINGS: &str = "STATEKEEPER_TEST_BANK";
pub(super) const NODES: usize = 3;

const CLIENTS: usize = 4;
/// The pause between two calls of a client: all tests share the machine.
const PAUSE: Duration = Duration::from_millis(30);
/// It is short, so that accounts are passivated while their sends are under way.
const IDLE: Duration = Duration::from_millis(300);

static IS_LOADED: AtomicBool = AtomicBool::new(false);
static ACKNOWLEDGED: AtomicU64 = AtomicU64::new(0);

/// How a node is started.
#[derive(Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) listen: SocketAddr,
    pub(super) advertise: SocketAddr,
    pub(super) seeds: Vec<String>,
    pub(super) data: PathBuf,
    /// Whether the failure detector is so slow that a busy machine causes no eviction.
    pub(super) has_long_leases: bool,
}

/// Runs the node of that name, and exits.
pub(super) fn run(name: &str) -> ! {
    reexec::run(async { serve(name).await.expect("the node works") })
}

async fn serve(name: &str) -> Res<()> {
    let node = start(name, serde_json::from_str(&std::env::var(SETTINGS)?)?).await?;
    let (mut lines, mut clients, mut number) = (lines(), JoinSet::new(), 0_u64);
    while let Some(line) = lines.recv().await {
        let answer = answer(&node, &mut clients, &line).await?;
        number += 1;
        println!("{number}: {answer}");
    }
    Ok(())
}

async fn start(name: &str, settings: Settings) -> Res<Node> {
    let receipts = settings.data.with_file_name("receipts");
    let mut config = reexec::config(name, &[]);
    config.listen = Some(settings.listen);
    config.connect = settings.seeds;
    config.data = Some(settings.data);
    config.call_timeout = Duration::from_secs(5);
    config.idle = IDLE;
    if settings.has_long_leases {
        config.timings.lease = Millis(10_000);
        config.timings.promise = Millis(12_500);
        config.timings.suspicion = Millis(15_000);
    }
    let builder = Node::builder(config)
        .advertise(settings.advertise.to_string())
        .disk()
        .simulate_power_losses()
        .wait_for_stores(WAIT_TIMEOUT)
        .register(Account(receipts));
    Ok(builder.start().await?)
}

async fn answer(node: &Node, clients: &mut JoinSet<()>, line: &str) -> Res<Value> {
    match line.split_once(' ').unwrap_or((line, "")) {
        ("help", _) => {}
        ("safe", _) => {
            node.wait_for(|view| view.members.len() == NODES && view.status == Status::Serving)
                .await;
            node.wait_safe(WAIT_TIMEOUT).await?;
        }
        ("open", first) => {
            for number in (first.parse()?..ACCOUNTS).step_by(NODES) {
                let account = account(node, number).retry_for(WAIT_TIMEOUT);
                account.call(Call::Open).await?;
            }
        }
        ("load", _) => {
            IS_LOADED.store(true, Relaxed);
            while clients.len() < CLIENTS {
                clients.spawn(client(node.clone()));
            }
        }
        ("stop", _) => {
            IS_LOADED.store(false, Relaxed);
            std::mem::take(clients).join_all().await;
        }
        ("leave", _) => return Ok(json!(node.leave().await.is_ok())),
        ("progress", _) => {
            return Ok(json!(
                [&ACKNOWLEDGED, &DELIVERIES].map(|it| it.load(Relaxed))
            ));
        }
        ("members", _) => {
            let view = node.view();
            let serves = view.status == Status::Serving;
            return Ok(json!(if serves { view.members.len() } else { 0 }));
        }
        ("books", _) => return Ok(json!(books(node).await)),
        ("export", file) => {
            let count = node.export(File::create(file).await?).await;
            return Ok(json!(count.map_err(|error| error.to_string())));
        }
        ("import", file) => {
            let counts = node.import(File::open(file).await?).await;
            let created = counts.map(|counts| counts.created);
            return Ok(json!(created.map_err(|error| error.to_string())));
        }
        _ => return Err(format!("not understood: {line}").into()),
    }
    Ok(Value::Null)
}

/// Orders transfers. The books must add up whatever becomes of a call that fails.
async fn client(node: Node) {
    while IS_LOADED.load(Relaxed) {
        let (receiver, amount) = (any_account(), rand::random_range(1..1_000));
        let sender = account(&node, any_account());
        let answer = sender.call(|to| Call::Transfer(receiver, amount, to)).await;
        ACKNOWLEDGED.fetch_add(u64::from(answer.is_ok()), Relaxed);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn books(node: &Node) -> Result<Vec<Book>, String> {
    let book = async |number| match account(node, number).state().await {
        Ok(book) => book.ok_or(format!("account {number} does not exist")),
        Err(error) => Err(format!("account {number}: {error}")),
    };
    try_join_all((0..ACCOUNTS).map(book)).await
}

fn account(node: &Node, number: usize) -> Server<Account> {
    node.actor::<Account>(&number.to_string())
}
