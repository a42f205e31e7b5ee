//! Tracks whether an import runs anywhere in the cluster, so that its paused actors raise no alarm.
//! An import counts as running for some time after each of its requests, and its node says so in
//! its pings. No rule of the protocol depends on this.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::protocol::types::Millis;

/// For how long an import counts as running after a request.
const IMPORT_IDLE_MAX: Millis = Millis(10_000);

/// Until when an import counts as running, by the node's clock.
#[derive(Default)]
pub(crate) struct RunningImports {
    own_until_ms: AtomicU64,
    peers_until_ms: AtomicU64,
}

impl RunningImports {
    /// Records that this node works on a request of an import.
    pub(crate) fn record_request(&self, now: Millis) {
        self.own_until_ms.store((now + IMPORT_IDLE_MAX).0, Relaxed);
    }

    /// For how many more milliseconds an import through this node counts as running.
    pub(crate) fn report_ms(&self, now: Millis) -> u64 {
        self.own_until_ms.load(Relaxed).saturating_sub(now.0)
    }

    /// Records the [report](Self::report_ms) of a peer.
    pub(crate) fn record_peer(&self, report_ms: u64, now: Millis) {
        let until_ms = now.0 + report_ms.min(IMPORT_IDLE_MAX.0);
        self.peers_until_ms.fetch_max(until_ms, Relaxed);
    }

    /// Whether an import runs through any member.
    pub(crate) fn is_any_running(&self, now: Millis) -> bool {
        self.report_ms(now) > 0 || self.peers_until_ms.load(Relaxed) > now.0
    }
}
