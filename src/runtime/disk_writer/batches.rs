//! The steps that checkpoints and commits share: the writer thread collects the batches of the
//! shards, writes them in order, fsyncs, and tells the shards.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::channel;
use std::time::Instant;

use super::checkpoint_job::{CheckpointJob, JobKind, JobOutcome, ShardEnd};
use super::{WriterThread, faults};
use crate::protocol::SHARDS;
use crate::protocol::durability::Checkpoint;
use crate::protocol::engine::RecordSink;
use crate::runtime::inbox::messages::ToShard;
use crate::storage::{Error, WriteBatch};
use crate::util::cork::Cork;
use crate::util::sync::lock;

impl WriterThread {
    /// Has these shards copy their dirty records, and writes each batch that is full. The caller
    /// writes the remainder. Returns how each shard has ended its job, by its index.
    pub(super) fn copy(
        &mut self,
        checkpoint: &Arc<Checkpoint>,
        kind: JobKind,
        shards: impl Iterator<Item = usize>,
    ) -> ([Option<ShardEnd>; SHARDS], Result<(), Error>) {
        let (back, jobs) = channel();
        let cork = Cork::new();
        for shard in shards {
            let batch = self.spare.pop().unwrap_or_default();
            let job = CheckpointJob::new(shard, Arc::clone(checkpoint), kind, batch, back.clone());
            self.tell(shard, ToShard::Checkpoint(Box::new(job)));
        }
        drop((cork, back));
        let mut ends = [const { None }; SHARDS];
        let mut result = Ok(());
        // The loop ends when no job is left, even if a shard drops its job.
        for mut job in jobs {
            self.enqueue(std::mem::take(&mut job.batch));
            if self.unwritten.back().is_some_and(WriteBatch::is_full) {
                result = result.and_then(|()| self.write_unwritten(kind));
            }
            match job.outcome {
                JobOutcome::Ended(shard) => {
                    self.lacks_records |= shard.end.has_lost_track;
                    ends[job.shard] = Some(shard);
                }
                JobOutcome::Unfinished if result.is_ok() => {
                    job.batch = self.spare.pop().unwrap_or_default();
                    self.tell(job.shard, ToShard::Checkpoint(job));
                }
                JobOutcome::Unfinished | JobOutcome::Void => {}
            }
        }
        (ends, result)
    }

    pub(super) fn write_unwritten(&mut self, kind: JobKind) -> Result<(), Error> {
        while let Some(batch) = self.unwritten.front_mut() {
            match kind {
                JobKind::Checkpoint(_) => self.store.write(batch)?,
                JobKind::Commit => self.store.write_awaited(batch)?,
            }
            self.has_records |= !batch.is_empty();
            self.changed_bytes += batch.len();
            batch.clear();
            self.spare.extend(self.unwritten.pop_front());
        }
        Ok(())
    }

    /// Fsyncs, and measures that, unless nothing was written.
    pub(super) fn sync(&mut self) -> Result<(), Error> {
        if self.gauges.is_off.load(Relaxed) || self.store.is_synced() {
            return Ok(());
        }
        lock(&self.gauges.sync_times).begin(Instant::now());
        faults::before_sync(self.store.store_dir().dir());
        let synced = self.store.sync();
        lock(&self.gauges.sync_times).end(Instant::now());
        synced
    }

    /// Tells these shards that the checkpoint with this number is durable, or its latest commit.
    pub(super) fn tell_written(&self, number: u64, shards: impl Iterator<Item = usize>) {
        if !self.gauges.is_off.load(Relaxed) {
            let _cork = Cork::new();
            shards.for_each(|shard| self.tell(shard, ToShard::Written(number)));
        }
    }

    /// Gives a shard an item, and has it handle that at once.
    pub(super) fn tell(&self, shard: usize, item: ToShard) {
        self.shards[shard].inbox.put(item);
        (self.drive)(shard);
    }

    /// Queues a batch for the store. Small ones are joined, so that they need one write.
    fn enqueue(&mut self, mut batch: WriteBatch) {
        match self.unwritten.back_mut() {
            Some(last) if !last.is_full() && !batch.is_full() => {
                last.append(&mut batch);
                self.spare.push(batch);
            }
            Some(_) | None => self.unwritten.push_back(batch),
        }
    }
}
