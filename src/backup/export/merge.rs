//! Offline export: merges the stores of stopped nodes into one export. It only reads files.
//!
//! ```text
//!   first pass:   each store ─▶ its last entry of each key ─▶ the newest copy of all stores,
//!                                                             by generation and version
//!   second pass:  each store ─▶ the entries that have won ─▶ the caller
//! ```
//! A removal says that a record has moved to another node, so it cancels entries of its own store
//! only. A deletion is a tombstone, which wins like any version and is not exported, unless it
//! has sends or high-water marks. Memory holds the keys, the stubs, and some of the states that
//! wait for their patches. A stub is read from the first store that can. Each pass scans a log at
//! least twice: see `storage/log_index.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::call::Version;
use crate::protocol::blob::Blob;
use crate::protocol::durability::{Manifest, MemberEntry};
use crate::protocol::outage::Absent;
use crate::protocol::snapshot::is_tombstone;
use crate::protocol::stub::{self, Digest, OFFLOAD_BYTES_MIN, Stub};
use crate::protocol::types::{ActorKind, Epoch, Key, NodeId, StoreId};
use crate::storage::{self, LogIndex, StoreEntry, proves_damage, read_value};

use crate::saved::{Saved, name_of};

/// The states that wait for their patches may take this fraction of a store's records, or so many
/// bytes if that is more.
const HELD_SHARE: u64 = 8;
const HELD_BYTES: u64 = 128 << 20;

/// The stores of one cluster after the first pass.
#[derive(Debug)]
pub(super) struct Merge {
    stores: Vec<StoppedStore>,
    newest: BTreeMap<Key, ActorCopy>,
}

/// One directory of records.
#[derive(Debug)]
pub(super) struct StoppedStore {
    /// Where it is.
    pub(super) dir: PathBuf,
    /// How many keys it has a record of, tombstones included.
    pub(super) records: usize,
    /// When it was last written, in milliseconds since 1970.
    pub(super) written_ms: Option<u64>,
    /// Whether some entries cannot be read.
    pub(super) is_damaged: bool,
    manifest: Manifest,
    /// The id of the `NAME.disk` around it.
    id: Option<StoreId>,
}

/// A copy of an actor, and where it is.
#[derive(Debug)]
struct ActorCopy {
    version: Version,
    /// The digest of a large value, which a later entry may give another version.
    digest: Option<Digest>,
    /// The store and the position among its entries, if a log has the snapshot.
    entry: Option<(usize, u64)>,
    /// The stores that have this version as a stub.
    stubs: Vec<(usize, Stub)>,
}

impl Merge {
    /// Reads all stores in these paths. Each is a data directory, a `NAME.disk`, or a directory of
    /// records.
    ///
    /// # Errors
    /// A text for the user: a path has no store, a node runs, a store cannot be read, or the stores
    /// are of different clusters.
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, String> {
        let mut dirs = BTreeSet::new();
        for path in paths {
            let found = storage::find_stores(path).map_err(advice)?;
            if found.is_empty() {
                return Err(format!(
                    "{} has no store; name a data directory, a NAME.disk in it, or a directory with *.records files",
                    path.display()
                ));
            }
            dirs.extend(found);
        }
        let mut merge = Self {
            stores: Vec::new(),
            newest: BTreeMap::new(),
        };
        for dir in dirs {
            merge.add(dir).map_err(advice)?;
        }
        merge.check_cluster().map(|()| merge)
    }

    /// The stores, in the order of their paths.
    pub(super) fn stores(&self) -> &[StoppedStore] {
        &self.stores
    }

    /// The stores that were not purged since the last tombstone GC. They may revive deleted actors.
    pub(super) fn outdated(&self) -> impl Iterator<Item = &StoppedStore> {
        let gc_epoch = self.stores.iter().map(|it| it.manifest.gc_epoch).max();
        let stores = self.stores.iter();
        stores.filter(move |it| it.records > 0 && Some(it.manifest.purged) < gc_epoch)
    }

    /// The names of the members that have no current, undamaged store here. This covers the latest
    /// members, and those that an outage waits for.
    pub(super) fn absent(&self) -> BTreeSet<String> {
        let latest = self.latest();
        let is_here = |entry: &&MemberEntry| {
            self.stores.iter().any(|it| {
                let is_current =
                    it.manifest.epoch >= latest.base && it.manifest.changes >= entry.changes;
                it.id == entry.store && is_current && !it.is_damaged
            })
        };
        let absent = self.members().filter(|entry| !is_here(entry));
        let absent = absent.map(|entry| &entry.incarnation);
        let absent = absent.chain(self.absent_in_outages());
        absent
            .map(|incarnation| incarnation.name.to_string())
            .collect()
    }

    /// Whether the backups cover the absent members.
    pub(super) fn is_covered(&self) -> bool {
        let members = BTreeSet::from_iter(self.members().map(|entry| &entry.incarnation.name));
        let absent = self.absent().len();
        absent < members.len() && absent as u64 <= self.latest().backups
    }

    /// Passes each actor to `take`, once. Returns those that no store can read, as texts.
    ///
    /// # Errors
    /// The first error of `take`, or a store cannot be read as in the first pass.
    pub(super) fn export(
        &self,
        mut take: impl FnMut(Saved) -> Result<(), String>,
    ) -> Result<Vec<String>, String> {
        let names = self.stores.iter().flat_map(|it| &it.manifest.types);
        let types = names
            .map(|name| (ActorKind::of(name), name.to_string()))
            .collect();
        let off_disk = &self.latest().off_disk;
        let mut export = |key: &Key, copy: &ActorCopy, data: &[u8]| {
            if is_tombstone(data) || off_disk.contains(&key.kind()) {
                return Ok(());
            }
            take(Saved::of_backup(key, copy.version, data, &types)?.0)
        };
        let mut left = self.newest.values().filter(|it| it.entry.is_some()).count();
        for (index, store) in self.stores.iter().enumerate() {
            let mut taken = Ok(());
            let read = read_entries(&store.dir, |key, position, entry| {
                let copy = self.newest.get(&key);
                if let StoreEntry::Record {
                    gen_, ver, data, ..
                } = *entry
                    && let Some(copy) = copy.filter(|it| it.entry == Some((index, position)))
                    && version_of((gen_, ver)) <= copy.version
                    && taken.is_ok()
                {
                    left -= 1;
                    taken = export(&key, copy, data);
                }
            });
            taken?;
            read.map_err(advice)?;
        }
        if left > 0 {
            return Err("a store changed while it was read, so its node may be running".to_owned());
        }
        let mut lost = Vec::new();
        for (key, copy) in self.newest.iter().filter(|it| it.1.entry.is_none()) {
            match self.read_offloaded(copy).map_err(advice)? {
                Some(data) => export(key, copy, &data)?,
                None => lost.push(format!("{} '{}'", name_of(key.kind(), &types), key.name())),
            }
        }
        Ok(lost)
    }

    /// The snapshot from the first store that can read it. None if all copies are damaged. A
    /// transient error counts only if no store can read it.
    fn read_offloaded(&self, copy: &ActorCopy) -> Result<Option<Blob>, storage::Error> {
        let mut result = Ok(None);
        for (store, stub) in &copy.stubs {
            match read_value(&self.stores[*store].dir, stub) {
                Ok(data) => return Ok(Some(data)),
                Err(storage::Error::Io { source, .. }) if proves_damage(&source) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    fn add(&mut self, dir: PathBuf) -> Result<(), storage::Error> {
        let (mut own, store) = (BTreeMap::<Key, ActorCopy>::new(), self.stores.len());
        let contents = read_entries(&dir, |key, position, entry| match *entry {
            StoreEntry::Record {
                gen_, ver, data, ..
            } => {
                let is_large = data.len() >= OFFLOAD_BYTES_MIN || stub::is_stub(data);
                let copy = ActorCopy {
                    version: version_of((gen_, ver)),
                    digest: is_large.then(|| stub::digest(data)).flatten(),
                    entry: (!stub::is_stub(data)).then_some((store, position)),
                    stubs: Vec::from_iter(Stub::read(data).map(|it| (store, it))),
                };
                own.insert(key, copy);
            }
            StoreEntry::Window { update, .. } => {
                if let Some(copy) = own
                    .get_mut(&key)
                    .filter(|it| it.digest == Some(update.digest))
                {
                    copy.version = version_of(update.version);
                }
            }
            StoreEntry::Patch { .. } | StoreEntry::Removal { .. } | StoreEntry::Manifest(_) => {}
        })?;
        self.stores.push(StoppedStore {
            records: own.len(),
            written_ms: contents.written_ms,
            is_damaged: contents.found.is_damaged,
            manifest: contents.found.manifest,
            id: storage::id_of_store(&dir),
            dir,
        });
        for (key, copy) in own {
            match self.newest.get_mut(&key) {
                // A read raises the version in only some of the stores that have the value.
                Some(newest)
                    if newest.version == copy.version
                        || copy.digest.is_some() && newest.digest == copy.digest =>
                {
                    newest.version = newest.version.max(copy.version);
                    newest.entry = newest.entry.or(copy.entry);
                    newest.stubs.extend(copy.stubs);
                }
                Some(newest) if newest.version > copy.version => {}
                Some(_) | None => drop(self.newest.insert(key, copy)),
            }
        }
        Ok(())
    }

    /// The versions of different clusters cannot be compared.
    fn check_cluster(&self) -> Result<(), String> {
        let mut clusters = BTreeMap::<_, Vec<String>>::new();
        for store in &self.stores {
            if let Some(view_id) = store.manifest.view_id() {
                let dirs = clusters.entry(view_id.cluster).or_default();
                dirs.push(store.dir.display().to_string());
            }
        }
        if clusters.len() < 2 {
            return Ok(());
        }
        let groups = Vec::from_iter(clusters.values().map(|dirs| dirs.join(" ")));
        Err(format!(
            "the stores belong to different clusters; name each of these groups in a command of its own: ({})",
            groups.join(") and (")
        ))
    }

    /// The manifest with the latest view.
    fn latest(&self) -> &Manifest {
        let manifests = self.stores.iter().map(|it| &it.manifest);
        let latest = manifests.max_by_key(|manifest| (manifest.epoch, manifest.base));
        latest.expect("each path has a store, and there is a path")
    }

    /// The members that an open outage waits for, and whose stores are not here either.
    fn absent_in_outages(&self) -> impl Iterator<Item = &NodeId> {
        self.latest().outages.iter().flat_map(move |outage| {
            let is_here = move |absent: &&Absent| {
                self.stores.iter().any(|it| {
                    let is_current =
                        it.manifest.epoch >= outage.base && it.manifest.changes >= absent.changes;
                    it.id == absent.store && is_current && !it.is_damaged
                })
            };
            let absent = outage.absent.iter().filter(move |it| !is_here(it));
            absent.map(|it| &it.incarnation)
        })
    }

    /// The members with a disk in the latest view, and those before it whose records were not yet
    /// re-replicated.
    fn members(&self) -> impl Iterator<Item = &MemberEntry> {
        self.latest().entries.iter().filter(|it| it.store.is_some())
    }
}

/// Passes the latest records of a store and their window updates to `take`, each with its position.
fn read_entries(
    dir: &Path,
    mut take: impl FnMut(Key, u64, &StoreEntry<'_>),
) -> Result<storage::Contents, storage::Error> {
    let scan: storage::LogScan<'_> = &mut |take| storage::read_store(dir, take);
    let index = LogIndex::build(scan)?;
    let held_bytes_max = HELD_BYTES.max(index.bytes() / HELD_SHARE);
    let mut position = 0;
    index.read_all(
        || held_bytes_max,
        |entry| {
            position += 1;
            if let Some(key) = entry.key() {
                take(key.to_key(), position, entry);
            }
        },
    )
}

fn version_of((gen_, number): (Epoch, u64)) -> Version {
    let generation = gen_.0;
    Version { generation, number }
}

fn advice(error: storage::Error) -> String {
    match error {
        storage::Error::Locked(dir) => format!(
            "a running node uses {}; stop it first, or type 'cluster export' in its shell",
            dir.display()
        ),
        storage::Error::NewerFormat { .. } => format!("{error}; export with that release"),
        _ => format!("{error}; check the path and its permissions, or name only the other stores"),
    }
}

#[cfg(test)]
mod tests {
    //! Which copy wins, with stores that are written entry by entry.

    use std::fs;

    use tempfile::{TempDir, tempdir};

    use super::*;
    use crate::protocol::engine::RecordSink as _;
    use crate::protocol::snapshot::{Snapshot, SnapshotContent};
    use crate::protocol::types::{ClusterId, Epoch, NodeName};
    use crate::storage::{Limit, StoreDir, WriteBatch};

    const STATE: Option<u8> = Some(5);
    const TOMBSTONE: Option<u8> = None;

    fn encoded(state: Option<u8>) -> Vec<u8> {
        let content = state.map_or(SnapshotContent::Nothing, |it| {
            SnapshotContent::State(vec![it].into())
        });
        crate::saved::serialize(&Snapshot {
            content,
            ..Snapshot::default()
        })
    }

    fn manifest() -> Manifest {
        Manifest {
            cluster: ClusterId(1),
            epoch: Epoch(9),
            types: vec!["player".into()],
            ..Manifest::default()
        }
    }

    /// Appends to the store of `node` in the data directory.
    fn write(data: &TempDir, node: &str, manifest: &Manifest, fill: impl FnOnce(&mut WriteBatch)) {
        let place = StoreDir::take(data.path(), &NodeName::new(node)).expect("it is free");
        let mut store = storage::Store::new(place, Limit::DEFAULT);
        store.open().expect("it opens");
        let mut batch = WriteBatch::of_manifest(manifest);
        fill(&mut batch);
        store.write(&mut batch).expect("it is written");
        store.close().expect("it is closed");
    }

    fn put(batch: &mut WriteBatch, key: &str, (generation, number): (u64, u64), state: Option<u8>) {
        batch.put(
            ActorKind::of("player"),
            key,
            Epoch(generation),
            number,
            &encoded(state),
        );
    }

    fn merge(data: &TempDir) -> Merge {
        Merge::read(&[data.path().to_owned()]).expect("they are read")
    }

    fn exported(merge: &Merge) -> Result<Vec<String>, String> {
        let mut actors = Vec::new();
        merge.export(|it| {
            let Version { generation, number } = it.version;
            actors.push(format!(
                "{} {} {generation}.{number}",
                it.actor_type, it.key
            ));
            Ok(())
        })?;
        actors.sort();
        Ok(actors)
    }

    #[test]
    fn the_newest_copy_wins_and_a_removal_counts_only_in_its_store() {
        let data = tempdir().expect("a directory");
        write(&data, "a@h", &manifest(), |batch| {
            for key in ["deleted", "moved", "newer", "same"] {
                put(batch, key, (2, 7), STATE);
            }
            put(batch, "older", (3, 1), STATE);
            put(batch, "revived", (2, 7), TOMBSTONE);
        });
        write(&data, "b@h", &manifest(), |batch| {
            put(batch, "deleted", (2, 8), TOMBSTONE);
            for key in ["newer", "revived", "moved", "removed"] {
                put(batch, key, (3, 1), STATE);
            }
            for key in ["older", "same", "same"] {
                put(batch, key, (2, 7), STATE);
            }
            for key in ["moved", "removed"] {
                batch.remove(ActorKind::of("player"), key);
            }
        });
        let expected = [
            "moved 2.7",
            "newer 3.1",
            "older 3.1",
            "revived 3.1",
            "same 2.7",
        ];
        let expected = expected.map(|it| format!("player {it}"));
        assert_eq!(exported(&merge(&data)), Ok(expected.to_vec()));
    }

    #[test]
    fn an_outdated_store_is_named_and_types_off_the_disk_are_left_out() {
        let data = tempdir().expect("a directory");
        let cache = ActorKind::of("cache");
        write(&data, "a@h", &manifest(), |batch| {
            batch.put(cache, "page", Epoch(1), 1, &encoded(STATE));
        });
        let later = Manifest {
            epoch: Epoch(12),
            purged: Epoch(12),
            gc_epoch: Epoch(12),
            off_disk: vec![cache],
            ..manifest()
        };
        write(&data, "b@h", &later, |batch| {
            put(batch, "ann", (1, 1), STATE)
        });
        let merge = merge(&data);
        assert_eq!(exported(&merge), Ok(vec!["player ann 1.1".to_owned()]));
        let outdated = Vec::from_iter(merge.outdated().map(|it| it.dir.clone()));
        assert_eq!(outdated, [data.path().join("a.disk/records")]);
    }

    #[test]
    fn a_transient_error_fails_the_export_and_loses_no_actor() {
        let data = tempdir().expect("a directory");
        let stub = Stub::new(&encoded(STATE), 1, 0).expect("it is whole");
        write(&data, "a@h", &manifest(), |batch| {
            batch.put(ActorKind::of("player"), "ann", Epoch(1), 1, &stub.to_blob());
        });
        let merge = merge(&data);
        assert_eq!(
            merge.export(|_| Ok(())),
            Ok(vec!["player 'ann'".to_owned()])
        );
        // Unlike a permission, a loop of links also stops root.
        let file = data.path().join("a.disk/records/0000000001.values");
        std::os::unix::fs::symlink(&file, &file).expect("a link");
        assert!(exported(&merge).is_err_and(|why| why.contains("0000000001.values")));
    }

    #[test]
    fn a_store_that_changes_between_the_passes_fails_the_export() {
        let data = tempdir().expect("a directory");
        write(&data, "a@h", &manifest(), |batch| {
            put(batch, "ann", (1, 1), STATE)
        });
        let merge = merge(&data);
        fs::remove_dir_all(data.path().join("a.disk")).expect("it is removed");
        write(&data, "a@h", &manifest(), |batch| {
            put(batch, "ann", (1, 2), STATE)
        });
        assert!(exported(&merge).is_err_and(|why| why.contains("changed")));
    }
}
