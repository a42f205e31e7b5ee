//! The disk of a node. It keeps no records, and only ends the waits of durable calls.

use statekeeper_protocol::durability::{Checkpoint, Manifest};
use statekeeper_protocol::engine::{RecordSink, WindowUpdate};
use statekeeper_protocol::log_patch::LogPatch;
use statekeeper_protocol::shard::{Input, Shard};
use statekeeper_protocol::types::{ActorKind, Epoch};

#[derive(Default)]
pub(crate) struct Disk {
    /// The number of the last checkpoint that has begun.
    number: u64,
    is_writing: bool,
}

impl Disk {
    /// Begins a checkpoint, or ends the one in progress and returns the input that reports it.
    pub(crate) fn step(&mut self, shard: &mut Shard, incarnation: u64) -> Option<Input> {
        self.is_writing = !self.is_writing;
        if !self.is_writing {
            return Some(Input::Written(self.number));
        }
        self.number += 1;
        let checkpoint = Checkpoint {
            number: self.number,
            incarnation,
            released: self.number - 1,
            manifest: Manifest::default(),
        };
        shard.begin_checkpoint(&checkpoint, None);
        while shard.copy_next(self).is_none() {}
        None
    }
}

impl RecordSink for Disk {
    fn put(&mut self, _: ActorKind, _: &str, _: Epoch, _: u64, _: &[u8]) {}

    fn put_window(&mut self, _: ActorKind, _: &str, _: WindowUpdate<'_>) {}

    fn put_patch(&mut self, _: ActorKind, _: &str, _: LogPatch<'_>) {}

    fn remove(&mut self, _: ActorKind, _: &str) {}

    fn is_full(&self) -> bool {
        false
    }
}
