//! The disk of a node. It writes only the checkpoints that its shard asks for, so it lags as much
//! as it may. A checkpoint takes the records when it begins, and becomes durable in a later step.

use statekeeper_protocol::durability::{Checkpoint, Manifest};
use statekeeper_protocol::engine::RecordSink;
use statekeeper_protocol::shard::{Input, Shard};
use statekeeper_protocol::types::{ActorKind, Epoch};

use super::actor::state_in;
use crate::model::data::harness::net::Val;

/// The number of every checkpoint. A counter would distinguish states that differ only in their
/// history.
const NUMBER: u64 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Disk {
    /// Whether the shard wants the next checkpoint.
    pub is_wanted: bool,
    in_progress: Option<Written>,
}

/// The state in a checkpoint, if the record was dirty.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Written(Option<Val>);

impl RecordSink for Written {
    fn put(&mut self, _: ActorKind, _: &str, _: Epoch, _: u64, data: &[u8]) {
        self.0 = Some(state_in(data));
    }

    fn remove(&mut self, _: ActorKind, _: &str) {
        unreachable!("no checkpoint releases a record");
    }

    fn is_full(&self) -> bool {
        false
    }
}

impl Disk {
    pub fn is_busy(&self) -> bool {
        self.is_wanted || self.in_progress.is_some()
    }

    /// Begins a checkpoint, or ends the one in progress. Then it returns the state that has become
    /// durable, and the input for the shard.
    pub fn step(&mut self, shard: &mut Shard, incarnation: u64) -> Option<(Option<Val>, Input)> {
        if let Some(Written(state)) = self.in_progress.take() {
            return Some((state, Input::Written(NUMBER)));
        }
        let checkpoint = Checkpoint {
            number: NUMBER,
            incarnation,
            released: 0,
            manifest: Manifest::default(),
        };
        shard.begin_checkpoint(&checkpoint, None);
        let mut written = Written::default();
        while shard.copy_next(&mut written).is_none() {}
        (self.is_wanted, self.in_progress) = (false, Some(written));
        None
    }
}
