//! The origin and the stamp of a client id, and the window for which an actor keeps it.

use serde::{Deserialize, Serialize};

use crate::defect::Planted;
use crate::types::RequestId;

/// The default and the longest [`IdWindow`]. A user who reloads a page, and a proxy that retries
/// after a minute, are done by then. A tombstone is retained as long, since it holds such ids.
pub const REMEMBERED_MS: u64 = 5 * 60 * 1_000;

/// How many ids a generation of `generated_ids.rs` has.
const GENERATION_LEN: u16 = 8_192;

/// The bits of an [`IdStamp`] that hold its time.
const TIME_BITS: u32 = 48;

/// The origin of a client id: a caller, a handler or a node.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub enum IdOrigin {
    /// A caller has chosen it, and its retries have the same arguments.
    #[default]
    Caller,
    /// A handler or a job has chosen it. It may run again, and compute other arguments.
    Handler,
    /// A node has generated it. No try with an earlier stamp can be executed.
    Node(IdStamp),
}

/// The process that has generated an id, and its time then. The stamps of one issuer are ordered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct IdStamp(pub(super) [u8; 8]);

/// For how long the actors of a type keep the ids of clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct IdWindow {
    ms: u32,
    pub(super) generation_len: u16,
    pub(super) planted: Planted,
}

impl IdOrigin {
    /// The stamp of a generated id.
    pub fn stamp(self) -> Option<IdStamp> {
        match self {
            Self::Node(stamp) => Some(stamp),
            Self::Caller | Self::Handler => None,
        }
    }
}

impl IdStamp {
    /// The stamp of an issuer at about this Unix time. The time of an issuer must never decrease.
    pub fn new(issuer: u16, time_ms: u64) -> Self {
        Self::pack(issuer.max(1), time_ms)
    }

    /// The stamp that an actor gives a chosen id. It has no issuer.
    pub(super) fn of_actor(now_ms: u64) -> Self {
        Self::pack(0, now_ms)
    }

    pub(super) fn is_generated(self) -> bool {
        self.issuer() != 0
    }

    pub(super) fn issuer(self) -> u64 {
        u64::from_be_bytes(self.0) >> TIME_BITS
    }

    pub(super) fn time_ms(self) -> u64 {
        u64::from_be_bytes(self.0) & ((1 << TIME_BITS) - 1)
    }

    fn pack(issuer: u16, time_ms: u64) -> Self {
        let time_ms = time_ms.min((1 << TIME_BITS) - 1);
        Self((u64::from(issuer) << TIME_BITS | time_ms).to_be_bytes())
    }
}

impl IdWindow {
    /// A window of this length, but of at most [`REMEMBERED_MS`].
    pub fn new(ms: u64) -> Self {
        Self {
            ms: ms.min(REMEMBERED_MS) as u32,
            generation_len: GENERATION_LEN,
            planted: Planted::NONE,
        }
    }

    /// For checks: shrinks the generations, and plants defects.
    #[must_use]
    pub fn for_checks(self, generation_len: u16, planted: Planted) -> Self {
        Self {
            generation_len,
            planted,
            ..self
        }
    }

    pub(super) fn ms(self) -> u64 {
        self.ms.into()
    }
}

impl Default for IdWindow {
    fn default() -> Self {
        Self::new(REMEMBERED_MS)
    }
}

/// The highest bit of a short id flags that its call failed.
pub(super) const FAILED: u64 = 1 << 63;

/// The 63 bits that are kept of an id after its reply. Client ids are hashes, or random. Even at an
/// actor with the most ids, only one new call in 10^13 collides with another by chance.
pub(super) fn short_id(id: RequestId, has_failed: bool) -> u64 {
    let flag = if has_failed { FAILED } else { 0 };
    (id.0 ^ id.0 >> 64) as u64 & !FAILED | flag
}

/// Whether the call with this id failed, according to a list of short ids. None if it is not there.
pub(super) fn has_failed_in(list: &[u8], id: RequestId) -> Option<bool> {
    let wanted = short_id(id, false);
    let mut short_ids = list.as_chunks().0.iter().map(|id| u64::from_le_bytes(*id));
    let found = short_ids.find(|short_id| short_id & !FAILED == wanted)?;
    Some(found & FAILED != 0)
}
