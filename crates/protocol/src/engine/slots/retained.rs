//! Keeps the record that a former owner drops after a passivation, until the disks of its new
//! holders have it.
//!
//! The last of the first `backups + 1` members was not a keeper, so its disk gets the record only
//! with its next checkpoint. If all these members vanish before that, and that store returns alone,
//! the [outage](crate::outage) takes it for a witness of the latest version
//! (`engine/epoch/proof.rs`). So this node reinserts the record when it installs the outage. The
//! key stays unavailable, but the members have its latest version.
//!
//! [`Retained`] owns the records. It holds about one second's worth.

use std::collections::VecDeque;

use crate::blob::Blob;
use crate::types::{Epoch, Key};

/// The most bytes that the records may take. The limit is reached only while a disk hangs, and is
/// lower once one is marked failed. The oldest records are then evicted.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The dropped records, oldest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Retained {
    records: VecDeque<Dropped>,
    bytes: usize,
}

/// A record that was dropped from the slot table.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Dropped {
    pub(super) key: Key,
    pub(super) version: (Epoch, u64),
    pub(super) data: Blob,
    /// The epoch in which it was dropped.
    epoch: Epoch,
    /// The first checkpoint after the drop. None until that checkpoint begins.
    checkpoint: Option<u64>,
}

impl Retained {
    /// Keeps a record that is dropped in that `epoch`.
    pub(super) fn push(&mut self, epoch: Epoch, key: &Key, version: (Epoch, u64), data: &[u8]) {
        let dropped = Dropped {
            key: key.clone(),
            version,
            data: data.into(),
            epoch,
            checkpoint: None,
        };
        self.bytes += dropped.bytes();
        self.records.push_back(dropped);
        self.shrink_to(BYTES_MAX);
    }

    /// Evicts the oldest records until the others fit. The latest one stays, whatever its size.
    pub(super) fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max && self.records.len() > 1 {
            self.forget_oldest();
        }
    }

    /// Records that checkpoint `number` begins. The other disks have all records that were dropped
    /// before checkpoint `released`.
    pub(super) fn begin_checkpoint(&mut self, (number, released): (u64, u64)) {
        let latest = self.records.iter_mut().rev();
        latest
            .take_while(|it| it.checkpoint.is_none())
            .for_each(|it| it.checkpoint = Some(number));
        while self
            .records
            .front()
            .is_some_and(|it| it.checkpoint <= Some(released))
        {
            self.forget_oldest();
        }
        self.records.shrink_to(2 * self.records.len());
    }

    /// Forgets the records that were dropped before this epoch. Tombstones may be collected from
    /// now on, so such a record could resurrect a deleted actor.
    pub(super) fn purge(&mut self, epoch: Epoch) {
        while self.records.front().is_some_and(|it| it.epoch < epoch) {
            self.forget_oldest();
        }
    }

    /// Removes and returns the records that match the predicate, oldest first.
    pub(super) fn take(&mut self, holds: impl Fn(&Dropped) -> bool) -> VecDeque<Dropped> {
        let taken: VecDeque<Dropped>;
        (taken, self.records) = std::mem::take(&mut self.records)
            .into_iter()
            .partition(holds);
        self.bytes -= taken.iter().map(Dropped::bytes).sum::<usize>();
        taken
    }

    fn forget_oldest(&mut self) {
        self.bytes -= self.records.pop_front().map_or(0, |it| it.bytes());
    }
}

impl Dropped {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.data.len()
    }
}
