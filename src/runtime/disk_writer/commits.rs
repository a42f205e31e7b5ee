//! The writer thread's commits, for which the outputs of the shards wait. The rule is in
//! `protocol/src/durability/commits.rs`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::checkpoint_job::JobKind;
use super::{WriterThread, faults};
use crate::protocol::durability::{Checkpoint, Input};
use crate::storage::Error;

impl WriterThread {
    /// Makes a commit for the shards that want one. If that is not allowed or fails, this asks the
    /// membership for a checkpoint.
    pub(super) fn commit(&mut self) {
        let Some(requests) = self.commit_requests.upgrade() else {
            return;
        };
        // An fsync costs much processor time. If the processors are busy, more requests are about
        // to come, and can share it. Otherwise this returns at once.
        if self.commit_shards > 1 {
            std::thread::yield_now();
        }
        let shards = requests.take();
        self.commit_shards = shards.clone().count();
        if self.commit_shards == 0 {
            return;
        }
        let committed = match self.commit_gate.checkpoint().cloned() {
            Some(checkpoint) => self.try_commit(&checkpoint, shards),
            None => Ok(false),
        };
        match committed {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => _ = self.report::<()>(Err(error)),
        }
        self.commit_gate.close();
        self.answer(Input::Expedite);
    }

    /// Returns false if the log was changed from outside, or if a shard is in another incarnation,
    /// has ended, or needs a full checkpoint.
    fn try_commit(
        &mut self,
        checkpoint: &Arc<Checkpoint>,
        shards: impl Iterator<Item = usize> + Clone,
    ) -> Result<bool, Error> {
        faults::before_write(self.store.store_dir().dir())?;
        if !self.store.has_its_last_file()? {
            return Ok(false);
        }
        let (ends, result) = self.copy(checkpoint, JobKind::Commit, shards.clone());
        result?;
        let is_copied = shards.clone().all(|shard| ends[shard].is_some());
        if !is_copied || self.lacks_records || self.store.has_lost() {
            return Ok(false);
        }
        self.write_unwritten(JobKind::Commit)?;
        self.sync()?;
        self.tell_written(checkpoint.number, shards);
        self.gauges.bytes.store(self.store.bytes(), Relaxed);
        Ok(true)
    }
}
