//! The outputs of one shard that wait for disks, by key. `durable.rs` has the rule.
//!
//! [`UnsyncedReplies`] owns the waiting replies, which count against the quota of pending requests.

use smallvec::SmallVec;

use super::disk_waiters::DiskWaiters;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::{KeyVersion, Msg};
use crate::engine::queues::pending::{HeldReply, PendingRequests};
use crate::engine::request::CallAnswer;
use crate::engine::slots::{DiskMarks, DiskNeed, Own};
use crate::maps::KeyMap;
use crate::types::{Epoch, Key, NodeId, NodeName};

/// A key's replies count against its own quota when none was released for this many ticks.
pub(super) const SLOW_TICKS: u64 = 2;

/// The outputs of one shard that wait for disks, in the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct UnsyncedReplies {
    pub(super) keys: KeyMap<KeyWait>,
    /// The members whose disks are marked failed.
    pub(super) failed: Vec<NodeName>,
    /// Whether a working disk may not have recorded the installed view yet.
    is_unrecorded: bool,
    /// The owners and the delegated replies that wait for the disk of this node.
    pub(crate) waiters: DiskWaiters,
}

/// An owned key that waits for its disks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct KeyWait {
    pub(super) gen_: Epoch,
    /// What the disks were asked for.
    pub(super) asked: DiskMarks,
    /// The tick of the last request.
    pub(super) asked_at: u64,
    /// For how many ticks no reply was released.
    pub(super) stalled: u64,
    /// This node and its keepers, each with what its disk has reported.
    pub(super) disks: SmallVec<(NodeId, DiskMarks), 2>,
    pub(super) replies: Vec<(DiskNeed, HeldReply)>,
    /// Whether the shard holds other outputs, and must learn when the marks rise.
    pub(super) has_outputs: bool,
}

impl UnsyncedReplies {
    /// Whether this key waits for its disks.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.keys.get(key).is_some()
    }

    /// The keys that wait, each with its generation.
    pub(crate) fn keys(&self) -> Vec<(Key, Epoch)> {
        let keys = self.keys.iter();
        keys.map(|(key, wait)| (key.clone(), wait.gen_)).collect()
    }

    /// How many replies of this key wait for a slow disk.
    pub(crate) fn slow_count(&self, key: &Key) -> usize {
        let slow = self.keys.get(key).filter(|it| it.stalled >= SLOW_TICKS);
        slow.map_or(0, |it| it.replies.len())
    }

    pub(crate) fn set_failed(&mut self, nodes: Vec<NodeName>) {
        self.failed = nodes;
    }

    pub(crate) fn has_failed_disks(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Whether the disk of this node or of a keeper of `own` is marked failed.
    pub(crate) fn lacks_disk(&self, cx: &StepContext, own: &Own) -> bool {
        let mut nodes = own.keeper_ids().chain([cx.layout.me()]);
        nodes.any(|id| self.failed.contains(&id.name))
    }

    /// Whether every working disk has recorded the installed view.
    pub(crate) fn is_recorded(&self) -> bool {
        !self.is_unrecorded
    }

    pub(crate) fn set_recorded(&mut self) {
        self.is_unrecorded = false;
    }

    /// The request that the keeper `to` write `key` to its disk, unless it has done so.
    pub(crate) fn sync_of(&self, key: Key, to: &NodeId) -> Option<Msg> {
        let wait = self.keys.get(&key)?;
        let (_, reported) = wait.disks.iter().find(|(id, _)| id == to)?;
        Some(match wait.lacked_by(*reported)? {
            DiskNeed::Value => Msg::SyncValue(wait.version(key)),
            DiskNeed::Version => Msg::Sync(wait.version(key)),
        })
    }

    /// Ends all waits, since a new view is installed. Returns the replies of each key.
    pub(crate) fn install(&mut self) -> Vec<(Key, Vec<HeldReply>)> {
        self.waiters = DiskWaiters::default();
        self.is_unrecorded = true;
        let mut held = Vec::new();
        self.keys.retain(|key, wait| {
            let replies = wait.replies.drain(..).map(|(_, handled)| handled);
            held.push((key.clone(), replies.collect()));
            false
        });
        held
    }

    pub(crate) fn replies(&self) -> impl Iterator<Item = &HeldReply> {
        let replies = self.keys.iter().flat_map(|(_, wait)| &wait.replies);
        replies.map(|(_, handled)| handled)
    }
}

impl KeyWait {
    /// The latest version that the disks were asked for.
    pub(super) fn version(&self, key: Key) -> KeyVersion {
        let (gen_, ver) = (self.gen_, self.asked.value);
        KeyVersion { key, gen_, ver }
    }

    /// What a disk with this report must still be asked for.
    pub(super) fn lacked_by(&self, reported: DiskMarks) -> Option<DiskNeed> {
        if reported.version < self.asked.version {
            return Some(DiskNeed::Version);
        }
        (reported.value < self.asked.value).then_some(DiskNeed::Value)
    }

    /// The marks that the reports prove.
    pub(super) fn on_disk(&self, cx: &StepContext, own: &Own, failed: &[NodeName]) -> DiskMarks {
        let lacks_memory = |id: &NodeId| {
            let lacks_copy = |(keeper, acked): &(_, _)| keeper == id && *acked < Some(own.ver);
            own.is_under_replicated()
                && cx.headroom.refusing.contains(id)
                && own.keepers.iter().any(lacks_copy)
        };
        let is_working = |id: &NodeId| !failed.contains(&id.name) && !lacks_memory(id);
        let disks = || self.disks.iter();
        let working = disks().filter(|(id, _)| is_working(id));
        let of_working = working.map(|(_, reported)| reported.value).min();
        let value = of_working.or_else(|| disks().map(|(_, reported)| reported.value).max());
        let version = disks().map(|(_, reported)| reported.version).min();
        let mut on_disk = own.on_disk;
        on_disk.raise(DiskNeed::Value, value.unwrap_or_default());
        on_disk.raise(DiskNeed::Version, version.unwrap_or_default());
        on_disk
    }

    /// Ends the replies with this need without them.
    pub(super) fn end(
        &mut self,
        need: DiskNeed,
        answer: &CallAnswer,
        pending_requests: &mut PendingRequests,
        out: &mut dyn Effects,
    ) {
        for (_, handled) in self
            .replies
            .extract_if(.., |(of_reply, _)| *of_reply == need)
        {
            let pending = pending_requests.drop_reply(handled);
            pending_requests.finish(pending, answer.clone(), out);
        }
    }
}
