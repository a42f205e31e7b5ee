//! The slots of a part, one for each key: the state of a server that lives here, or a copy.

use std::sync::Arc;

use smallvec::SmallVec;

use super::super::blob::Blob;
use super::super::snapshot::is_blank;
use super::super::types::{Epoch, NodeId};
use super::messages::Request;
use super::store::lagging::Listed;
use super::store::queue::Queue;
use super::store::table::{Role, Tagged};

/// Which of the first nodes of a ranking have a copy: the bit `1 << rank` stands for the node of that rank.
pub(super) type Acks = u16;

/// The number of the install after which we last looked at a slot. The numbers wrap around.
pub(super) type Stamp = u16;

/// Where the answer to a request goes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Origin {
    /// A client of this node, by the driver's token.
    Local(u64),
    /// A node that forwarded it, by that node's token.
    Peer(NodeId, u64),
}

/// A request that is not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Pending {
    pub(super) origin: Origin,
    pub(super) request: Request,
}

/// A request that was handled, and whose answer waits for the keepers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Handled {
    pub(super) ver: u64,
    pub(super) pending: Pending,
    pub(super) reply: Blob,
}

/// A key that this node owns. The fields that a request needs come first, up to the first item of `waiting`, since the
/// processor's cache has no room for all keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[repr(C)]
pub(super) struct Own {
    pub(super) gen_: Epoch,
    pub(super) ver: u64,
    /// The tick of the last Put.
    pub(super) put_at: u64,
    /// Where the key is in `lagging`.
    pub(super) listed: Listed,
    /// Keepers must have this version before this node is done with the epoch's sync.
    pub(super) sync_ver: u64,
    /// Whether this epoch's sync waits for the key.
    pub(super) unsettled: bool,
    pub(super) server: Server,
    pub(super) stamp: Stamp,
    /// The current keepers, each with the highest version of this generation that it acknowledged; mostly there is one.
    pub(super) keepers: SmallVec<[(NodeId, Option<u64>); 1]>,
    pub(super) data: Blob,
    /// Requests that were handled. Their replies leave as soon as the keepers have the version.
    pub(super) waiting: Queue<Handled>,
    /// Requests for the server, in order, that it has not handled yet.
    pub(super) running: Queue<Pending>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Server {
    /// Started, as far as this part knows.
    Up,
    /// Ended; the supervisor will restart it.
    Restarting,
    /// Ended; the next request starts it.
    Down,
}

/// The state in a record. A short state is in the record itself. There are millions of records, and a [`Blob`] would be larger.
pub(super) type State = SmallVec<[u8; 16]>;

/// A copy of a key that another node owns, or that no node owns.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Rec {
    pub(super) gen_: Epoch,
    pub(super) ver: u64,
    pub(super) data: State,
    /// All records of one owner share this id, since there are millions of records.
    pub(super) owner: Option<Arc<NodeId>>,
    /// Whether the owner has confirmed by a Put that it owns the key. A grant alone does not confirm that.
    pub(super) confirmed: bool,
    /// While copies are missing: the nodes that have acknowledged the Hold of this record. None if all copies are in place.
    pub(super) acks: Option<Acks>,
    pub(super) stamp: Stamp,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Slot {
    Own(Box<Own>),
    Rec(Rec),
}

impl Slot {
    /// Whether the slot has only the replies to past requests, and no state: the server was deleted, or its calls have failed.
    pub(super) fn has_lost_its_state(&self) -> bool {
        !self.data().is_empty() && is_blank(self.data())
    }

    /// The encoded snapshot of the server.
    pub(super) fn data(&self) -> &[u8] {
        match self {
            Self::Own(own) => &own.data,
            Self::Rec(rec) => &rec.data,
        }
    }
}

impl Slot {
    /// Whether copies of the key are missing.
    pub(super) fn is_unsettled(&self) -> bool {
        match self {
            Self::Own(own) => own.unsettled,
            Self::Rec(rec) => rec.acks.is_some(),
        }
    }
}

impl Slot {
    pub(super) fn stamp(&self) -> Stamp {
        match self {
            Self::Own(own) => own.stamp,
            Self::Rec(rec) => rec.stamp,
        }
    }

    pub(super) fn set_stamp(&mut self, stamp: Stamp) {
        match self {
            Self::Own(own) => own.stamp = stamp,
            Self::Rec(rec) => rec.stamp = stamp,
        }
    }
}

impl Tagged for Slot {
    fn role(&self) -> Role {
        match self {
            Self::Own(_) => Role::Owned,
            Self::Rec(rec) if rec.confirmed && rec.owner.is_some() => Role::Kept,
            Self::Rec(rec) if rec.owner.is_none() && is_blank(&rec.data) => Role::Blank,
            Self::Rec(_) => Role::Loose,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::store::table::Content;
    use super::*;

    #[test]
    fn an_entry_of_the_table_takes_a_block_of_96_bytes() {
        // mimalloc has blocks of 80, 96 and 112 bytes, and adds 7 for the alignment where a size is no power of two.
        assert_eq!(size_of::<Content<Slot>>(), 88);
    }

    #[test]
    fn the_role_of_a_record_tells_whether_its_owner_is_known() {
        let role = |rec| Slot::Rec(rec).role();
        let loose = || Rec::without_owner(Epoch(1), 1, b"1");
        assert_eq!(role(loose()), Role::Loose);
        let owner = Some(Arc::new(NodeId::new("a@h", 1)));
        assert_eq!(role(Rec { owner, ..loose() }), Role::Kept);
        assert_eq!(role(Rec::without_owner(Epoch(1), 2, b"\0")), Role::Blank);
    }
}
