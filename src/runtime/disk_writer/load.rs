//! Loads the current and the previous stores into recovered records for each shard, for a cold
//! start. If the records do not fit into memory, the node stops and reports how much it needs: a
//! partly loaded store would lose records silently. A node that joins loads its previous stores in
//! the same way, as a cache.
//!
//! A log may have more snapshots than its node had in memory at one time. So a store with value
//! files offloads records while it is read.

use std::cell::Cell;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::config::memory::Mib;
use crate::log::warn;
use crate::protocol::SHARDS;
use crate::protocol::durability::{Manifest, ValueGc};
use crate::protocol::engine::{LogReplay, RecoveredRecords, SLOT_BYTES};
use crate::protocol::memory::PASSIVATE;
use crate::protocol::stub::is_stub;
use crate::storage::{Contents, Error, LogIndex, LogScan, StoreEntry, ValueWriter, read_store};

use super::rewrites::Rewrites;
use super::{WriterThread, log_damage};
use crate::runtime::inbox::messages::{Loaded, ToDisks, ToShard};
use crate::runtime::load::memory::NodeMemory;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shard::handle::{ShardHandle, shard_of};

impl WriterThread {
    /// Reads all records, grouped by shard.
    pub(crate) fn load(&mut self) -> ToDisks {
        // The recovered records lack the unwritten ones, so no shard would ever remove those from
        // the disk.
        self.lacks_records |= !self.unwritten.is_empty();
        self.unwritten.clear();
        // The shards will forget whose bases the compaction would delete, so it is abandoned.
        let compaction = self.compaction.take();
        self.lacks_records |= compaction.is_some_and(|compaction| compaction.walk().is_urgent());
        self.value_gc = ValueGc::default();
        self.rewrites = Rewrites::default();
        if self.clear().is_err() {
            self.store.set_refused(true);
        }
        let this_node = self
            .shards
            .first()
            .map(|shard| Arc::clone(&shard.this_node));
        let mut loader = StoreLoader::new(this_node.as_ref().map(|it| &it.memory));
        let mut created = Vec::new();
        let read = self.read(&mut loader, &mut created);
        if read.is_err() || loader.shortage().is_some() {
            self.store.delete_values(&created);
        }
        match (read, loader.shortage()) {
            (Ok(_), Some(reason)) => ToDisks::TooLarge(reason),
            (Ok(loaded), None) => ToDisks::Loaded(Some(Box::new(loaded))),
            (Err(error), _) => {
                warn!(target: TARGET, node = %self.node, "{error}; the records of this node do not count; fix that and restart this node, before you accept a loss");
                ToDisks::Loaded(None)
            }
        }
    }

    /// Gives the shards their caches, if they wait for them. Another thread reads the previous
    /// stores, since the checkpoints must go on. The caches are empty unless `is_replaced`.
    pub(super) fn load_cache(&mut self, is_replaced: bool) {
        if !std::mem::take(&mut self.owes_cache) {
            return;
        }
        let dirs = self.store.previous(false).ok().filter(|_| is_replaced);
        let (shards, gauges) = (self.shards.clone(), Arc::clone(&self.gauges));
        let (replacements, manifest) = (gauges.replacements.load(Relaxed), self.manifest.clone());
        let has_values = self.store.has_values();
        let load = move || {
            let loader = StoreLoader::new(shards.first().map(|it| &it.this_node.memory));
            let cached = dirs.and_then(|dirs| read_cache(&dirs, &manifest, has_values, loader));
            if gauges.replacements.load(Relaxed) == replacements {
                give_cache(&shards, cached.unwrap_or_else(RecordsByShard::new));
            }
        };
        let named = std::thread::Builder::new().name("statekeeper-cache".to_owned());
        if named.spawn(load).is_err() {
            give_cache(&self.shards, RecordsByShard::new());
        }
    }

    /// Reads the current and the previous stores. A replacement that failed on the disk is treated
    /// as done. `created` gets the numbers of the value files that this writes.
    fn read(
        &mut self,
        loader: &mut StoreLoader<'_>,
        created: &mut Vec<u32>,
    ) -> Result<Loaded, Error> {
        let (mut records, mut previous) = (RecordsByShard::new(), RecordsByShard::new());
        let (mut contents, has_values) = (Contents::default(), self.store.has_values());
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
                (records, contents) =
                    self.store
                        .with_value_writer(self.budget(), created, |store, write| {
                            loader.load(&mut |take| store.read(take), has_values, Some(write))
                        })?;
                self.store.link_previous_values()?;
                self.store.previous(false)?
            }
        };
        for dir in dirs {
            // A removal applies only to its own store.
            let (own, old) = self
                .store
                .with_value_writer(self.budget(), created, |_, write| {
                    let write = self.to_clear.is_none().then_some(write);
                    loader.load(&mut |take| read_store(&dir, take), has_values, write)
                })?;
            if contents.add_previous(&old) {
                previous.merge(own);
            }
        }
        for damage in &contents.damage {
            if !self.logged.contains(damage) {
                log_damage(&self.node, damage);
                self.record_damage(damage);
            }
        }
        self.logged.clone_from(&contents.damage);
        Ok(Loaded::new(contents, records.0, previous.0))
    }
}

/// The records of those previous stores that belong to the cluster of `manifest`. None if they
/// cannot be read, or do not fit into memory.
fn read_cache(
    dirs: &[PathBuf],
    manifest: &Manifest,
    has_values: bool,
    mut loader: StoreLoader<'_>,
) -> Option<RecordsByShard> {
    let (mut cached, cluster) = (RecordsByShard::new(), manifest.view_id()?.cluster);
    for (age, dir) in dirs.iter().rev().enumerate() {
        let scan: LogScan<'_> = &mut |take| read_store(dir, take);
        let loaded = match loader.limit {
            // An earlier store is mostly outdated, so only its stubs are worth their memory.
            _ if age > 0 => loader.load_part(scan, 0),
            Some((_, budget)) if has_values => loader.load_part(scan, budget / 100 * CACHED_MAX),
            Some(_) | None => loader.load(scan, has_values, None),
        };
        let (own, contents) = loaded.ok()?;
        if contents
            .found
            .manifest
            .view_id()
            .is_some_and(|it| it.cluster == cluster)
        {
            cached
                .0
                .iter_mut()
                .zip(own.0)
                .for_each(|(all, own)| all.add(own));
        }
    }
    loader.overhead.is_none().then_some(cached)
}

fn give_cache(shards: &[Arc<ShardHandle>], cached: RecordsByShard) {
    for (shard, records) in shards.iter().zip(cached.0) {
        shard.inbox.push(ToShard::Cache(Box::new(records)));
    }
}

/// The percentage of the memory budget that a cold start may fill, and the one up to which the node
/// then accepts calls with ids.
const FILLED_MAX: u64 = 97;
const FILLED_WRITABLE: u64 = 92;

/// The percentage from which a cold start offloads records.
const OFFLOAD_FROM: u64 = 60;

/// A record cannot be offloaded before its last patch is read. So a log with patches is loaded
/// without offloading if its records fit into this percentage, and otherwise in several passes.
const ONE_PASS_MAX: u64 = 75;

/// The records that wait for their patches in one of several passes may take the free memory,
/// within these percentages of the budget.
const HELD: RangeInclusive<u64> = 2..=20;

/// The percentage that the snapshots in the cache of a node with value files may take. They cannot
/// be offloaded, and the node has granted credit for most of its memory before it reads them.
const CACHED_MAX: u64 = 20;

/// The resident memory is sampled again after this many bytes of records.
const MEASURE_EVERY: usize = 512 * 1024;

/// Loads stores, and tracks the memory that they take. Once memory runs out, records are only
/// counted, not kept.
struct StoreLoader<'a> {
    /// None if there is no limit.
    limit: Option<(&'a NodeMemory, u64)>,
    /// The node's memory use before the load, plus that of the stores that were read completely.
    before: u64,
    /// The records of the store that is being read, by shard.
    replays: [LogReplay; SHARDS],
    /// The memory use at the last sample, and the bytes that were read since.
    used: u64,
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

impl<'a> StoreLoader<'a> {
    fn new(memory: Option<&'a NodeMemory>) -> Self {
        let used = memory.map_or(0, |memory| memory.usage().used);
        Self {
            limit: memory.and_then(|it| Some((it, it.budget()?))),
            before: used,
            used,
            replays: Default::default(),
            unmeasured: 0,
            overhead: None,
            sizes: HashMap::new(),
            counted: 0,
            peak: 0,
        }
    }

    /// Loads all records of one store. The log of a store that `has_values` may have far more
    /// snapshots than the memory had in the end. So only the latest ones are loaded, and `write`
    /// offloads those that do not fit.
    fn load(
        &mut self,
        scan: LogScan<'_>,
        has_values: bool,
        write: Option<ValueWriter<'_>>,
    ) -> Result<(RecordsByShard, Contents), Error> {
        let contents = match has_values {
            true => self.load_latest(LogIndex::build(scan)?, write)?,
            false => scan(&mut |entry| self.take(entry, None))?,
        };
        Ok((self.end_store(), contents))
    }

    fn load_latest(
        &mut self,
        index: LogIndex<'_>,
        mut write: Option<ValueWriter<'_>>,
    ) -> Result<Contents, Error> {
        let percent = self.limit.map_or(u64::MAX, |(_, budget)| budget) / 100;
        if index.has_patches() && self.before + index.bytes() <= percent * ONE_PASS_MAX {
            return index.read_with_patches(|entry| self.take(entry, None));
        }
        let used = Cell::new(self.used);
        let held_bytes_max = || {
            let free = (percent * FILLED_WRITABLE).saturating_sub(used.get());
            free.clamp(percent * HELD.start(), percent * HELD.end())
        };
        index.read_all(held_bytes_max, |entry| {
            self.take(entry, write.as_mut());
            used.set(self.used);
        })
    }

    /// Loads the stubs of one store, and snapshots of at most so many bytes.
    fn load_part(
        &mut self,
        scan: LogScan<'_>,
        mut snapshot_bytes: u64,
    ) -> Result<(RecordsByShard, Contents), Error> {
        let fits = |entry: &StoreEntry<'_>, len: usize| match entry {
            StoreEntry::Record { data, .. } if !is_stub(data) => {
                let left = snapshot_bytes.checked_sub((SLOT_BYTES + len) as u64);
                snapshot_bytes = left.unwrap_or(snapshot_bytes);
                left.is_some()
            }
            _ => true,
        };
        let contents = LogIndex::build(scan)?.read_where(fits, |entry| self.take(entry, None))?;
        Ok((self.end_store(), contents))
    }

    /// Handles the next entry of a store. It is replayed while there is memory for it.
    fn take(&mut self, entry: &StoreEntry<'_>, write: Option<&mut ValueWriter<'_>>) {
        let Some(key) = entry.key() else {
            return;
        };
        if self.overhead.is_some() {
            return match entry {
                StoreEntry::Record { data, .. } => self.count(key.hash(), SLOT_BYTES + data.len()),
                StoreEntry::Patch { patch, .. } => {
                    self.count(key.hash(), SLOT_BYTES + patch.record_len)
                }
                StoreEntry::Removal { .. } => self.count(key.hash(), 0),
                StoreEntry::Window { .. } | StoreEntry::Manifest(_) => {}
            };
        }
        entry.replay(&key.to_key(), &mut self.replays[shard_of(key)]);
        self.unmeasured += match entry {
            StoreEntry::Record { data, .. } => SLOT_BYTES + data.len(),
            StoreEntry::Patch { patch, .. } => SLOT_BYTES + patch.delta_bytes(),
            StoreEntry::Window { .. } | StoreEntry::Removal { .. } | StoreEntry::Manifest(_) => 0,
        };
        if self.unmeasured >= MEASURE_EVERY {
            self.measure(write);
        }
    }

    /// Samples the memory, and frees some if it is short.
    fn measure(&mut self, write: Option<&mut ValueWriter<'_>>) {
        let added = std::mem::take(&mut self.unmeasured);
        let Some((memory, budget)) = self.limit else {
            return;
        };
        let counted = self.before + self.replays.iter().map(LogReplay::bytes).sum::<usize>() as u64;
        let of_patches = self
            .replays
            .iter()
            .map(LogReplay::patch_bytes)
            .sum::<usize>() as u64;
        let used = memory.charged().unwrap_or(counted + of_patches);
        self.used = used;
        if used > budget / 100 * FILLED_MAX {
            self.overhead = Some(used.saturating_sub(counted));
            self.used = self.before;
            for replay in std::mem::take(&mut self.replays) {
                for (key, bytes) in replay.finish().into_sizes() {
                    self.count(key.hash(), bytes);
                }
            }
        } else if let Some(write) = write.filter(|_| used > budget / 100 * OFFLOAD_FROM) {
            if let Some(fullest) = self.replays.iter_mut().max_by_key(|replay| replay.bytes()) {
                fullest.apply_patches().offload(SHARDS * added, write);
            }
        } else if used + of_patches > budget / 100 * FILLED_MAX {
            // This copies each patched record, so it waits until the patches exceed what is free.
            for replay in &mut self.replays {
                replay.apply_patches();
            }
        }
    }

    fn end_store(&mut self) -> RecordsByShard {
        let records = std::mem::take(&mut self.replays).map(LogReplay::finish);
        let bytes: usize = records.iter().map(RecoveredRecords::bytes).sum();
        self.before += bytes as u64 + std::mem::take(&mut self.peak);
        (self.sizes, self.counted) = (HashMap::new(), 0);
        RecordsByShard(records.into())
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
            "with its records this node needs about {least}, and its budget is {}; nothing on its disk was changed; start it with {advised} (the limit of its container, or --memory-max), so that states can grow, too, and give the other nodes as much",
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

    /// Adds the records of another store. Of two copies, the newer one wins.
    fn merge(&mut self, other: Self) {
        for (shard_records, other) in self.0.iter_mut().zip(other.0) {
            shard_records.merge(other);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::engine::RecordSink as _;
    use crate::protocol::types::{ActorKind, Epoch};
    use crate::runtime::disk_writer::tests::new_store;
    use crate::storage::{Damage, Limit, WriteBatch};

    #[test]
    fn a_node_that_offloads_caches_snapshots_in_only_a_part_of_its_budget() {
        let (_data, mut store) = new_store(Limit::DEFAULT);
        let manifest = Manifest {
            epoch: Epoch(1),
            ..Manifest::default()
        };
        store.replace(&manifest, false).unwrap();
        let mut batch = WriteBatch::default();
        for number in 0..7 {
            batch.put(
                ActorKind(1),
                &number.to_string(),
                Epoch(1),
                1,
                &vec![0x93; 100_000],
            );
        }
        store.write(&mut batch).unwrap();
        store.sync().unwrap();
        let memory = NodeMemory::default();
        let cached = |has_values| {
            let loader = StoreLoader {
                limit: Some((&memory, 1_100_000)),
                ..StoreLoader::new(None)
            };
            let cache = read_cache(&[store.dir().to_owned()], &manifest, has_values, loader);
            cache
                .unwrap()
                .0
                .into_iter()
                .flat_map(RecoveredRecords::into_sizes)
                .count()
        };
        assert_eq!([cached(false), cached(true)], [7, 2]);
    }

    #[test]
    fn a_read_error_in_only_one_pass_fails_the_load() {
        let load = |mut passes: Vec<bool>| {
            let mut read = |_: &mut dyn FnMut(&StoreEntry<'_>)| {
                let (path, bytes, mut contents) = (PathBuf::new(), None, Contents::default());
                contents
                    .damage
                    .extend(passes.remove(0).then_some(Damage { path, bytes }));
                Ok(contents)
            };
            StoreLoader::new(None).load(&mut read, true, None)
        };
        assert!(load(vec![true, true]).is_ok());
        assert!(matches!(load(vec![false, true]), Err(Error::Unstable)));
    }
}
