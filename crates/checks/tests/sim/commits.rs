//! The commits of a simulated writer thread, as in `runtime/disk_writer/commits.rs`. Each step
//! copies one entry, so that anything can happen in between.

use std::collections::BTreeSet;
use std::sync::Arc;

use statekeeper_protocol::durability::{Checkpoint, Input};
use statekeeper_protocol::shard;

use super::cluster::{Cluster, Event};
use super::log::Batch;
use super::network::Place;

/// A commit in progress.
#[derive(Debug)]
pub(super) struct RunningCommit {
    checkpoint: Arc<Checkpoint>,
    shards: BTreeSet<usize>,
    /// The shards that have not copied all their records. Only the first one may have begun.
    copying: BTreeSet<usize>,
    has_begun: bool,
}

impl Cluster {
    /// Executes a shard's request for a commit.
    pub(super) fn want_commit(&mut self, p: u64, shard: usize) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        process.writer.wants_commit.insert(shard);
        if !std::mem::replace(&mut process.writer.is_scheduled, true) {
            self.pass(p, Event::Disk(p));
        }
    }

    /// Begins the commit that the shards want, or else asks for a checkpoint.
    pub(super) fn begin_commit(&mut self, p: u64) -> Option<Input> {
        let writer = &mut self.processes.get_mut(&p)?.writer;
        let shards = std::mem::take(&mut writer.wants_commit);
        let Some(checkpoint) = writer.commit_gate.checkpoint().cloned() else {
            return Some(Input::Expedite);
        };
        writer.commit = Some(RunningCommit {
            checkpoint,
            copying: shards.clone(),
            shards,
            has_begun: false,
        });
        None
    }

    /// Lets one shard fill one batch, or fsyncs.
    pub(super) fn continue_commit(&mut self, p: u64, place: Place) -> Option<Input> {
        let process = self.processes.get_mut(&p)?;
        let disk = self.disks.get_mut(&place)?;
        let writer = &mut process.writer;
        let mut commit = writer.commit.take()?;
        let number = commit.checkpoint.number;
        let is_void = |index: &usize| !process.shards[*index].engine().is_checkpointing(number);
        if disk.is_full || commit.copying.first().is_some_and(is_void) {
            writer.commit_gate.close();
            return Some(Input::Expedite);
        }
        let Some(&index) = commit.copying.first() else {
            disk.fsync();
            for index in commit.shards {
                self.tell_shard(p, index, shard::Input::Written(number));
            }
            self.count("commits");
            return None;
        };
        let shard = &mut process.shards[index].shard;
        if !std::mem::replace(&mut commit.has_begun, true) {
            shard.begin_commit(&commit.checkpoint);
        }
        let mut batch = Batch::default();
        if shard.copy_next(&mut batch).is_some() {
            commit.copying.remove(&index);
            commit.has_begun = false;
        }
        writer.commit = Some(commit);
        if let Some(entry) = batch.finish(shard) {
            writer.has_records = true;
            self.append_entry(place, entry);
        }
        None
    }
}
