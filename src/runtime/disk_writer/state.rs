//! What the tasks of a node know about disks: its own writer, and the progress of all members.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};

use tokio::sync::watch;

use crate::protocol::blob::Blob;
use crate::protocol::durability::DiskStatus;
use crate::protocol::stub::Stub;
use crate::protocol::types::{Epoch, Millis, NodeName};
use crate::util::blocking::run_blocking;
use crate::util::sync::lock;

use super::DiskWriter;

/// The status of each member's disk, and the epoch that it refers to. The list is empty if no
/// member has a disk, or if this node is not a member yet.
type DiskStatuses = (Epoch, Vec<DiskStatus>);

/// The least lag of a disk rises by at most this fraction of the time that passes.
const LAG_RISE_SHARE: u64 = 8;

/// From this least lag on, a disk may be why work waits.
const SLOW_LAG: Millis = Millis(100);

/// The disks, as one node sees them.
#[derive(Default)]
pub(crate) struct DiskState {
    writer: OnceLock<DiskWriter>,
    disk_progress: watch::Sender<DiskStatuses>,
    /// The least recent lag of each member's disk, and its time. A lag rises between any two
    /// checkpoints, but never falls below the duration of one.
    least_lags: Mutex<HashMap<NodeName, (Millis, Millis)>>,
    abandons_stores: AtomicBool,
    is_write_behind: AtomicBool,
}

impl DiskState {
    /// Gives the node a disk writer, before its shards start.
    pub(crate) fn set_writer(&self, writer: DiskWriter) {
        let _ = self.writer.set(writer);
    }

    /// The disk writer thread, if the node has one.
    pub(crate) fn writer(&self) -> Option<&DiskWriter> {
        self.writer.get()
    }

    /// Reads the snapshot of a stub, in the background.
    pub(crate) async fn load(&self, stub: &[u8]) -> Result<Blob, &'static str> {
        let place = Stub::read(stub).zip(self.writer());
        let (stub, writer) = place.ok_or("it is damaged (see 'unreadable list')")?;
        let reader = writer.reader();
        let snapshot = run_blocking(move || reader.read_in_background(&stub)).await;
        snapshot.ok_or("its read fails (see 'alarm list' and 'unreadable list')")
    }

    /// Whether the node abandons missing stores after a timeout.
    pub(crate) fn abandons_stores(&self) -> bool {
        self.abandons_stores.load(Relaxed)
    }

    /// Must be called before the shards start, since they read the value only then.
    pub(crate) fn set_abandons_stores(&self, abandons_stores: bool) {
        self.abandons_stores.store(abandons_stores, Relaxed);
    }

    /// Whether the node has chosen write-behind for the requests of its clients.
    #[inline]
    pub(crate) fn is_write_behind(&self) -> bool {
        self.is_write_behind.load(Relaxed)
    }

    pub(crate) fn set_write_behind(&self, is_write_behind: bool) {
        self.is_write_behind.store(is_write_behind, Relaxed);
    }

    pub(crate) fn progress(&self) -> watch::Ref<'_, DiskStatuses> {
        self.disk_progress.borrow()
    }

    /// Subscribes to the changes of the progress.
    pub(crate) fn watch(&self) -> watch::Receiver<DiskStatuses> {
        self.disk_progress.subscribe()
    }

    /// Publishes the progress, and returns the statuses before it.
    pub(crate) fn publish(&self, epoch: Epoch, statuses: Vec<DiskStatus>) -> Vec<DiskStatus> {
        let mut lags = lock(&self.least_lags);
        let least_lag = |status: &DiskStatus| {
            let (least, at) = lags
                .get(&status.node)
                .copied()
                .unwrap_or((Millis(0), status.at));
            let risen = least + Millis((status.at - at).0.div_ceil(LAG_RISE_SHARE));
            Some((status.node.clone(), (risen.min(status.behind?), status.at)))
        };
        *lags = statuses.iter().filter_map(least_lag).collect();
        drop(lags);
        self.disk_progress.send_replace((epoch, statuses)).1
    }

    /// The member whose checkpoints are slow, and take twice as long as those of any other.
    pub(crate) fn slowest(&self) -> Option<NodeName> {
        let lags = lock(&self.least_lags);
        let (node, (lag, _)) = lags.iter().max_by_key(|(_, (lag, _))| *lag)?;
        let similar = lags.values().filter(|(other, _)| 2 * other.0 > lag.0);
        (*lag >= SLOW_LAG && similar.count() == 1).then(|| node.clone())
    }

    /// The epoch of the progress. None while there is none.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        let (epoch, statuses) = &*self.progress();
        (!statuses.is_empty()).then_some(*epoch)
    }

    /// The members whose disks are marked failed.
    pub(crate) fn failed(&self) -> Vec<NodeName> {
        self.members(|it| it.is_failed)
    }

    /// The members whose disks have such a status.
    pub(crate) fn members(&self, is_it: fn(&DiskStatus) -> bool) -> Vec<NodeName> {
        let progress = self.progress();
        let found = progress.1.iter().filter(|status| is_it(status));
        found.map(|status| status.node.clone()).collect()
    }
}
