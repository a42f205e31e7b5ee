//! A node with a memory budget, and its clients. The clients keep only a counter, and the keys that
//! were refused or failed since the last report. The full lists of keys are in the bench's process,
//! where they do not count against the budget.
//!
//! ```text
//!   fill FROM TO                    ->  filling    clients begin to create these states, in order
//!   progress                        ->  Progress
//!   stop                            ->  Progress   after the clients have ended
//!   read FROM TO UNTIL_US [SKIP,…]  ->  Reads
//!   present [KEY,…]                 ->  COUNT      how many of these states exist
//! ```

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, CallError, Context, GenServer, Node, Outcome, ReplyTo, Server,
};
use statekeeper_harness::bench::load::{Clients, Stop};
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::player::name;
use statekeeper_harness::bench::{Res, json, now_us};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const MIB: u64 = 1 << 20;
/// The alarm that should come before the first refusal.
const ALARM: &str = "no_failover_room";

/// A client's backoff before a retry.
const PAUSE: Duration = Duration::from_millis(20);
/// For how long a client retries one call.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// A client backs off after this many refusals in a row. Single refusals must not slow it down,
/// since other keys may still have capacity.
const REFUSALS_IN_A_ROW: u32 = 8;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) state_bytes: usize,
    pub(crate) limit_bytes: u64,
    pub(crate) reserves: bool,
    pub(crate) has_disk: bool,
    pub(crate) is_verbose: bool,
    pub(crate) clients: usize,
    /// If set, actors are passivated only by this idle timeout. With zero, they are never
    /// passivated.
    pub(crate) idle: Option<Duration>,
}

/// The progress of the writers of one node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The first key that no client has taken, and the end of their range.
    pub(crate) next: usize,
    pub(crate) end: usize,
    pub(crate) acknowledged: u64,
    /// The keys that were refused with `Full` since the last report.
    pub(crate) refused: Vec<usize>,
    /// The keys that failed in another way since the last report, and the last reason.
    pub(crate) failed: Vec<usize>,
    pub(crate) reason: Option<String>,
    pub(crate) retries: u64,
    pub(crate) first_refusal_us: Option<u64>,
    pub(crate) first_alarm_us: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reads {
    /// The states that had the right content.
    pub(crate) right: u64,
    pub(crate) retries: u64,
    /// The error of one failed read.
    pub(crate) reason: Option<String>,
}

struct Blob;

#[derive(Serialize, Deserialize)]
enum Call {
    Put(Bytes, ReplyTo<()>),
    Digest(ReplyTo<(usize, u64)>),
}

impl GenServer for Blob {
    const NAME: &'static str = "blob";
    type State = Bytes;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Bytes, BoxError> {
        Ok(Bytes::new())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        state: &mut Bytes,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Put(bytes, to) => {
                *state = bytes;
                to.reply(&())
            }
            Call::Digest(to) => Ok(to.reply(&digest(state))?.unchanged()),
        }
    }
}

pub(crate) async fn run(name: &str, settings: &str) -> Res<()> {
    let settings: Settings = serde_json::from_str(settings)?;
    let caller = Arc::new(Caller {
        node: start(name, settings).await?,
        settings,
        progress: Mutex::default(),
        retries: AtomicU64::new(0),
    });
    tokio::spawn(caller.clone().await_alarm());
    if settings.is_verbose {
        tokio::spawn(print_vitals(caller.node.clone()));
    }
    let mut writers = Clients::default();
    serve(&caller.node, async |words| match *words {
        ["fill", from, to] => {
            caller.progress().next = from.parse()?;
            caller.progress().end = to.parse()?;
            writers = Clients::start(settings.clients, |_, stop| caller.clone().write(stop));
            Ok("filling".into())
        }
        ["progress"] => caller.report(),
        ["stop"] => writers.stop().await.and_then(|()| caller.report()),
        ["read", from, to, until_us, skip] => {
            let skip: Vec<usize> = serde_json::from_str(skip)?;
            let keys = (from.parse()?..to.parse()?).filter(|key| skip.binary_search(key).is_err());
            json(&caller.read(keys, until_us.parse()?).await)
        }
        ["present", keys] => json(&caller.present(serde_json::from_str(keys)?).await),
        _ => Err(unknown(words)),
    })
    .await
}

async fn start(name: &str, settings: Settings) -> Res<Node> {
    if settings.is_verbose {
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_ansi(false)
            .init();
    }
    let mut config = config(name)?;
    if let Some(idle) = settings.idle {
        (config.idle, config.awake_max) = (idle, usize::MAX);
    }
    let mut builder = Node::builder(config).no_disk().register(Blob);
    builder = builder.memory_max(settings.limit_bytes);
    if settings.reserves {
        builder = builder.reserve_for_failover();
    }
    if settings.has_disk {
        builder = builder.disk();
    }
    Ok(builder.start().await?)
}

/// The data that the clients of a node share.
struct Caller {
    node: Node,
    settings: Settings,
    progress: Mutex<Progress>,
    retries: AtomicU64,
}

impl Caller {
    /// One writer: creates states until the range has ended.
    async fn write(self: Arc<Self>, stop: Stop) -> Res<()> {
        let mut refusals = 0;
        while !stop.is_set()
            && let Some(key) = self.next_key()
        {
            let (actor, content) = (self.actor(key), self.content(key));
            let put = || actor.call(|to| Call::Put(content.clone(), to));
            let outcome = self
                .retry(put, |error| error.outcome() == Outcome::NotDone)
                .await;
            refusals = if outcome.is_ok() { 0 } else { refusals + 1 };
            self.record(key, outcome);
            if refusals >= REFUSALS_IN_A_ROW {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    fn next_key(&self) -> Option<usize> {
        let mut progress = self.progress();
        let key = (progress.next < progress.end).then_some(progress.next)?;
        progress.next += 1;
        Some(key)
    }

    fn record(&self, key: usize, outcome: Result<(), CallError>) {
        let mut progress = self.progress();
        match outcome {
            Ok(()) => progress.acknowledged += 1,
            Err(CallError::Full) => {
                progress.first_refusal_us.get_or_insert_with(now_us);
                progress.refused.push(key);
            }
            Err(error) => {
                progress.failed.push(key);
                progress.reason = Some(error.to_string());
            }
        }
    }

    /// Returns the progress in JSON, and clears the lists of refused and failed keys.
    fn report(&self) -> Res<String> {
        let mut progress = self.progress();
        progress.retries = self.retries.load(Relaxed);
        let report = json(&*progress)?;
        progress.refused.clear();
        progress.failed.clear();
        Ok(report)
    }

    async fn read(&self, keys: impl Iterator<Item = usize>, until_us: u64) -> Reads {
        let (mut reads, retries) = (Reads::default(), self.retries.load(Relaxed));
        let mut outcomes = stream::iter(keys)
            .map(|key| self.verify(key, until_us))
            .buffer_unordered(self.settings.clients);
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(()) => reads.right += 1,
                Err(reason) => drop(reads.reason.get_or_insert_with(|| reason.to_string())),
            }
        }
        reads.retries = self.retries.load(Relaxed) - retries;
        reads
    }

    async fn verify(&self, key: usize, until_us: u64) -> Res<()> {
        if now_us() > until_us {
            return Err("the time for reading has run out".into());
        }
        let actor = self.actor(key);
        let found = self.retry(|| actor.call(Call::Digest), |_| true).await?;
        if found != digest(&self.content(key)) {
            return Err(format!("state {key} has the wrong content, of {} bytes", found.0).into());
        }
        Ok(())
    }

    async fn present(&self, keys: Vec<usize>) -> usize {
        let mut present = 0;
        for key in keys {
            let actor = self.actor(key);
            match self.retry(|| actor.state(), |_| true).await {
                Ok(state) => present += usize::from(state.is_some_and(|it| !it.is_empty())),
                // A home that has no capacity for a new key returns this error for an unknown key.
                Err(CallError::Full) => {}
                Err(error) => {
                    eprintln!("  the search for refused writes has ended early: {error}");
                    break;
                }
            }
        }
        present
    }

    /// Retries a call after temporary errors for which that is safe. `Full` is final, also for a
    /// read, which should never get it.
    async fn retry<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        call: impl Fn() -> F,
        is_safe: impl Fn(&CallError) -> bool,
    ) -> Result<T, CallError> {
        let begun = Instant::now();
        loop {
            match call().await {
                Err(CallError::Full) => return Err(CallError::Full),
                Err(error)
                    if error.is_temporary() && is_safe(&error) && begun.elapsed() < RETRY_FOR => {}
                outcome => return outcome,
            }
            self.retries.fetch_add(1, Relaxed);
            sleep(PAUSE).await;
        }
    }

    /// Records when an operator could first see the alarm.
    async fn await_alarm(self: Arc<Self>) {
        while !self.node.alarms().iter().any(|it| it.kind.name() == ALARM) {
            sleep(Duration::from_millis(5)).await;
        }
        self.progress().first_alarm_us = Some(now_us());
    }

    fn actor(&self, key: usize) -> Server<Blob> {
        self.node.actor::<Blob>(&name("blob", key))
    }

    /// Incompressible bytes, derived from the key.
    fn content(&self, key: usize) -> Bytes {
        let mut bytes = vec![0; self.settings.state_bytes];
        SmallRng::seed_from_u64(key as u64).fill_bytes(&mut bytes);
        bytes.into()
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("no client panicked")
    }
}

fn digest(bytes: &[u8]) -> (usize, u64) {
    (bytes.len(), xxh3_64(bytes))
}

pub(crate) async fn print_vitals(node: Node) {
    loop {
        sleep(Duration::from_secs(1)).await;
        let it = node.vitals();
        let alarms = Vec::from_iter(it.alarms.iter().map(|alarm| alarm.kind.name()));
        // One write, so that the lines of several nodes do not mix.
        let line = format!(
            "  {} {:?}: MiB used {:.1} of {:.0}, resident {:.1}, stored {:.1}, active {:.1}, after failover {:.1}, waiting {:.1}; \
             {} active, {} passivated, {} offloaded, {} kept, {} missing; {} refused; {alarms:?}\n",
            node.name().short(),
            node.view().status,
            mib(it.memory_used),
            mib(it.memory_max.unwrap_or(0)),
            mib(it.memory_resident.unwrap_or(0)),
            mib(it.memory_stored),
            mib(it.memory_active),
            mib(it.memory_after_failover),
            mib(it.waiting_bytes),
            it.awake,
            it.at_rest,
            it.offloaded,
            it.kept,
            it.copies_missing,
            it.writes_refused,
        );
        eprint!("{line}");
    }
}

pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / MIB as f64
}
