//! Replays the entries of one log, oldest first, into the records of a shard.
//!
//! A patch that does not give its checksum makes its record a damaged stub, with the version of
//! that patch. So a lost base or patch before it leaves no older state: the node takes that version
//! from a peer, or reports the actor as lost (`loads.rs`). A later whole entry replaces the stub.

use super::dirty::WindowUpdate;
use super::recovered::RecoveredRecords;
use crate::defect::{Defect, Planted};
use crate::log_patch::{LogPatch, PatchChain};
use crate::maps::KeyMap;
use crate::stub;
use crate::types::{Epoch, Key};

/// The records of the entries so far.
#[derive(Clone, Debug, Default)]
pub struct LogReplay {
    records: RecoveredRecords,
    /// The patches that are not applied to `records` yet.
    chains: KeyMap<PatchChain>,
    chain_bytes: usize,
    planted: Planted,
}

impl LogReplay {
    /// An empty replay with a planted defect.
    #[doc(hidden)]
    pub fn with_planted(planted: Planted) -> Self {
        Self {
            planted,
            ..Self::default()
        }
    }

    /// Replays a whole record.
    pub fn put(&mut self, key: &Key, gen_: Epoch, ver: u64, data: &[u8]) {
        self.take_chain(key);
        self.records.put(key, gen_, ver, data);
    }

    /// Replays a window update.
    pub fn put_window(&mut self, key: &Key, update: &WindowUpdate<'_>) {
        if let Some(data) = self.get(key).and_then(|(_, data)| update.apply(data)) {
            self.put(key, update.version.0, update.version.1, &data);
        }
    }

    /// Replays a patch.
    pub fn put_patch(&mut self, key: &Key, patch: &LogPatch<'_>) {
        let chain = self.chains.get_or_insert(key, || {
            let chain = PatchChain::new(self.records.get(key).map_or(0, |(_, base)| base.len()));
            self.chain_bytes += chain.bytes();
            chain
        });
        self.chain_bytes -= chain.bytes();
        chain.push(patch);
        self.chain_bytes += chain.bytes();
        if chain.is_long() {
            self.apply_chain_of(key);
        }
    }

    /// Replays a removal.
    pub fn remove(&mut self, key: &Key) {
        self.take_chain(key);
        self.records.remove(key);
    }

    /// The version and the data of a record.
    pub fn get(&mut self, key: &Key) -> Option<((Epoch, u64), &[u8])> {
        self.apply_chain_of(key);
        self.records.get(key)
    }

    /// About how much memory the records take, without the patches that are not applied.
    pub fn bytes(&self) -> usize {
        self.records.bytes()
    }

    /// About how much memory those patches take.
    pub fn patch_bytes(&self) -> usize {
        self.chain_bytes
    }

    /// Applies all patches, which frees their memory, and lends the records.
    pub fn apply_patches(&mut self) -> &mut RecoveredRecords {
        std::mem::take(&mut self.chains).retain(|key, chain| {
            self.apply(key, chain);
            false
        });
        self.chain_bytes = 0;
        &mut self.records
    }

    /// Ends the replay.
    pub fn finish(mut self) -> RecoveredRecords {
        self.apply_patches();
        self.records
    }

    fn take_chain(&mut self, key: &Key) -> Option<PatchChain> {
        let chain = std::mem::take(self.chains.get_mut(key)?);
        self.chains.remove(key);
        self.chain_bytes -= chain.bytes();
        Some(chain)
    }

    fn apply_chain_of(&mut self, key: &Key) {
        if let Some(chain) = self.take_chain(key) {
            self.apply(key, &chain);
        }
    }

    fn apply(&mut self, key: &Key, chain: &PatchChain) {
        let (gen_, ver) = chain.version;
        match self
            .records
            .get(key)
            .and_then(|(_, base)| chain.apply(base))
        {
            Some(data) => self.records.put_owned(key, gen_, ver, data),
            None if self.planted.has(Defect::BrokenChainIgnored) => {}
            None => self.records.put(key, gen_, ver, stub::DAMAGED),
        }
    }
}
