//! A closed-loop load generator, and the commands by which the bench runs it in another process.
//!
//! ```text
//!   measure PATH IN_FLIGHT MILLISECONDS  ->  sample COUNT UNCOUNTED ELAPSED_US P50 P99 P999
//!   check                                ->  right, or wrong REASON
//!   allocations                          ->  how many there were so far, or -
//! ```
//!
//! Latencies are in microseconds. UNCOUNTED are the rewards that were answered before or after the
//! measured time.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;

use super::{Failed, Res};

/// How many players each path has.
pub(crate) const PLAYERS: usize = 10_000;
/// How long the clients run before the measurement begins.
const WARM_UP: Duration = Duration::from_millis(300);
const HISTOGRAMS: usize = 16;
/// The longest latency that is recorded exactly. Longer ones are clamped to it.
const LATENCY_MAX_US: u64 = 60_000_000;

/// The result of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) count: u64,
    pub(crate) uncounted: u64,
    pub(crate) elapsed_us: u64,
    pub(crate) p50: u64,
    pub(crate) p99: u64,
    pub(crate) p999: u64,
}

impl Sample {
    /// All rewards that the processes spent time and bytes on.
    pub(crate) fn all(&self) -> f64 {
        (self.count + self.uncounted) as f64
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            count,
            uncounted,
            elapsed_us,
            p50,
            p99,
            p999,
        } = self;
        write!(
            f,
            "sample {count} {uncounted} {elapsed_us} {p50} {p99} {p999}"
        )
    }
}

impl FromStr for Sample {
    type Err = Failed;

    fn from_str(line: &str) -> Res<Self> {
        let numbers: Vec<u64> = line
            .strip_prefix("sample ")
            .ok_or_else(|| format!("no sample: {line}"))?
            .split_whitespace()
            .map(str::parse)
            .collect::<Result<_, _>>()?;
        let [count, uncounted, elapsed_us, p50, p99, p999] = numbers[..] else {
            return Err(format!("no sample: {line}").into());
        };
        Ok(Self {
            count,
            uncounted,
            elapsed_us,
            p50,
            p99,
            p999,
        })
    }
}

/// Calls players for all clients of a path, and counts the points that it gives. The clients share
/// one value of this type, so that a request has no other overhead.
pub(crate) trait Give: Send + Sync + 'static {
    /// Calls the player with that number.
    fn give(&self, at: usize) -> impl Future<Output = Res<()>> + Send;
}

/// Runs `in_flight` clients that call random players. After a warm-up, counts the answers for the
/// time `wait`.
pub(crate) async fn closed_loop(
    in_flight: usize,
    wait: Duration,
    give: Arc<impl Give>,
) -> Res<Sample> {
    let measurement = Arc::new(Measurement::new()?);
    let clients: Vec<_> = (0..in_flight)
        .map(|client| tokio::spawn(run_client(client, measurement.clone(), give.clone())))
        .collect();
    measurement.enter(WARMING);
    tokio::time::sleep(WARM_UP).await;
    let start = Instant::now();
    measurement.enter(COUNTING);
    tokio::time::sleep(wait).await;
    measurement.enter(OVER);
    let elapsed = start.elapsed();
    let mut uncounted = 0;
    for client in clients {
        uncounted += client.await??;
    }
    let latency = measurement.sum()?;
    Ok(Sample {
        count: latency.len(),
        uncounted,
        elapsed_us: u64::try_from(elapsed.as_micros())?,
        p50: latency.value_at_quantile(0.5),
        p99: latency.value_at_quantile(0.99),
        p999: latency.value_at_quantile(0.999),
    })
}

const WAITING: u8 = 0;
const WARMING: u8 = 1;
const COUNTING: u8 = 2;
const OVER: u8 = 3;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The number of this thread among the threads that run clients.
    static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}

/// The data that the clients share: the phase of the measurement, and the latencies.
struct Measurement {
    phase: AtomicU8,
    go: Notify,
    /// One histogram for each thread, or for a few threads. A histogram takes 140 KiB: if each
    /// client had one, the clients would spend the measured time on this memory.
    latencies: Vec<Mutex<Histogram<u64>>>,
}

impl Measurement {
    fn new() -> Res<Self> {
        let histogram = || Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).map(Mutex::new);
        Ok(Self {
            phase: AtomicU8::new(WAITING),
            go: Notify::new(),
            latencies: (0..HISTOGRAMS)
                .map(|_| histogram())
                .collect::<Result<_, _>>()?,
        })
    }

    fn enter(&self, phase: u8) {
        self.phase.store(phase, Ordering::Release);
        self.go.notify_waiters();
    }

    fn phase(&self) -> u8 {
        self.phase.load(Ordering::Acquire)
    }

    async fn started(&self) {
        let go = self.go.notified();
        if self.phase() == WAITING {
            go.await;
        }
    }

    fn sum(&self) -> Res<Histogram<u64>> {
        let mut sum = Histogram::new_with_bounds(1, LATENCY_MAX_US, 3)?;
        for latency in &self.latencies {
            sum.add(&*latency.lock().expect("no client panicked"))?;
        }
        Ok(sum)
    }
}

/// Runs one client. Returns how many of its answers came before or after the measured time.
async fn run_client(
    client: usize,
    measurement: Arc<Measurement>,
    give: Arc<impl Give>,
) -> Res<u64> {
    let mut rng = SmallRng::seed_from_u64(u64::from(std::process::id()) << 32 | client as u64);
    let mut uncounted = 0;
    measurement.started().await;
    let mut asked = Instant::now();
    while measurement.phase() != OVER {
        give.give(rng.random_range(0..PLAYERS)).await?;
        let answered = Instant::now();
        if measurement.phase() == COUNTING {
            let us = u64::try_from((answered - asked).as_micros()).unwrap_or(u64::MAX);
            let latency = &measurement.latencies[THREAD.with(|thread| *thread) % HISTOGRAMS];
            let mut latency = latency.lock().expect("no client panicked");
            latency.saturating_record(us.max(1));
        } else {
            uncounted += 1;
        }
        asked = answered;
    }
    Ok(uncounted)
}

/// Parses `measure PATH IN_FLIGHT MILLISECONDS`.
pub(crate) fn order(line: &str) -> Res<(&str, usize, Duration)> {
    let words: Vec<&str> = line.split(' ').collect();
    let ["measure", path, in_flight, ms] = words[..] else {
        return Err(format!("not understood: {line}").into());
    };
    Ok((path, in_flight.parse()?, Duration::from_millis(ms.parse()?)))
}
