//! Measures calls to one actor whose state is a `HashMap` with entries of 100 bytes. A change
//! replaces one entry. The owner and the keeper are two processes, and a third node calls as well.
//! CPU time and bytes are those of all three, and the bytes include TCP and IP headers.
//!
//! The last cases are writes with ids, on actors that already have as many ids as their key says
//! after its `+`. An actor can have 300,000.
//!
//! `cargo bench -- large [--seconds N]`

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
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

/// How many callers give an actor its ids.
const FILLERS: usize = 32;

const RETRY_TIME: Duration = Duration::from_secs(10);

/// The key, the workload, the node that calls, and its callers.
const CASES: [(&str, &str, usize, usize); 19] = [
    ("100", "change", 0, 16),
    ("100000", "change", 0, 16),
    ("5000", "change", 0, 1),
    ("10000", "change", 0, 1),
    ("10000", "change", 2, 1),
    ("100000", "change", 0, 1),
    ("100000", "refusal", 0, 1),
    ("100000", "refusal+change", 0, 1),
    ("1000000", "change", 0, 1),
    ("1000000", "change+id", 2, 1),
    ("1000000", "read", 0, 1),
    ("1000000", "read", 2, 1),
    ("100+0", "change+id", 0, 1),
    ("100+0", "change+id", 0, 16),
    ("100+10000", "change+id", 0, 1),
    ("100+10000", "change+id", 0, 16),
    ("100+290000", "change+id", 0, 1),
    ("100+290000", "change+id", 0, 16),
    ("100", "change+retry", 0, 1),
];

/// The key of an actor begins with the size of its state in bytes.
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
        let bytes: usize = cx.key().split('+').next().unwrap_or_default().parse()?;
        let entries = 0..bytes / ENTRY_BYTES;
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
    let mut filled = HashSet::new();
    for (key, workload, node, callers) in CASES {
        if let Some((_, ids)) = key.split_once('+')
            && filled.insert(key)
        {
            fleet[node].ask(&format!("fill {key} {ids}"))?;
        }
        let (cpu, wire) = (fleet.cpu_us()?, wire_bytes()?);
        let order = format!("measure {key} {workload} {callers} {}", time.as_millis());
        let sample: Sample = serde_json::from_str(&fleet[node].ask(&order)?)?;
        let cpu = (fleet.cpu_us()? - cpu) as f64 / sample.all() as f64;
        let wire = (wire_bytes()? - wire) as f64 / sample.all() as f64;
        let rate = sample.per_second();
        let place = if node == 0 { "local" } else { "remote" };
        println!("| {key} | {workload} | {callers} {place} | {rate:.0} | {cpu:.0} | {wire:.0} |");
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
            "change+retry" => map.clone().retry_for(RETRY_TIME).call(change).await?,
            _ => map.call(change).await?,
        }
        Ok(())
    }
}

/// Runs a node whose command `measure` has the key before the workload.
pub(crate) async fn run_node(name: &str) -> Res<()> {
    let node = Node::builder(name).no_disk().register(Map).start().await?;
    serve(&node, async |words| match *words {
        ["measure", key, workload, callers, ms] => {
            let (map, workload) = (node.actor::<Map>(key), workload.to_owned());
            json(&measure(callers.parse()?, ms.parse()?, Callers { map, workload }).await?)
        }
        ["fill", key, count] => {
            let map = node.actor::<Map>(key);
            let add_id = |id: u64| {
                let map = map.clone().with_id(id).retry_for(RETRY_TIME);
                async move { map.call(Call::Count).await }
            };
            let calls = stream::iter(0..count.parse()?)
                .map(add_id)
                .buffer_unordered(FILLERS);
            json(&calls.try_fold(0, async |_, len| Ok(len)).await?)
        }
        _ => Err(unknown(words)),
    })
    .await
}
