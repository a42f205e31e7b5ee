//! Measures the overhead of tracing spans on a call. One client reads a player of a solo node,
//! which is the cheapest call, always from inside a span with two fields. A subscriber is global to
//! its process, so each gets its own process. They are measured in turn.
//!
//! `cargo bench --bench traces [-- --repeat N]`

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::process::ExitCode;
use std::time::Instant;

use harness::Res;
use harness::options::Options;
use harness::player::{Call, Player};
use harness::process::{Process, lines};
use statekeeper::{CallLayer, Node};
use tracing::{Instrument, info_span};
use tracing_subscriber::prelude::*;

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SUBSCRIBERS: [&str; 3] = ["no subscriber", "a log", "a log and CallLayer"];
const CALLS: u32 = 100_000;

fn main() -> ExitCode {
    harness::main(run_role, drive)
}

fn drive() -> Res<()> {
    let repeat: usize = Options::parse(&["--repeat"], &[])?.value("--repeat", 20)?;
    let dir = tempfile::tempdir()?;
    let mut times_ns = SUBSCRIBERS.map(|_| Vec::<u64>::new());
    for _ in 0..repeat.max(1) {
        for (subscriber, times_ns) in SUBSCRIBERS.iter().zip(&mut times_ns) {
            let mut node = Process::start(harness::node(subscriber, dir.path(), None)?)?;
            times_ns.push(node.ask("measure")?.parse()?);
        }
    }
    for (subscriber, mut times_ns) in SUBSCRIBERS.into_iter().zip(times_ns) {
        times_ns.sort_unstable();
        println!(
            "{subscriber:<20} {:>5} ns for a call",
            times_ns[times_ns.len() / 2]
        );
    }
    Ok(())
}

async fn run_role(subscriber: String) -> Res<()> {
    let log = tracing_subscriber::fmt()
        .with_writer(std::io::sink)
        .finish();
    match subscriber.as_str() {
        "a log" => log.init(),
        "a log and CallLayer" => log.with(CallLayer::new()).init(),
        _ => {}
    }
    let node = Node::builder("traces")
        .register(Player {})
        .solo()
        .start()
        .await?;
    let ann = node.server::<Player>("ann");
    ann.call(Call::Points).await?;
    println!("up");
    lines().recv().await;
    let reads = async {
        let begun = Instant::now();
        for _ in 0..CALLS {
            ann.call(Call::Points).await?;
        }
        println!("{}", (begun.elapsed() / CALLS).as_nanos());
        Ok(())
    };
    reads
        .instrument(info_span!("request", id = 7, user = "ann"))
        .await
}
