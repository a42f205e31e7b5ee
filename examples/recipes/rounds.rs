//! An actor that polls a price periodically, and keeps polling after failures.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context};

/// A minute, in a real application.
const EVERY: Duration = Duration::from_millis(50);

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Price {
    pub cents: Option<u64>,
    pub rounds: u64,
}

/// Stands for a request to a web service, which may fail or even panic.
async fn fetch() -> Result<u64, BoxError> {
    static ASKED: AtomicU64 = AtomicU64::new(0);
    match ASKED.fetch_add(1, Relaxed) % 3 {
        0 => Ok(100),
        1 => Err("no connection".into()),
        _ => panic!("this is no price"),
    }
}

#[statekeeper::actor(name = "price")]
impl Price {
    /// Starts the polling.
    pub fn start(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        let timer = cx.timer("rounds");
        timer.every_from(UNIX_EPOCH, EVERY, cx.me().round())
    }

    async fn round(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        self.cents = Some(cx.timeout(Duration::from_secs(5), fetch()).await??);
        self.rounds += 1;
        Ok(())
    }
}
