//! Measures calls to one actor whose state is a `HashMap` with entries of 100 bytes. A change
//! replaces one entry. The owner and the keeper are two processes, and a third node calls as well.
//! CPU time and bytes are those of all three, and the bytes include TCP and IP headers.
//!
//! `cargo bench -- large [--seconds N]`

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Server};
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::load::{Sample, Workload, measure};
use statekeeper_harness::bench::node::{serve, unknown};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::{Res, json};
use statekeeper_harness::process::wire_bytes;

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

pub(crate) fn run() -> Res<()> {
    let time = Options::parse("--seconds", "")?.seconds("--seconds", 2.0)?;
    let mut fleet = Fleet::serving(Role::new("large", ""), NODES)?;
    println!("| state | workload | callers | per second | CPU µs | bytes |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (bytes, workload, node, callers) in CASES {
        let (cpu, wire) = (fleet.cpu_us()?, wire_bytes()?);
        let order = format!("measure {bytes} {workload} {callers} {}", time.as_millis());
        let sample: Sample = serde_json::from_str(&fleet[node].ask(&order)?)?;
        let cpu = (fleet.cpu_us()? - cpu) as f64 / sample.all() as f64;
        let wire = (wire_bytes()? - wire) as f64 / sample.all() as f64;
        let rate = sample.per_second();
        let place = if node == 0 { "local" } else { "remote" };
        println!("| {bytes} | {workload} | {callers} {place} | {rate:.0} | {cpu:.0} | {wire:.0} |");
    }
    Ok(())
}

struct Callers {
    map: Server<Map>,
    workload: String,
}

impl Workload for Callers {
    async fn request(&self, at: usize) -> Res<()> {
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

/// Runs a node whose command `measure` has the size of the state before the workload.
pub(crate) async fn run_node(name: &str) -> Res<()> {
    let node = Node::builder(name).no_disk().register(Map).start().await?;
    serve(&node, async |words| match *words {
        ["measure", bytes, workload, callers, ms] => {
            let (map, workload) = (node.actor::<Map>(bytes), workload.to_owned());
            json(&measure(callers.parse()?, ms.parse()?, Callers { map, workload }).await?)
        }
        _ => Err(unknown(words)),
    })
    .await
}
