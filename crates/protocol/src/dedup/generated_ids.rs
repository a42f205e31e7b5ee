//! The ids that nodes have generated for their own retries, after the eviction of their replies.
//!
//! Rule: **Generated ids** (retries).
//!
//! ```text
//!   new ids ──▶ current generation ──▶ previous generation ──▶ floors: a stamp for each issuer
//! ```
//! These ids need no limit on their rate, since dropping one is always safe. Each has an
//! [`IdStamp`], and a generation that is dropped raises the *floor* of each of its issuers. A try
//! whose stamp is not above its floor is not executed, and its outcome is unknown. The stamps of
//! one issuer are only compared with each other, so no clock of another node matters.
//!
//! A floor is forgotten only when its ids are older than the window, and its stamp than a day. Or
//! else the actor has more issuers than [`ISSUERS_MAX`], and that stamp is the oldest.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::applied_ids::APPLIED_MS;
use super::client_id::{IdStamp, IdWindow, has_failed_in, short_id};
use crate::blob::Raw;
use crate::codec;
use crate::types::RequestId;

/// For how many processes an actor keeps a floor.
const ISSUERS_MAX: usize = 256;

/// The size of a short id, and of a stamp.
const ITEM_BYTES: usize = 8;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct GeneratedIds<B = Vec<u8>> {
    /// The Unix time at which the current generation began. 0 before the first clock reading.
    began_ms: u64,
    /// The current generation, and the previous one.
    generations: [IdGeneration<B>; 2],
    /// The latest stamp of each issuer among the dropped ids.
    floors: B,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct IdGeneration<B> {
    /// The latest stamp of each issuer.
    latest: B,
    /// The short ids. The newest comes first, so that a patch omits the others.
    ids: B,
}

/// The serialized form of [`GeneratedIds`].
#[derive(Serialize, Deserialize)]
pub(super) struct SerializedGeneratedIds<'a>(
    u64,
    #[serde(borrow)] [(Raw<'a>, Raw<'a>); 2],
    Raw<'a>,
);

/// Skips a [`SerializedGeneratedIds`] at the front of `bytes`. None if it is truncated.
pub(super) fn skip(bytes: &mut &[u8]) -> Option<()> {
    codec::take_varint(bytes)?;
    (0..5).try_for_each(|_| codec::take_prefixed(bytes).map(drop))
}

impl<'a, B: From<&'a [u8]>> From<SerializedGeneratedIds<'a>> for GeneratedIds<B> {
    fn from(
        SerializedGeneratedIds(began_ms, generations, floors): SerializedGeneratedIds<'a>,
    ) -> Self {
        Self {
            began_ms,
            generations: generations.map(|(latest, ids)| IdGeneration {
                latest: latest.0.into(),
                ids: ids.0.into(),
            }),
            floors: floors.0.into(),
        }
    }
}

impl<B: Deref<Target = [u8]>> GeneratedIds<B> {
    /// Whether the call with this id failed. None if the id is not stored.
    pub(super) fn has_failed(&self, id: RequestId, stamp: IdStamp) -> Option<bool> {
        // A new id is usually later than all evicted ones, which saves the search.
        let generations = self.generations.iter();
        generations
            .filter(|generation| covers(&generation.latest, stamp))
            .find_map(|generation| has_failed_in(&generation.ids, id))
    }

    /// Whether an id with this stamp may have been dropped.
    pub(super) fn may_have_dropped(&self, stamp: IdStamp) -> bool {
        covers(&self.floors, stamp)
    }
}

impl GeneratedIds {
    pub(super) fn push(
        &mut self,
        id: RequestId,
        stamp: IdStamp,
        has_failed: bool,
        window: IdWindow,
    ) {
        if self.generations[0].ids.len() >= usize::from(window.generation_len) * ITEM_BYTES {
            self.rotate();
        }
        let current = &mut self.generations[0];
        raise(&mut current.latest, stamp);
        current
            .ids
            .splice(0..0, short_id(id, has_failed).to_le_bytes());
    }

    /// Drops the generations whose ids are all older than the window, by the wall clock.
    pub(super) fn expire(&mut self, now_ms: u64, window: IdWindow) {
        let age_ms = match self.began_ms {
            0 => 0,
            began_ms => now_ms.abs_diff(began_ms),
        };
        if age_ms > window.ms() {
            self.rotate();
            let recent = stamps(&self.floors).filter(|floor| floor.time_ms() + APPLIED_MS > now_ms);
            self.floors = recent.flat_map(|floor| floor.0).collect();
        }
        if age_ms > 2 * window.ms() {
            self.rotate();
        }
        if self.began_ms == 0 && !self.is_empty() {
            self.began_ms = now_ms;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.floors.is_empty() && self.id_bytes() == 0
    }

    /// How many bytes the ids have.
    pub(super) fn id_bytes(&self) -> usize {
        self.generations
            .iter()
            .map(|generation| generation.ids.len())
            .sum()
    }

    /// How many bytes the ids and the stamps have.
    pub(super) fn weight(&self) -> usize {
        let latest = self
            .generations
            .iter()
            .map(|generation| generation.latest.len());
        self.id_bytes() + latest.sum::<usize>() + self.floors.len()
    }

    pub(super) fn serialized(&self) -> SerializedGeneratedIds<'_> {
        let generations = self.generations.each_ref();
        let generations =
            generations.map(|generation| (Raw(&generation.latest), Raw(&generation.ids)));
        SerializedGeneratedIds(self.began_ms, generations, Raw(&self.floors))
    }

    /// Drops the previous generation, and begins a new one.
    fn rotate(&mut self) {
        self.generations.swap(0, 1);
        let dropped = std::mem::take(&mut self.generations[0]);
        stamps(&dropped.latest).for_each(|stamp| raise(&mut self.floors, stamp));
        self.began_ms = 0;
    }
}

fn stamps(list: &[u8]) -> impl Iterator<Item = IdStamp> {
    list.as_chunks().0.iter().copied().map(IdStamp)
}

/// Whether the list has this stamp, or a later one of its issuer.
fn covers(list: &[u8], stamp: IdStamp) -> bool {
    stamps(list).any(|listed| listed.issuer() == stamp.issuer() && listed >= stamp)
}

/// Makes the list cover a stamp. In a full list, a new issuer replaces the oldest.
fn raise(list: &mut Vec<u8>, stamp: IdStamp) {
    let listed = list.as_chunks_mut::<ITEM_BYTES>().0;
    let is_same = |listed: &&mut [u8; ITEM_BYTES]| IdStamp(**listed).issuer() == stamp.issuer();
    if let Some(same) = listed.iter_mut().find(is_same) {
        *same = stamp.0.max(*same);
    } else if listed.len() < ISSUERS_MAX {
        list.extend(stamp.0);
    } else if let Some(oldest) = listed
        .iter_mut()
        .min_by_key(|listed| IdStamp(**listed).time_ms())
    {
        *oldest = stamp.0;
    }
}
