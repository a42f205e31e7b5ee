//! The state that a node shares with its courier: the wake-ups of actors, the export pause, and
//! the courier's report.

use std::sync::Mutex;

use tokio::sync::{Notify, watch};

use crate::protocol::sends::CourierReport;
use crate::protocol::sends::pause::ExportPause;
use crate::protocol::types::Key;
use crate::util::sync::lock;

/// The state of one node's sends.
#[derive(Default)]
pub(crate) struct NodeSends {
    /// The exports that sends wait for.
    export_pause: watch::Sender<ExportPause>,
    /// Whether an export may be running, so that no new fact is stable.
    paused: watch::Sender<bool>,
    /// As of the courier's last tick.
    pub(super) report: Mutex<CourierReport>,
    /// The wake-ups since the courier last ran. Each belongs to a request that was admitted.
    woken: Mutex<Vec<(Key, bool)>>,
    has_woken: Notify,
}

impl NodeSends {
    /// Changes the export pause. The courier gets the result under the same lock, so no ping echoes
    /// an export before the courier is paused.
    pub(crate) fn change_pause(&self, change: impl FnOnce(&mut ExportPause)) {
        self.export_pause.send_modify(|pause| {
            change(pause);
            let is_paused = pause.is_paused();
            let replace = |old: &mut bool| std::mem::replace(old, is_paused) != is_paused;
            self.paused.send_if_modified(replace);
        });
    }

    pub(crate) fn watch_export_pause(&self) -> watch::Receiver<ExportPause> {
        self.export_pause.subscribe()
    }

    pub(crate) fn watch_paused(&self) -> watch::Receiver<bool> {
        self.paused.subscribe()
    }

    /// A copy of the courier's report, with only the oldest pairs.
    pub(crate) fn report(&self, pairs_max: usize) -> CourierReport {
        let report = lock(&self.report);
        let pairs = report.pairs.iter().take(pairs_max).cloned().collect();
        CourierReport { pairs, ..*report }
    }

    pub(crate) fn wake(&self, actor: &Key, has_marks: bool) {
        lock(&self.woken).push((actor.clone(), has_marks));
        self.has_woken.notify_one();
    }

    /// Waits for wake-ups, and takes them.
    pub(crate) async fn take_woken(&self) -> Vec<(Key, bool)> {
        self.has_woken.notified().await;
        std::mem::take(&mut *lock(&self.woken))
    }
}
