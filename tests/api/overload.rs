//! Backpressure: a node gets far more requests than it has capacity for, while another node is
//! frozen. It must refuse before its memory exceeds the limit, lose nothing that it acknowledged,
//! and recover fully after the flood.
//!
//! The test re-executes itself as three real processes, each a node that takes commands. Two of
//! them are flooded by their own clients. The third, which owns half of the counters and is a
//! keeper of most others, is frozen with SIGSTOP.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{from_str, to_string};
use statekeeper::config::{Config, Millis, WAITING_BYTES_MIN};
use statekeeper::{CallError, Node, Status};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::process::{Process, lines};
use statekeeper_harness::{memory, reexec};

use crate::actors::counter::Step::{Add, Ballast};
use crate::actors::counter::{Counter, add, run};
use crate::actors::{Res, actor};

/// The variable with the failure detector's timeout, in milliseconds. Even a slow machine must be
/// able to overload a node within that time.
const SUSPICION: &str = "STATEKEEPER_OVERLOAD_SUSPICION";
/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// The size of each request. Large requests take less time for the same number of bytes.
fn ballast() -> usize {
    at_depth(32 * 1024, 4 * 1024, 4 * 1024)
}

/// How many requests make a small flood.
fn few() -> usize {
    at_depth(500, 20_000, 20_000)
}

/// Per node.
const COUNTERS: usize = 200;
/// The memory that clients, frames in flight and the allocator may take, in addition to the pending
/// requests.
const SLACK_BYTES: usize = 96 * 1024 * 1024;

/// The outcomes of the requests of one node's clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Tally {
    acknowledged: BTreeMap<String, u64>,
    unknown: BTreeMap<String, u64>,
    overloaded: u64,
    /// Any other errors. They may occur only during a view change.
    others: BTreeMap<String, u64>,
}

impl Tally {
    fn record(&mut self, key: &str, result: Result<u64, CallError>) {
        match result {
            Ok(_) => *self.acknowledged.entry(key.to_owned()).or_default() += 1,
            Err(CallError::Unknown { .. } | CallError::Lost) => {
                *self.unknown.entry(key.to_owned()).or_default() += 1;
            }
            Err(refused @ CallError::Overloaded) => {
                assert!(refused.to_string().starts_with("overloaded, try again"));
                self.overloaded += 1;
            }
            Err(other) => *self.others.entry(other.to_string()).or_default() += 1,
        }
    }

    fn count(&self) -> usize {
        let sum = |counts: &BTreeMap<String, u64>| counts.values().sum::<u64>();
        let all = sum(&self.acknowledged) + sum(&self.unknown) + sum(&self.others);
        usize::try_from(all + self.overloaded).expect("a count")
    }
}

/// Runs a node that takes commands.
async fn serve(name: String) -> Res {
    let mut config = Config::new(name);
    config.waiting_bytes_max = WAITING_BYTES_MIN;
    config.call_timeout = Duration::from_secs(60);
    config.timings.suspicion = Millis(std::env::var(SUSPICION)?.parse()?);
    let builder = Node::builder(config).no_disk().register(Counter::default());
    let node = builder.start().await?;
    println!("up");
    let mut commands = lines();
    while let Some(line) = commands.recv().await {
        let words: Vec<&str> = line.split(' ').collect();
        let answer = match words[..] {
            ["connect", peer] => format!("{:?}", node.connect(peer).await.is_ok()),
            // A counter that does not exist is created on this node.
            ["points", prefix] => {
                let mut points = BTreeMap::new();
                for key in keys(prefix) {
                    let total = add(&actor::<Counter>(&node, &key), 0).await?;
                    points.insert(key, total);
                }
                to_string(&points)?
            }
            ["serving"] => {
                let view = node.view();
                (view.status == Status::Serving && view.members.len() == 3).to_string()
            }
            ["waiting"] => node.waiting_bytes().to_string(),
            ["flood", count] => to_string(&flood(&node, count.parse()?).await)?,
            _ => panic!("no such command: {line}"),
        };
        println!("{answer}");
    }
    Ok(())
}

fn keys(prefix: &str) -> Vec<String> {
    (0..COUNTERS).map(|n| format!("{prefix}{n}")).collect()
}

/// Submits that many requests as fast as possible, and waits for replies only afterwards.
async fn flood(node: &Node, count: usize) -> Tally {
    let keys: Vec<String> = ["mine", "theirs"].into_iter().flat_map(keys).collect();
    let tally = Arc::new(Mutex::new(Tally::default()));
    let mut open = tokio::task::JoinSet::new();
    for n in 0..count {
        let (node, key) = (node.clone(), keys[n % keys.len()].clone());
        let tally_of = tally.clone();
        let mut call = Box::pin(async move {
            let steps = [Ballast(" ".repeat(ballast())), Add(1)];
            let result = run(&node.actor::<Counter>(&key), steps).await;
            tally_of.lock().expect("a tally").record(&key, result);
        });
        if (&mut call).now_or_never().is_none() {
            open.spawn(call);
        }
        if n % 64 == 0 {
            tokio::task::yield_now().await;
            while open.try_join_next().is_some() {}
        }
    }
    println!("offered");
    while open.join_next().await.is_some() {}
    tally.lock().expect("a tally").clone()
}

/// Starts this test again, as that node.
fn start(dir: &Path, name: &str, suspicion: &str) -> Res<Process> {
    let mut command = reexec::role(&reexec::this_test(), name, dir);
    command.env(SUSPICION, suspicion);
    let mut process = Process::start(command)?;
    process.timeout = WAIT_TIMEOUT;
    Ok(process)
}

/// Repeats a command until the node gives that answer.
fn wait(node: &mut Process, line: &str, wanted: &str) -> Res {
    let until = Instant::now() + WAIT_TIMEOUT;
    loop {
        let answer = node.ask(line)?;
        if answer == wanted {
            return Ok(());
        }
        assert!(Instant::now() < until, "{line}: {answer}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// The resident memory in bytes: current (`VmRSS`) or peak (`VmHWM`).
fn resident(node: &Process, which: &str) -> usize {
    let bytes = memory::bytes(node.child.0.id(), which).expect("a process of ours");
    usize::try_from(bytes).expect("it fits into memory")
}

/// Floods the cluster while a node is frozen. With `goes_on`, the node resumes once all requests
/// are submitted. Otherwise it stays frozen until it is evicted.
fn overload(suspicion: &str, goes_on: bool) -> Res {
    let dir = tempfile::tempdir().expect("a directory");
    let start = |name| start(dir.path(), name, suspicion);
    let [mut first, mut third, mut stopped] = [start("first")?, start("third")?, start("stopped")?];
    for peer in ["first", "third"] {
        assert_eq!(stopped.ask(&format!("connect {peer}"))?, "true");
    }
    for node in [&mut first, &mut third, &mut stopped] {
        wait(node, "serving", "true")?;
    }
    first.ask("points mine")?;
    stopped.ask("points theirs")?;
    // Measure the baseline of a working cluster: actors, connections, buffers, and what the
    // allocator retains of a first small flood.
    let mut tallies: Vec<Tally> = Vec::new();
    for node in [&mut first, &mut third] {
        assert_eq!(node.ask(&format!("flood {}", few()))?, "offered");
        tallies.push(from_str(&node.answer()?)?);
    }
    let rss = [&first, &third].map(|node| resident(node, "VmRSS"));

    stopped.child.signal(Signal::SIGSTOP);
    // Many times more than there is capacity for.
    let offered = at_depth(5_000, 200_000, 1_000_000);
    let half = offered / 2;
    let start = Instant::now();
    first.tell(&format!("flood {half}"))?;
    third.tell(&format!("flood {half}"))?;
    for node in [&mut first, &mut third] {
        assert_eq!(node.answer()?, "offered");
    }
    eprintln!("{offered} offered within {:?}", start.elapsed());
    if goes_on {
        // The node is still a member, so the requests for it are still pending.
        stopped.child.signal(Signal::SIGCONT);
    }
    for node in [&mut first, &mut third] {
        tallies.push(from_str(&node.answer()?)?);
    }
    eprintln!("all answered within {:?}", start.elapsed());
    let peak = [&first, &third].map(|node| resident(node, "VmHWM"));
    stopped.child.signal(Signal::SIGCONT);

    let limits = rss.map(|rss| rss + WAITING_BYTES_MIN + SLACK_BYTES);
    for (node, (rss, peak)) in ["first", "third"].iter().zip(rss.iter().zip(peak)) {
        eprintln!("{node}: {} MiB, at most {} MiB", rss >> 20, peak >> 20);
        let limit = rss + WAITING_BYTES_MIN + SLACK_BYTES;
        assert!(
            peak < limit,
            "{node}: {peak} bytes of memory, beyond {limit}"
        );
    }
    let overloaded: u64 = tallies[2..].iter().map(|t| t.overloaded).sum();
    for tally in &tallies {
        let sum = |counts: &BTreeMap<String, u64>| counts.values().sum::<u64>();
        eprintln!(
            "{} acknowledged, {} overloaded, {} unknown, {:?}",
            sum(&tally.acknowledged),
            tally.overloaded,
            sum(&tally.unknown),
            tally.others
        );
    }
    assert_eq!(tallies[2].count() + tallies[3].count(), offered);
    assert!(overloaded > 0, "nothing was refused");

    for node in [&mut first, &mut third, &mut stopped] {
        wait(node, "serving", "true")?;
        wait(node, "waiting", "0")?;
    }
    let mut points: BTreeMap<String, u64> = from_str(&third.ask("points mine")?)?;
    points.append(&mut from_str(&third.ask("points theirs")?)?);
    assert_eq!(points.len(), 2 * COUNTERS);
    for (key, total) in points {
        let sum = |of: fn(&Tally) -> &BTreeMap<String, u64>| -> u64 {
            tallies.iter().filter_map(|t| of(t).get(&key)).sum()
        };
        let (acknowledged, unknown) = (sum(|t| &t.acknowledged), sum(|t| &t.unknown));
        assert!(
            (acknowledged..=acknowledged + unknown).contains(&total),
            "{key}: {total} points, {acknowledged} acknowledged, {unknown} unknown"
        );
    }
    // Another flood takes no more memory, so the first one has leaked nothing. (What the allocator
    // returns to the system, and when, is not tested.)
    let flooded = [("first", &mut first), ("third", &mut third)];
    for ((name, node), peak_max) in flooded.into_iter().zip(limits) {
        assert_eq!(node.ask(&format!("flood {}", few()))?, "offered");
        assert_eq!(from_str::<Tally>(&node.answer()?)?.count(), few());
        let peak = resident(node, "VmHWM");
        assert!(peak < peak_max, "{name}: {peak} bytes of memory");
        wait(node, "waiting", "0")?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_flood_is_refused_while_a_stopped_node_is_evicted() -> Res {
    let suspicion = at_depth("8000", "20000", "20000");
    reexec::in_roles(serve, || overload(suspicion, false))
}

#[test]
#[ignore = "slow"]
fn a_flood_is_refused_while_a_stopped_node_stays_a_member() -> Res {
    reexec::in_roles(serve, || overload("120000", true))
}
