//! The dedup window, which makes retries idempotent: the latest requests of an actor, each with its
//! reply. It is backed up with the state, so it moves with the actor from node to node.
//!
//! Rule: **Dedup window** (retries).
//!
//! ```text
//!   Issuer, at the client's node           dedup window, at the actor
//!      open ids ──── request: id, span ──▶ replies to requests that may be retried
//!         ▲                                    │     │ the reply does not fit
//!         └─────────────── reply ──────────────┘     ▼
//!                                          of a client: its id, for minutes
//!                                          of a node:   its latest id
//! ```
//!
//! A node that forwards a request gives it an id, and states how far back its own ids may still be
//! retried. Older requests were answered or abandoned: the actor evicts their replies, and does not
//! execute late duplicates. So a window has as many replies as there are requests in flight, rather
//! than always [`DEDUP_WINDOW_LEN`]. This follows RIFL's acknowledgements (Lee, Park, Kejriwal,
//! Matsushita and Ousterhout, 2015), without a session to maintain.
//!
//! *Failures are replies.* A duplicate can arrive late in many ways: its node sent the request
//! twice, or retransmitted it to another node under a new view, or the actor has moved meanwhile.
//! Only state that moves with the actor recognises all these duplicates. So the window also
//! remembers failed requests: a duplicate gets the same failure, and is not executed.
//!
//! *Eviction is safe.* When there are too many replies, the window evicts the oldest, and of the
//! long ones all but the latest. It keeps the latest evicted id of each node as a high-water mark.
//! The ids of a node increase, and its requests reach an actor in that order. So a request with a
//! later id was never executed, however many requests of other nodes were. A request with an
//! earlier id may have been executed: it is not executed again, and its outcome is unknown. Two
//! rules spare a node's own retransmissions that outcome while no node is lost. The reply to one
//! that was executed is in the reply cache (`engine/queues/reply_cache.rs`). One that was
//! overtaken, and never executed, is recognised by `dedup/anti_replay.rs`.
//!
//! *Client ids outlive their replies.* A first attempt can sit in the input of a hung node, while
//! the client is answered elsewhere and never asks again. When the node resumes, the attempt is new
//! to it and gets a new id from the node, so only the client's id shows that it was executed.
//! Client ids have no order, so the window must keep each one. The number of requests in between
//! says nothing about how late an attempt can arrive: a busy actor gets 32 within a millisecond.
//! Why no attempt within the actor's [`IdWindow`] is executed again:
//!
//! - Each executed request with a client id adds the id to the entries. It leaves them only for
//!   `kept_ids.rs`, or as a failure that is older than the window.
//! - A chosen id stays there until it expires (`old_ids.rs`, `applied_ids.rs`). A generated one may
//!   leave earlier, but then no try with its stamp runs (`generated_ids.rs`).
//! - All of this is one value, which is backed up with the state that the requests produced. So no
//!   node loss separates a request's change from its id.
//! - Requests without a client id have their own quota of entries. However many there are, they
//!   push out no client id.
//!
//! A small reply to a client stays for a while after its eviction: see `dedup/old_replies.rs`.

mod anti_replay;
mod applied_ids;
mod call_hash;
mod client_id;
mod entry;
mod erasure;
mod evicted;
mod fingerprint;
mod generated_ids;
mod issuer;
mod kept_ids;
mod old_ids;
mod old_replies;

use std::fmt;
use std::ops::Deref;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::blob::Raw;
use super::codec;
use super::cpu_cache;
use super::defect::{Defect, Planted};
use super::types::RequestId;

pub use applied_ids::{APPLIED_IDS, APPLIED_MS};
pub use call_hash::CallHash;
pub use client_id::{IdOrigin, IdStamp, IdWindow, REMEMBERED_MS};
pub use entry::IdDetails;
pub(crate) use entry::replies;
use entry::{DedupEntry, entries_of, first_of, prefix_bytes};
use evicted::{EvictedIds, SerializedEvictedIds};
pub use fingerprint::Fingerprint;
pub(crate) use issuer::latest_finished;
pub use issuer::{INCARNATION_MAX, Issuer, OpenIds};
use kept_ids::KeptIds;
pub use old_ids::{GAPS_MIN, REMEMBERED_IDS};
use old_replies::{OLD_REPLIES_BYTES_MAX, OldReplies};

/// The size of the dedup window: how many replies an actor keeps for clients that gave an id, and
/// as many for nodes that forwarded a request. Older small replies to clients come on top.
pub const DEDUP_WINDOW_LEN: usize = 32;

/// How many bytes of short replies are kept. The limit exists because the window is backed up with
/// every write.
pub const DEDUP_BYTES_MAX: usize = 256 * 1024;

/// The greatest length of a short reply. Of the longer ones only the latest is kept, and they evict
/// no short one.
const SHORT_REPLY_MAX: usize = DEDUP_BYTES_MAX / 4;

/// The most bytes by which one request grows a window, without its reply and its details.
pub(crate) const ENTRY_BYTES_MAX: usize = 160 + call_hash::STORED_BYTES;

/// Whether a reply of this length counts as long.
pub fn is_long(reply: usize) -> bool {
    reply > SHORT_REPLY_MAX
}

/// The replies to the last [`DEDUP_WINDOW_LEN`] requests of each sort (with and without a client
/// id), the client ids before them, and the latest small replies to those. An empty window is
/// serialized as two bytes. `B` holds the bytes, which a window borrows if it is only searched.
///
/// The entries are stored in serialized form, since every write serializes them: see `entry.rs`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct DedupWindow<B = Vec<u8>> {
    /// The old replies, and then the latest entries. Both begin with the oldest.
    entries: B,
    /// None if no reply was evicted that may still be asked for. This must be the last field: it is
    /// large, and rarely changes.
    evicted: Option<Box<EvictedIds<B>>>,
    /// See [`set_id_window`](Self::set_id_window). This is not serialized.
    id_window: Option<IdWindow>,
}

/// The ids by which an actor deduplicates a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Ids {
    /// The id from the client (an idempotency key). The client's retries on any node have the same
    /// id.
    pub once: Option<RequestId>,
    /// The id from the first node that forwarded the request.
    pub id: Option<RequestId>,
    /// See [`Issuer::span`].
    pub span: u16,
    /// The request was sent or handled before.
    pub again: bool,
    /// The hash of the call, if the client's node wants an exact comparison.
    pub call_hash: CallHash,
    /// The origin of the client id.
    pub origin: IdOrigin,
}

/// The serialized form of a [`DedupWindow`], not validated yet.
#[derive(Serialize, Deserialize)]
struct SerializedWindow<'a>(#[serde(borrow)] Raw<'a>, SerializedEvictedIds<'a>);

/// Skips a serialized [`DedupWindow`] at the front of `bytes`, without copying. None if it is
/// truncated.
#[inline]
pub(super) fn skip(bytes: &mut &[u8]) -> Option<()> {
    codec::take_prefixed(bytes)?;
    evicted::skip(bytes)
}

/// How many bytes were dropped from the front of the serialized entries `old`, if `new` continues
/// them. 0 if that is not evident. This is only a hint for a delta.
pub(super) fn dropped_bytes(old: &[u8], new: &[u8]) -> usize {
    let old = &old[..old.len().min(OLD_REPLIES_BYTES_MAX)];
    let is_first = |offset: usize| old[offset..].first_chunk::<16>() == new.first_chunk();
    let dropped = prefix_bytes(old, |_, offset| !is_first(offset));
    if is_first(dropped) { dropped } else { 0 }
}

impl Default for DedupWindow {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            evicted: None,
            id_window: None,
        }
    }
}

impl Serialize for DedupWindow {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let evicted = self.evicted.as_deref().map(EvictedIds::serialized);
        SerializedWindow(Raw(&self.entries), evicted.unwrap_or_default()).serialize(to)
    }
}

impl<'de> Deserialize<'de> for DedupWindow {
    /// Accepts a window from a peer if all its entries are complete.
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let SerializedWindow(Raw(entries), evicted) = SerializedWindow::deserialize(from)?;
        if prefix_bytes(entries, |_, _| true) < entries.len() {
            return Err(D::Error::custom(
                "an entry of the dedup window is truncated",
            ));
        }
        let mut evicted = evicted.read().map_err(D::Error::custom)?;
        if let Some(evicted) = &mut evicted {
            evicted.replies = OldReplies::among(entries, &evicted.of_clients);
        }
        Ok(Self {
            entries: entries.to_vec(),
            evicted,
            id_window: None,
        })
    }
}

/// The result of looking up a request in the dedup window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DedupResult<'a> {
    /// The request was not executed yet, so it may be executed now.
    New,
    /// The request was executed, with this reply.
    Replied(&'a [u8]),
    /// The request was executed and its reply is evicted, or it is no longer known whether it was
    /// executed. It must not be executed now.
    Forgotten,
}

impl<'a> DedupWindow<&'a [u8]> {
    /// Borrows a serialized window for lookups, which then scan its old replies too. A window that
    /// cannot be read is empty.
    pub(crate) fn borrowed(window: &'a [u8]) -> Self {
        let (Raw(entries), evicted): (_, SerializedEvictedIds<'a>) =
            codec::read(window).unwrap_or((Raw(&[]), SerializedEvictedIds::None));
        Self {
            entries,
            evicted: evicted.read().unwrap_or_default(),
            id_window: None,
        }
    }
}

impl<B: Deref<Target = [u8]>> DedupWindow<B> {
    /// Looks up a request, to decide whether it may be executed.
    pub fn lookup(&self, ids: Ids, planted: Planted) -> DedupResult<'_> {
        let mut is_over = false;
        for entry in self.entries() {
            let is_it = match ids.once {
                Some(_) => entry.once == ids.once,
                None => entry.once.is_none() && ids.id.is_some() && entry.id == ids.id,
            };
            if is_it {
                return DedupResult::Replied(entry.reply);
            }
            is_over |= ids.id.is_some_and(|id| entry.is_after(id));
        }
        let is_over = is_over && !planted.has(Defect::LateRequest);
        if is_over || self.may_have_forgotten(ids, planted) || self.may_have_run(ids, planted) {
            let reply = ids
                .once
                .and_then(|once| self.old_replies().find(&self.entries, once));
            return reply.map_or(DedupResult::Forgotten, DedupResult::Replied);
        }
        DedupResult::New
    }

    /// Prefetches the entries.
    #[inline]
    pub fn prefetch(&self) {
        cpu_cache::prefetch(&self.entries[..]);
    }

    /// Whether the window has the reply to another call under the client's id of this request.
    pub fn is_reused(&self, ids: Ids, fingerprint: &Fingerprint) -> bool {
        let mut same_id = entries_of(&self.entries).filter(|entry| entry.once == ids.once);
        same_id.any(|entry| {
            entry.call_hash.contradicts(ids.call_hash)
                || fingerprint.contradicts(entry.fingerprint())
        })
    }

    /// Whether a client's request failed, given that its reply is
    /// [evicted](DedupResult::Forgotten). None if it is unknown whether the request was executed.
    pub fn has_failed(&self, ids: Ids) -> Option<bool> {
        let kept = &self.evicted.as_ref()?.of_clients;
        let once = ids.once?;
        let in_window = kept.has_failed(once, ids.origin.stamp());
        in_window.or_else(|| kept.applied.contains(once).then_some(false))
    }

    /// Whether a request with this client id, which is in no entry, may have been executed.
    fn may_have_run(&self, ids: Ids, planted: Planted) -> bool {
        let (Some(once), Some(evicted)) = (ids.once, &self.evicted) else {
            return false;
        };
        let kept = &evicted.of_clients;
        let stamp = ids.origin.stamp();
        let is_dropped = stamp.is_some_and(|stamp| kept.generated.may_have_dropped(stamp));
        is_dropped && !planted.has(Defect::DroppedIdRunsAgain)
            || kept.has_failed(once, stamp).is_some() && !planted.has(Defect::IdForgottenEarly)
            || kept.applied.contains(once) && !planted.has(Defect::AppliedIdForgotten)
    }

    /// Whether a request with this id from a node, which is in no entry, may have been executed.
    fn may_have_forgotten(&self, Ids { id, again, .. }: Ids, planted: Planted) -> bool {
        // A node gives an id to each request that it forwards, unless it has handled the request
        // before.
        let Some(id) = id else { return again };
        let evicted = self.evicted.as_ref();
        evicted.is_some_and(|evicted| evicted.may_have(id, again, planted))
    }

    /// The latest entries, without the old replies.
    fn entries(&self) -> impl Iterator<Item = DedupEntry<'_>> {
        entries_of(&self.entries[self.old_replies().end()..])
    }

    fn old_replies(&self) -> OldReplies {
        let replies = self.evicted.as_ref().map(|evicted| evicted.replies);
        replies.unwrap_or_default()
    }
}

impl DedupWindow {
    /// Starts the rules and the formats that release 0.2.19 lacks. Until then, the window takes
    /// each id for a chosen one, and drops the oldest of those beyond about 15,000.
    pub fn set_id_window(&mut self, window: IdWindow) {
        self.id_window = Some(window);
    }

    /// Whether [`set_id_window`](Self::set_id_window) was called.
    pub fn has_id_window(&self) -> bool {
        self.id_window.is_some()
    }

    /// Counts the gap before a call at this Unix time, and drops the expired client ids.
    pub fn advance_clock(&mut self, now_ms: u64) {
        self.expire(now_ms, true);
    }

    /// Drops the client ids that have expired by the wall clock, and counts no gap.
    pub(crate) fn expire_idle(&mut self, now_ms: u64) {
        self.expire(now_ms, false);
    }

    fn expire(&mut self, now_ms: u64, is_call: bool) {
        let Some(evicted) = &mut self.evicted else {
            return;
        };
        let expire = |ids: &mut KeptIds| ids.expire(now_ms, is_call, self.id_window);
        if evicted.change_client_ids(&mut self.entries, expire) {
            evicted
                .replies
                .remove(&mut self.entries, |entry| entry.generated_at().is_none());
        }
        if evicted.of_nodes.is_empty() && evicted.of_clients.is_empty() {
            self.evicted = None;
        }
    }

    /// Forgets the failures under chosen ids that are older than the window, so that a quiet actor
    /// runs a late retry as a busy one does.
    pub(crate) fn forget_old_failures(&mut self, now_ms: u64) {
        let window_ms = self.id_window.unwrap_or_default().ms();
        let is_old = |entry: &DedupEntry<'_>| {
            entry.has_failed() && entry.chosen_at().is_some_and(|at| at + window_ms < now_ms)
        };
        while self.evict_oldest(Remainder::Nothing, is_old).is_some() {}
    }

    /// Whether a new chosen id must be refused.
    pub(crate) fn is_full(&self) -> bool {
        let evicted = self.evicted.as_ref();
        evicted.is_some_and(|evicted| evicted.of_clients.chosen.is_full())
    }

    /// Renews the client id of a duplicate if it is aging, and returns whether it has.
    pub(crate) fn renew(&mut self, once: RequestId) -> bool {
        let Some(evicted) = &mut self.evicted else {
            return false;
        };
        let window = self.id_window;
        let aging = evicted
            .of_clients
            .chosen
            .find_aging(once, window.unwrap_or_default());
        if let Some(has_failed) = aging {
            evicted.change_client_ids(&mut self.entries, |ids| {
                ids.push(once, None, has_failed, window)
            });
        }
        aging.is_some()
    }

    /// Forgets all client ids with their replies, since a restore takes their changes back. The
    /// ids from nodes are evicted as usual, so no late duplicate of a forwarded request runs.
    pub(crate) fn forget_client_ids(&mut self) {
        let is_of_client = |entry: &DedupEntry<'_>| entry.once.is_some();
        while self
            .evict_oldest(Remainder::Nothing, is_of_client)
            .is_some()
        {}
        if let Some(evicted) = &mut self.evicted {
            evicted.replies.remove(&mut self.entries, is_of_client);
            evicted.of_clients = KeptIds::default();
        }
        self.evicted.take_if(|evicted| evicted.of_nodes.is_empty());
    }

    /// Whether the window has ids that can expire, so that its clock must be advanced.
    pub fn has_expiring_ids(&self) -> bool {
        let evicted = self.evicted.as_ref();
        evicted.is_some_and(|evicted| !evicted.of_clients.is_empty())
    }

    /// Remembers the reply to a new request, if the request has an id. Evicts the replies that its
    /// span shows to be finished, and the oldest ones if there are more than `most` of one sort.
    /// With less than [`DEDUP_WINDOW_LEN`], as in checks, the window gets no old replies.
    ///
    /// # Panics
    /// If the reply is 4 GiB or longer. The limit for serialized replies is far lower.
    pub fn remember(&mut self, ids: Ids, reply: &[u8], most: usize) {
        self.remember_with(ids, &IdDetails::default(), reply, most);
    }

    /// Like [`remember`](Self::remember), with the details of the client's id.
    pub fn remember_with(&mut self, ids: Ids, details: &IdDetails, reply: &[u8], most: usize) {
        let Ids { once, id, span, .. } = ids;
        if once.or(id).is_none() {
            return;
        }
        let now = DedupEntry {
            once,
            id,
            span,
            reply,
            details: details.bytes(),
            call_hash: ids.call_hash,
        };
        // A client may retry under its own id, even if its node has received the reply.
        let is_acknowledged = |entry: &DedupEntry<'_>| {
            entry.once.is_none() && entry.id.is_some_and(|id| now.is_after(id))
        };
        // Short replies evict only short ones, and long replies only long ones.
        let of_like = |len: usize| match is_long(len) == is_long(reply.len()) {
            true => len,
            false => 0,
        };
        let capacity = match is_long(reply.len()) {
            true => 0,
            false => DEDUP_BYTES_MAX - reply.len(),
        };
        let (mut count, mut bytes, mut has_acknowledged) = (0, 0, false);
        for entry in self.entries() {
            if is_acknowledged(&entry) {
                has_acknowledged = true;
            } else {
                count += usize::from(entry.once.is_some() == once.is_some());
                bytes += of_like(entry.reply.len());
            }
        }
        if has_acknowledged {
            self.retain(|entry| !is_acknowledged(&entry));
        }
        // A loop, since a window from a peer may have more entries than it should. Only one becomes
        // an old reply, since `weight_with` allows for the ids of one.
        let remainder = |count: usize| match count {
            DEDUP_WINDOW_LEN => Remainder::SmallReply,
            _ => Remainder::Id,
        };
        while count >= most
            && let Some(forgotten) = self.evict_oldest(remainder(count), |entry| {
                entry.once.is_some() == once.is_some()
            })
        {
            count -= 1;
            bytes -= of_like(forgotten);
        }
        while bytes > capacity
            && let Some(forgotten) =
                self.evict_oldest(Remainder::Id, |entry| of_like(entry.reply.len()) > 0)
        {
            bytes -= forgotten;
        }
        if let Some(evicted) = &mut self.evicted {
            evicted.raise_floor(id.and_then(|id| latest_finished(id, span)));
        }
        now.push_to(&mut self.entries);
    }

    /// Evicts the oldest reply of a sort, and records its id from a node. Returns its length.
    fn evict_oldest(
        &mut self,
        remainder: Remainder,
        is_of_sort: impl Fn(&DedupEntry<'_>) -> bool,
    ) -> Option<usize> {
        let mut remaining = &self.entries[self.old_replies().end()..];
        loop {
            let from = self.entries.len() - remaining.len();
            let (entry, younger) = first_of(remaining)?;
            if is_of_sort(&entry) {
                let evicted = self.evicted.get_or_insert_default();
                if let Some(id) = entry.id {
                    evicted.forget_node(id);
                    // Only this entry may show that those requests were executed.
                    evicted.raise_floor(entry.latest_finished());
                }
                let once = entry.once.filter(|_| remainder != Remainder::Nothing);
                let of_client = once.map(|once| (once, entry.generated_at(), entry.has_failed()));
                let forgotten = entry.reply.len();
                let to = self.entries.len() - younger.len();
                if remainder == Remainder::SmallReply && OldReplies::accept(&entry) {
                    evicted.replies.add(&mut self.entries, from..to);
                } else {
                    self.entries.drain(from..to);
                }
                if let Some((once, stamp, has_failed)) = of_client {
                    let push =
                        |ids: &mut KeptIds| ids.push(once, stamp, has_failed, self.id_window);
                    evicted.change_client_ids(&mut self.entries, push);
                }
                return Some(forgotten);
            }
            remaining = younger;
        }
    }

    /// An upper bound for the serialized length of this window after one more reply of `reply`
    /// bytes.
    pub(crate) fn weight_with(&self, reply: usize) -> usize {
        if is_long(reply) {
            // A long reply replaces the other long ones.
            return self.weight_with(0) - self.long_bytes() + reply;
        }
        let of_evicted = |evicted: &EvictedIds| {
            evicted.of_nodes.len() * size_of::<RequestId>() + evicted.of_clients.weight()
        };
        let evicted = self.evicted.as_deref().map_or(0, of_evicted);
        evicted + self.entries.len() + reply + ENTRY_BYTES_MAX
    }

    /// The total size of the long replies.
    fn long_bytes(&self) -> usize {
        let lens = self.entries().map(|entry| entry.reply.len());
        lens.filter(|len| is_long(*len)).sum()
    }

    /// Keeps only those of the latest entries for which `keep` is true.
    fn retain(&mut self, keep: impl Fn(DedupEntry<'_>) -> bool) {
        let mut from = self.old_replies().end();
        let mut to = from;
        while let Some((entry, remaining)) = first_of(&self.entries[from..]) {
            let next = self.entries.len() - remaining.len();
            if keep(entry) {
                self.entries.copy_within(from..next, to);
                to += next - from;
            }
            from = next;
        }
        self.entries.truncate(to);
    }

    /// How many requests are remembered, apart from the old replies.
    pub fn len(&self) -> usize {
        self.entries().count()
    }

    /// Whether no request is remembered.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The latest requests and their replies, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (RequestId, &[u8])> {
        replies(&self.entries[self.old_replies().end()..])
    }
}

/// What a window keeps for a client when it evicts a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Remainder {
    Nothing,
    Id,
    /// The id, and a small reply as an old one.
    SmallReply,
}

impl fmt::Debug for DedupWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
