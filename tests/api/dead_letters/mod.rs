//! Stored work that fails, on real nodes and in the simulation. This file has the actor of these
//! tests.

mod limits;
mod operator;
mod simulated;
mod survival;

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::{
    AlarmKind, BoxError, CallError, Context, DeadLetter, DeadLetterKind, JobContext, JobFailure,
    MethodError, Node, Reply, SendResult, Table,
};
use statekeeper_harness::{WAIT_TIMEOUT, until};

use crate::actors::exports::{command, export};
use crate::actors::{Res, retried};

const ROWS: Table<u64, String> = Table::new("rows");

/// What the handlers and the jobs share with the test. It outlives the nodes.
#[derive(Clone, Default)]
struct Outside {
    database: Arc<Mutex<Database>>,
    /// The amount of each attempt of a job.
    charges: Arc<Mutex<Vec<u64>>>,
    /// Whether the jobs wait after their charge.
    is_slow: Arc<AtomicBool>,
}

/// What happens to a handler that writes a line.
#[derive(Clone, Default)]
enum Database {
    #[default]
    Works,
    Fails,
    Panics,
    Refuses,
    Returns(CallError),
}

/// Stored work that writes a line.
#[derive(Clone, Serialize, Deserialize)]
enum Work {
    Timer(String),
    Every(u64),
    CancelTimer(String),
    /// Sends this line to the shop `bob`.
    Send(String),
    SendIgnoring,
    /// Sends to a method that never fails, and writes the result.
    SendWithResult,
    Charge(u64),
    CancelCharge,
    Delete,
    /// Makes the record large enough to be offloaded.
    Pad,
}

#[derive(Default, Serialize, Deserialize)]
struct Shop {
    lines: Vec<String>,
    padding: String,
}

#[statekeeper::actor(name = "shop", services = Outside, tables(ROWS), event = String)]
impl Shop {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    fn begin(&mut self, cx: &Context<Self>, work: Vec<Work>) -> Result<(), CallError> {
        let (me, bob) = (cx.me(), cx.actor::<Self>("bob"));
        for work in work {
            match work {
                Work::Timer(name) => cx.timer(&name).after(Duration::ZERO, me.write(name))?,
                Work::Every(ms) => {
                    let tick = me.write("tick".to_owned());
                    cx.timer("ticks").every(Duration::from_millis(ms), tick)?;
                }
                Work::CancelTimer(name) => cx.timer(name).cancel(),
                Work::Send(line) => _ = bob.write(line).send(cx)?,
                Work::SendIgnoring => bob.write("ignored".to_owned()).send(cx)?.ignore_failure(),
                Work::SendWithResult => {
                    bob.price()
                        .send_with_result(cx, |result| me.priced(result))?;
                }
                Work::Charge(cents) => _ = cx.job("payment").start(ChargeJob { cents })?,
                Work::CancelCharge => cx.job("payment").cancel(),
                Work::Delete => cx.delete(),
                Work::Pad => self.padding = "x".repeat(20_000),
            }
        }
        Ok(())
    }

    fn write(&mut self, outside: &Outside, line: String) -> Reply<(), String> {
        let database = outside.database.lock().unwrap().clone();
        match database {
            Database::Works => self.lines.push(line),
            Database::Fails => return Err(MethodError::failed("the database is down")),
            Database::Panics => panic!("a bug"),
            Database::Refuses => return Err("closed".into()),
            Database::Returns(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn price(&self) -> u64 {
        5
    }

    fn priced(&mut self, outside: &Outside, result: SendResult<u64>) -> Reply<(), String> {
        self.write(outside, format!("price {:?}", result.into_result().ok()))
    }

    #[job(result = settle)]
    async fn charge(cx: &JobContext<Self>, outside: &Outside, cents: u64) -> Result<u64, BoxError> {
        outside.charges.lock().unwrap().push(cents);
        while outside.is_slow.load(SeqCst) {
            cx.sleep(Duration::from_millis(10)).await;
        }
        Ok(cents)
    }

    fn settle(&mut self, outside: &Outside, result: Result<u64, JobFailure>) -> Reply<(), String> {
        self.write(outside, format!("paid {:?}", result.ok()))
    }

    /// Emits and stores enough for a page of each.
    async fn archive(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        let mut rows = cx.table(ROWS).await?;
        for row in 0..3 {
            rows.insert(row, &"r".repeat(40_000))?;
            cx.emit(&"e".repeat(100_000))?;
        }
        Ok(())
    }

    fn is_charging(&self, cx: &Context<Self>) -> bool {
        cx.job("payment").exists()
    }

    fn lines(&self) -> &[String] {
        &self.lines
    }
}

impl Outside {
    fn set(&self, database: Database) {
        *self.database.lock().unwrap() = database;
    }

    fn charges(&self) -> Vec<u64> {
        self.charges.lock().unwrap().clone()
    }
}

fn timer(name: &str) -> Work {
    Work::Timer(name.to_owned())
}

fn send(line: &str) -> Work {
    Work::Send(line.to_owned())
}

/// One piece of work of each kind.
fn all_kinds() -> Vec<Work> {
    vec![
        timer("once"),
        send("sent"),
        Work::SendWithResult,
        Work::Charge(100),
    ]
}

/// Starts a solo node whose database is in this condition.
async fn solo(database: Database) -> Res<(Node, Outside)> {
    let outside = Outside::default();
    outside.set(database);
    let node = crate::actors::solo(Shop::actor(outside.clone())).await?;
    Ok((node, outside))
}

fn shop(node: &Node, key: &str) -> ShopClient {
    node.actor::<Shop>(key).retry_for(WAIT_TIMEOUT)
}

/// The dead letters of the cluster, sorted by their method.
async fn letters(node: &Node) -> Vec<DeadLetter> {
    let mut letters: Vec<DeadLetter> =
        retried(async || node.dead_letters().try_collect().await).await;
    letters.sort_by_key(|letter| (letter.method.clone(), letter.kind, letter.id.clone()));
    letters
}

async fn until_letters(node: &Node, count: usize) -> Vec<DeadLetter> {
    let what = format!("there are {count} dead letters");
    until(&what, async || letters(node).await.len() == count).await;
    letters(node).await
}

/// Waits until a shop has these lines, in any order.
async fn until_lines(node: &Node, key: &str, expected: &[&str]) {
    until(&format!("{key} has {expected:?}"), async || {
        let mut lines = shop(node, key).lines().await.unwrap_or_default();
        lines.sort();
        lines == expected
    })
    .await;
}

/// Retries the dead letters of [`all_kinds`], and waits until each has had its one effect.
async fn retry_all_kinds(node: &Node) -> Res {
    assert_eq!(node.retry_dead_letters(|_| true).await?, 4);
    until_lines(node, "ann", &["once", "paid Some(100)", "price Some(5)"]).await;
    until_lines(node, "bob", &["sent"]).await;
    until_letters(node, 0).await;
    Ok(())
}

async fn until_alarm(nodes: &[Node], is_raised: bool) {
    let has_alarm = |node: &Node| {
        let mut alarms = node.alarms().into_iter();
        alarms.any(|alarm| alarm.kind == AlarmKind::DeadLetters)
    };
    let what = format!("the alarm is raised: {is_raised}");
    until(&what, async || nodes.iter().any(has_alarm) == is_raised).await;
}
