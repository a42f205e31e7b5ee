//! The engine's interface for offloading, and the order of the rules after a load.

use super::Engine;
use crate::blob::Blob;
use crate::engine::containers::offloaded::{FileUses, OffloadCounts};
use crate::engine::effect::{Effect, Effects};
use crate::engine::messages::{KeyVersion, Msg};
use crate::engine::slots::{LoadFor, NotLoaded, RecoveredRecords};
use crate::stub::Stub;
use crate::types::{Key, NodeId};

impl Engine {
    /// The counts of this shard's offloaded and offloadable records.
    pub fn offload_counts(&self) -> OffloadCounts {
        self.slots.offload_counts()
    }

    pub(crate) fn choose_to_offload(&mut self, bytes: usize) -> Vec<(Key, Blob)> {
        self.slots.choose_to_offload(bytes)
    }

    pub(crate) fn choose_to_clean(&mut self, files: &[u32], bytes: usize) -> Vec<(Key, Stub)> {
        self.slots.choose_to_clean(files, bytes)
    }

    pub(crate) fn file_uses(&self) -> Option<FileUses> {
        self.slots.file_uses()
    }

    /// Whether repair should offer no more, since the copies that peers want wait for the disk.
    pub(crate) fn awaits_loads(&self) -> bool {
        self.slots.awaits_loads() && !self.cx.barrier.is_done_sent()
    }

    /// Whether the peers should pause their repair, until this shard has offloaded its records.
    /// Offloaded copies arrive long after they were asked for, so those count already.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.cx.headroom.for_repair.is_some_and(|max| {
            let on_their_way = match self.offers.wanted_count() {
                0 => 0,
                count => count * self.slots.mean_record_bytes(),
            };
            self.slots.bytes() + on_their_way >= max
        })
    }

    /// The credit that a repair copy takes. An offer does not tell its size.
    pub(super) fn cost_of_copy(&self) -> usize {
        match self.is_backlogged() && !self.cx.barrier.is_complete() {
            true => self.slots.mean_record_bytes(),
            false => 0,
        }
    }

    pub(crate) fn await_cache(&mut self) {
        self.slots.await_cache();
    }

    pub(crate) fn set_cache(&mut self, records: RecoveredRecords) {
        self.slots.set_cache(records);
        // The records took their memory while the driver read them.
        if self.cx.headroom.refusing.contains(self.cx.layout.me()) {
            self.slots.shrink_cache();
        }
    }

    /// Handles a peer's request for the copy of `key`.
    pub(super) fn wanted(&mut self, by: &NodeId, key: Key, out: &mut dyn Effects) {
        // A repeated offer gets another `Want`, perhaps after the copy is acknowledged.
        if self.slots.missing_copy(&self.cx, &key, by).is_none() {
            return;
        }
        match self.slots.load(&self.cx, &key, LoadFor::Copy(by), out) {
            Err(NotLoaded::Pending) => self.slots.park(&key.clone(), by, Msg::Want { key }),
            Ok(_) | Err(NotLoaded::Damaged | NotLoaded::Lost) => {
                let by = by.clone();
                out.push(Effect::Wanted { by, key });
            }
        }
    }

    /// Answers a peer whose disk does not deliver this version. A `Reread` has a `discard_id`.
    pub(super) fn fetch(
        &mut self,
        from: &NodeId,
        asked: KeyVersion,
        discard_id: Option<u64>,
        out: &mut dyn Effects,
    ) {
        let (key, version) = (asked.key.clone(), (asked.gen_, asked.ver));
        let slot = self.slots.unswept().get(&key);
        if slot.is_some_and(|it| it.version() != version) {
            // The key may not be lost: repair brings the peer this later version, or brings a
            // holder a stub that it may rebuild. Any other node drops its copy after the barrier.
            return;
        }
        let mut loaded = Err(NotLoaded::Damaged);
        if slot.is_some() {
            loaded = self.slots.load(&self.cx, &key, LoadFor::Answer, out);
            if let (Err(_), Some(id)) = (loaded, discard_id) {
                loaded = self.slots.reread(&self.cx, &key, id, out);
            }
        }
        match (loaded.map(Blob::from), discard_id) {
            (Err(NotLoaded::Pending), None) => self.slots.park(&key, from, Msg::Fetch(asked)),
            (Err(NotLoaded::Pending), Some(id)) => {
                self.slots.park(&key, from, Msg::Reread(asked, id))
            }
            (Err(_), Some(id)) => out.send(from, Msg::RereadFailed(asked, id)),
            (data, _) => out.send(from, Msg::Fetched(asked, data.ok())),
        }
    }

    /// Handles the messages and the requests that have waited for the load of `key`.
    pub(super) fn resume(&mut self, leased: bool, key: &Key, out: &mut dyn Effects) {
        for (from, msg) in self.slots.take_parked(key) {
            match msg {
                Msg::ListKeys { token, .. } if from == *self.cx.layout.me() => {
                    self.lister().answer_here(leased, token, out);
                }
                msg => self.message(leased, &from, self.epoch(), msg, out),
            }
        }
        let swept = self.touch(key, out);
        if self.cx.layout.is_home(key) && self.unrouted.count(key) > 0 {
            self.router().claim(swept, out);
        }
        if !self.slots.is_loading(key) {
            self.key_recoveries.end_if_complete(&self.cx, key);
        }
        self.slots.release(&self.cx, key, None, out);
    }
}
