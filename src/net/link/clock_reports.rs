//! Periodically sends our wall clock to the peers, so that they can detect clock skew: see
//! [`clock_skew`](super::clock_skew).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::hub::Hub;

/// The interval between two clock messages to a peer.
const INTERVAL: Duration = Duration::from_secs(5);

/// Sends our time to all peers at each interval. Never returns.
pub(crate) async fn run(hub: Arc<Hub>) {
    let mut every = interval(INTERVAL);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        hub.broadcast_time();
    }
}
