//! The indexes and counters of offloading: which records could be offloaded, which are damaged, and
//! how much of each value file is in use. Keys are indexed by their hashes.

use std::collections::{BTreeMap, BTreeSet};

use crate::stub::{self, OFFLOAD_BYTES_MIN, Stub};

/// How the records use one value file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct FileUse {
    /// How many stubs name the file.
    pub stubs: u64,
    /// The bytes of those that are not damaged.
    pub bytes: u64,
}

impl FileUse {
    /// The uses of both.
    pub(crate) fn sum(mut all: FileUses, more: &FileUses) -> FileUses {
        for (file, more) in more {
            let Self { stubs, bytes } = all.entry(*file).or_default();
            (*stubs, *bytes) = (*stubs + more.stubs, *bytes + more.bytes);
        }
        all
    }
}

/// The use of each value file that a stub names, by its number.
pub type FileUses = BTreeMap<u32, FileUse>;

/// The counts of a shard's offloaded records, and the bytes that it could still offload.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct OffloadCounts {
    /// How many records are stubs.
    pub records: u64,
    /// The bytes of their snapshots.
    pub bytes: u64,
    /// How many of them are damaged.
    pub damaged: u64,
    /// The bytes of the records in memory that could be offloaded.
    pub offloadable_bytes: u64,
}

/// The indexes of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct OffloadIndex {
    /// The records that could be offloaded, with their lengths.
    offloadable: BTreeMap<u64, usize>,
    damaged: BTreeSet<u64>,
    /// The former stubs of records that are in memory again, and have kept their values.
    backing: BTreeMap<u64, Stub>,
    /// The ownerless ones among those records.
    reusable: BTreeSet<u64>,
    files: FileUses,
    counts: OffloadCounts,
}

impl OffloadIndex {
    pub(crate) fn counts(&self) -> OffloadCounts {
        let damaged = self.damaged.len() as u64;
        OffloadCounts {
            damaged,
            ..self.counts
        }
    }

    pub(crate) fn files(&self) -> &FileUses {
        &self.files
    }

    /// Indexes an ownerless record.
    #[inline]
    pub(crate) fn add(&mut self, hash: u64, data: &[u8]) {
        if stub::is_stub(data) {
            self.counts.records += 1;
            self.counts.bytes += stub::snapshot_len(data) as u64;
            self.damaged.extend(stub::is_damaged(data).then_some(hash));
            Stub::read(data).inspect(|stub| self.add_use(stub));
        }
        self.include(hash, data);
    }

    /// Records that an ownerless record may be offloaded, if it is a snapshot that qualifies.
    #[inline]
    pub(crate) fn include(&mut self, hash: u64, data: &[u8]) {
        if data.len() < OFFLOAD_BYTES_MIN || stub::is_stub(data) {
            return;
        }
        if self.backing.contains_key(&hash) {
            self.reusable.insert(hash);
        } else if stub::may_replace(data) {
            self.exclude(hash);
            self.offloadable.insert(hash, data.len());
            self.counts.offloadable_bytes += data.len() as u64;
        }
    }

    /// Removes an ownerless record.
    #[inline]
    pub(crate) fn remove(&mut self, hash: u64, data: &[u8]) {
        if stub::is_stub(data) {
            self.counts.records -= 1;
            self.counts.bytes -= stub::snapshot_len(data) as u64;
            self.damaged.remove(&hash);
            Stub::read(data).inspect(|stub| self.remove_use(stub));
        } else if data.len() >= OFFLOAD_BYTES_MIN {
            self.exclude(hash);
        }
    }

    /// Records that a record cannot be offloaded now.
    pub(crate) fn exclude(&mut self, hash: u64) {
        self.reusable.remove(&hash);
        self.counts.offloadable_bytes -= self.offloadable.remove(&hash).unwrap_or(0) as u64;
    }

    /// The records that could be offloaded, in a circle that begins after `hash`.
    pub(crate) fn offloadable_after(&self, hash: u64) -> impl Iterator<Item = (u64, usize)> {
        let (later, earlier) = (
            self.offloadable.range(hash + 1..),
            self.offloadable.range(..=hash),
        );
        later.chain(earlier).map(|(hash, len)| (*hash, *len))
    }

    /// The damaged records, in a circle that begins after `hash`.
    pub(crate) fn damaged_after(&self, hash: u64) -> impl Iterator<Item = u64> {
        let later = self.damaged.range(hash + 1..);
        later.chain(self.damaged.range(..=hash)).copied()
    }

    /// The ownerless records in memory that have a former stub, each with that stub if it is still
    /// known.
    pub(crate) fn reusable(&self) -> impl Iterator<Item = (u64, Option<&Stub>)> {
        self.reusable.iter().map(|it| (*it, self.backing.get(it)))
    }

    /// Forgets the former stub of an ownerless record, so that it is offloaded like any other.
    pub(crate) fn forget_reusable(&mut self, hash: u64, data: &[u8]) {
        self.exclude(hash);
        self.set_backing(hash, None);
        self.include(hash, data);
    }

    #[inline]
    pub(crate) fn set_backing(&mut self, hash: u64, stub: Option<Stub>) {
        if !self.backing.is_empty()
            && let Some(before) = self.backing.remove(&hash)
        {
            self.remove_use(&before);
        }
        if let Some(stub) = stub {
            self.add_use(&stub);
            self.backing.insert(hash, stub);
        }
    }

    /// The records whose former stubs name these files.
    pub(crate) fn backed_by(&self, files: &[u32]) -> Vec<u64> {
        let named = self.backing.iter().filter(|it| files.contains(&it.1.file));
        named.map(|it| *it.0).collect()
    }

    /// Whether the counters agree with these ownerless records.
    pub(crate) fn is_counted<'a>(&self, records: impl Iterator<Item = (u64, &'a [u8])>) -> bool {
        let mut counted = Self::default();
        records.for_each(|(hash, data)| counted.add(hash, data));
        self.backing.values().for_each(|it| counted.add_use(it));
        let is_known = |(hash, len)| counted.offloadable.get(hash) == Some(len);
        (&self.files, &self.damaged) == (&counted.files, &counted.damaged)
            && self.counts.bytes == counted.counts.bytes
            && self.offloadable.iter().all(is_known)
    }

    fn add_use(&mut self, stub: &Stub) {
        let file = self.files.entry(stub.file).or_default();
        file.stubs += 1;
        file.bytes += readable_bytes(stub);
    }

    fn remove_use(&mut self, stub: &Stub) {
        let file = self.files.entry(stub.file).or_default();
        file.stubs -= 1;
        file.bytes -= readable_bytes(stub);
        if file.stubs == 0 {
            self.files.remove(&stub.file);
        }
    }
}

fn readable_bytes(stub: &Stub) -> u64 {
    if stub.is_damaged { 0 } else { stub.len.into() }
}
