//! The writer thread's checks of its disk. It scrubs the log between two checkpoints, so that
//! damage is found while the memory still has the records. It probes a disk that has failed.

use std::time::{Duration, Instant};

use super::{WriterThread, faults};
use crate::log::warn;
use crate::runtime::report::cluster_log::TARGET;
use crate::storage::Damage;
use crate::util::sync::lock;

/// The largest log that is scrubbed whole before the store is closed.
const CLOSING_BYTES_MAX: u64 = 64 << 20;

/// A disk that takes longer for a probe does not count as working.
const PROBE_MAX: Duration = Duration::from_secs(1);

impl WriterThread {
    /// Takes the next step of the scrub, if it is due. A compaction is about to delete the files.
    pub(super) fn scrub_if_due(&mut self) {
        if self.compaction.is_none()
            && let Some(damage) = self.scrub.step_if_due(&self.store)
        {
            self.plan_rewrite(&damage);
        }
    }

    /// Scrubs a small log whole, since the memory ends with the process. Returns whether the last
    /// checkpoint must write all records.
    pub(super) fn scrub_before_close(&mut self) -> bool {
        if self.is_attached
            && self.store.log_bytes() <= CLOSING_BYTES_MAX
            && let Some(damage) = self.scrub.whole_pass(&self.store)
        {
            self.plan_rewrite(&damage);
        }
        self.is_attached && self.is_damaged
    }

    /// Whether the disk takes a write in time, and has space for the records once more: a node that
    /// returns keeps its previous store until it has all copies.
    pub(super) fn probe(&mut self) -> bool {
        let (began, dir) = (Instant::now(), self.store.store_dir().dir());
        let bytes = self.live_bytes.min(self.store.log_bytes());
        let probed = faults::before_write(dir).and_then(|()| {
            faults::before_sync(dir);
            self.store.probe(bytes)
        });
        self.report(probed).is_some() && began.elapsed() < PROBE_MAX
    }

    /// Remembers damage for the alarm.
    pub(super) fn record_damage(&self, damage: &Damage) {
        *lock(&self.gauges.last_damage) = Some((Instant::now(), damage.clone()));
    }

    fn plan_rewrite(&mut self, damage: &Damage) {
        warn!(target: TARGET, node = %self.node, "{damage}: this node writes its records again from its memory; check this disk");
        self.record_damage(damage);
        self.is_damaged = true;
    }
}
