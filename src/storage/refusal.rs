//! The marker `refused`: an empty file which says that the store lacks the last checkpoint. A full
//! disk usually still has space for a directory entry.
//!
//! Two threads create it. The writer thread does when a checkpoint fails. While the writer hangs in
//! a checkpoint, a short-lived thread does. That thread may run late, so it checks under the lock
//! whether a checkpoint is still due. A complete checkpoint clears that flag under the same lock,
//! and removes the marker. So no marker appears after the checkpoint that should have removed it.
//!
//! If even the marker cannot be created, only the alarm `disk_behind` and the logged time of the
//! last write reveal the loss. Such a store does not know later members.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use super::dir::{delete, exists, private_file, sync_dir};
use super::error::Error;
use crate::util::sync::lock;

const NAME: &str = "refused";

/// The marker of one store.
#[derive(Debug)]
pub(crate) struct RefusedMarker {
    dir: PathBuf,
    /// Whether a checkpoint was requested since the last complete one.
    is_due: AtomicBool,
    has_thread: AtomicBool,
    marker: Mutex<MarkerState>,
}

/// The durable state of the marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MarkerState {
    Absent,
    Present,
    /// The last change failed, or was not fsynced.
    Unknown,
    /// The store was dropped, and another node may own the directory now.
    Released,
}

impl RefusedMarker {
    pub(super) fn new(dir: PathBuf) -> Self {
        let marker = match Self::is_in(&dir) {
            Ok(true) | Err(_) => MarkerState::Unknown,
            Ok(false) => MarkerState::Absent,
        };
        Self {
            dir,
            is_due: false.into(),
            has_thread: false.into(),
            marker: marker.into(),
        }
    }

    /// Whether the store in `dir` has the marker.
    pub(super) fn is_in(dir: &Path) -> Result<bool, Error> {
        exists(&dir.join(NAME))
    }

    /// Records that a checkpoint was requested. This never blocks.
    pub(crate) fn expect_checkpoint(&self) {
        self.is_due.store(true, SeqCst);
    }

    /// Creates the marker on another thread, if a checkpoint is still due by then. This never
    /// blocks. None if no thread was started.
    pub(crate) fn mark_stalled(self: &Arc<Self>) -> Option<JoinHandle<()>> {
        if self.has_thread.swap(true, SeqCst) {
            return None;
        }
        let this = Arc::clone(self);
        let named = thread::Builder::new().name("statekeeper-stall".to_owned());
        let spawned = named.spawn(move || {
            let mut marker = lock(&this.marker);
            if this.is_due.load(SeqCst)
                && matches!(*marker, MarkerState::Absent | MarkerState::Unknown)
            {
                this.create();
                *marker = MarkerState::Unknown;
            }
            this.has_thread.store(false, SeqCst);
        });
        self.has_thread.fetch_and(spawned.is_ok(), SeqCst);
        spawned.ok()
    }

    /// Creates or removes the marker, depending on whether the last checkpoint failed. This is best
    /// effort.
    pub(super) fn set(&self, has_refused: bool) {
        let mut marker = lock(&self.marker);
        self.is_due.fetch_and(has_refused, SeqCst);
        let (is_done, wanted) = match (has_refused, *marker) {
            (true, MarkerState::Present) | (false, MarkerState::Absent) => return,
            (true, _) => (self.create(), MarkerState::Present),
            (false, _) => (delete(&self.dir.join(NAME)).is_ok(), MarkerState::Absent),
        };
        *marker = match is_done && sync_dir(&self.dir).is_ok() {
            true => wanted,
            false => MarkerState::Unknown,
        };
    }

    /// Carries the marker over to a new directory of the same name.
    pub(super) fn renew(&self) {
        let mut marker = lock(&self.marker);
        if *marker != MarkerState::Absent {
            self.create();
            *marker = MarkerState::Unknown;
        }
    }

    /// Prevents all further changes of the marker.
    pub(super) fn release(&self) {
        *lock(&self.marker) = MarkerState::Released;
    }

    fn create(&self) -> bool {
        private_file().open(self.dir.join(NAME)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_blocks_no_caller_and_has_one_thread_at_most() {
        let dir = tempfile::tempdir().unwrap();
        let refusal = Arc::new(RefusedMarker::new(dir.path().to_owned()));
        let hanging = lock(&refusal.marker);
        refusal.expect_checkpoint();
        let thread = refusal.mark_stalled().unwrap();
        assert!(refusal.mark_stalled().is_none());
        drop(hanging);
        thread.join().unwrap();
        assert!(RefusedMarker::is_in(dir.path()).unwrap());
    }
}
