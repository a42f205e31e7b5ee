//! Loads the current and the previous stores into recovered records for each shard, for a cold
//! start. If the records do not fit into memory, the node stops and reports how much it needs: a
//! partly loaded store would lose records silently.

use std::collections::HashMap;
use std::sync::Arc;

use crate::config::memory::Mib;
use crate::error::TOO_LITTLE_MEMORY;
use crate::log::warn;
use crate::protocol::SHARDS;
use crate::protocol::engine::{RecoveredRecords, SLOT_BYTES};
use crate::protocol::memory::PASSIVATE;
use crate::protocol::types::KeyRef;
use crate::storage::{Contents, Error, StoreEntry, read_store};

use super::{WriterThread, log_damage};
use crate::runtime::inbox::messages::{Loaded, ToDisks};
use crate::runtime::load::memory::NodeMemory;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shard::handle::shard_of;

impl WriterThread {
    /// Reads all records, grouped by shard.
    pub(crate) fn load(&mut self) -> ToDisks {
        // The recovered records lack the unwritten ones, so no shard would ever remove those from
        // the disk.
        self.lacks_records |= !self.unwritten.is_empty();
        self.unwritten.clear();
        if self.clear().is_err() {
            self.store.set_refused(true);
        }
        let this_node = self
            .shards
            .first()
            .map(|shard| Arc::clone(&shard.this_node));
        let mut footprint = Footprint::new(this_node.as_ref().map(|it| &it.memory));
        match (self.read(&mut footprint), footprint.shortage()) {
            (Ok(_), Some(reason)) => ToDisks::TooLarge(reason),
            (Ok(loaded), None) => ToDisks::Loaded(Some(Box::new(loaded))),
            (Err(error), _) => {
                warn!(target: TARGET, node = %self.node, "{error}; the records of this node do not count; fix that and restart this node, before you 'forget' it or type 'accept_loss'");
                ToDisks::Loaded(None)
            }
        }
    }

    /// Reads the current and the previous stores. A replacement that failed on the disk is treated
    /// as done.
    fn read(&mut self, footprint: &mut Footprint<'_>) -> Result<Loaded, Error> {
        let (mut records, mut previous) = (RecordsByShard::new(), RecordsByShard::new());
        let mut contents = Contents::default();
        let dirs = match &self.to_clear {
            Some((manifest, sets_aside)) => {
                contents.found.manifest.clone_from(manifest);
                contents.found.has_failed_checkpoint = true;
                match sets_aside {
                    true => Vec::new(),
                    false => self.store.previous(true)?,
                }
            }
            None => {
                contents = self
                    .store
                    .read(|entry| footprint.take(&mut records, entry))?;
                footprint.end_store(&records);
                self.store.previous(false)?
            }
        };
        for dir in dirs {
            // A removal applies only to its own store.
            let mut own = RecordsByShard::new();
            let old = read_store(&dir, |entry| footprint.take(&mut own, entry))?;
            footprint.end_store(&own);
            if contents.add_previous(&old) {
                previous.merge(own);
            }
        }
        for damage in &contents.damage {
            if !self.logged.contains(damage) {
                log_damage(&self.node, damage);
            }
        }
        self.logged.clone_from(&contents.damage);
        Ok(Loaded::new(contents, records.0, previous.0))
    }
}

/// The percentage of the memory budget that a cold start may fill, and the one up to which the node
/// then accepts calls with ids.
const FILLED_MAX: u64 = 97;
const FILLED_WRITABLE: u64 = 92;

/// The resident memory is sampled again after this many bytes of records.
const MEASURE_EVERY: usize = 512 * 1024;

/// Tracks memory use while the stores are read. Once memory runs out, records are only counted, not
/// kept.
struct Footprint<'a> {
    /// None if there is no limit.
    limit: Option<(&'a NodeMemory, u64)>,
    /// The node's memory use before the load, plus that of the stores that were read completely.
    before: u64,
    unmeasured: usize,
    /// Set once memory has run out: how much the process used at that moment beyond the counted
    /// records.
    overhead: Option<u64>,
    /// Filled once memory has run out: the size of each record of this store, by the hash of its
    /// key.
    sizes: HashMap<u64, u32>,
    /// The sum of `sizes`, and its maximum so far.
    counted: u64,
    peak: u64,
}

impl<'a> Footprint<'a> {
    fn new(memory: Option<&'a NodeMemory>) -> Self {
        Self {
            limit: memory.and_then(|it| Some((it, it.budget()?))),
            before: memory.map_or(0, |it| it.usage().used),
            unmeasured: 0,
            overhead: None,
            sizes: HashMap::new(),
            counted: 0,
            peak: 0,
        }
    }

    /// Handles the next entry of a store. It goes into `records` while there is memory for it.
    fn take(&mut self, records: &mut RecordsByShard, entry: &StoreEntry<'_>) {
        let (kind, name, bytes) = match *entry {
            StoreEntry::Record {
                kind, name, data, ..
            } => (kind, name, SLOT_BYTES + data.len()),
            StoreEntry::Removal { kind, name } => (kind, name, 0),
            StoreEntry::Manifest(_) => return,
        };
        if self.overhead.is_some() {
            return KeyRef::read(kind, name)
                .into_iter()
                .for_each(|key| self.count(key.hash(), bytes));
        }
        records.take(entry);
        self.unmeasured += bytes;
        if let Some((memory, budget)) = self.limit.filter(|_| self.unmeasured >= MEASURE_EVERY) {
            self.unmeasured = 0;
            let counted = self.before + records.bytes();
            let used = memory.charged().unwrap_or(counted);
            if used > budget / 100 * FILLED_MAX {
                self.overhead = Some(used.saturating_sub(counted));
                let records = std::mem::replace(records, RecordsByShard::new()).0;
                for (key, bytes) in records.into_iter().flat_map(RecoveredRecords::into_sizes) {
                    self.count(key.hash(), bytes);
                }
            }
        }
    }

    fn end_store(&mut self, records: &RecordsByShard) {
        self.before += records.bytes() + std::mem::take(&mut self.peak);
        (self.sizes, self.counted) = (HashMap::new(), 0);
    }

    /// The error message for the operator, if memory has run out.
    fn shortage(&self) -> Option<String> {
        let ((_, budget), needed) = (self.limit?, self.before + self.overhead?);
        // An allocator rounds each size up, by an eighth at most.
        let needed = needed + needed.saturating_sub(budget) / 8;
        let (least, advised) = (
            Mib(needed / FILLED_WRITABLE * 100),
            Mib(needed / PASSIVATE * 100),
        );
        Some(format!(
            "{TOO_LITTLE_MEMORY}: with its records this node needs about {least}, and its budget is {}; nothing on its disk was changed; start it with {advised} (the limit of its container, or --memory-max), so that states can grow, too, and give the other nodes as much",
            Mib(budget)
        ))
    }

    fn count(&mut self, hash: u64, bytes: usize) {
        let before = self.sizes.insert(hash, bytes as u32).unwrap_or(0);
        self.counted = self.counted + bytes as u64 - u64::from(before);
        self.peak = self.peak.max(self.counted);
    }
}

/// The recovered records, indexed by shard.
struct RecordsByShard(Vec<RecoveredRecords>);

impl RecordsByShard {
    fn new() -> Self {
        Self(vec![RecoveredRecords::default(); SHARDS])
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|it| it.bytes() as u64).sum()
    }

    /// Applies the next entry of one store.
    fn take(&mut self, entry: &StoreEntry<'_>) {
        match *entry {
            StoreEntry::Record {
                kind,
                name,
                gen_,
                ver,
                data,
            } => {
                if let Some(key) = KeyRef::read(kind, name) {
                    self.0[shard_of(key)].put(&key.to_key(), gen_, ver, data);
                }
            }
            StoreEntry::Removal { kind, name } => {
                if let Some(key) = KeyRef::read(kind, name) {
                    self.0[shard_of(key)].remove(&key.to_key());
                }
            }
            StoreEntry::Manifest(_) => {}
        }
    }

    /// Adds the records of another store. Of two copies, the newer one wins.
    fn merge(&mut self, other: Self) {
        for (shard_records, other) in self.0.iter_mut().zip(other.0) {
            shard_records.merge(other);
        }
    }
}
