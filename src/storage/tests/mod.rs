//! Tests the guarantees of the storage engine on real files. This file has the helpers, and the
//! scenarios of a single store.
//!
//! | file | job |
//! | --- | --- |
//! | `damage.rs`, `salvage.rs` | corruption is detected, and costs only the entries that it touches |
//! | `directories.rs` | which store directory a node takes |
//! | `markers.rs` | the marker files |
//! | `patches.rs` | patches under power loss and damage, and the log index |
//! | `replacement.rs` | the replacement of a store |
//! | `restores.rs` | mistakes of a manual restore |
//! | `stopped.rs` | the reader of stopped stores |
//! | `values.rs` | the value files |
//! | `zeros.rs` | the zeros ahead of the end of the log |

mod damage;
mod directories;
mod markers;
mod patches;
mod replacement;
mod restores;
mod salvage;
mod stopped;
mod values;
mod zeros;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use tempfile::{TempDir, tempdir};

use super::dir::private_file;
use super::file::{FRAME_HEADER_LEN, HEADER_LEN};
use super::{Contents, Error, Limit, Store, StoreDir, StoreEntry, WriteBatch};
use crate::protocol::durability::Manifest;
use crate::protocol::engine::RecordSink as _;
use crate::protocol::types::{ActorKind, Epoch, NodeName};

const KIND: ActorKind = ActorKind(7);

/// The latest data of each name.
type Records = BTreeMap<String, Vec<u8>>;

/// A data directory with the store of one node.
struct Data(TempDir);

impl Data {
    fn new() -> Self {
        Self(tempdir().expect("a directory"))
    }

    /// The store, before it has read its files.
    fn store(&self, limit: Limit) -> Store {
        let place = StoreDir::take(self.0.path(), &NodeName::new("a@here"));
        Store::new(place.expect("the store is not locked"), limit)
    }

    /// Does what a node does at its start.
    fn try_open(&self) -> Result<(Store, Contents, Records), Error> {
        let place = StoreDir::take(self.0.path(), &NodeName::new("a@here"))?;
        let mut store = Store::new(place, Limit::DEFAULT);
        let opened = store.open()?;
        let (_, records) = read(&mut store)?;
        Ok((store, opened, records))
    }

    #[track_caller]
    fn open(&self) -> (Store, Contents, Records) {
        self.try_open().expect("the store opens")
    }

    /// Returns why the store does not open, and checks that its files are unchanged.
    #[track_caller]
    fn refused(&self) -> Error {
        let before = tree(&self.disk());
        let error = self.try_open().expect_err("the store is refused");
        assert_eq!(tree(&self.disk()), before, "{error}");
        error
    }

    fn disk(&self) -> PathBuf {
        self.0.path().join("a.disk")
    }

    fn dir(&self) -> PathBuf {
        self.0.path().join("a.disk/records")
    }

    fn file(&self, number: u64) -> PathBuf {
        self.dir().join(format!("{number:010}.records"))
    }

    /// The total size of the log files on the file system.
    fn bytes(&self) -> u64 {
        let len = |(_, bytes): (PathBuf, Vec<u8>)| bytes.len() as u64;
        self.files().into_iter().map(len).sum()
    }

    /// The log files, with their bytes.
    fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let is_of_records = |path: &Path| path.extension().is_some_and(|it| it == "records");
        let all = tree(&self.dir()).into_iter();
        all.filter(|(path, _)| is_of_records(path)).collect()
    }
}

/// All files below a directory, with their bytes.
fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory").flatten() {
        let path = entry.path();
        match path.is_dir() {
            true => files.extend(tree(&path)),
            false => files.extend([(path.clone(), bytes_of(&path))]),
        }
    }
    files
}

fn bytes_of(file: &Path) -> Vec<u8> {
    fs::read(file).expect("a file")
}

/// Overwrites a file. It does not truncate the file first: some file systems would then flush it to
/// the disk, thousands of times.
fn replace(path: &Path, bytes: impl AsRef<[u8]>) {
    let bytes = bytes.as_ref();
    let mut file = private_file().open(path).expect("a file");
    file.write_all(bytes).expect("the file is written");
    file.set_len(bytes.len() as u64)
        .expect("the file is truncated");
}

fn read(store: &mut Store) -> Result<(Contents, Records), Error> {
    let mut records = Records::new();
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    let contents = store.read(|entry| match *entry {
        StoreEntry::Record { name, data, .. } => drop(records.insert(text(name), data.to_vec())),
        StoreEntry::Removal { name, .. } => drop(records.remove(&text(name))),
        StoreEntry::Window { .. } | StoreEntry::Patch { .. } | StoreEntry::Manifest(_) => {}
    })?;
    Ok((contents, records))
}

fn batch(records: &[(&str, &str)]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (name, data) in records {
        batch.put(KIND, name, Epoch(1), 1, data.as_bytes());
    }
    batch
}

fn removal(name: &str) -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.remove(KIND, name);
    batch
}

fn manifest(changes: u64) -> Manifest {
    Manifest {
        changes,
        ..Manifest::default()
    }
}

#[track_caller]
fn write(store: &mut Store, records: &[(&str, &str)]) {
    store.write(&mut batch(records)).expect("the store writes");
}

/// Writes a file with these records, and closes the store.
fn run(data: &Data, records: &[(&str, &str)]) {
    let (mut store, ..) = data.open();
    write(&mut store, records);
    store.close().expect("the store closes");
}

fn records(records: &[(&str, &str)]) -> Records {
    let owned = |(name, data): &(&str, &str)| ((*name).to_owned(), data.as_bytes().to_vec());
    records.iter().map(owned).collect()
}

#[test]
fn a_closed_store_has_lost_nothing() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, contents, all) = data.open();
    assert_eq!((contents, all), (Contents::default(), Records::new()));
    write(&mut store, &[("a", "1"), ("b", "1")]);
    write(&mut store, &[("a", "2")]);
    store.write(&mut removal("b"))?;
    store.close()?;
    drop(store);

    for _ in 0..2 {
        let (_store, contents, all) = data.open();
        assert!(contents.was_closed && contents.written_ms.is_some());
        assert_eq!(all, records(&[("a", "2")]));
    }
    Ok(())
}

#[test]
fn entries_come_back_as_they_were_written() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let (name, kind) = ("n".repeat(255), ActorKind(u32::MAX));
    let mut batch = WriteBatch::default();
    batch.put(kind, &name, Epoch(u64::MAX), u64::MAX - 1, b"");
    batch.remove(KIND, "ü");
    store.write(&mut batch)?;
    let record = StoreEntry::Record {
        kind,
        name: name.as_bytes(),
        gen_: Epoch(u64::MAX),
        ver: u64::MAX - 1,
        data: b"",
    };
    let removal = StoreEntry::Removal {
        kind: KIND,
        name: "ü".as_bytes(),
    };
    let mut expected = [record, removal].into_iter();
    store.read(|entry| assert_eq!(Some(entry), expected.next().as_ref()))?;
    assert_eq!(expected.next(), None);
    Ok(())
}

#[test]
fn a_reader_finds_the_last_manifest_and_the_latest_generation() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    store.write(&mut WriteBatch::of_manifest(&manifest(1)))?;
    assert!(!read(&mut store)?.0.found.has_records);
    store.write(&mut WriteBatch::of_manifest(&manifest(2)))?;
    let mut batch = WriteBatch::default();
    batch.put(KIND, "a", Epoch(9), 1, b"x");
    batch.put(KIND, "b", Epoch(4), 1, b"x");
    store.write(&mut batch)?;
    drop(store);
    let found = data.open().1.found;
    assert_eq!((found.manifest, found.generation), (manifest(2), Epoch(9)));
    assert!(found.has_records);
    Ok(())
}

#[test]
fn a_torn_tail_costs_the_last_batch_and_is_reported() {
    let data = Data::new();
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1")]);
    write(&mut store, &[("a", "2"), ("b", "2")]);
    drop(store);
    let whole = bytes_of(&data.file(1));
    replace(&data.file(1), &whole[..whole.len() - 1]);

    let (_, contents, all) = data.open();
    assert_eq!((contents.was_closed, all), (false, records(&[("a", "1")])));
    // The torn tail does not count as damage later, when other files follow.
    run(&data, &[("c", "3")]);
    let (_, contents, all) = data.open();
    assert!(contents.was_closed);
    assert_eq!(all, records(&[("a", "1"), ("c", "3")]));
}

#[test]
fn a_simulated_power_loss_drops_all_that_was_not_synced() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    store.simulate_power_losses();
    write(&mut store, &[("a", "1")]);
    store.sync()?;
    write(&mut store, &[("a", "2")]);
    drop(store);
    let (_, contents, all) = data.open();
    assert_eq!((contents.was_closed, all), (false, records(&[("a", "1")])));
    Ok(())
}

#[test]
fn the_files_of_a_later_release_are_left_alone() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    replace(&data.file(2), "statekeeper records, format 5\n...");
    assert!(matches!(
        data.refused(),
        Error::NewerFormat { format: 5, .. }
    ));
}

#[test]
fn a_file_without_a_header_was_never_used() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    for head in [&b""[..], b"statekeeper rec", &[0; HEADER_LEN]] {
        replace(&data.file(2), head);
        let (_, contents, all) = data.open();
        assert_eq!(all, records(&[("a", "1")]));
        assert!(!contents.was_closed, "a node ran after the close");
        assert!(!data.file(2).exists());
    }
}

#[test]
fn a_compaction_frees_the_disk_and_loses_no_change() -> Result<(), Error> {
    let data = Data::new();
    let mut store = data.store(Limit::MIN);
    store.open()?;
    write(&mut store, &[("rare", "1"), ("gone", "1")]);
    store.write(&mut removal("gone"))?;
    let (long, mut compactions) = ("x".repeat(50_000), 0);
    // Together these are five times the limit.
    for number in 0..100 {
        let busy = [("busy", &*long), ("last", &number.to_string())];
        write(&mut store, &busy);
        if store.wants_compaction(u64::MAX) {
            store.begin_compaction()?;
            write(&mut store, &busy);
            write(&mut store, &[("rare", "1")]);
            store.end_compaction(&[].into())?;
            assert!(!store.wants_compaction(u64::MAX));
            compactions += 1;
        }
        assert_eq!(store.bytes(), data.bytes());
    }
    assert!((5..=12).contains(&compactions), "{compactions}");
    drop(store);
    let all = records(&[("busy", &long), ("last", "99"), ("rare", "1")]);
    assert_eq!(data.open().2, all);
    Ok(())
}

#[test]
fn far_below_the_limit_compaction_waits_until_most_bytes_are_old_versions() {
    // This path does not exist, so the free space on this machine plays no role.
    let data = Data::new();
    let wants = |mib: u64, compacted_mib: u64| {
        Limit::DEFAULT.wants_compaction(&data.dir(), mib << 20, 0, compacted_mib << 20, u64::MAX)
    };
    assert!(!wants(64, 0) && wants(65, 0));
    assert!(!wants(2_064, 1_000) && wants(2_065, 1_000));
    // Above half of the limit, a fifth of old versions is enough.
    assert!(!wants(20_000, 16_000) && wants(20_001, 16_000));
}

#[test]
fn deleted_records_count_as_obsolete() {
    let data = Data::new();
    let wants = |live_mib: u64| {
        Limit::DEFAULT.wants_compaction(&data.dir(), 1_000 << 20, 0, 1_000 << 20, live_mib << 20)
    };
    assert!(!wants(468) && wants(467));
}

#[test]
fn a_full_file_is_followed_by_the_next_one() {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let long = "x".repeat(4 << 20);
    for number in 0..17 {
        write(&mut store, &[("a", &long), (&number.to_string(), "x")]);
    }
    drop(store);
    assert!(data.file(2).exists() && !data.file(3).exists());
    assert_eq!(data.open().2.len(), 18);
}

#[test]
fn an_unfinished_compaction_changes_nothing() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1"), ("b", "1")]);
    store.begin_compaction()?;
    write(&mut store, &[("a", "2")]);
    drop(store);
    assert_eq!(data.open().2, records(&[("a", "2"), ("b", "1")]));
    Ok(())
}

#[test]
fn files_that_a_power_loss_brings_back_are_ignored() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1"), ("gone", "1")]);
    let old = bytes_of(&data.file(1));
    store.begin_compaction()?;
    write(&mut store, &[("a", "1")]);
    store.end_compaction(&[].into())?;
    drop(store);
    replace(&data.file(1), old);
    assert_eq!(data.open().2, records(&[("a", "1")]));
    assert!(!data.file(1).exists());
    Ok(())
}

#[test]
fn at_the_limit_a_batch_is_refused_whole_and_the_store_still_closes() -> Result<(), Error> {
    let data = Data::new();
    let mut store = data.store(Limit::MIN);
    store.open()?;
    let long = "x".repeat(400_000);
    write(&mut store, &[("a", &long), ("b", &long)]);
    let before = data.bytes();
    let refused = store.write(&mut batch(&[("c", "1"), ("d", &long)]));
    assert!(matches!(refused, Err(Error::AtLimit(limit)) if limit == Limit::MIN.0));
    assert_eq!((store.bytes(), data.bytes()), (before, before));
    store.close()?;
    drop(store);
    let (_, contents, all) = data.open();
    assert!(contents.was_closed);
    assert_eq!(all, records(&[("a", &long), ("b", &long)]));
    Ok(())
}

#[test]
fn a_store_above_a_lowered_limit_can_be_read() -> Result<(), Error> {
    let data = Data::new();
    run(&data, &[("a", &"x".repeat(2 << 20))]);
    let mut store = data.store(Limit::MIN);
    store.open()?;
    assert_eq!(read(&mut store)?.1.len(), 1);
    let refused = store.write(&mut batch(&[("b", "1")]));
    assert!(matches!(refused, Err(Error::AtLimit(_))));
    Ok(())
}

#[test]
fn without_a_limit_the_records_still_leave_space_for_others() {
    let data = Data::new();
    let refused = Limit(u64::MAX).check(data.0.path(), 0, u64::MAX / 2);
    assert!(matches!(refused, Err(Error::LowSpace(_))), "{refused:?}");
}

#[test]
fn a_store_fsyncs_before_its_dirty_pages_exceed_their_limit() {
    let (data, long) = (Data::new(), "x".repeat(600));
    let (mut store, ..) = data.open();
    store.simulate_power_losses();
    store.set_unsynced_max(1_000);
    for name in ["a", "b", "c", "d"] {
        write(&mut store, &[(name, &long)]);
    }
    drop(store);
    assert_eq!(data.open().2, records(&[("a", &long), ("b", &long)]));
}
