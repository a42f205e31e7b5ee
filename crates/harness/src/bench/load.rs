//! Clients in a closed loop, each of which sends its next request when it has the answer. A role
//! offers [`measure`] as this command:
//!
//! ```text
//!   measure WORKLOAD IN_FLIGHT MILLISECONDS  ->  Sample, in JSON
//! ```

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use statekeeper::CallError;
use tokio::task::JoinSet;

use super::Res;

/// How many actors the clients of a measurement call.
pub const PLAYERS: usize = 10_000;
/// A client's backoff after a failure.
pub const BACKOFF: Duration = Duration::from_millis(5);
/// How long the clients run before the measurement begins.
const WARM_UP: Duration = Duration::from_millis(300);
const HISTOGRAMS: usize = 16;
/// The longest latency that is recorded exactly. Longer ones are clamped to it.
const LATENCY_MAX_US: u64 = 600_000_000;

/// The running clients of a process, with a task each.
#[derive(Default)]
pub struct Clients {
    stop: Stop,
    tasks: JoinSet<Res<()>>,
}

/// Tells a client to end its loop.
#[derive(Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    pub fn is_set(&self) -> bool {
        self.0.load(Relaxed)
    }
}

impl Clients {
    /// Starts that many clients. Each gets its number.
    pub fn start<F>(count: usize, client: impl Fn(usize, Stop) -> F) -> Self
    where
        F: Future<Output = Res<()>> + Send + 'static,
    {
        let stop = Stop::default();
        let tasks = (0..count).map(|it| client(it, stop.clone())).collect();
        Self { stop, tasks }
    }

    /// Waits until all clients have ended, or one has failed.
    pub async fn join(&mut self) -> Res<()> {
        while let Some(outcome) = self.tasks.join_next().await {
            outcome??;
        }
        Ok(())
    }

    /// Stops the clients, each after its next answer.
    pub async fn stop(&mut self) -> Res<()> {
        self.stop.0.store(true, Relaxed);
        self.join().await
    }
}

/// Makes one call for each number, `in_flight` at a time. Returns the answers in any order.
pub async fn call_each<T, F: Future<Output = Result<T, CallError>>>(
    numbers: impl Iterator<Item = usize>,
    in_flight: usize,
    call: impl FnMut(usize) -> F,
) -> Result<Vec<T>, CallError> {
    let calls = stream::iter(numbers).map(call);
    calls.buffer_unordered(in_flight).try_collect().await
}

/// Latencies in microseconds, striped over a few histograms. A histogram takes more than 100 KiB:
/// if each client had one, the clients would spend the measured time on this memory.
pub struct Latencies(Vec<Mutex<Histogram<u64>>>);

impl Latencies {
    pub fn new() -> Self {
        Self((0..HISTOGRAMS).map(|_| Mutex::new(histogram())).collect())
    }

    /// Records a latency. `stripe` is the number of the caller, or of its thread.
    pub fn record(&self, stripe: usize, us: u64) {
        let stripe = self.0[stripe % HISTOGRAMS].lock();
        stripe.expect("no panic").saturating_record(us.max(1));
    }

    /// Removes and returns the latencies so far.
    pub fn take(&self) -> Res<Histogram<u64>> {
        let mut sum = histogram();
        for stripe in &self.0 {
            let mut stripe = stripe.lock().expect("no panic");
            sum.add(&*stripe)?;
            stripe.reset();
        }
        Ok(sum)
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("valid bounds")
}

/// The result of a measurement. The latencies are in microseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sample {
    pub count: u64,
    /// The requests that were answered before or after the measured time.
    pub uncounted: u64,
    pub elapsed_us: u64,
    pub p50: u64,
    pub p99: u64,
    pub p999: u64,
}

impl Sample {
    /// All requests that the processes spent time and bytes on.
    pub fn all(&self) -> u64 {
        self.count + self.uncounted
    }

    pub fn per_second(&self) -> f64 {
        self.count as f64 * 1e6 / self.elapsed_us as f64
    }
}

/// The requests of a measurement. The clients share one value of this type, so that a request has
/// no other overhead.
pub trait Workload: Send + Sync + 'static {
    /// Calls the actor with that number.
    fn request(&self, at: usize) -> impl Future<Output = Res<()>> + Send;
}

/// Runs `in_flight` clients that call random actors. After a warm-up, counts the answers for that
/// many milliseconds.
pub async fn measure(in_flight: usize, ms: u64, workload: impl Workload) -> Res<Sample> {
    let shared = Arc::new(Measurement {
        workload,
        is_counting: AtomicBool::new(false),
        latencies: Latencies::new(),
        uncounted: AtomicU64::new(0),
    });
    let mut clients = Clients::start(in_flight, |number, stop| {
        shared.clone().client(number, stop)
    });
    tokio::time::sleep(WARM_UP).await;
    let start = Instant::now();
    shared.is_counting.store(true, Relaxed);
    tokio::time::sleep(Duration::from_millis(ms)).await;
    shared.is_counting.store(false, Relaxed);
    let elapsed = start.elapsed();
    clients.stop().await?;
    let latency = shared.latencies.take()?;
    Ok(Sample {
        count: latency.len(),
        uncounted: shared.uncounted.load(Relaxed),
        elapsed_us: u64::try_from(elapsed.as_micros())?,
        p50: latency.value_at_quantile(0.5),
        p99: latency.value_at_quantile(0.99),
        p999: latency.value_at_quantile(0.999),
    })
}

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The number of this thread among the threads that run clients.
    static THREAD: usize = THREADS.fetch_add(1, Relaxed);
}

/// The data that the clients of a measurement share.
struct Measurement<W> {
    workload: W,
    is_counting: AtomicBool,
    latencies: Latencies,
    uncounted: AtomicU64,
}

impl<W: Workload> Measurement<W> {
    async fn client(self: Arc<Self>, number: usize, stop: Stop) -> Res<()> {
        let mut rng = SmallRng::seed_from_u64(u64::from(std::process::id()) << 32 | number as u64);
        let (mut asked, mut uncounted) = (Instant::now(), 0);
        while !stop.is_set() {
            self.workload.request(rng.random_range(0..PLAYERS)).await?;
            let answered = Instant::now();
            if self.is_counting.load(Relaxed) {
                let us = u64::try_from((answered - asked).as_micros()).unwrap_or(u64::MAX);
                self.latencies.record(THREAD.with(|thread| *thread), us);
            } else {
                uncounted += 1;
            }
            asked = answered;
        }
        self.uncounted.fetch_add(uncounted, Relaxed);
        Ok(())
    }
}
