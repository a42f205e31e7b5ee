//! One activation of an actor on this node, from its start until it crashes, is passivated or
//! moves. This is the data that the actor, its shard and its clients share.

use std::borrow::Cow;
use std::sync::Mutex;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};

use crate::call::Version;
use crate::call::key_privacy::{Audience, KeyPrivacy};
use crate::error::Crash;
use crate::log::replace_key;
use crate::protocol::balance::{CallHistory, Caller, Callers};
use crate::protocol::types::{ClusterId, DurabilityMode, Epoch, Key};
use crate::protocol::view::View;
use crate::util::sync::lock;

use super::usage::ActorUsage;
use crate::runtime::membership::lease::SharedLease;
use crate::runtime::shard::idle::WheelTime;

/// No version is known to be backed up. No actor reaches this one.
const NOT_BACKED_UP: (ClusterId, Epoch, u64) = (ClusterId(0), Epoch(0), u64::MAX);

/// One activation of an actor on this node. Once it has ended, the shard discards the outcomes of
/// its calls.
///
/// With the counts of its `Arc` it takes three cache lines, and a write needs only the first two.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Instance {
    pub(crate) key: Key,
    /// The owner's generation.
    pub(crate) gen_: Epoch,
    /// When the actor was started or last handled a call.
    used: AtomicU64,
    /// A simulation has no real keys, and logs all.
    pub(crate) key_privacy: KeyPrivacy,
    has_ended: AtomicBool,
    failed_to_start: AtomicBool,
    /// Whether local clients may call the actor directly.
    is_open: AtomicBool,
    /// Whether a write may need headroom for a whole copy on a keeper.
    lacks_copy: AtomicBool,
    /// Whether a member may have the current value in a value file. The first write ends that.
    may_be_offloaded: AtomicBool,
    /// Whether the actor drops its deserialized state after each call, because the active actors
    /// took too much memory when it started.
    drops_state: AtomicBool,
    /// The strongest [`DurabilityMode`] of a read of the version in `backed_up`, whose lock guards
    /// it. Next to the flags, it takes no space.
    readable_mode: AtomicU8,
    /// How many outcomes and casts of direct calls are still in the shard's inbox.
    unseen: AtomicU32,
    /// The size of the serialized state.
    bytes: AtomicU32,
    /// The [`Callers`]. Only the task that holds the actor writes them.
    callers: AtomicU64,
    pub(crate) usage: ActorUsage,
    /// The version that all keepers have, and the view in which they are the keepers.
    backed_up: Mutex<(ClusterId, Epoch, u64)>,
    /// Only the driver uses this.
    pub(crate) traffic: Mutex<Traffic>,
}

/// The recent calls of an actor, as the driver samples them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    pub(crate) history: CallHistory,
    /// Whether the actor counts as busy for rebalancing: it has jobs, or recent traffic.
    is_busy: bool,
}

impl Traffic {
    /// The traffic of an actor that is activated at this tick.
    pub(crate) fn new(tick: u32) -> Self {
        Self {
            history: CallHistory::new(tick),
            is_busy: false,
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Sets whether the actor is busy, and updates `count`, the number of busy actors of its type.
    pub(crate) fn set_busy(&mut self, is_busy: bool, count: &mut u64) {
        *count = *count + u64::from(is_busy) - u64::from(self.is_busy);
        self.is_busy = is_busy;
    }
}

impl Instance {
    /// An activation that starts now.
    pub(crate) fn new(key: Key, gen_: Epoch, now: WheelTime) -> Self {
        Self {
            key,
            key_privacy: KeyPrivacy::Logged,
            gen_,
            used: AtomicU64::new(now),
            backed_up: Mutex::new(NOT_BACKED_UP),
            readable_mode: AtomicU8::new(0),
            has_ended: AtomicBool::new(false),
            failed_to_start: AtomicBool::new(false),
            is_open: AtomicBool::new(true),
            lacks_copy: AtomicBool::new(false),
            may_be_offloaded: AtomicBool::new(false),
            drops_state: AtomicBool::new(false),
            unseen: AtomicU32::new(0),
            bytes: AtomicU32::new(0),
            callers: AtomicU64::new(0),
            usage: ActorUsage::default(),
            traffic: Mutex::new(Traffic::new(0)),
        }
    }

    /// The key and the generation, by which the shard identifies the actor.
    pub(crate) fn name(&self) -> (Key, Epoch) {
        (self.key.clone(), self.gen_)
    }

    /// The key as commands and callers may see it.
    pub(crate) fn operator_key(&self) -> Cow<'_, str> {
        self.key_privacy
            .key_for(Audience::Operator, self.key.name())
    }

    /// The key as the log and errors may show it.
    pub(crate) fn logged_key(&self) -> Cow<'_, str> {
        self.key_privacy.logged_key(self.key.name())
    }

    /// A text of the application, without the key if that is a secret.
    pub(crate) fn operator_text(&self, text: &str) -> String {
        replace_key(text, self.key.name(), &self.operator_key())
    }

    /// A text of the application, with the key as the log may show it.
    pub(crate) fn logged_text(&self, text: &str) -> String {
        self.key_privacy.logged_text(text, self.key.name())
    }

    /// The report of a crash of this actor, on these nodes.
    pub(crate) fn crash(&self, actor_type: &str, nodes: &str, reason: String) -> Crash {
        Crash {
            kind: actor_type.to_owned(),
            key: self.operator_key().into_owned(),
            node: nodes.to_owned(),
            reason,
            hashes_key: self.key_privacy == KeyPrivacy::Hashed,
        }
    }

    /// The version with this number.
    pub(crate) fn version(&self, number: u64) -> Version {
        let generation = self.gen_.0;
        Version { generation, number }
    }

    /// Records that the actor is used now.
    pub(crate) fn set_used(&self, now: WheelTime) {
        // Usually the value is already set, and a write would take the cache line from the shard's
        // thread.
        if self.used() != now {
            self.used.store(now, Relaxed);
        }
    }

    /// When the actor was last used.
    pub(crate) fn used(&self) -> WheelTime {
        self.used.load(Relaxed)
    }

    /// Counts a call of the handler. A timer's call has no caller.
    #[inline]
    pub(crate) fn record_call(&self, caller: Option<Caller>) {
        self.callers
            .store(self.callers().after(caller).into(), Relaxed);
    }

    pub(crate) fn callers(&self) -> Callers {
        self.callers.load(Relaxed).into()
    }

    /// Opens the actor to direct calls, or closes it. Returns whether it was open.
    ///
    /// A client checks the flag before it takes the actor, and so finds the calls that were queued
    /// before the actor was opened. It checks again afterwards, and the driver checks for pending
    /// work only after it has cleared the flag. The actor's lock orders these two.
    pub(crate) fn set_open(&self, is_open: bool) -> bool {
        self.is_open.swap(is_open, Release)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Acquire)
    }

    /// Counts an item that the actor puts into the inbox of its shard.
    pub(crate) fn add_unseen(&self) {
        self.unseen.fetch_add(1, Relaxed);
    }

    /// Records that the driver has taken such an item.
    pub(crate) fn record_seen(&self) {
        self.unseen.fetch_sub(1, Relaxed);
    }

    pub(crate) fn has_unseen(&self) -> bool {
        self.unseen.load(Relaxed) > 0
    }

    /// The size of the serialized state.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed) as usize
    }

    /// Only the driver sets it. A backup is far below 4 GiB.
    pub(crate) fn set_bytes(&self, bytes: usize) {
        self.bytes.store(bytes as u32, Relaxed);
    }

    pub(crate) fn lacks_copy(&self) -> bool {
        self.lacks_copy.load(Relaxed)
    }

    pub(crate) fn set_lacks_copy(&self, lacks_copy: bool) {
        self.lacks_copy.store(lacks_copy, Relaxed);
    }

    pub(crate) fn may_be_offloaded(&self) -> bool {
        self.may_be_offloaded.load(Relaxed)
    }

    pub(crate) fn set_may_be_offloaded(&self, may_be: bool) {
        self.may_be_offloaded.store(may_be, Relaxed);
    }

    pub(crate) fn drops_state(&self) -> bool {
        self.drops_state.load(Relaxed)
    }

    pub(crate) fn set_drops_state(&self, drops_state: bool) {
        self.drops_state.store(drops_state, Relaxed);
    }

    /// Records that the actor failed to start. Must be called before the actor ends for this
    /// reason.
    pub(crate) fn set_failed_to_start(&self) {
        self.failed_to_start.store(true, Relaxed);
    }

    /// Whether the actor ended because it failed to start.
    pub(crate) fn failed_to_start(&self) -> bool {
        self.failed_to_start.load(Relaxed)
    }

    /// Ends the activation. From now on the actor answers no reads by itself. The shard does this
    /// before another node can learn that it may own the actor.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, Relaxed);
        *lock(&self.backed_up) = NOT_BACKED_UP;
    }

    /// Whether the shard has ended the activation. Only the shard's driver calls this.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Relaxed)
    }

    /// Records that all keepers of this view have this version, and that the disks have what a read
    /// in this mode needs.
    pub(crate) fn set_backed_up(&self, view: &View, ver: u64, mode: DurabilityMode) {
        let mut backed_up = lock(&self.backed_up);
        *backed_up = (view.cluster, view.epoch, ver);
        self.readable_mode.store(mode as u8, Relaxed);
    }

    /// Whether the actor may answer a read of this version by itself. All keepers must have the
    /// version, and this node must hold the lease of the view in which they are the keepers. Both
    /// conditions then held at one moment while the client waited, so the read is linearizable at
    /// that moment.
    pub(crate) fn may_answer(&self, ver: u64, mode: DurabilityMode, lease: &SharedLease) -> bool {
        let backed_up = lock(&self.backed_up);
        let (cluster, epoch, known) = *backed_up;
        let is_on_disk = mode as u8 <= self.readable_mode.load(Relaxed);
        // The lock is released before the lease is read.
        drop(backed_up);
        known == ver && is_on_disk && lease.is_valid(cluster, epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_takes_three_cache_lines_and_a_write_needs_two() {
        let arc_counts = 2 * size_of::<usize>();
        assert!(arc_counts + size_of::<Instance>() <= 3 * 64);
        assert!(arc_counts + std::mem::offset_of!(Instance, backed_up) <= 2 * 64);
    }
}
