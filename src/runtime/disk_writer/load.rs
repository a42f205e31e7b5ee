//! Loads the current and the previous stores into recovered records for each shard, for a cold
//! start. If the records do not fit into memory, the node stops and reports how much it needs: a
//! partly loaded store would lose records silently. A node that joins loads its previous stores in
//! the same way, as a cache.
//!
//! A log may have more snapshots than its node had in memory at one time. So a store with value
//! files offloads records while it is read.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::config::memory::Mib;
use crate::error::TOO_LITTLE_MEMORY;
use crate::log::warn;
use crate::protocol::SHARDS;
use crate::protocol::durability::{Manifest, ValueGc};
use crate::protocol::engine::{RecoveredRecords, SLOT_BYTES};
use crate::protocol::memory::PASSIVATE;
use crate::protocol::stub::is_stub;
use crate::storage::{Contents, Error, StoreEntry, ValueWriter, read_store};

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
        self.value_gc = ValueGc::default();
        self.rewrites = Rewrites::default();
        if self.clear().is_err() {
            self.store.set_refused(true);
        }
        let this_node = self
            .shards
            .first()
            .map(|shard| Arc::clone(&shard.this_node));
        let mut footprint = Footprint::new(this_node.as_ref().map(|it| &it.memory));
        let mut created = Vec::new();
        let read = self.read(&mut footprint, &mut created);
        if read.is_err() || footprint.shortage().is_some() {
            self.store.delete_values(&created);
        }
        match (read, footprint.shortage()) {
            (Ok(_), Some(reason)) => ToDisks::TooLarge(reason),
            (Ok(loaded), None) => ToDisks::Loaded(Some(Box::new(loaded))),
            (Err(error), _) => {
                warn!(target: TARGET, node = %self.node, "{error}; the records of this node do not count; fix that and restart this node, before you 'forget' it or type 'accept_loss'");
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
            let footprint = Footprint::new(shards.first().map(|it| &it.this_node.memory));
            let cached = dirs.and_then(|dirs| read_cache(&dirs, &manifest, has_values, footprint));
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
        footprint: &mut Footprint<'_>,
        created: &mut Vec<u32>,
    ) -> Result<Loaded, Error> {
        let (mut records, mut previous) = (RecordsByShard::new(), RecordsByShard::new());
        let (mut contents, has_values) = (Contents::default(), self.store.has_values());
        let offloads = has_values && self.to_clear.is_none();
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
                contents =
                    self.store
                        .with_value_writer(self.budget(), created, |store, write| {
                            let take = |entry: &StoreEntry<'_>| {
                                footprint.take(&mut records, entry, offloads.then_some(&mut *write))
                            };
                            read_final(has_values, |take| store.read(take), take)
                        })?;
                footprint.end_store(&records);
                self.store.link_previous_values()?;
                self.store.previous(false)?
            }
        };
        for dir in dirs {
            // A removal applies only to its own store.
            let mut own = RecordsByShard::new();
            let old = self
                .store
                .with_value_writer(self.budget(), created, |_, write| {
                    let take = |entry: &StoreEntry<'_>| {
                        footprint.take(&mut own, entry, offloads.then_some(&mut *write))
                    };
                    read_final(has_values, |take| read_store(&dir, take), take)
                })?;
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

/// Passes the entries of a store to `take`. The log of a store that `has_values` may have far more
/// snapshots than the memory had in the end. So it is read twice, and `take` gets none that a later
/// entry replaces.
fn read_final(
    has_values: bool,
    mut read: impl FnMut(&mut dyn FnMut(&StoreEntry<'_>)) -> Result<Contents, Error>,
    mut take: impl FnMut(&StoreEntry<'_>),
) -> Result<Contents, Error> {
    if !has_values {
        return read(&mut take);
    }
    let (mut last, mut position) = (HashMap::new(), 0_u64);
    let first = read(&mut |entry| {
        position += 1;
        let key = entry
            .key()
            .filter(|_| !matches!(entry, StoreEntry::Window { .. }));
        last.extend(key.map(|it| (it.to_key(), position)));
    })?;
    position = 0;
    let second = read(&mut |entry| {
        position += 1;
        if entry.key().and_then(|it| last.get(&it.to_key())) <= Some(&position) {
            take(entry);
        }
    })?;
    // Other damage shifts the positions, so `take` would have missed intact records.
    match first.damage == second.damage {
        true => Ok(second),
        false => Err(Error::Unstable),
    }
}

/// The records of those previous stores that belong to the cluster of `manifest`. None if they
/// cannot be read, or do not fit into memory.
fn read_cache(
    dirs: &[PathBuf],
    manifest: &Manifest,
    has_values: bool,
    mut footprint: Footprint<'_>,
) -> Option<RecordsByShard> {
    let (mut cached, cluster) = (RecordsByShard::new(), manifest.view_id()?.cluster);
    for (age, dir) in dirs.iter().rev().enumerate() {
        let mut own = RecordsByShard::new();
        let mut snapshot_bytes_left = match footprint.limit {
            // An earlier store is mostly outdated, so only its stubs are worth their memory.
            _ if age > 0 => 0,
            Some((_, budget)) if has_values => budget / 100 * CACHED_MAX,
            Some(_) | None => u64::MAX,
        };
        let take = |entry: &StoreEntry<'_>| match entry {
            StoreEntry::Record { data, .. } if !is_stub(data) => {
                if let Some(left) =
                    snapshot_bytes_left.checked_sub((SLOT_BYTES + data.len()) as u64)
                {
                    snapshot_bytes_left = left;
                    footprint.take(&mut own, entry, None);
                }
            }
            _ => footprint.take(&mut own, entry, None),
        };
        let contents = read_final(has_values, |take| read_store(dir, take), take).ok()?;
        footprint.end_store(&own);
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
    footprint.overhead.is_none().then_some(cached)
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

/// The percentage from which a cold start offloads records. Those with sends or jobs need a format
/// that 0.2.18 cannot read, so they follow only when the node might not start otherwise.
const OFFLOAD_FROM: u64 = 60;
const OFFLOAD_WORK_FROM: u64 = 85;

/// The percentage that the snapshots in the cache of a node with value files may take. They cannot
/// be offloaded, and the node has granted credit for most of its memory before it reads them.
const CACHED_MAX: u64 = 20;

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
    fn take(
        &mut self,
        records: &mut RecordsByShard,
        entry: &StoreEntry<'_>,
        write: Option<ValueWriter<'_>>,
    ) {
        let bytes = match *entry {
            StoreEntry::Record { data, .. } => SLOT_BYTES + data.len(),
            StoreEntry::Removal { .. } => 0,
            StoreEntry::Window { .. } if self.overhead.is_none() => return records.take(entry),
            StoreEntry::Window { .. } | StoreEntry::Manifest(_) => return,
        };
        if self.overhead.is_some() {
            return entry
                .key()
                .into_iter()
                .for_each(|key| self.count(key.hash(), bytes));
        }
        records.take(entry);
        self.unmeasured += bytes;
        if let Some((memory, budget)) = self.limit.filter(|_| self.unmeasured >= MEASURE_EVERY) {
            let added = std::mem::take(&mut self.unmeasured);
            let counted = self.before + records.bytes();
            let used = memory.charged().unwrap_or(counted);
            if used > budget / 100 * FILLED_MAX {
                self.overhead = Some(used.saturating_sub(counted));
                let records = std::mem::replace(records, RecordsByShard::new()).0;
                for (key, bytes) in records.into_iter().flat_map(RecoveredRecords::into_sizes) {
                    self.count(key.hash(), bytes);
                }
            } else if let Some(write) = write.filter(|_| used > budget / 100 * OFFLOAD_FROM) {
                let with_work = used > budget / 100 * OFFLOAD_WORK_FROM;
                let fullest = records.0.iter_mut().max_by_key(|shard| shard.bytes());
                if let Some(shard) = fullest {
                    shard.offload(SHARDS * added, with_work, write);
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
        let Some(key) = entry.key() else {
            return;
        };
        let (records, key) = (&mut self.0[shard_of(key)], key.to_key());
        match *entry {
            StoreEntry::Record {
                gen_, ver, data, ..
            } => records.put(&key, gen_, ver, data),
            StoreEntry::Window { update, .. } => records.put_window(&key, &update),
            StoreEntry::Removal { .. } | StoreEntry::Manifest(_) => records.remove(&key),
        }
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
            let footprint = Footprint {
                limit: Some((&memory, 1_100_000)),
                ..Footprint::new(None)
            };
            let cache = read_cache(&[store.dir().to_owned()], &manifest, has_values, footprint);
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
            let read = |_: &mut dyn FnMut(&StoreEntry<'_>)| {
                let (path, bytes, mut contents) = (PathBuf::new(), None, Contents::default());
                contents
                    .damage
                    .extend(passes.remove(0).then_some(Damage { path, bytes }));
                Ok(contents)
            };
            read_final(true, read, |_| {})
        };
        assert!(load(vec![true, true]).is_ok());
        assert!(matches!(load(vec![false, true]), Err(Error::Unstable)));
    }
}
