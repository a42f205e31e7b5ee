//! The entries in the log of a simulated disk, and their replay by the shipped [`LogReplay`].
//!
//! This file also checks D3 of `docs/internals/ARCHITECTURE.md`: a replay gives the bytes that were
//! in memory. For that, each patch keeps the record that its shard had.

use std::collections::BTreeSet;

use statekeeper_protocol::durability::Manifest;
use statekeeper_protocol::engine::{LogReplay, RecordSink, RecoveredRecords, WindowUpdate};
use statekeeper_protocol::log_patch::LogPatch;
use statekeeper_protocol::shard::Shard;
use statekeeper_protocol::types::{ActorKind, Epoch, Key};
use statekeeper_protocol::{SHARDS, codec};

use super::calls::shard_of;
use super::invariants::Verdict;

/// An entry of a disk's log.
#[derive(Clone, Debug)]
pub enum Entry {
    Record(Key, Epoch, u64, Vec<u8>),
    /// A serialized [`WindowUpdate`].
    Window(Key, Epoch, Vec<u8>),
    /// A serialized [`LogPatch`], and the record that its replay must give.
    Patch(Key, Epoch, Vec<u8>, Option<RecordInMemory>),
    Removal(Key),
    Manifest(Manifest),
}

/// The version and the data of a record.
type RecordInMemory = ((Epoch, u64), Vec<u8>);

impl Entry {
    pub fn generation(&self) -> Option<Epoch> {
        match self {
            Self::Record(_, gen_, ..) | Self::Window(_, gen_, _) | Self::Patch(_, gen_, ..) => {
                Some(*gen_)
            }
            Self::Removal(_) | Self::Manifest(_) => None,
        }
    }

    /// Whether a store with this entry has records.
    pub fn is_record(&self) -> bool {
        matches!(self, Self::Record(..) | Self::Patch(..))
    }

    fn key(&self) -> Option<&Key> {
        match self {
            Self::Record(key, ..)
            | Self::Window(key, ..)
            | Self::Patch(key, ..)
            | Self::Removal(key) => Some(key),
            Self::Manifest(_) => None,
        }
    }

    fn replay(&self, replay: &mut LogReplay) {
        match self {
            Self::Record(key, gen_, ver, data) => replay.put(key, *gen_, *ver, data),
            Self::Window(key, _, update) => {
                replay.put_window(key, &codec::read(update).expect("it was written"));
            }
            Self::Patch(key, _, patch, _) => {
                replay.put_patch(key, &codec::read(patch).expect("it was written"));
            }
            Self::Removal(key) => replay.remove(key),
            Self::Manifest(_) => {}
        }
    }
}

/// A batch. One entry fills it, so that a shard often needs several.
#[derive(Default)]
pub struct Batch(Option<Entry>);

impl Batch {
    /// The entry that this shard has just written.
    pub fn finish(mut self, shard: &Shard) -> Option<Entry> {
        if let Some(Entry::Patch(key, .., in_memory)) = &mut self.0 {
            let owned = shard.engine().owned_state(key);
            let kept = shard.engine().record(key);
            *in_memory = owned
                .map(|(gen_, ver, data, ..)| ((gen_, ver), data.to_vec()))
                .or(kept.map(|(gen_, ver, data, ..)| ((gen_, ver), data.to_vec())));
        }
        self.0
    }

    fn add(&mut self, entry: Entry) {
        assert!(self.0.replace(entry).is_none(), "the batch was full");
    }
}

impl RecordSink for Batch {
    fn put(&mut self, kind: ActorKind, name: &str, gen_: Epoch, ver: u64, data: &[u8]) {
        let key = Key::new(kind, name);
        self.add(Entry::Record(key, gen_, ver, data.to_vec()));
    }

    fn put_window(&mut self, kind: ActorKind, name: &str, update: WindowUpdate<'_>) {
        let key = Key::new(kind, name);
        self.add(Entry::Window(key, update.version.0, serialize(&update)));
    }

    fn put_patch(&mut self, kind: ActorKind, name: &str, patch: LogPatch<'_>) {
        let key = Key::new(kind, name);
        self.add(Entry::Patch(key, patch.version.0, serialize(&patch), None));
    }

    fn remove(&mut self, kind: ActorKind, name: &str) {
        self.add(Entry::Removal(Key::new(kind, name)));
    }

    fn is_full(&self) -> bool {
        self.0.is_some()
    }
}

pub fn last_manifest(log: &[Entry]) -> Option<&Manifest> {
    log.iter().rev().find_map(|entry| match entry {
        Entry::Manifest(manifest) => Some(manifest),
        Entry::Record(..) | Entry::Window(..) | Entry::Patch(..) | Entry::Removal(_) => None,
    })
}

/// The records of a log, for each shard.
pub fn recovered(log: &[Entry]) -> Vec<RecoveredRecords> {
    let mut replays = vec![LogReplay::default(); SHARDS];
    for entry in log {
        if let Some(key) = entry.key() {
            entry.replay(&mut replays[shard_of(key)]);
        }
    }
    replays.into_iter().map(LogReplay::finish).collect()
}

/// Checks the last entry, if it is a patch.
pub fn check_last_patch(log: &[Entry]) -> Verdict {
    let Some(Entry::Patch(key, .., in_memory)) = log.last() else {
        return Ok(());
    };
    let (version, data) = in_memory.as_ref().expect("only a slot is patched");
    let mut replay = LogReplay::default();
    let of_key = log.iter().filter(|entry| entry.key() == Some(key));
    of_key.for_each(|entry| entry.replay(&mut replay));
    match replay.get(key) == Some((*version, data)) {
        true => Ok(()),
        false => Err(format!(
            "D3: the replay of {key:?} differs from the memory at {version:?}"
        )),
    }
}

/// Checks the last patch of each key, unless a whole record or a removal supersedes it.
pub fn check_patches(log: &[Entry]) -> Verdict {
    let mut seen = BTreeSet::new();
    (0..log.len())
        .rev()
        .filter(|at| !matches!(log[*at], Entry::Window(..)) && seen.insert(log[*at].key()))
        .try_for_each(|at| check_last_patch(&log[..=at]))
}

fn serialize(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes).expect("it serializes");
    bytes
}
