//! A node with a disk and a memory budget, and its clients. A range is `FROM TO`, and the content
//! of a state follows from its key and the round in which it was written.
//!
//! ```text
//!   put RANGE ROUND            ->  RETRIES       writes these states
//!   check RANGE ROUND CLIENTS  ->  [MS,…]        reads them, and fails if one is wrong
//!   start KEYS                 ->  done          a few clients begin to call
//!   stop                       ->  CALLS         fails if one of their calls has failed
//!   export FILE, import FILE   ->  COUNT
//!   probe NODE NODE            ->  done          callers begin, on actors that only these have
//!   write KEYS                 ->  done          one caller begins to overwrite these states
//!   waits                      ->  [[MS,…],…]    ends them: durable, and write-behind
//!   wait-safe                   ->  done
//!   pid                        ->  PID
//! ```

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use statekeeper::{CallError, Node};
use statekeeper_harness::bench::load::{BACKOFF, Clients, Stop};
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::{Res, json};
use tokio::fs::File;
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use super::document::{Call, Document, actor, content};
use super::probes::Probes;

/// How many writes each node has in flight.
const WRITERS: usize = 16;

/// The load of a rolling restart: so many clients on each node, each with this pause. Nine of ten
/// calls write to one of the first keys, and the others read any key.
const CLIENTS: (usize, Duration) = (2, Duration::from_millis(10));
const HOT_KEYS: usize = 500;

const SAFE_WITHIN: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) state_bytes: usize,
    /// None in a container, whose limit is the budget.
    pub(super) memory_max: Option<u64>,
    pub(super) backups: usize,
    pub(super) is_verbose: bool,
}

pub(crate) async fn run(name: &str, settings: &str) -> Res<()> {
    let settings: Settings = serde_json::from_str(settings)?;
    let mut config = config(name)?;
    config.backups = settings.backups;
    let mut builder = Node::builder(config).register(Document).disk();
    if let Some(bytes) = settings.memory_max {
        builder = builder.memory_max(bytes);
    }
    if settings.is_verbose {
        let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
        log.with_ansi(false).init();
    }
    let node = builder.start().await?;
    if settings.is_verbose {
        tokio::spawn(crate::capacity::node::print_vitals(node.clone()));
    }
    let (mut clients, calls) = (Clients::default(), Arc::new(AtomicU64::new(0)));
    let mut probes = Probes::default();
    let range = |from: &str, to: &str| -> Res<Range<usize>> { Ok(from.parse()?..to.parse()?) };
    serve(&node, async |words| {
        match *words {
            ["put", from, to, round] => {
                let round = round.parse()?;
                let put = |key| put(&node, key, content(settings.state_bytes, key, round));
                let retries = stream::iter(range(from, to)?)
                    .map(put)
                    .buffer_unordered(WRITERS);
                return json(&retries.try_fold(0, async |all, it| Ok(all + it)).await?);
            }
            ["check", from, to, round, clients] => {
                let round = round.parse()?;
                let check = |key| check(&node, key, content(settings.state_bytes, key, round));
                let ms = stream::iter(range(from, to)?).map(check);
                return json(
                    &ms.buffer_unordered(clients.parse()?)
                        .try_collect::<Vec<_>>()
                        .await?,
                );
            }
            ["start", keys] => {
                let keys = keys.parse()?;
                let client = |_, stop| call_until(stop, node.clone(), keys, Arc::clone(&calls));
                clients = Clients::start(CLIENTS.0, client);
            }
            ["stop"] => {
                return clients
                    .stop()
                    .await
                    .and_then(|()| json(&calls.swap(0, Relaxed)));
            }
            ["export", file] => return json(&node.export(File::create(file).await?).await?),
            ["import", file] => {
                let counts = node.import_replacing(File::open(file).await?).await?;
                return json(&counts.existed);
            }
            ["probe", one, other] => probes = Probes::between(&node, [one, other]).await?,
            ["write", keys] => {
                probes = Probes::lone_writer(&node, settings.state_bytes, keys.parse()?)
            }
            ["waits"] => return json(&probes.stop().await?),
            ["wait-safe"] => node.wait_safe(SAFE_WITHIN).await?,
            ["pid"] => return json(&std::process::id()),
            _ => return Err(unknown(words)),
        }
        Ok("done".into())
    })
    .await
}

/// Writes a state, and returns how often admission control has asked for a retry.
async fn put(node: &Node, key: usize, content: Bytes) -> Res<u64> {
    for retries in 0.. {
        match actor(node, key)
            .write_behind()
            .call(|to| Call::Put(content.clone(), to))
            .await
        {
            Err(CallError::Overloaded) => sleep(BACKOFF).await,
            outcome => return Ok(outcome.map(|()| retries)?),
        }
    }
    unreachable!("the range has no end")
}

/// Checks a state, and returns the milliseconds of the call.
async fn check(node: &Node, key: usize, content: Bytes) -> Res<f64> {
    let began = Instant::now();
    match actor(node, key).call(Call::Digest).await? == xxh3_64(&content) {
        true => Ok(began.elapsed().as_secs_f64() * 1e3),
        false => Err(format!("state {key} is wrong").into()),
    }
}

async fn call_until(stop: Stop, node: Node, keys: usize, calls: Arc<AtomicU64>) -> Res<()> {
    while !stop.is_set() {
        match calls.fetch_add(1, Relaxed) % 10 {
            0 => {
                _ = actor(&node, rand::random_range(0..keys))
                    .call(Call::Digest)
                    .await?
            }
            _ => {
                actor(&node, rand::random_range(0..HOT_KEYS))
                    .call(Call::Count)
                    .await?
            }
        }
        sleep(CLIENTS.1).await;
    }
    Ok(())
}
