//! The status, the progress and the settings of erasures, which the tasks of a node share.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use crate::protocol::dedup::REMEMBERED_MS;
use crate::util::clock::Utc;

/// The erasures of one node.
#[derive(Default)]
pub(crate) struct ErasureState {
    status: watch::Sender<ErasureStatus>,
    /// The latest report of this node's current step. Any member may have begun that erasure.
    pub(crate) progress: Mutex<Option<String>>,
    settings: OnceLock<ErasureSettings>,
}

/// The settings of the node's builder that an erasure needs.
#[derive(Clone, Copy, Default)]
pub(crate) struct ErasureSettings {
    /// How many nodes bootstrap the cluster, or 0. Such a cluster remembers no absent node.
    pub(crate) members_min: usize,
    /// For tests: replaces the default of [`ErasureState::grace_period`].
    pub(crate) grace_period: Option<Duration>,
}

/// The status of the last erasure that has begun on this node.
#[derive(Clone, Default)]
pub(crate) enum ErasureStatus {
    #[default]
    None,
    /// The erasure runs since this time. The text names the nodes that are missing.
    Running(Utc, Option<String>),
    Ended(Result<Vec<String>, String>),
}

impl ErasureState {
    /// The minimum lifetime of every tombstone, and how long an erasure waits before it evicts a
    /// stored reply. Clients may retry for that long.
    pub(crate) fn grace_period(&self) -> Duration {
        let of_test = self.settings().grace_period;
        of_test.unwrap_or(Duration::from_millis(REMEMBERED_MS))
    }

    /// Stores the settings, before the shards start.
    pub(crate) fn configure(&self, settings: ErasureSettings) {
        let _ = self.settings.set(settings);
    }

    pub(crate) fn settings(&self) -> ErasureSettings {
        self.settings.get().copied().unwrap_or_default()
    }

    /// Waits until no erasure that has begun on this node is running.
    pub(crate) async fn ended(&self) {
        let mut status = self.status.subscribe();
        // The channel cannot close, because this holds its sender.
        let _ = status.wait_for(|status| !status.is_running()).await;
    }

    pub(crate) fn status(&self) -> ErasureStatus {
        self.status.borrow().clone()
    }

    /// Records that an erasure begins. Returns false if one is running.
    pub(crate) fn try_begin(&self, now: Utc, absence: Option<String>) -> bool {
        self.status.send_if_modified(|status| {
            let is_free = !status.is_running();
            if is_free {
                *status = ErasureStatus::Running(now, absence);
            }
            is_free
        })
    }

    pub(crate) fn end(&self, result: Result<Vec<String>, String>) {
        self.status.send_replace(ErasureStatus::Ended(result));
    }
}

impl ErasureStatus {
    fn is_running(&self) -> bool {
        matches!(self, Self::Running(..))
    }
}
