//! Read-only queries for the driver, between two steps. A query changes nothing, so it sees a slot
//! as it is, even before the sweep has reached it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Engine, SlotInfo};
use crate::blob::Blob;
use crate::engine::calls::timers;
use crate::engine::containers::bases::Bases;
use crate::engine::epoch::readers;
use crate::engine::home::directory;
use crate::engine::messages::{Copied, Msg, Patch, Record};
use crate::engine::replication::patch::LARGE_BYTES;
use crate::engine::replication::{leave, owner, passivation, refresh};
use crate::engine::slots::{Holdings, Own};
use crate::types::{ActorKind, DurabilityMode, Epoch, Key, KeyRef, NodeId};
use crate::view::View;

impl Engine {
    /// The epoch that messages are sent in.
    pub fn epoch(&self) -> Epoch {
        self.cx.layout.epoch()
    }

    /// The installed view.
    pub fn view(&self) -> &View {
        self.cx.layout.view()
    }

    /// Whether this node sent its `Done` of the installed epoch.
    pub fn done_sent(&self) -> bool {
        self.cx.barrier.is_done_sent()
    }

    /// Whether [`Input::Repair`](super::super::Input::Repair) has work to do: keys to sweep after
    /// an install, or copies to send for the first time.
    pub fn is_repairing(&self) -> bool {
        self.slots.is_repairing()
    }

    /// Whether this shard wants a new view with the same members, so that it can drop tombstones.
    pub fn wants_view(&self) -> bool {
        self.slots.wants_view(&self.cx)
    }

    /// Whether requests wait on probation, or the last one sent may still crash its node.
    pub fn has_requests_on_probation(&self) -> bool {
        self.probation.is_in_progress(&self.forwards, self.cx.tick)
    }

    /// Whether the only requests left are those of peers that this node has not started. A leaving
    /// node never starts them. It also waits until its replies are acknowledged.
    pub fn is_quiet(&self) -> bool {
        leave::is_quiet(&self.pending_requests, &self.unrouted)
    }

    /// How many requests are pending.
    pub fn pending(&self) -> usize {
        self.pending_requests.pending()
    }

    /// Whether some member refuses copies, for lack of memory.
    pub(crate) fn has_refusing_members(&self) -> bool {
        !self.cx.headroom.refusing.is_empty()
    }

    /// Whether actors must wait with their queued calls, until peers acknowledge more replies.
    pub fn is_reply_cache_full(&self) -> bool {
        self.pending_requests.reply_cache.is_full()
    }

    /// The bytes of all pending requests, replies and parked messages.
    pub fn held_bytes(&self) -> usize {
        self.pending_requests.bytes() + self.parked.bytes()
    }

    /// About how much memory the slots take.
    pub fn stored_bytes(&self) -> usize {
        self.slots.bytes() + self.slots.tracked_bytes()
    }

    /// How many actors this shard has, owned or copied.
    pub fn actors(&self) -> usize {
        self.slots.actors()
    }

    /// Counts the slots of this shard by role.
    pub fn holdings(&self) -> Holdings {
        self.slots.holdings()
    }

    /// The keys that this node owns, unordered: sorting millions of keys would be slow.
    pub fn owned_keys(&self) -> impl Iterator<Item = Key> {
        let slots = self.slots.unswept().unsorted();
        slots.filter_map(|(key, slot)| slot.as_own().map(|_| key))
    }

    /// The hashes of all keys, unordered. Unlike buckets, they stay valid when the table grows.
    pub fn key_hashes(&self) -> Vec<u64> {
        self.slots.unswept().hashes().collect()
    }

    /// The slots whose keys have this hash.
    pub fn slots_with_hash(&self, hash: u64) -> impl Iterator<Item = SlotInfo<'_>> {
        self.slots.unswept().with_hash(hash).map(|(key, slot)| {
            let (gen_, ver) = slot.version();
            SlotInfo {
                key,
                gen_,
                ver,
                data: slot.data(),
                is_under_replicated: slot.is_under_replicated(),
            }
        })
    }

    /// Prefetches the memory that the next steps with these keys will need; see
    /// [`PREFETCHED`](super::super::PREFETCHED).
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = KeyRef<'a>>) {
        self.slots.prefetch(keys);
    }

    /// Whether this node is the home of `key`, and may answer claims for it.
    pub fn has_authority(&self, key: &Key) -> bool {
        let slot = self.slots.unswept().get(key);
        directory::has_authority(&self.cx, &self.key_recoveries, key, slot)
    }

    /// The keepers of `key`, if this node owns it.
    pub fn keepers_of(&self, key: &Key) -> Option<impl Iterator<Item = &NodeId>> {
        self.own(key).map(Own::keeper_ids)
    }

    /// The member that may have an outdated record of `key`, if this node owns the key.
    pub fn outdated_holder(&self, key: &Key) -> Option<&NodeId> {
        self.own(key)?;
        refresh::outdated_holder(&self.cx, key)
    }

    /// Whether this node owns `key`, and in which generation.
    pub fn owns(&self, key: &Key) -> Option<Epoch> {
        self.own(key).map(|own| own.gen_)
    }

    /// The actors whose mailboxes have lately refused a call.
    pub fn overloaded(&self) -> impl Iterator<Item = &Key> {
        self.mailboxes.overloaded()
    }

    /// The record of `key` that this node keeps for others.
    pub fn record(&self, key: &Key) -> Option<Record<'_>> {
        let rec = self.slots.unswept().get(key)?.as_rec()?;
        let owner = rec.owner.as_deref();
        Some((rec.gen_, rec.ver, &rec.data, owner, rec.confirmed))
    }

    /// The state of `key` if this node owns it: generation, version, state.
    pub fn owned_state(&self, key: &Key) -> Option<(Epoch, u64, &Blob)> {
        self.own(key).map(|own| (own.gen_, own.ver, &own.data))
    }

    /// The version of `key` from which its actor may answer reads by itself. This is the latest
    /// version, if this node owns the key, all keepers have that version, and no reply waits for
    /// them. It comes with the strongest mode of such a read.
    pub fn readable_version(&self, key: &Key) -> Option<(u64, DurabilityMode)> {
        owner::readable_version(&self.cx, key, self.own(key)?)
    }

    /// The version of an actor that all its keepers have. None if this node does not own the actor
    /// in that generation.
    pub fn backed_up(&self, key: &Key, gen_: Epoch) -> Option<u64> {
        let own = self.own(key).filter(|own| own.gen_ == gen_)?;
        // A sole active member has no keepers. In the next view it still has none, until the sweep
        // reaches this key.
        let lacks_keepers = own.keepers.is_empty() && self.cx.layout.backups() > 0;
        Some(own.acked().filter(|_| !lacks_keepers).unwrap_or(0))
    }

    /// Whether the actor of `key` can be passivated now: it is idle, and its keepers have its
    /// state.
    pub fn may_passivate(&self, key: &Key, gen_: Epoch) -> bool {
        let (cx, slots) = (&self.cx, &self.slots);
        passivation::may_passivate(cx, slots, &self.leave, &self.moves, key, gen_)
            && !self.durable.has(key)
    }

    /// Whether the actor of `key` can begin to move to the member `to`.
    pub fn may_move(&self, key: &Key, gen_: Epoch, to: &NodeId) -> bool {
        let layout = &self.cx.layout;
        let is_target = to != layout.me() && layout.placement().hosts(to, key.kind());
        let fits = |own: &Own| {
            own.gen_ == gen_ && readers::reader_instead_of(&self.cx, to, key, &own.data).is_none()
        };
        is_target && self.allows_moves() && self.own(key).is_some_and(fits)
    }

    /// The member to which an actor of this node must move, since only others can read its state.
    pub fn reader_to_move_to(&self, key: &Key) -> Option<&NodeId> {
        readers::reader_instead_of(&self.cx, self.cx.layout.me(), key, &self.own(key)?.data)
    }

    /// Whether this node is the home of `key` in the installed view.
    pub fn is_home(&self, key: &Key) -> bool {
        self.cx.layout.is_home(key)
    }

    /// The key in this bucket of the table.
    pub fn key_at(&self, bucket: usize) -> Option<Key> {
        self.slots.unswept().key_at(bucket)
    }

    /// Whether this node is about to leave, and starts no request of a peer.
    pub fn is_quiescing(&self) -> bool {
        self.leave.is_quiescing()
    }

    /// The actors that could move, and whose requests are deferred. Each comes with its generation.
    pub fn deferred(&self) -> Vec<(Key, Epoch)> {
        if !self.allows_moves() {
            return Vec::new();
        }
        let owned = |key: Key| self.owns(&key).map(|gen_| (key, gen_));
        self.unrouted.keys().into_iter().filter_map(owned).collect()
    }

    /// The member to which a quiescing node should move the actor of `key`. None if no peer waits
    /// for the actor, or no member can take it.
    pub fn successor(&self, key: &Key) -> Option<NodeId> {
        leave::successor(&self.cx, &self.unrouted, key, &self.own(key)?.data)
    }

    /// Whether the requests for `key` are deferred, since its actor is about to move.
    pub fn is_moving(&self, key: &Key) -> bool {
        self.moves.is_draining(key)
    }

    /// Whether the actor of `key` has handled and answered all requests, and is not moving.
    pub fn is_idle(&self, key: &Key) -> bool {
        let is_idle = |own: &Own| own.running.is_empty() && own.waiting.is_empty();
        self.own(key).is_some_and(is_idle) && !self.is_moving(key) && !self.durable.has(key)
    }

    /// Whether a write of `key` would bring a keeper its first copy, as far as this owner knows.
    pub fn lacks_copy(&self, key: &Key) -> bool {
        self.own(key)
            .is_some_and(|own| own.may_lack_copies && own.acked().is_none())
    }

    /// The actors that an import has paused, by the copies of this shard. Only the home's copy is
    /// always current.
    pub fn paused_actors(&self) -> &BTreeSet<Key> {
        self.slots.paused_actors()
    }

    /// The actors that have dead letters, each with their number, by the copies of this shard. Only
    /// the home's copy is always current.
    pub fn dead_letters(&self) -> &BTreeMap<Key, u64> {
        self.slots.dead_letters()
    }

    /// The number of buckets in the slot table.
    pub fn buckets(&self) -> usize {
        self.slots.unswept().buckets()
    }

    /// The actor type and the serialized snapshot or stub in this bucket of the table.
    pub fn snapshot_at(&self, bucket: usize) -> Option<(ActorKind, &[u8])> {
        let (key, slot) = self.slots.unswept().content_at(bucket)?;
        Some((key.kind(), slot.data()))
    }

    /// The due time of the timer that fires now. This is the time that the actor has stored, even
    /// if a wrong clock has set it.
    pub fn time_of(&self, key: &Key, now: u64) -> u64 {
        timers::time_of(&self.slots, key, now)
    }

    /// The copy of `key` that `to` lacks now. None if `to` has it, or no longer needs to keep it.
    pub fn copy_of(&self, key: &Key, to: &NodeId) -> Option<Copied<'_>> {
        self.slots.copy_of(&self.cx, key, to)
    }

    /// The offer that replaces the copy of `key` for `to`, and the size of that copy.
    pub(crate) fn offer_of(&self, key: &Key, to: &NodeId) -> Option<(Msg, usize)> {
        let copied = self.slots.missing_copy(&self.cx, key, to)?;
        self.offers.make(&self.cx, (key, to), copied)
    }

    /// The request that `to` write `key` to its disk. None if no durable reply waits for that.
    pub(crate) fn sync_of(&self, key: Key, to: &NodeId) -> Option<Msg> {
        self.durable.sync_of(key, to)
    }

    /// The delta between this copy and the version that was sent last. None if the whole state
    /// should be sent.
    pub(crate) fn patch_of(
        &self,
        (key, peer): (&Key, &NodeId),
        copied: Copied<'_>,
        bases: &mut Bases,
    ) -> Option<Patch> {
        let has_base = !bases.is_empty() && copied.data.len() >= LARGE_BYTES;
        if let Some(bytes) = self.cx.headroom.for_caches.filter(|_| has_base) {
            let peers = self.view().members.len().saturating_sub(1).max(1);
            // One state always fits, since its whole copies would take more.
            bases.limit_to((bytes / peers).max(2 * copied.data.len()));
        }
        self.patches.make(key, &self.slots, peer, copied, bases)
    }

    fn allows_moves(&self) -> bool {
        self.cx.barrier.is_complete()
    }

    pub(super) fn own(&self, key: &Key) -> Option<&Own> {
        self.slots.unswept().get(key)?.as_own()
    }
}
