//! The value file of a node. Each write and each read is a step of its own, at any time.

use std::collections::VecDeque;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::Offloaded;
use statekeeper_protocol::shard::{Input, Shard};
use statekeeper_protocol::stub::{self, Stub};

use super::actor::state_in;
use crate::data::harness::net::{KEY, Val};

/// A permanent fault of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum DiskFault {
    /// Each read fails.
    Damage,
    /// No read ends.
    Hang,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ValueFile {
    pub fault: Option<DiskFault>,
    /// The stubs that the shard wants to load.
    pub reads: VecDeque<Stub>,
    /// The snapshots. The offset in a stub is an index.
    stored: Vec<Blob>,
    /// The snapshot that the shard has chosen, and that is not written yet.
    chosen: Option<Blob>,
}

impl ValueFile {
    /// Whether a write or a read can end.
    pub fn is_busy(&self) -> bool {
        self.chosen.is_some() || !self.reads.is_empty() && self.fault != Some(DiskFault::Hang)
    }

    pub fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    /// Begins to offload the record, if the shard chooses it.
    pub fn begin(&mut self, shard: &mut Shard) {
        self.chosen = shard.choose_to_offload(1).pop().map(|(_, data)| data);
    }

    /// Ends the write, or else the oldest read.
    pub fn step(&mut self) -> Option<Input> {
        let key = KEY.clone();
        if let Some(data) = self.chosen.take() {
            let stub = Stub::new(&data, 1, self.stored.len() as u64);
            self.stored.push(data.clone());
            return Some(Input::Offloaded(vec![Offloaded { key, data, stub }]));
        }
        let stub = self.reads.pop_front()?;
        let data = self.snapshot(&stub).filter(|_| self.fault.is_none());
        Some(Input::Loaded(Box::new((key, stub, data))))
    }

    /// The state in a record of this node, even if the disk fails. None if the node never had it.
    pub fn state_in(&self, data: &[u8]) -> Option<Val> {
        match stub::is_stub(data) {
            true => Some(state_in(&self.snapshot(&Stub::read(data)?)?)),
            false => Some(state_in(data)),
        }
    }

    fn snapshot(&self, stub: &Stub) -> Option<Blob> {
        stub.open(self.stored.get(stub.offset as usize)?.to_vec())
    }
}
