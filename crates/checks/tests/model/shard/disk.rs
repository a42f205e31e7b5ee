//! The disk of a node. It writes only the checkpoints that its shard asks for, so it lags as much
//! as it may. A checkpoint takes the records when it begins, and becomes durable in a later step.
//! Those after the first one are commits, if the shard has asked for them.

use statekeeper_protocol::durability::{Checkpoint, Manifest};
use statekeeper_protocol::engine::{RecordSink, WindowUpdate};
use statekeeper_protocol::log_patch::LogPatch;
use statekeeper_protocol::shard::{Input, Shard};
use statekeeper_protocol::types::{ActorKind, Epoch};

use super::values::ValueFile;
use crate::data::harness::net::Val;

/// The number of every checkpoint. A counter would distinguish states that differ only in their
/// history.
const NUMBER: u64 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Disk {
    wanted: Option<DiskWork>,
    /// The state in the checkpoint in progress, if it has one.
    in_progress: Option<Option<Val>>,
}

/// What a shard can ask for. A checkpoint serves for both.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DiskWork {
    Commit,
    Checkpoint,
}

/// The record in a checkpoint, if its value was dirty.
#[derive(Default)]
struct Written(Option<Vec<u8>>);

impl RecordSink for Written {
    fn put(&mut self, _: ActorKind, _: &str, _: Epoch, _: u64, data: &[u8]) {
        self.0 = Some(data.to_vec());
    }

    fn put_window(&mut self, _: ActorKind, _: &str, _: WindowUpdate<'_>) {}

    fn put_patch(&mut self, _: ActorKind, _: &str, _: LogPatch<'_>) {
        unreachable!("the states are too small for patches");
    }

    fn remove(&mut self, _: ActorKind, _: &str) {
        unreachable!("no checkpoint releases a record");
    }

    fn is_full(&self) -> bool {
        false
    }
}

impl Disk {
    pub fn want(&mut self, work: DiskWork) {
        self.wanted = self.wanted.max(Some(work));
    }

    pub fn is_busy(&self) -> bool {
        self.wanted.is_some() || self.in_progress.is_some()
    }

    /// The state that the next step makes durable.
    pub fn pending(&self) -> Option<Val> {
        self.in_progress.flatten()
    }

    /// Begins a checkpoint, or ends the one in progress. Then it returns the input for the shard.
    pub fn step(
        &mut self,
        shard: &mut Shard,
        incarnation: u64,
        values: &ValueFile,
    ) -> Option<Input> {
        if self.in_progress.take().is_some() {
            return Some(Input::Written(NUMBER));
        }
        let checkpoint = Checkpoint {
            number: NUMBER,
            incarnation,
            released: 0,
            manifest: Manifest::default(),
        };
        if self.wanted.take() == Some(DiskWork::Commit) && shard.engine().is_checkpointing(NUMBER) {
            shard.begin_commit(&checkpoint);
        } else {
            shard.begin_checkpoint(&checkpoint, None);
        }
        let mut written = Written::default();
        while shard.copy_next(&mut written).is_none() {}
        let state = written.0.and_then(|it| values.state_in(&it));
        self.in_progress = Some(state);
        None
    }
}
