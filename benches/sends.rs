//! Measures transfers between accounts with reliable sends, against plain writes in the same
//! cluster. The target is a third of the rate of plain writes.
//!
//! Three nodes with disks have 10,000 accounts, at first a third each. Clients in every node call
//! accounts of any node in a closed loop. A plain write changes one random account. A transfer
//! debits one account, which sends the amount to another, with a refund as the fallback. In the
//! skewed workloads, 1 % of the accounts are the receiver, or the sender and the receiver, of half
//! of the transfers.
//!
//! A transfer is complete when its receiver has handled it. The time runs from the start of the
//! clients to the last credit, so a backlog does not raise the rate. The CPU time also includes the
//! pause after each workload, in which the nodes remove what is left of the sends. A client that is
//! refused as overloaded backs off, and tries another transfer. The figures are the medians of the
//! rounds, and each ratio is taken within a round. At the end, the balances must add up to zero.
//!
//! The stores are in the directory for temporary files (`TMPDIR`), which should be on a real disk.
//!
//! ```text
//!   cargo bench -- sends [--seconds N] [--pause SECONDS] [--rounds N] [--in-flight N]
//! ```
//!
//! With `--seconds 3` on two cores, and 1,024 calls in flight:
//!
//! | workload | completed/s | of plain writes |
//! | --- | --- | --- |
//! | plain writes | 159,257 | 1 |
//! | transfers between random accounts | 22,117 | 0.15 |
//! | 1 % of the accounts receive half | 19,186 | 0.13 |

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, CallError, Context, GenServer, Node, ReplyTo, Server};
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::load::{self, BACKOFF, PLAYERS as ACCOUNTS, Workload, call_each};
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player::name;
use statekeeper_harness::bench::report::{median, verdict};
use statekeeper_harness::bench::{Res, json};

/// The workloads, each with its title. The first is the baseline.
const WORKLOADS: [(&str, &str); 4] = [
    ("writes", "plain writes"),
    ("random", "transfers between random accounts"),
    ("hot-receivers", "transfers, 1 % receive half"),
    ("hot-both", "transfers, 1 % send and receive half"),
];

const POLL: Duration = Duration::from_millis(10);
/// How long the last credit may take after the clients have stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How many accounts are created or read concurrently.
const AT_A_TIME: usize = 256;

/// The transfers that the accounts of this process have received.
static CREDITS: AtomicU64 = AtomicU64::new(0);
/// The calls of this process that were refused as overloaded.
static REFUSALS: AtomicU64 = AtomicU64::new(0);

struct Account;

#[derive(Serialize, Deserialize)]
enum Call {
    Add(i64, ReplyTo<i64>),
    Transfer(String, i64, ReplyTo<i64>),
    Receive(i64),
    Refund(i64),
}

impl GenServer for Account {
    const NAME: &'static str = "account";
    type State = i64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        balance: &mut i64,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Add(amount, to) => {
                *balance += amount;
                to.reply(balance)
            }
            Call::Transfer(receiver, amount, to) => {
                *balance -= amount;
                cx.send::<Self>(&receiver, Call::Receive(amount))?
                    .or_else(Call::Refund(amount))?;
                to.reply(balance)
            }
            Call::Receive(amount) => {
                *balance += amount;
                CREDITS.fetch_add(1, Relaxed);
                Ok(Answer::NONE)
            }
            Call::Refund(amount) => {
                *balance += amount;
                Ok(Answer::NONE)
            }
        }
    }
}

/// The result of one workload in one round.
struct Measured {
    /// The completed writes or transfers.
    count: u64,
    per_second: f64,
    cpu_us_each: f64,
    /// The time from the end of the clients to the last credit.
    drain: Duration,
    refusals: u64,
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--seconds --pause --rounds --in-flight", "")?;
    let time = options.seconds("--seconds", 15.0)?;
    let pause = options.seconds("--pause", 5.0)?;
    let in_flight = options.value("--in-flight", 1_024_usize)?.div_ceil(NODES);

    let mut fleet = Fleet::start(Role::new("sends", ""), NODES)?;
    fleet.settle()?;
    sum_of_balances(&mut fleet)?;

    let (mut rounds, mut written) = (Vec::new(), 0);
    for round in 0..options.value("--rounds", 3_usize)?.max(1) {
        let mut results = Vec::new();
        for (workload, title) in WORKLOADS {
            let order = format!("measure {workload} {in_flight} {}", time.as_millis());
            let it = measure(&mut fleet, &order, workload != "writes", pause)?;
            eprintln!("round {round}, {title}: {:.0}/s", it.per_second);
            results.push(it);
        }
        written += results[0].count;
        rounds.push(results);
    }
    let sum = sum_of_balances(&mut fleet)? - i64::try_from(written)?;
    if sum != 0 {
        return Err(format!("the transfers have changed the sum by {sum}").into());
    }
    report(&rounds);
    Ok(())
}

fn measure(fleet: &mut Fleet, order: &str, has_sends: bool, pause: Duration) -> Res<Measured> {
    let (credits, refusals) = (fleet.total("credits")?, fleet.total("refusals")?);
    let (began, cpu_us) = (Instant::now(), fleet.cpu_us()?);
    let count = fleet.total(order)?;
    let stopped = Instant::now();
    while has_sends && fleet.total("credits")? < credits + count {
        if stopped.elapsed() > DRAIN_TIMEOUT {
            return Err(format!("{order}: some transfers do not arrive").into());
        }
        sleep(POLL);
    }
    let (elapsed, drain) = (began.elapsed(), stopped.elapsed());
    sleep(pause);
    Ok(Measured {
        count,
        per_second: count as f64 / elapsed.as_secs_f64(),
        cpu_us_each: (fleet.cpu_us()? - cpu_us) as f64 / count as f64,
        drain,
        refusals: fleet.total("refusals")? - refusals,
    })
}

/// Each node reads every third account, and creates it if it does not exist.
fn sum_of_balances(fleet: &mut Fleet) -> Res<i64> {
    let sums = fleet.gather::<i64>(|node| format!("sum {node}"))?;
    Ok(sums.iter().sum())
}

fn report(rounds: &[Vec<Measured>]) {
    let median = |figure: &dyn Fn(&[Measured]) -> f64| {
        median(&Vec::from_iter(rounds.iter().map(|round| figure(round))))
    };
    let ratio = |at: usize| median(&|round| round[at].per_second / round[0].per_second);
    println!("| workload | completed/s | of plain writes | CPU us each | drain s | refusals |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (at, (_, title)) in WORKLOADS.iter().enumerate() {
        println!(
            "| {title} | {:.0} | {:.2} | {:.1} | {:.1} | {:.0} |",
            median(&|round| round[at].per_second),
            ratio(at),
            median(&|round| round[at].cpu_us_each),
            median(&|round| round[at].drain.as_secs_f64()),
            median(&|round| round[at].refusals as f64),
        );
    }
    for (at, (_, title)) in WORKLOADS.iter().enumerate().skip(1) {
        let target = format!("{title}: at least a third of the rate of plain writes");
        verdict(ratio(at) >= 1.0 / 3.0, &target);
    }
}

/// Runs the node of that name. It has these further commands:
///
/// ```text
///   sum FIRST                                ->  the sum of every third account from FIRST
///   measure WORKLOAD IN_FLIGHT MILLISECONDS  ->  how many calls were acknowledged
///   credits, refusals                        ->  how many there were so far
/// ```
pub(crate) async fn run_node(name: &str) -> Res<()> {
    let mut config = config(name)?;
    config.call_timeout = Duration::from_secs(60);
    let builder = Node::builder(config).no_disk();
    let node = &builder.disk().register(Account).start().await?;
    serve(node, async |words| match *words {
        ["sum", first] => {
            let numbers = (first.parse()?..ACCOUNTS).step_by(NODES);
            let read = async |number| account(node, number).call(|to| Call::Add(0, to)).await;
            let balances = call_each(numbers, AT_A_TIME, read).await?;
            json(&balances.iter().sum::<i64>())
        }
        ["measure", workload, in_flight, ms] => {
            let calls = Calls {
                node: node.clone(),
                has_sends: workload != "writes",
                has_hot_senders: workload == "hot-both",
                has_hot_receivers: workload.starts_with("hot-"),
            };
            let sample = load::measure(in_flight.parse()?, ms.parse()?, calls).await?;
            json(&sample.all())
        }
        ["credits"] => json(&CREDITS.load(Relaxed)),
        ["refusals"] => json(&REFUSALS.load(Relaxed)),
        _ => Err(unknown(words)),
    })
    .await
}

fn account(node: &Node, number: usize) -> Server<Account> {
    node.actor::<Account>(&name("account", number))
}

/// The calls of one workload.
struct Calls {
    node: Node,
    has_sends: bool,
    has_hot_senders: bool,
    has_hot_receivers: bool,
}

impl Workload for Calls {
    /// Picks its own accounts, since some workloads are skewed.
    async fn request(&self, _: usize) -> Res<()> {
        loop {
            let is_hot = rand::random();
            let sender = account(&self.node, pick(is_hot && self.has_hot_senders));
            let receiver = pick(is_hot && self.has_hot_receivers);
            let call = |to| match self.has_sends {
                true => Call::Transfer(name("account", receiver), 1, to),
                false => Call::Add(1, to),
            };
            match sender.call(call).await {
                Ok(_) => return Ok(()),
                Err(CallError::Overloaded) => REFUSALS.fetch_add(1, Relaxed),
                Err(error) => return Err(error.into()),
            };
            tokio::time::sleep(BACKOFF).await;
        }
    }
}

/// A random account, or a random one of the first 1 %.
fn pick(is_hot: bool) -> usize {
    rand::random_range(0..if is_hot { ACCOUNTS / 100 } else { ACCOUNTS })
}
