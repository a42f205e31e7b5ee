//! Loads the snapshots of stubs, as a page fault does. A rule that needs the bytes of a stub
//! changes nothing, and parks its message here. The message is handled again when the load has a
//! result.
//!
//! ```text
//!   queued ──▶ reading ──▶ ready: in a buffer, until its users have it
//!                 │ fails, is slow, or is deferred to the next tick
//!                 ▼
//!              Fetch ──▶ every peer ──▶ Fetched: ready, too
//!                                  └──▶ none has it: the key is lost
//! ```
//!
//! Rule: **Loads** (offloading).
//!
//! - *To other nodes, a load is a slow network.* All parked messages are retransmitted, so they may
//!   be dropped. A new view drops them, as it voids any message.
//! - *Damaged is not absent.* A stub that cannot be read stays, with its version. So the home
//!   grants no new state, and no older copy replaces it. The node acknowledges no offer of that
//!   version.
//! - *A transient error is not damage.* The read is deferred, and to all other rules it is only
//!   slow. So the stub is not marked, the node denies nothing, and no key counts as lost.
//! - *No client waits for the background.* Each read has a priority. If a client needs a record
//!   that is read with a lower one, it is read again, and the first result serves both.
//! - *A peer sends only that very version,* and no version is used twice.
//! - *A key is lost only if all peers deny twice.* A copy may move from a peer that is asked late
//!   to one that was asked early, but only once in a view.
//! - *Only a refetch in the background replaces a damaged stub,* and only while the node has
//!   memory. So a dead disk does not fill it.
//! - *A lost key does not block the barrier.* Repair passes its version on without the bytes. A
//!   holder that has the bytes still offers them, and they replace that copy.
//! - *An older copy of the same value is not lost with it.* A read raises the version on only some
//!   disks. So the damaged stub is sent, with its digest and its dedup window, and a holder of that
//!   value rebuilds the very snapshot. Until then, that holder denies nothing. Any other holder
//!   keeps the stub without its place. The rebuild fails if only the damaged file has the window.
//!
//! [`Loads`] owns the loads in progress, their buffers and the parked messages.

use std::collections::{BTreeMap, VecDeque};

use super::inventory::Inventory;
use super::rereads::ReadsInFlight;
use super::slot::Slot;
use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects, ReadPriority};
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::{KeyVersion, Msg};
use crate::stub::{self, Stub};
use crate::types::{Epoch, Key, NodeId};

/// The most loads that clients wait for, and the most others. Further ones are dropped.
const QUEUED_MAX: usize = 4_096;

/// The most messages that wait for one load. Further ones are dropped.
const PARKED_PER_LOAD_MAX: usize = 32;

/// The background reads under way have about so many bytes, whatever the budget. More would only
/// wait in the driver's queue.
const BACKGROUND_READING_BYTES: usize = 1 << 20;

/// A load is dropped after so many retries. Its messages are retransmitted, and begin a new one.
const RETRIES_MAX: u8 = 10;

/// A disk is slow if it has completed none of its reads for so many ticks.
const SLOW_TICKS: u64 = 5;

/// For so many ticks a result is kept, and the peers may take to answer.
const KEPT_TICKS: u64 = 10;

/// A load for a key scan is kept longer, since its page needs all snapshots at once.
const PAGE_KEPT_TICKS: u64 = 100;

/// The purpose of a load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadFor<'a> {
    /// A grant of this node. If the disk is slow, the peers are asked too.
    Grant,
    /// A page of a key scan. The peers are asked as for a grant, and the bytes kept until released.
    Page,
    /// An answer that a peer's client waits for.
    Answer,
    /// A repair copy. The bytes are kept until this peer has acknowledged them.
    Copy(&'a NodeId),
    /// A check of the disk.
    Scrub,
    /// The replacement of a damaged stub by the bytes of a peer.
    Refetch,
}

/// The reason why the snapshot of a stub is not in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotLoaded {
    /// The disk has not answered yet.
    Pending,
    /// The disk cannot read them, but a peer may.
    Damaged,
    /// No member can read them.
    Lost,
}

/// The loads of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Loads {
    by_key: BTreeMap<Key, Load>,
    /// The queued loads that clients wait for, and those in the background. Both may name
    /// finished loads.
    queues: [VecDeque<Key>; 2],
    in_flight: ReadsInFlight,
    reading_bytes: usize,
    ready_bytes: usize,
    /// The portion of both that no client waits for.
    background_bytes: usize,
    /// For how many ticks reads have been under way, and none has completed.
    stalled_ticks: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Load {
    version: (Epoch, u64),
    stage: LoadStage,
    priority: ReadPriority,
    retries: u8,
    /// This load's share of [`Loads::background_bytes`].
    background_bytes: usize,
    /// Whether the peers are asked if the disk fails or is slow.
    may_fetch: bool,
    /// Whether their bytes replace the stub.
    replaces_stub: bool,
    /// The nodes for which the bytes are kept.
    users: Vec<NodeId>,
    parked: Vec<(NodeId, Msg)>,
    /// The peers that have not denied having the bytes. None until they are asked.
    asked: Option<Vec<NodeId>>,
    /// Whether they are asked for the second time.
    is_asked_again: bool,
    /// The id of the discard for which the load has restarted.
    discard_id: Option<u64>,
    /// The ticks since the load has got its result, or has asked the peers.
    ticks: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum LoadStage {
    Queued,
    Reading,
    /// The read has had a transient error, and the next tick repeats it.
    Deferred,
    Ready(Blob),
    Failed,
}

impl Loads {
    /// The snapshot in a slot of `key`, if it is in memory or has been loaded.
    pub(super) fn snapshot<'a>(&'a self, key: &Key, slot: &'a Slot) -> Result<&'a [u8], NotLoaded> {
        if !stub::is_stub(slot.data()) {
            return Ok(slot.data());
        }
        let load = self
            .by_key
            .get(key)
            .filter(|it| it.version == slot.version());
        match load.map(|it| (&it.stage, it.asked.as_deref())) {
            Some((LoadStage::Ready(data), _)) => Ok(data),
            Some((LoadStage::Failed, Some([]))) => Err(NotLoaded::Lost),
            Some((LoadStage::Failed, _)) => Err(NotLoaded::Damaged),
            Some((LoadStage::Queued | LoadStage::Reading | LoadStage::Deferred, _)) | None => {
                Err(NotLoaded::Pending)
            }
        }
    }

    /// Parks a message until the load of `key` has advanced.
    pub(super) fn park(&mut self, key: &Key, from: &NodeId, msg: Msg) {
        let waiter = (from.clone(), msg);
        if let Some(Load { parked, .. }) = self.by_key.get_mut(key)
            && parked.len() < PARKED_PER_LOAD_MAX
            && !parked.contains(&waiter)
        {
            parked.push(waiter);
        }
    }

    pub(super) fn take_parked(&mut self, key: &Key) -> Vec<(NodeId, Msg)> {
        let load = self.by_key.get_mut(key);
        load.map_or_else(Vec::new, |it| std::mem::take(&mut it.parked))
    }

    /// Whether background loads wait for their turn, although the disk works.
    pub(super) fn is_congested(&self) -> bool {
        !self.queues[1].is_empty() && !self.is_slow()
    }

    /// Whether the disk has stopped completing reads.
    pub(super) fn is_slow(&self) -> bool {
        self.stalled_ticks >= SLOW_TICKS
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The memory of the buffers.
    pub(super) fn bytes(&self) -> usize {
        self.reading_bytes + self.ready_bytes
    }

    /// Forgets all loads, since a new view voids their messages.
    pub(super) fn clear(&mut self) {
        (self.by_key, self.queues) = Default::default();
        (self.ready_bytes, self.background_bytes) = (0, 0);
    }

    /// Records that the disk has answered.
    fn end_read(&mut self, key: &Key, stub: &Stub) {
        self.in_flight.end(key);
        // A read may have begun in an earlier incarnation.
        self.reading_bytes = self.reading_bytes.saturating_sub(stub.len as usize);
        self.stalled_ticks = 0;
    }

    fn remove(&mut self, key: &Key) {
        self.set_stage(key, LoadStage::Failed);
        self.by_key.remove(key);
    }

    /// Changes the stage of a load, and counts its buffer.
    fn set_stage(&mut self, key: &Key, stage: LoadStage) {
        let Some(load) = self.by_key.get_mut(key) else {
            return;
        };
        match &stage {
            LoadStage::Ready(data) => self.ready_bytes += data.len(),
            _ => self.background_bytes -= std::mem::take(&mut load.background_bytes),
        }
        if let LoadStage::Ready(data) = std::mem::replace(&mut load.stage, stage) {
            self.ready_bytes -= data.len();
        }
        load.ticks = 0;
    }
}

/// The rule of loads, with everything that it may touch.
pub(super) struct Loader<'a> {
    pub(super) cx: &'a StepContext,
    pub(super) loads: &'a mut Loads,
    pub(super) inventory: &'a mut Inventory,
}

impl Loader<'_> {
    /// Begins to load the record of `key`, if it is a stub.
    pub(super) fn request(&mut self, key: &Key, purpose: LoadFor<'_>, out: &mut dyn Effects) {
        let Some(version) = self.stub_version(key) else {
            return;
        };
        if self
            .loads
            .by_key
            .get(key)
            .is_some_and(|it| it.version != version)
        {
            self.loads.remove(key);
        }
        let priority = match purpose {
            LoadFor::Grant | LoadFor::Answer => ReadPriority::Client,
            LoadFor::Page => ReadPriority::Scan,
            LoadFor::Copy(_) | LoadFor::Scrub | LoadFor::Refetch => ReadPriority::Background,
        };
        let loads = &mut *self.loads;
        let is_slow = loads.is_slow();
        let before = loads.by_key.get(key);
        if before.is_none_or(|load| load.priority < priority) {
            let queue = &mut loads.queues[queue_of(priority)];
            if queue.len() >= QUEUED_MAX {
                return;
            }
            queue.push_back(key.clone());
            if before.is_some_and(|load| load.stage == LoadStage::Reading) {
                loads.set_stage(key, LoadStage::Queued);
            }
        }
        let load = loads
            .by_key
            .entry(key.clone())
            .or_insert_with(|| Load::of(version));
        load.priority = load.priority.max(priority);
        load.replaces_stub |= purpose == LoadFor::Refetch;
        load.may_fetch |= load.replaces_stub || matches!(purpose, LoadFor::Grant | LoadFor::Page);
        let user = match purpose {
            LoadFor::Page => Some(self.cx.layout.me()),
            LoadFor::Copy(peer) => Some(peer),
            LoadFor::Grant | LoadFor::Answer | LoadFor::Scrub | LoadFor::Refetch => None,
        };
        let user = user.filter(|it| !load.users.contains(it));
        load.users.extend(user.cloned());
        load.fetch_if_due(self.cx, key, is_slow, out);
        self.read_next(out);
    }

    /// Restarts a failed load for a discard, once: see `rereads.rs`. Returns false while the load
    /// still has a failure from before that discard.
    pub(super) fn reread(&mut self, key: &Key, discard_id: u64, out: &mut dyn Effects) -> bool {
        let loads = &mut *self.loads;
        let is_stale = |load: &&mut Load| {
            load.stage == LoadStage::Failed
                && load.discard_id != Some(discard_id)
                && !self.cx.planted.has(Defect::DiscardWithoutReread)
        };
        let Some(load) = loads.by_key.get_mut(key).filter(is_stale) else {
            return true;
        };
        let queue = &mut loads.queues[queue_of(ReadPriority::Client)];
        let is_reading = loads.in_flight.has(key) && !self.cx.planted.has(Defect::StaleReadCounts);
        if is_reading || queue.len() >= QUEUED_MAX {
            return false;
        }
        queue.push_back(key.clone());
        load.priority = ReadPriority::Client;
        load.discard_id = Some(discard_id);
        load.asked = None;
        load.is_asked_again = false;
        loads.set_stage(key, LoadStage::Queued);
        self.read_next(out);
        true
    }

    /// Handles the result of a read.
    pub(super) fn loaded(
        &mut self,
        key: &Key,
        stub: &Stub,
        data: Option<Blob>,
        out: &mut dyn Effects,
    ) {
        self.loads.end_read(key, stub);
        let slot = self.inventory.table().get(key);
        let current = slot.filter(|it| Stub::read(it.data()).as_ref() == Some(stub));
        let Some(version) = current.map(Slot::version) else {
            // The record has changed, or has moved to another file.
            let load = self.loads.by_key.get(key);
            if let Some(load) = load.filter(|it| it.stage == LoadStage::Reading) {
                self.loads.queues[queue_of(load.priority)].push_front(key.clone());
                self.loads.set_stage(key, LoadStage::Queued);
            }
            return;
        };
        self.set_damaged(key, stub, data.is_none());
        // A slow read outlasts its load, and then serves the next one. Otherwise no load of a disk
        // that is always so slow would end.
        let is_open = |load: &Load| load.version == version && !load.has_result();
        if self.loads.by_key.get(key).is_some_and(is_open) {
            self.finish(key, data, out);
        }
    }

    /// Handles a transient error of a read.
    pub(super) fn defer(&mut self, key: &Key, stub: &Stub, out: &mut dyn Effects) {
        if self.cx.planted.has(Defect::TransientIsDamage) {
            return self.loaded(key, stub, None, out);
        }
        self.loads.end_read(key, stub);
        let load = self.loads.by_key.get_mut(key);
        if let Some(load) = load.filter(|load| load.stage == LoadStage::Reading) {
            load.fetch_if_due(self.cx, key, true, out);
            self.loads.set_stage(key, LoadStage::Deferred);
        }
        self.read_next(out);
    }

    /// Gives a load the result of its disk.
    fn finish(&mut self, key: &Key, data: Option<Blob>, out: &mut dyn Effects) {
        self.loads
            .set_stage(key, data.map_or(LoadStage::Failed, LoadStage::Ready));
        if let Some(load) = self.loads.by_key.get_mut(key) {
            load.report_if_lost(key, out);
            load.fetch_if_due(self.cx, key, false, out);
        }
    }

    /// Records whether the last read of a stub has failed.
    pub(super) fn set_damaged(&mut self, key: &Key, stub: &Stub, is_damaged: bool) {
        if is_damaged && self.cx.planted.has(Defect::DamagedIsAbsent) {
            self.inventory.remove(key);
        } else if is_damaged != stub.is_damaged {
            let mut marked = stub.clone();
            marked.is_damaged = is_damaged;
            self.inventory.set_data(key, &marked.to_blob());
        }
    }

    /// Handles a peer's answer to a `Fetch`, or to the `Reread` with `discard_id`. `data` is none
    /// if the peer cannot read that version.
    pub(super) fn fetched(
        &mut self,
        from: &NodeId,
        KeyVersion { key, gen_, ver }: &KeyVersion,
        data: Option<&[u8]>,
        discard_id: Option<u64>,
        out: &mut dyn Effects,
    ) {
        let version = (*gen_, *ver);
        if self.stub_version(key) != Some(version) {
            return;
        }
        let load = self.loads.by_key.get_mut(key);
        match (data, load.filter(|it| it.version == version)) {
            (Some(data), Some(load)) if load.replaces_stub => self.inventory.set_data(key, data),
            (Some(data), Some(_)) => self.loads.set_stage(key, LoadStage::Ready(data.into())),
            (None, Some(load))
                if load.id_for_peers(self.cx, key) != discard_id
                    && !self.cx.planted.has(Defect::StaleDenialCounts) => {}
            (None, Some(load)) if load.asked.as_ref().is_some_and(|it| it.contains(from)) => {
                load.asked
                    .iter_mut()
                    .for_each(|it| it.retain(|id| id != from));
                let is_last = load.asked.as_ref().is_some_and(Vec::is_empty);
                if is_last && !std::mem::replace(&mut load.is_asked_again, true) {
                    load.asked = None;
                    load.fetch_if_due(self.cx, key, true, out);
                }
                load.report_if_lost(key, out);
            }
            (_, _) => {}
        }
    }

    /// Records that `user` no longer needs the bytes of `key`, and frees them if nobody does.
    pub(super) fn release(&mut self, key: &Key, user: Option<&NodeId>, out: &mut dyn Effects) {
        let version = self.stub_version(key);
        if let Some(load) = self.loads.by_key.get_mut(key) {
            load.users.retain(|it| Some(it) != user);
            let is_unused = matches!(load.stage, LoadStage::Ready(_)) && load.users.is_empty();
            if is_unused || version != Some(load.version) {
                self.loads.remove(key);
            }
        }
        self.read_next(out);
    }

    /// Counts a tick: drops old results, repeats deferred reads, and asks the peers if the disk is
    /// slow.
    pub(super) fn tick(&mut self, out: &mut dyn Effects) {
        let (cx, loads) = (self.cx, &mut *self.loads);
        loads.stalled_ticks += u64::from(loads.reading_bytes > 0 && !loads.is_slow());
        let (is_slow, mut expired) = (loads.is_slow(), Vec::new());
        for (key, load) in &mut loads.by_key {
            load.fetch_if_due(cx, key, is_slow, out);
            if load.stage == LoadStage::Deferred {
                let queue = &mut loads.queues[queue_of(load.priority)];
                if load.retries == RETRIES_MAX || queue.len() >= QUEUED_MAX {
                    expired.push(key.clone());
                    continue;
                }
                load.retries += 1;
                load.stage = LoadStage::Queued;
                queue.push_back(key.clone());
            }
            load.ticks += u64::from(load.has_result() || is_slow || load.asked.is_some());
            let is_for_page = load.users.contains(cx.layout.me());
            let ticks_max = if is_for_page {
                PAGE_KEPT_TICKS
            } else {
                KEPT_TICKS
            };
            expired.extend((load.ticks > ticks_max).then(|| key.clone()));
        }
        expired.iter().for_each(|key| loads.remove(key));
        if is_slow {
            // The loads that have ended must not fill the queues.
            for queue in &mut loads.queues {
                queue.retain(|key| loads.by_key.contains_key(key));
            }
        }
        self.read_next(out);
    }

    /// Begins the next reads, as far as there are buffers. Clients and the background each have
    /// their own, so neither starves the other. A slow disk gets no background reads, since they
    /// would expire and pile up in its queue.
    fn read_next(&mut self, out: &mut dyn Effects) {
        let fits = |bytes: usize| self.cx.headroom.for_loads.is_none_or(|max| bytes < max);
        loop {
            let loads = &mut *self.loads;
            let for_clients = loads
                .reading_bytes
                .saturating_sub(loads.in_flight.background_bytes());
            let for_background = fits(loads.background_bytes)
                && loads.in_flight.background_bytes() < BACKGROUND_READING_BYTES
                && !loads.is_slow();
            let has_buffers = [fits(for_clients / 2), for_background];
            let mut queues = loads.queues.iter_mut().zip(has_buffers);
            let Some(key) = queues.find_map(|(queue, fits)| fits.then(|| queue.pop_front())?)
            else {
                return;
            };
            let is_queued = |it: &&mut Load| it.stage == LoadStage::Queued;
            let Some(load) = loads.by_key.get_mut(&key).filter(is_queued) else {
                continue;
            };
            let slot = self.inventory.table().get(&key);
            let slot = slot.filter(|it| it.version() == load.version && stub::is_stub(it.data()));
            match slot.map(|it| Stub::read(it.data())) {
                Some(Some(stub)) => {
                    load.stage = LoadStage::Reading;
                    if load.priority == ReadPriority::Background {
                        load.background_bytes = stub.len as usize;
                        loads.background_bytes += load.background_bytes;
                    }
                    loads.reading_bytes += stub.len as usize;
                    loads.in_flight.begin(&key, load.background_bytes);
                    out.push(Effect::Load(Box::new((key, stub)), load.priority));
                }
                Some(None) => self.finish(&key, None, out),
                None => loads.remove(&key),
            }
        }
    }

    /// The version of `key`, if its record is a stub.
    fn stub_version(&self, key: &Key) -> Option<(Epoch, u64)> {
        let slot = self.inventory.table().get(key)?;
        stub::is_stub(slot.data()).then(|| slot.version())
    }
}

impl Load {
    fn of(version: (Epoch, u64)) -> Self {
        Self {
            version,
            stage: LoadStage::Queued,
            priority: ReadPriority::Background,
            retries: 0,
            background_bytes: 0,
            may_fetch: false,
            replaces_stub: false,
            users: Vec::new(),
            parked: Vec::new(),
            asked: None,
            is_asked_again: false,
            discard_id: None,
            ticks: 0,
        }
    }

    fn has_result(&self) -> bool {
        matches!(self.stage, LoadStage::Ready(_) | LoadStage::Failed)
    }

    /// Asks the peers for the bytes, once, if the disk has failed or `is_slow`.
    fn fetch_if_due(&mut self, cx: &StepContext, key: &Key, is_slow: bool, out: &mut dyn Effects) {
        let is_due = match self.stage {
            LoadStage::Queued | LoadStage::Reading => is_slow,
            LoadStage::Ready(_) => false,
            LoadStage::Deferred | LoadStage::Failed => true,
        };
        if !is_due || !self.may_fetch || self.asked.is_some() {
            return;
        }
        self.asked = Some(cx.layout.peers().cloned().collect());
        for to in cx.layout.peers() {
            let (key, (gen_, ver)) = (key.clone(), self.version);
            let asked = KeyVersion { key, gen_, ver };
            match self.id_for_peers(cx, &asked.key) {
                Some(id) => out.send(to, Msg::Reread(asked, id)),
                None => out.send(to, Msg::Fetch(asked)),
            }
        }
        self.ticks = 0;
        self.report_if_lost(key, out);
    }

    /// Only the home asks for rereads. Two holders could restart each other's loads for ever.
    fn id_for_peers(&self, cx: &StepContext, key: &Key) -> Option<u64> {
        self.discard_id.filter(|_| cx.layout.is_home(key))
    }

    fn report_if_lost(&self, key: &Key, out: &mut dyn Effects) {
        if self.stage == LoadStage::Failed && self.asked.as_ref().is_some_and(Vec::is_empty) {
            out.push(Effect::Lost(key.clone()));
        }
    }
}

/// The index in [`Loads::queues`].
fn queue_of(priority: ReadPriority) -> usize {
    usize::from(priority == ReadPriority::Background)
}
