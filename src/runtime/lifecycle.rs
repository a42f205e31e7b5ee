//! The lifecycle of a node: whether it accepts requests, and how far its shutdown has come.
//!
//! ```text
//!   running ── told to leave ──▶ draining ──▶ leaving
//!      └──── a failure, or a full shutdown ──────┘
//! ```
//! A node never returns to an earlier stage. In each stage it may refuse requests for a while.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

use crate::error::Stopped;
use crate::protocol::durability::ShutdownMode;

/// The lifecycle of one node. Every request reads two of its flags, so they are plain atomics.
#[derive(Default)]
pub(crate) struct Lifecycle {
    accepts: AtomicBool,
    is_draining: AtomicBool,
    is_leaving: AtomicBool,
    pub(super) leave: LeaveSignal,
    shutdown_mode: watch::Sender<Option<ShutdownMode>>,
    failure: watch::Sender<Option<Stopped>>,
}

/// Wakes tasks when their node begins to leave. A clone does not keep the node alive.
#[derive(Clone, Default)]
pub(crate) struct LeaveSignal(watch::Sender<bool>);

impl Lifecycle {
    /// Whether the node refuses requests at the moment. A new node does.
    pub(crate) fn refuses(&self) -> bool {
        !self.accepts.load(Ordering::Acquire)
    }

    pub(super) fn set_refuses(&self, refuses: bool) {
        self.accepts.store(!refuses, Ordering::Release);
    }

    /// Whether the node has been told to leave. It may still answer: see
    /// [`NodeBuilder::drain`](crate::NodeBuilder::drain).
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    pub(crate) fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Release);
    }

    /// Whether the node is leaving, and takes no new requests.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Acquire)
    }

    /// Sets the flag before the signal, so that a woken task sees it.
    pub(super) fn begin_leave(&self) {
        self.is_leaving.store(true, Ordering::Release);
        self.leave.0.send_replace(true);
    }

    /// How the durability rules want this node to shut down.
    pub(crate) fn shutdown_mode(&self) -> watch::Receiver<Option<ShutdownMode>> {
        self.shutdown_mode.subscribe()
    }

    pub(super) fn set_shutdown_mode(&self, mode: ShutdownMode) {
        self.shutdown_mode.send_replace(Some(mode));
    }

    /// Stops the node, which cannot go on. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: Stopped) {
        self.failure
            .send_modify(|first| _ = first.get_or_insert(reason));
    }

    /// Waits until the node cannot go on, and returns the reason.
    pub(crate) async fn failed(&self) -> Stopped {
        let mut failure = self.failure.subscribe();
        let reason = failure.wait_for(Option::is_some).await;
        reason
            .ok()
            .and_then(|reason| reason.clone())
            .expect("this holds the sender")
    }
}

impl LeaveSignal {
    /// Waits until the node has begun to leave.
    pub(crate) async fn wait(&self) {
        // The channel cannot close, because this holds a sender.
        let _ = self.0.subscribe().wait_for(|it| *it).await;
    }
}
