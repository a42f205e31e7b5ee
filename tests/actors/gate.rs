//! A gate at which a test holds up handlers. It outlives the nodes.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use statekeeper_harness::until;
use tokio::sync::watch;

/// A new gate is closed.
#[derive(Default)]
pub(crate) struct Gate {
    arrivals: AtomicUsize,
    is_open: watch::Sender<bool>,
}

impl Gate {
    pub(crate) fn open(&self) {
        self.is_open.send_replace(true);
    }

    pub(crate) fn close(&self) {
        self.is_open.send_replace(false);
    }

    /// How often a handler has arrived.
    pub(crate) fn arrivals(&self) -> usize {
        self.arrivals.load(SeqCst)
    }

    /// Waits until there were at least that many arrivals.
    pub(crate) async fn has(&self, arrivals: usize) {
        let what = format!("handlers reach the gate {arrivals} times");
        until(&what, async || self.arrivals() >= arrivals).await;
    }

    /// Counts an arrival, and returns whether the gate is open.
    pub(crate) fn arrive(&self) -> bool {
        self.arrivals.fetch_add(1, SeqCst);
        *self.is_open.borrow()
    }

    /// Counts an arrival, and waits until the gate is open.
    pub(crate) async fn pass(&self) {
        self.arrive();
        let mut is_open = self.is_open.subscribe();
        is_open.wait_for(|it| *it).await.expect("the gate exists");
    }
}
