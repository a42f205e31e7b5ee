//! A slot is a shard's entry for one key: the state of an actor that this node owns, or a record.
//! Rules read its fields, but change a stored slot only through `inventory.rs`.

use std::sync::Arc;

use smallvec::SmallVec;

use super::disk_marks::{DiskMarks, DiskNeed};
use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::containers::lagging::Listed;
use crate::engine::containers::queue::Queue;
use crate::engine::containers::table::{SlotRole, Tagged};
use crate::engine::epoch::context::StepContext;
use crate::engine::queues::pending::{HeldReply, PendingRequest};
use crate::snapshot::{is_stateless, is_tombstone};
use crate::types::{Epoch, Key, NodeId};

/// Which of the first nodes of a ranking have a copy: the bit `1 << rank` stands for the node of
/// that rank.
pub(crate) type Acks = u16;

/// The number of the install for which a slot was last reconciled. The numbers wrap around.
pub(crate) type InstallStamp = u16;

/// The current keepers of a key, each with the highest version of this generation that it has
/// acknowledged. Usually there is one keeper.
type Keepers = SmallVec<(NodeId, Option<u64>), 1>;

/// A key that this node owns. The fields that a request needs come first, up to the first item of
/// `waiting`, so that a request touches few cache lines.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[repr(C)]
pub(crate) struct Own {
    pub(crate) gen_: Epoch,
    pub(crate) ver: u64,
    /// The tick of the last Put.
    pub(crate) put_at: u64,
    /// Where the key is in `lagging`.
    pub(crate) listed: Listed,
    /// The keepers must have this version before this node sends `Done`.
    pub(super) sync_ver: u64,
    /// Whether this epoch's barrier waits for the key.
    pub(super) under_replicated: bool,
    pub(crate) status: ActorStatus,
    pub(super) stamp: InstallStamp,
    pub(super) dirty: Dirty,
    /// Whether a keeper that has acknowledged nothing may have no record at all. Only admission
    /// control reads this.
    pub(crate) may_lack_copies: bool,
    pub(crate) keepers: Keepers,
    pub(crate) data: Blob,
    /// The handled requests. Their replies are sent as soon as the keepers have the version.
    pub(crate) waiting: Queue<HeldReply>,
    /// The requests that the actor has not handled yet, in order.
    pub(crate) running: Queue<PendingRequest>,
    /// What the disks of this node and its keepers are known to have.
    pub(crate) on_disk: DiskMarks,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ActorStatus {
    /// Started, as far as this shard knows.
    Up,
    /// Exited; the supervisor will restart the actor.
    Restarting,
    /// Exited; the next request starts the actor.
    Down,
}

/// The part of a slot that the log lacks: see `dirty.rs`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Dirty {
    No,
    /// As `No`, and the log has these very bytes, so a patch may follow.
    Base,
    /// The log lacks the deltas in `pending_patches.rs`.
    Patched,
    /// The log has the value, but with an earlier version or dedup window.
    Window,
    All,
    /// The log lacks the slot, but need not have it while the value and the view stay the same.
    Deferred,
}

impl Dirty {
    /// Whether the next checkpoint writes the slot.
    pub(super) fn is_due(self) -> bool {
        matches!(self, Self::Patched | Self::Window | Self::All)
    }

    /// Whether a patch can describe the next change.
    pub(super) fn has_base(self) -> bool {
        matches!(self, Self::Base | Self::Patched)
    }
}

/// The snapshot or the stub in a record. A short one is stored inline. There are millions of
/// records, and a [`Blob`] would be larger.
pub(crate) type RecordState = SmallVec<u8, 16>;

/// A copy of a key that another node owns, or that no node owns.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Rec {
    pub(crate) gen_: Epoch,
    pub(crate) ver: u64,
    pub(crate) data: RecordState,
    /// All records of one owner share this id, since there are millions of records.
    pub(crate) owner: Option<Arc<NodeId>>,
    /// Whether the owner has confirmed by a Put that it owns the key. A grant alone does not
    /// confirm that.
    pub(crate) confirmed: bool,
    /// While copies are missing: the nodes that have acknowledged the Hold of this record. None if
    /// all copies are in place.
    pub(crate) acks: Option<Acks>,
    pub(super) stamp: InstallStamp,
    pub(super) dirty: Dirty,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Slot {
    Own(Box<Own>),
    Rec(Rec),
}

impl Own {
    /// A key whose actor has just been started. `under_replicated`: whether this epoch's barrier
    /// waits for the key.
    pub(crate) fn new(
        gen_: Epoch,
        ver: u64,
        data: Blob,
        keepers: Keepers,
        under_replicated: bool,
    ) -> Self {
        let mut on_disk = DiskMarks::default();
        // A key is absent only when no disk can bring it back.
        if data.is_empty() {
            on_disk.raise(DiskNeed::Version, ver);
        }
        Self {
            on_disk,
            gen_,
            ver,
            put_at: 0,
            listed: Listed::default(),
            sync_ver: 0,
            under_replicated,
            status: ActorStatus::Up,
            stamp: 0,
            dirty: Dirty::No,
            may_lack_copies: false,
            keepers,
            data,
            waiting: Queue::default(),
            running: Queue::default(),
        }
    }

    pub(crate) fn keeper_ids(&self) -> impl Iterator<Item = &NodeId> {
        self.keepers.iter().map(|(id, _)| id)
    }

    /// The lowest version that a keeper has acknowledged: none if a keeper has no copy yet, the
    /// latest if there is no keeper. Without keepers, a node answers only if it is configured to
    /// have no backups.
    pub(crate) fn acked(&self) -> Option<u64> {
        if self.keepers.is_empty() {
            return Some(self.ver);
        }
        // `None` sorts first, so that one keeper without a copy makes the minimum `None`.
        self.keepers.iter().map(|(_, ver)| *ver).min().flatten()
    }

    /// Whether this epoch's barrier waits for the key.
    pub(crate) fn is_under_replicated(&self) -> bool {
        self.under_replicated
    }

    /// Whether some keeper does not have the latest version.
    pub(crate) fn lags(&self) -> bool {
        self.acked() != Some(self.ver)
    }

    /// Whether this epoch's barrier need not wait for this key: the keepers have every version that
    /// can have been answered before this epoch. Without keepers there is nothing to wait for, and
    /// this node answers nobody.
    pub(super) fn is_synced(&self) -> bool {
        self.acked().is_some_and(|ver| ver >= self.sync_ver)
    }
}

impl Rec {
    /// An ownerless copy that no other node is known to have.
    pub(crate) fn without_owner(gen_: Epoch, ver: u64, data: &[u8]) -> Self {
        Self {
            gen_,
            ver,
            data: RecordState::from(data),
            owner: None,
            confirmed: true,
            acks: Some(0),
            stamp: 0,
            dirty: Dirty::No,
        }
    }

    /// Whether the record has this version, or a later one of its generation.
    pub(crate) fn has(&self, gen_: Epoch, ver: u64) -> bool {
        self.gen_ == gen_ && self.ver >= ver
    }

    /// Whether two records are equal, ignoring which nodes have acknowledged them.
    pub(crate) fn is(&self, other: &Self) -> bool {
        (self.gen_, self.ver, &self.owner, self.confirmed)
            == (other.gen_, other.ver, &other.owner, other.confirmed)
            && self.data == other.data
    }

    /// A copy of a key that `owner` owns, or was granted.
    pub(crate) fn with_owner(
        gen_: Epoch,
        ver: u64,
        data: &[u8],
        owner: Arc<NodeId>,
        confirmed: bool,
    ) -> Self {
        Self {
            owner: Some(owner),
            confirmed,
            acks: None,
            ..Self::without_owner(gen_, ver, data)
        }
    }

    /// Whether the record has a live, confirmed owner, which sends the copies itself.
    pub(crate) fn has_confirmed_owner(&self, cx: &StepContext) -> bool {
        let owner = self.owner.as_deref();
        (self.confirmed || cx.planted.has(Defect::OnlyDeadOwnersPushed))
            && owner.is_some_and(|owner| cx.layout.is_active(owner))
    }
}

impl Slot {
    pub(crate) fn as_own(&self) -> Option<&Own> {
        match self {
            Self::Own(own) => Some(own),
            Self::Rec(_) => None,
        }
    }

    pub(crate) fn as_rec(&self) -> Option<&Rec> {
        match self {
            Self::Rec(rec) => Some(rec),
            Self::Own(_) => None,
        }
    }

    /// Whether the slot has only a dedup window, and no state: the actor was deleted, or its calls
    /// have failed.
    pub(crate) fn has_lost_its_state(&self) -> bool {
        !self.data().is_empty() && is_stateless(self.data())
    }

    /// Whether a member that is missing in an outage may have a later version than this slot of
    /// `key`.
    pub(crate) fn lacks_proof(&self, cx: &StepContext, key: &Key) -> bool {
        cx.proof.is_lacking(key, Some(self.version().0))
    }

    /// The serialized snapshot of the actor, or its stub.
    pub(crate) fn data(&self) -> &[u8] {
        match self {
            Self::Own(own) => &own.data,
            Self::Rec(rec) => &rec.data,
        }
    }

    /// The generation and the version of the state. The greater pair is the later one.
    pub(crate) fn version(&self) -> (Epoch, u64) {
        match self {
            Self::Own(own) => (own.gen_, own.ver),
            Self::Rec(rec) => (rec.gen_, rec.ver),
        }
    }

    pub(super) fn dirty(&self) -> Dirty {
        match self {
            Self::Own(own) => own.dirty,
            Self::Rec(rec) => rec.dirty,
        }
    }

    pub(super) fn is_dirty(&self) -> bool {
        self.dirty().is_due()
    }

    pub(super) fn dirty_mut(&mut self) -> &mut Dirty {
        match self {
            Self::Own(own) => &mut own.dirty,
            Self::Rec(rec) => &mut rec.dirty,
        }
    }

    /// The slot, if it is an ownerless record. Only such a record can be a stub.
    pub(super) fn as_ownerless(&self) -> Option<&Rec> {
        self.as_rec().filter(|it| it.owner.is_none())
    }

    /// Whether copies of the key are missing.
    pub(crate) fn is_under_replicated(&self) -> bool {
        match self {
            Self::Own(own) => own.under_replicated,
            Self::Rec(rec) => rec.acks.is_some(),
        }
    }

    pub(super) fn stamp(&self) -> InstallStamp {
        match self {
            Self::Own(own) => own.stamp,
            Self::Rec(rec) => rec.stamp,
        }
    }

    pub(super) fn set_stamp(&mut self, stamp: InstallStamp) {
        match self {
            Self::Own(own) => own.stamp = stamp,
            Self::Rec(rec) => rec.stamp = stamp,
        }
    }
}

impl Tagged for Slot {
    fn role(&self) -> SlotRole {
        match self {
            Self::Own(_) => SlotRole::Owned,
            Self::Rec(rec) if rec.confirmed && rec.owner.is_some() => SlotRole::Kept,
            Self::Rec(rec) if rec.owner.is_none() && is_tombstone(&rec.data) => SlotRole::Tombstone,
            Self::Rec(_) => SlotRole::Loose,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::containers::table::KeyedSlot;

    #[test]
    fn an_entry_of_the_table_takes_a_block_of_96_bytes() {
        // mimalloc has blocks of 80, 96 and 112 bytes, and adds 7 for the alignment where a size is
        // no power of two.
        assert_eq!(size_of::<KeyedSlot<Slot>>(), 88);
    }

    #[test]
    fn the_role_of_a_record_tells_whether_its_owner_is_known() {
        let role = |rec| Slot::Rec(rec).role();
        let loose = || Rec::without_owner(Epoch(1), 1, b"1");
        assert_eq!(role(loose()), SlotRole::Loose);
        let owner = Some(Arc::new(NodeId::new("a@h", 1)));
        assert_eq!(role(Rec { owner, ..loose() }), SlotRole::Kept);
        assert_eq!(
            role(Rec::without_owner(Epoch(1), 2, b"\0")),
            SlotRole::Tombstone
        );
    }
}
