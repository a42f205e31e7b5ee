//! Clients in an open loop: a call starts at its time, whether or not the earlier ones have ended.

use std::time::Duration;

use statekeeper_harness::bench::Res;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// How many keys the clients call.
pub(super) const KEYS: usize = 120;

/// Calls with exponentially distributed intervals.
#[derive(Clone, Copy)]
pub(super) struct OpenLoop {
    /// The mean number of calls per second.
    pub(super) rate: f64,
    pub(super) seconds: f64,
}

impl OpenLoop {
    /// Makes the calls, and returns their latencies in milliseconds.
    pub(super) async fn run<F>(self, mut call: impl FnMut() -> F) -> Res<Vec<f64>>
    where
        F: Future<Output = Res<()>> + Send + 'static,
    {
        let (mut calls, mut due) = (JoinSet::new(), Instant::now());
        for _ in 0..(self.rate * self.seconds) as usize {
            due += Duration::from_secs_f64(-(1.0 - rand::random::<f64>()).ln() / self.rate);
            sleep_until(due).await;
            let (began, call) = (Instant::now(), call());
            calls.spawn(async move { call.await.map(|()| began.elapsed().as_secs_f64() * 1e3) });
        }
        calls.join_all().await.into_iter().collect()
    }
}
