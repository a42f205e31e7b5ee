//! The writer thread's part in offloading: writes the records that the shards have chosen, and
//! tells them how much capacity is left and which value files to clean.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Receiver;

use crate::log::warn;
use crate::protocol::engine::{FileUses, Offloaded};
use crate::protocol::memory::Usage;
use crate::protocol::stub::Stub;
use crate::storage::{Error, ValueCapacity};
use crate::util::sync::lock;

use super::{WriterCommand, WriterThread, faults};
use crate::runtime::inbox::messages::{ToShard, ValueWrite};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shard::handle::{ShardHandle, shard_of};

/// The value files are checked for removal and truncation at every so many checkpoints.
const CHECKED_EVERY: u64 = 8;

impl WriterThread {
    /// Writes the snapshots that a shard offloads or moves, and answers it. What does not
    /// fit, or cannot be written, stays as it is. The shards whose records are next among the
    /// `commands` share the fsync (group commit). Returns the command that follows those.
    pub(super) fn offload(
        &mut self,
        shard: usize,
        mut records: Vec<ValueWrite>,
        commands: &Receiver<WriterCommand>,
    ) -> Option<WriterCommand> {
        let mut shards = vec![shard];
        let next = loop {
            match commands.try_recv() {
                Ok(WriterCommand::Offload(shard, more)) => {
                    shards.push(shard);
                    records.extend(more);
                }
                other => break other.ok(),
            }
        };
        let written = self.write_values(records);
        let error = written.as_ref().err().map(Error::to_string);
        let before = std::mem::replace(&mut lock(&self.gauges.values).error, error.clone());
        if let Some(error) = error.filter(|_| before.is_none()) {
            warn!(target: TARGET, node = %self.node, "{error}; passivated actors stay in memory until the disk accepts them");
        }
        self.gauges.bytes.store(self.store.bytes(), Relaxed);
        let mut written = written.unwrap_or_default();
        for shard in shards {
            let own = written.extract_if(.., |record| shard_of(record.key.borrowed()) == shard);
            self.tell(shard, ToShard::Offloaded(own.collect()));
        }
        next
    }

    fn write_values(&mut self, mut records: Vec<ValueWrite>) -> Result<Vec<Offloaded>, Error> {
        faults::before_write(self.store.store_dir().dir())?;
        let capacity = self.capacity();
        records.retain(|record| match Stub::read(&record.data) {
            Some(_) => capacity.for_cleaning > 0,
            None => capacity.for_offloading > 0,
        });
        let readable = Vec::from_iter(
            records
                .iter()
                .filter_map(|record| record.snapshot.as_deref()),
        );
        let stubs = match readable.is_empty() {
            true => Vec::new(),
            false => self.store.write_values(&readable, self.budget())?,
        };
        let mut stubs = stubs.into_iter();
        let offloaded = records.into_iter().map(|record| Offloaded {
            key: record.key,
            data: record.data,
            stub: record.snapshot.and_then(|_| stubs.next().flatten()),
        });
        Ok(offloaded.collect())
    }

    /// Takes the uses of the value files at the end of a checkpoint, and publishes what follows.
    pub(super) fn review_values(&mut self, checkpoint: u64, uses: &[Option<FileUses>]) {
        let mut damaged = lock(&self.reader.damaged).clone();
        if checkpoint.is_multiple_of(CHECKED_EVERY) {
            self.store.adopt_values(&damaged);
            let used = BTreeSet::from_iter(uses.iter().flatten().flat_map(|it| it.keys().copied()));
            self.truncated = self.store.truncated_values(used.into_iter());
        }
        damaged.extend(&self.truncated);
        let must_clean = &damaged | &self.files_to_rewrite();
        let (capacity, values) = (self.capacity(), self.store.values());
        self.gauges.capacity.store(capacity.of_store, Relaxed);
        values.close_if(|number| damaged.contains(&number));
        let closed = values.closed();
        self.value_gc
            .on_checkpoint(closed.keys().copied(), uses.iter().map(Option::as_ref));
        let is_short = capacity.for_offloading == 0;
        let to_clean =
            self.value_gc
                .to_clean(closed, &must_clean, (capacity.for_cleaning, is_short));
        let has_candidates = |it: &Arc<ShardHandle>| lock(&it.actors).offload.offloadable_bytes > 0;
        let has_work = !to_clean.is_empty() || self.shards.iter().any(has_candidates);
        let mut status = lock(&self.gauges.values);
        // Without work, no later write would clear the error.
        status.error.take_if(|_| !has_work);
        (status.capacity, status.to_clean) = (Some(capacity.for_offloading), to_clean);
    }

    /// Whether a compaction of the log would free much of the store, or let offloading resume.
    pub(super) fn has_garbage(&mut self) -> bool {
        let closed = self.store.values().closed();
        let bytes: u64 = self
            .value_gc
            .unused()
            .filter_map(|it| closed.get(&it))
            .sum();
        let log_bytes = self.store.log_bytes();
        // The latest versions in the log are in memory too, so the rest of it is obsolete.
        let is_log_long =
            self.store.has_values() && log_bytes > self.usage().used + self.budget() / 4;
        bytes > 0 && 2 * bytes >= log_bytes
            || (bytes > 0 || is_log_long) && self.capacity().for_offloading == 0
    }

    /// Whether the rewrites can clean no further value file before a compaction.
    pub(super) fn has_cleaned_for_rewrites(&mut self) -> bool {
        let files = self.files_to_rewrite();
        !files.is_empty() && files.is_subset(&self.value_gc.unused().collect())
    }

    /// The value files that the rewrites clean next. Their copies take about half of the space that
    /// is free for offloading.
    fn files_to_rewrite(&mut self) -> BTreeSet<u32> {
        if self.rewrites.is_empty() {
            return BTreeSet::new();
        }
        let bytes_max = self.capacity().for_offloading / 2;
        self.rewrites
            .next_files(self.store.values().closed(), bytes_max)
    }

    fn capacity(&self) -> ValueCapacity {
        self.store
            .capacity_for_values(self.budget(), self.usage().stored)
    }

    fn usage(&self) -> Usage {
        let of_node = self.shards.first().map(|it| it.this_node.memory.usage());
        of_node.unwrap_or_default()
    }

    pub(super) fn budget(&self) -> u64 {
        let of_node = self
            .shards
            .first()
            .and_then(|it| it.this_node.memory.budget());
        of_node.unwrap_or(0)
    }
}
