//! The writer thread's checks of its disk. It scrubs the log between two checkpoints, so that
//! damage is found while the memory still has the records. It probes a disk that has failed.

use std::time::{Duration, Instant};

use super::{WriterThread, faults};
use crate::log::warn;
use crate::runtime::report::cluster_log::TARGET;
use crate::storage::{Damage, Error, ScrubPass, Scrubbed};
use crate::util::sync::lock;

/// The least time between two steps of a scrub.
const STEP_INTERVAL: Duration = Duration::from_millis(200);

/// After a pass, the scrub rests for this long, and for so many times the length of the pass.
const REST_MIN: Duration = Duration::from_secs(10);
const REST_FACTOR: u32 = 9;

/// The largest log that is scrubbed whole before the store is closed.
const CLOSING_BYTES_MAX: u64 = 64 << 20;

/// A disk that takes longer for a probe does not count as working.
const PROBE_MAX: Duration = Duration::from_secs(1);

/// The progress of the scrub.
#[derive(Debug)]
pub(super) struct Scrub {
    /// The pass in progress, and when it began.
    pass: Option<(ScrubPass, Instant)>,
    next_step: Instant,
    /// Whether the log has damage, and no compaction has begun since.
    pub(super) wants_compaction: bool,
}

impl Default for Scrub {
    fn default() -> Self {
        Self {
            pass: None,
            next_step: Instant::now() + REST_MIN,
            wants_compaction: false,
        }
    }
}

impl WriterThread {
    /// Takes the next step of the scrub, if it is due. A compaction is about to delete the files.
    pub(super) fn scrub_if_due(&mut self) {
        let now = Instant::now();
        if now < self.scrub.next_step || self.compaction.is_some() {
            return;
        }
        let began = self.scrub.pass.as_ref().map_or(now, |(_, began)| *began);
        // An error is no sign of damage, and the next pass reads the file again.
        self.scrub.next_step = match self.scrub_step() {
            Ok(true) => now + STEP_INTERVAL,
            Ok(false) | Err(_) => now + REST_MIN + REST_FACTOR * (now - began),
        };
    }

    /// Scrubs a small log whole, since the memory ends with the process. Returns whether the last
    /// checkpoint must write all records.
    pub(super) fn scrub_before_close(&mut self) -> bool {
        self.scrub.pass = None;
        if self.is_attached && self.store.log_bytes() <= CLOSING_BYTES_MAX {
            while let Ok(true) = self.scrub_step() {}
        }
        self.is_attached && self.scrub.wants_compaction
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

    /// Returns whether the pass goes on.
    fn scrub_step(&mut self) -> Result<bool, Error> {
        let (mut pass, began) = match self.scrub.pass.take() {
            Some(in_progress) => in_progress,
            None => (self.store.begin_scrub()?, Instant::now()),
        };
        match self.store.scrub(&mut pass)? {
            Scrubbed::More => self.scrub.pass = Some((pass, began)),
            Scrubbed::Done => {}
            Scrubbed::Damaged(damage) => {
                warn!(target: TARGET, node = %self.node, "{damage}: this node writes its records again from its memory; check this disk");
                self.record_damage(&damage);
                self.scrub.wants_compaction = true;
            }
        }
        Ok(self.scrub.pass.is_some())
    }
}
