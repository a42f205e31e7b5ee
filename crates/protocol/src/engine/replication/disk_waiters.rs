//! The owners and the delegated replies that wait for the disk of this node. A waiter is added when
//! its version is in memory. So the next checkpoint that *begins* has that version, and the one in
//! progress may lack it. All waiters share that checkpoint (group commit). Here a commit counts as
//! a checkpoint: see `durability/commits.rs`.

use std::mem::take;

use crate::defect::{Defect, Planted};
use crate::engine::effect::{Effect, Effects};
use crate::engine::messages::{DelegatedReply, KeyVersion};
use crate::types::NodeId;

/// The most versions that wait for one checkpoint of a shard. An owner repeats the request for any
/// further one.
const SYNCS_MAX: usize = 4_096;

/// The most delegated replies that wait for one checkpoint of a shard. Further ones are dropped,
/// since their owner replies too.
const DELEGATED_MAX: usize = 256;

/// The waiters of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct DiskWaiters {
    next: CheckpointWaiters,
    /// The last checkpoint that has begun with waiters, until it is durable.
    begun: Option<(u64, CheckpointWaiters)>,
}

/// The waiters of one checkpoint, each with its owner.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct CheckpointWaiters {
    pub(crate) syncs: Vec<(NodeId, KeyVersion)>,
    pub(crate) delegated: Vec<(NodeId, DelegatedReply)>,
}

impl CheckpointWaiters {
    fn is_empty(&self) -> bool {
        self.syncs.is_empty() && self.delegated.is_empty()
    }
}

impl DiskWaiters {
    /// Adds an owner that waits for a version.
    pub(crate) fn add_sync(&mut self, owner: NodeId, version: KeyVersion, out: &mut dyn Effects) {
        let syncs = &mut self.next(out).syncs;
        if syncs.len() < SYNCS_MAX {
            syncs.push((owner, version));
        }
    }

    /// Adds a reply that this node passes on when its disk has the version.
    pub(crate) fn add_reply(&mut self, owner: NodeId, it: DelegatedReply, out: &mut dyn Effects) {
        let delegated = &mut self.next(out).delegated;
        if delegated.len() < DELEGATED_MAX {
            delegated.push((owner, it));
        }
    }

    /// Records that a checkpoint begins. If the one before has failed, its waiters are dropped, and
    /// their owners ask again.
    pub(crate) fn begin(&mut self, number: u64) {
        self.begun = (!self.next.is_empty()).then(|| (number, take(&mut self.next)));
    }

    /// Whether the checkpoint in progress has waiters.
    pub(crate) fn is_awaited(&self) -> bool {
        self.begun.is_some()
    }

    /// Takes the waiters of a checkpoint that is durable.
    pub(crate) fn written(&mut self, number: u64, planted: Planted) -> CheckpointWaiters {
        if planted.has(Defect::SyncedByEarlierCheckpoint) && !self.next.is_empty() {
            return take(&mut self.next);
        }
        let begun = self.begun.take_if(|(begun, _)| *begun == number);
        begun.map(|(_, waiters)| waiters).unwrap_or_default()
    }

    /// The waiters of the next checkpoint. The first of them asks for it.
    fn next(&mut self, out: &mut dyn Effects) -> &mut CheckpointWaiters {
        if self.next.is_empty() {
            out.push(Effect::WantCommit);
        }
        &mut self.next
    }
}
