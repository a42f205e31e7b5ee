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
//! says nothing about how late an attempt can arrive: a busy actor gets 32 within a millisecond. So
//! an id has a time to live (TTL), and `dedup/old_ids.rs` bounds the memory that this takes. Why
//! this is enough:
//!
//! - Each executed request with a client id adds the id to the entries. An id leaves the entries
//!   only for the old ids, and leaves those only when it expires, or when more than
//!   [`REMEMBERED_IDS`] came after it.
//! - Entries and old ids are one value, which is backed up with the state that the requests
//!   produced. So no node loss separates a request's change from its id.
//! - Requests without a client id have their own quota of entries. However many there are, they
//!   push out no client id.
//!
//! A small reply to a client stays for a while after its eviction: see `dedup/old_replies.rs`.

mod anti_replay;
mod entry;
mod erasure;
mod fingerprint;
mod issuer;
mod old_ids;
mod old_replies;

use std::fmt;
use std::ops::Deref;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::blob::{Blob, Raw};
use super::codec;
use super::cpu_cache;
use super::defect::{Defect, Planted};
use super::types::RequestId;

use anti_replay::AntiReplayWindow;
pub(crate) use entry::replies;
use entry::{DedupEntry, FORWARDED, LONG, OF_CLIENT, entries_of, first_of, prefix_bytes};
pub use fingerprint::Fingerprint;
use issuer::SPAN_MAX;
pub(crate) use issuer::latest_finished;
pub use issuer::{INCARNATION_MAX, Issuer, OpenIds};
use old_ids::OldIds;
pub use old_ids::{REMEMBERED_IDS, REMEMBERED_MS};
use old_replies::{OLD_REPLIES_BYTES_MAX, OldReplies};

/// The size of the dedup window: how many replies an actor keeps for clients that gave an id, and
/// as many for nodes that forwarded a request. Older small replies to clients come on top.
pub const DEDUP_WINDOW_LEN: usize = 32;

/// For how many nodes the latest evicted id is kept. When the list is full, a retransmitted request
/// from an unlisted node counts as possibly executed.
const EVICTED_NODES_MAX: usize = 64;

/// How many bytes of short replies are kept. The limit exists because the window is backed up with
/// every write.
pub const DEDUP_BYTES_MAX: usize = 256 * 1024;

/// The greatest length of a short reply. Of the longer ones only the latest is kept, and they evict
/// no short one.
const SHORT_REPLY_MAX: usize = DEDUP_BYTES_MAX / 4;

/// Whether a reply of this length counts as long.
pub fn is_long(reply: usize) -> bool {
    reply > SHORT_REPLY_MAX
}

/// The replies to the last [`DEDUP_WINDOW_LEN`] requests of each sort (with and without a client
/// id), the client ids before them, and the latest small replies to those. An empty window is
/// serialized as two bytes. `B` holds the bytes, which a window borrows if it is only searched.
///
/// The entries are stored in serialized form, since every write serializes them. An entry consists
/// of the id, its span or a marker in place of the span, the id from the node if there are two ids,
/// the length of the reply, the reply, and perhaps a [`Fingerprint`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct DedupWindow<B = Vec<u8>> {
    /// The old replies, and then the latest entries. Both begin with the oldest.
    entries: B,
    /// None if no reply was evicted that may still be asked for. This must be the last field: it is
    /// large, and rarely changes.
    evicted: Option<Box<EvictedIds<B>>>,
}

/// The ids of requests whose replies were evicted.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct EvictedIds<B = Vec<u8>> {
    /// For each node, the latest id whose reply was evicted.
    of_nodes: Vec<RequestId>,
    of_clients: OldIds<B>,
    /// The leading entries, whose ids are in `of_clients`. This field is not serialized.
    replies: OldReplies,
    /// For the nodes in `of_nodes` with an eviction since the window was deserialized. This is not
    /// serialized.
    exactly: Vec<AntiReplayWindow>,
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
    /// The fingerprint of the call, if the client gave one with its id.
    pub fingerprint: Fingerprint,
}

/// The serialized form of a [`DedupWindow`], not validated yet. It is a tuple and never gains a
/// field, so it needs no length prefix, which would have to be moved into place with each write.
/// Later releases add their data as fields of the snapshot.
#[derive(Deserialize)]
struct SerializedWindow(Blob, Option<(Vec<RequestId>, OldIds)>);

/// Skips a serialized [`DedupWindow`] at the front of `bytes`, without copying. None if it is
/// truncated.
#[inline]
pub(super) fn skip(bytes: &mut &[u8]) -> Option<()> {
    codec::take_prefixed(bytes)?;
    let has_evicted = codec::take_varint(bytes)? > 0;
    if has_evicted {
        let of_nodes = usize::try_from(codec::take_varint(bytes)?).ok()?;
        *bytes = bytes.get(of_nodes.checked_mul(size_of::<RequestId>())?..)?;
        old_ids::skip(bytes)?;
    }
    Some(())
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
        }
    }
}

impl Serialize for DedupWindow {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (Raw(&self.entries), &self.evicted).serialize(to)
    }
}

impl Serialize for EvictedIds {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (&self.of_nodes, &self.of_clients).serialize(to)
    }
}

impl<'de> Deserialize<'de> for DedupWindow {
    /// Accepts a window from a peer if all its entries are complete.
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let SerializedWindow(entries, evicted) = SerializedWindow::deserialize(from)?;
        if prefix_bytes(&entries, |_, _| true) < entries.len() {
            return Err(D::Error::custom(
                "an entry of the dedup window is truncated",
            ));
        }
        let evicted = evicted.map(|(of_nodes, of_clients)| {
            Box::new(EvictedIds {
                replies: OldReplies::among(&entries, &of_clients),
                of_nodes,
                of_clients,
                exactly: Vec::new(),
            })
        });
        Ok(Self {
            entries: entries.to_vec(),
            evicted,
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
        let (entries, evicted): (_, Option<_>) = codec::read(window).unwrap_or_default();
        let evicted = evicted.map(|(of_nodes, of_clients)| {
            Box::new(EvictedIds {
                of_nodes,
                of_clients: OldIds::borrowed(of_clients),
                ..EvictedIds::default()
            })
        });
        Self { entries, evicted }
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
        let is_old = || self.has_failed(ids).is_some() && !planted.has(Defect::IdForgottenEarly);
        let is_over = is_over && !planted.has(Defect::LateRequest);
        if is_over || self.may_have_forgotten(ids, planted) || is_old() {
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
    pub fn is_reused(&self, ids: Ids) -> bool {
        let mut same_id = entries_of(&self.entries).filter(|entry| entry.once == ids.once);
        same_id.any(|entry| entry.fingerprint.contradicts(ids.fingerprint))
    }

    /// Whether a client's request failed, given that its reply is
    /// [evicted](DedupResult::Forgotten). None if it is unknown whether the request was executed.
    pub fn has_failed(&self, ids: Ids) -> Option<bool> {
        self.evicted.as_ref()?.of_clients.has_failed(ids.once?)
    }

    /// Whether a request that is not in the window may have been executed.
    fn may_have_forgotten(&self, Ids { id, again, .. }: Ids, planted: Planted) -> bool {
        // A node gives an id to each request that it forwards, unless it has handled the request
        // before.
        let Some(id) = id else { return again };
        let Some(evicted) = &self.evicted else {
            return false;
        };
        let is_overtaken = || {
            let exactly = evicted.exactly.iter().find(|it| it.is_for(id));
            exactly.is_some_and(|it| !it.may_have(id)) && !planted.has(Defect::OvertakenForgotten)
        };
        match evicted.latest_of_node(id) {
            Some(at) => id <= evicted.of_nodes[at] && !is_overtaken(),
            None => again && evicted.of_nodes.len() >= EVICTED_NODES_MAX,
        }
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
    /// Advances the clock to this Unix time in milliseconds, and drops expired client ids. A window
    /// whose clock is never advanced drops them only when there are too many.
    pub fn advance_clock(&mut self, now: u64) {
        if let Some(evicted) = &mut self.evicted {
            evicted.change_old_ids(&mut self.entries, |ids| ids.advance_clock(now));
            if evicted.of_nodes.is_empty() && evicted.of_clients.is_empty() {
                self.evicted = None;
            }
        }
    }

    /// Renews the client id of a duplicate if it is aging, and returns whether it has.
    pub(crate) fn renew(&mut self, once: RequestId, now: u64) -> bool {
        let Some(evicted) = &mut self.evicted else {
            return false;
        };
        let has_failed = evicted.of_clients.has_failed(once);
        let Some(has_failed) = has_failed.filter(|_| evicted.of_clients.is_aging(once, now)) else {
            return false;
        };
        evicted.change_old_ids(&mut self.entries, |ids| ids.advance_clock(now));
        if !evicted.of_clients.is_open(once) {
            evicted.replies.renew(&mut self.entries, once);
            evicted.change_old_ids(&mut self.entries, |ids| ids.push(once, has_failed));
        }
        true
    }

    /// Forgets all client ids with their replies, since a restore takes their changes back. The
    /// ids from nodes are evicted as usual, so no late duplicate of a forwarded request runs.
    pub(crate) fn forget_client_ids(&mut self) {
        let is_of_client = |entry: &DedupEntry<'_>| entry.once.is_some();
        while self.evict_oldest(false, is_of_client).is_some() {}
        if let Some(evicted) = &mut self.evicted {
            evicted.replies.remove(&mut self.entries, is_of_client);
            evicted.of_clients = OldIds::default();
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
        let Ids { once, id, span, .. } = ids;
        if once.or(id).is_none() {
            return;
        }
        let now = DedupEntry {
            once,
            id,
            span,
            reply,
            fingerprint: ids.fingerprint,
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
        let may_stay = |count: usize| count == DEDUP_WINDOW_LEN;
        while count >= most
            && let Some(forgotten) = self.evict_oldest(may_stay(count), |entry| {
                entry.once.is_some() == once.is_some()
            })
        {
            count -= 1;
            bytes -= of_like(forgotten);
        }
        while bytes > capacity
            && let Some(forgotten) =
                self.evict_oldest(false, |entry| of_like(entry.reply.len()) > 0)
        {
            bytes -= forgotten;
        }
        if let Some(evicted) = &mut self.evicted {
            evicted.raise_floor(id.and_then(|id| latest_finished(id, span)));
        }
        self.push(now);
    }

    /// Evicts the oldest reply of a sort, and records its ids. With `may_stay`, a small one becomes
    /// an old reply. Returns the length of the reply.
    fn evict_oldest(
        &mut self,
        may_stay: bool,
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
                let of_client = entry.once.map(|once| (once, entry.has_failed()));
                let forgotten = entry.reply.len();
                let to = self.entries.len() - younger.len();
                if may_stay && OldReplies::accept(&entry) {
                    evicted.replies.add(&mut self.entries, from..to);
                } else {
                    self.entries.drain(from..to);
                }
                if let Some((once, has_failed)) = of_client {
                    evicted.change_old_ids(&mut self.entries, |ids| ids.push(once, has_failed));
                }
                return Some(forgotten);
            }
            remaining = younger;
        }
    }

    fn push(&mut self, entry: DedupEntry<'_>) {
        let (first, second, span) = match (entry.once, entry.id) {
            (Some(once), None) => (once, None, OF_CLIENT),
            (Some(once), Some(id)) => (once, Some(id), FORWARDED),
            (None, Some(id)) => (id, None, entry.span.min(SPAN_MAX)),
            (None, None) => return,
        };
        self.entries.extend(<[u8; 16]>::from(first));
        self.entries.extend(span.to_le_bytes());
        if let Some(second) = second {
            self.entries.extend(<[u8; 16]>::from(second));
        }
        match u8::try_from(entry.reply.len()) {
            Ok(length) if length != LONG => self.entries.push(length),
            _ => {
                let length = u32::try_from(entry.reply.len());
                let length = length.expect("a reply is shorter than 4 GiB");
                self.entries.push(LONG);
                self.entries.extend(length.to_le_bytes());
            }
        }
        self.entries.extend_from_slice(entry.reply);
        if let Some(once) = entry.once {
            entry.fingerprint.push(once, &mut self.entries);
        }
    }

    /// An upper bound for the serialized length of this window after one more reply of `reply`
    /// bytes.
    pub(crate) fn weight_with(&self, reply: usize) -> usize {
        const OVERHEAD: usize = 128 + fingerprint::STORED_BYTES;
        if is_long(reply) {
            // A long reply replaces the other long ones.
            return self.weight_with(0) - self.long_bytes() + reply;
        }
        let of_evicted = |evicted: &EvictedIds| {
            evicted.of_nodes.len() * size_of::<RequestId>() + evicted.of_clients.weight()
        };
        let evicted = self.evicted.as_deref().map_or(0, of_evicted);
        evicted + self.entries.len() + reply + OVERHEAD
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

impl<B> EvictedIds<B> {
    /// The index of the latest evicted id from the same node.
    fn latest_of_node(&self, id: RequestId) -> Option<usize> {
        let mut latest = self.of_nodes.iter();
        latest.position(|latest| latest.issuer() == id.issuer())
    }
}

impl EvictedIds {
    /// Changes the old ids, and drops from `entries` the old replies whose ids are then gone.
    fn change_old_ids(&mut self, entries: &mut Vec<u8>, change: impl FnOnce(&mut OldIds)) {
        let before = self.of_clients.weight();
        change(&mut self.of_clients);
        if self.of_clients.weight() < before {
            self.replies.expire(entries, &self.of_clients);
        }
    }

    fn forget_node(&mut self, id: RequestId) {
        let floor = match self.latest_of_node(id) {
            Some(at) => {
                let mark = self.of_nodes[at];
                self.of_nodes[at] = mark.max(id);
                mark
            }
            None => {
                // The node may have had a high-water mark that a full list has lost.
                let may_be_lost = self.of_nodes.len() >= EVICTED_NODES_MAX;
                // A loop, since a window from a peer may have more entries than it should.
                while self.of_nodes.len() >= EVICTED_NODES_MAX {
                    let oldest = self.of_nodes.remove(0);
                    self.exactly.retain(|it| !it.is_for(oldest));
                }
                self.of_nodes.push(id);
                match may_be_lost {
                    true => id,
                    false => RequestId(id.0 - id.number()),
                }
            }
        };
        let at = self.exactly.iter().position(|it| it.is_for(id));
        let at = at.unwrap_or_else(|| {
            self.exactly.reserve_exact(1);
            self.exactly.push(AntiReplayWindow::above(floor));
            self.exactly.len() - 1
        });
        self.exactly[at].insert(id);
    }

    /// Records that the requests of a node are finished up to this id.
    fn raise_floor(&mut self, finished: Option<RequestId>) {
        if let Some(id) = finished
            && let Some(exactly) = self.exactly.iter_mut().find(|it| it.is_for(id))
        {
            exactly.raise_floor(id);
        }
    }
}

impl fmt::Debug for DedupWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
