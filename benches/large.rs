//! Measures calls to one actor whose state is a `HashMap` with entries of 100 bytes. A change
//! replaces one entry. The owner and the keeper are two processes, and a third node calls as well.
//! CPU time and bytes are those of all three, and the bytes include TCP and IP headers.
//!
//! `cargo bench --bench large [-- --seconds N]`

#[allow(dead_code, reason = "other benches use more of it")]
mod harness;

use std::collections::HashMap;
use std::process::ExitCode;
use std::sync::Arc;

use harness::load::{Give, Sample, closed_loop, order};
use harness::options::Options;
use harness::process::{Process, lines, wire_bytes};
use harness::{Res, node};
use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Server, Status};

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The serialized size of an entry, with its key.
const ENTRY_BYTES: usize = 100;

/// The size of the state in bytes, the workload, the node that calls, and its callers.
const CASES: [(usize, &str, usize, usize); 12] = [
    (100, "change", 0, 16),
    (100_000, "change", 0, 16),
    (5_000, "change", 0, 1),
    (10_000, "change", 0, 1),
    (10_000, "change", 2, 1),
    (100_000, "change", 0, 1),
    (100_000, "refusal", 0, 1),
    (100_000, "refusal+change", 0, 1),
    (1_000_000, "change", 0, 1),
    (1_000_000, "change+id", 2, 1),
    (1_000_000, "read", 0, 1),
    (1_000_000, "read", 2, 1),
];

/// The key of an actor is the size of its state.
struct Map;

#[derive(Serialize, Deserialize)]
enum Call {
    Change(usize, u64, ReplyTo<()>),
    Refuse(ReplyTo<Result<(), ()>>),
    Count(ReplyTo<usize>),
}

fn key(at: usize) -> String {
    format!("key{at:06}")
}

fn value(number: u64) -> String {
    format!("{number:0width$}", width = ENTRY_BYTES - 12)
}

impl GenServer for Map {
    const NAME: &'static str = "map";
    type State = HashMap<String, String>;
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Result<Self::State, BoxError> {
        let entries = 0..cx.key().parse::<usize>()? / ENTRY_BYTES;
        Ok(entries.map(|at| (key(at), value(rand::random()))).collect())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        map: &mut Self::State,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Change(at, number, to) => {
                let entry = map.get_mut(&key(at % map.len())).ok_or("no such entry")?;
                *entry = value(number);
                to.reply(&())
            }
            Call::Refuse(to) => to.refuse(()),
            Call::Count(to) => Ok(to.reply(&map.len())?.unchanged()),
        }
    }
}

fn main() -> ExitCode {
    harness::main(run_role, measure)
}

fn measure() -> Res<()> {
    let seconds: f64 = Options::parse(&["--seconds"], &[])?.value("--seconds", 2.0)?;
    let dir = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        nodes.push(Process::start(node(name, dir.path(), None)?)?);
    }
    for node in &mut nodes[1..] {
        node.order("connect a", "connected")?;
    }
    let cpu_us = |nodes: &[Process]| nodes.iter().map(Process::cpu_us).sum::<Res<u64>>();
    println!("| state | workload | callers | per second | CPU µs | bytes |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (bytes, workload, node, callers) in CASES {
        let (cpu, wire) = (cpu_us(&nodes)?, wire_bytes()?);
        let order = format!("measure {bytes}/{workload} {callers} {:.0}", seconds * 1e3);
        let sample: Sample = nodes[node].ask(&order)?.parse()?;
        let cpu = (cpu_us(&nodes)? - cpu) as f64 / sample.all();
        let wire = (wire_bytes()? - wire) as f64 / sample.all();
        let rate = sample.count as f64 * 1e6 / sample.elapsed_us as f64;
        let place = if node == 0 { "local" } else { "remote" };
        println!("| {bytes} | {workload} | {callers} {place} | {rate:.0} | {cpu:.0} | {wire:.0} |");
    }
    Ok(())
}

struct Callers {
    map: Server<Map>,
    workload: String,
}

impl Give for Callers {
    async fn give(&self, at: usize) -> Res<()> {
        let (map, number) = (&self.map, rand::random());
        if self.workload.starts_with("refusal") && map.call(Call::Refuse).await?.is_ok() {
            return Err("a call was not refused".into());
        }
        let change = |to| Call::Change(at, number, to);
        match &*self.workload {
            "refusal" => {}
            "read" => _ = map.call(Call::Count).await?,
            "change+id" => map.clone().with_id(number).call(change).await?,
            _ => map.call(change).await?,
        }
        Ok(())
    }
}

async fn run_role(name: String) -> Res<()> {
    let node = Node::builder(name).register(Map).start().await?;
    println!("up");
    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        if let Some(peer) = line.strip_prefix("connect ") {
            node.connect(peer).await?;
            println!("connected");
            continue;
        }
        node.wait_for(|view| view.members.len() == 3 && view.status == Status::Serving)
            .await;
        let (case, callers, time) = order(&line)?;
        let (bytes, workload) = case.split_once('/').ok_or("no workload")?;
        let (map, workload) = (node.server::<Map>(bytes), workload.to_owned());
        let sample = closed_loop(callers, time, Arc::new(Callers { map, workload }));
        println!("{}", sample.await?);
    }
    node.leave().await?;
    Ok(())
}
