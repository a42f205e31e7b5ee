//! Measures the overhead of tracing spans on a call. One client reads a player of a solo node,
//! which is the cheapest call, always from inside a span with two fields. A subscriber is global to
//! its process, so each gets its own process. They are measured in turn.
//!
//! `cargo bench -- traces [--repeat N]`

use std::time::Instant;

use statekeeper::{CallLayer, Node};
use statekeeper_harness::bench::fleet::{Fleet, Role};
use statekeeper_harness::bench::node::answer_lines;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player::{Call, Player};
use statekeeper_harness::bench::report::median;
use statekeeper_harness::bench::{Res, json};
use tracing::{Instrument, info_span};
use tracing_subscriber::prelude::*;

const SUBSCRIBERS: [&str; 3] = ["no subscriber", "a log", "a log and CallLayer"];
const CALLS: u32 = 100_000;

pub(crate) fn run() -> Res<()> {
    let repeat: usize = Options::parse("--repeat", "")?.value("--repeat", 20)?;
    let mut times_ns = SUBSCRIBERS.map(|_| Vec::new());
    for _ in 0..repeat.max(1) {
        for (subscriber, times_ns) in times_ns.iter_mut().enumerate() {
            let mut fleet = Fleet::start(Role::new("traces", subscriber), 1)?;
            times_ns.push(fleet.total("measure")? as f64);
        }
    }
    for (subscriber, times_ns) in SUBSCRIBERS.iter().zip(times_ns) {
        println!("{subscriber:<20} {:>5} ns for a call", median(&times_ns));
    }
    Ok(())
}

/// Runs a node with the subscriber of that index. It answers any line with the nanoseconds of a
/// call.
pub(crate) async fn run_node(name: &str, subscriber: usize) -> Res<()> {
    let log = tracing_subscriber::fmt().with_writer(std::io::sink);
    match SUBSCRIBERS[subscriber] {
        "a log" => log.finish().init(),
        "a log and CallLayer" => log.finish().with(CallLayer::new()).init(),
        _ => {}
    }
    let builder = Node::builder(name).no_disk().register(Player {});
    let node = builder.solo().start().await?;
    let ann = node.actor::<Player>("ann");
    ann.call(Call::Points).await?;
    let reads = async || {
        let begun = Instant::now();
        for _ in 0..CALLS {
            ann.call(Call::Points).await?;
        }
        json(&(begun.elapsed() / CALLS).as_nanos())
    };
    let span = || info_span!("request", id = 7, user = "ann");
    answer_lines(async |_| reads().instrument(span()).await).await
}
