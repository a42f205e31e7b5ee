//! The value files, and the format of a log that has stubs.

use rustix::io::Errno;

use super::*;
use crate::protocol::codec;
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::protocol::stub::Stub;
use crate::storage::{extents, proves_damage, read_extent, read_value};

const BUDGET: u64 = 64 << 20;

fn snapshot(state: &str) -> Vec<u8> {
    let snapshot = Snapshot {
        content: SnapshotContent::State(state.as_bytes().into()),
        ..Snapshot::default()
    };
    let mut bytes = Vec::new();
    codec::write(&snapshot, &mut bytes).expect("it serializes");
    bytes
}

/// Offloads a state, and writes its stub to the log.
fn offload(store: &mut Store, state: &str) -> Result<Stub, Error> {
    let stub = store.write_values(&[&snapshot(state)], BUDGET)?.remove(0);
    let (stub, mut batch) = (stub.expect("a stub"), WriteBatch::default());
    batch.put(KIND, state, Epoch(1), 1, &stub.to_blob());
    store.write(&mut batch)?;
    store.sync().map(|()| stub)
}

fn value_file(data: &Data, stub: &Stub) -> PathBuf {
    data.dir().join(format!("{:010}.values", stub.file))
}

#[test]
fn a_log_file_has_the_earliest_format_that_fits_its_records() -> Result<(), Error> {
    let data = Data::new();
    let formats = || Vec::from_iter(data.files().iter().map(|(_, bytes)| bytes[28]));
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1")]);
    assert_eq!(formats(), b"1");
    let mut stub = offload(&mut store, "b")?;
    assert_eq!(formats(), b"12");
    stub.needs_wake_ups = true;
    let mut batch = WriteBatch::default();
    batch.put(KIND, "c", Epoch(1), 1, &stub.to_blob());
    store.write(&mut batch)?;
    assert_eq!(formats(), b"123");
    store.begin_compaction()?;
    write(&mut store, &[("a", "1")]);
    store.end_compaction(&[].into())?;
    assert_eq!(formats(), b"11");
    Ok(())
}

#[test]
fn a_changed_or_missing_snapshot_is_an_error() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let (first, second) = (offload(&mut store, "a")?, offload(&mut store, "b")?);
    let (file, read) = (value_file(&data, &first), |stub| {
        read_value(&data.dir(), stub)
    });
    let mut bytes = bytes_of(&file);
    bytes[first.offset as usize + 2] ^= 1;
    replace(&file, &bytes);
    assert!(read(&first).is_err_and(|it| it.to_string().contains("have changed")));
    assert_eq!(*read(&second)?, *snapshot("b"));
    replace(&file, &bytes[..bytes.len() - 1]);
    assert!(read(&second).is_err());
    assert_ne!(offload(&mut store, "c")?.file, first.file);
    assert_eq!(
        store.truncated_values([first.file].into_iter()),
        [first.file].into()
    );
    Ok(())
}

#[test]
fn a_missing_file_can_be_put_back() -> Result<(), Error> {
    let data = Data::new();
    let first = offload(&mut data.open().0, "a")?;
    let (file, away) = (value_file(&data, &first), data.0.path().join("away"));
    fs::rename(&file, &away).expect("it is moved");
    let second = offload(&mut data.open().0, "b")?;
    fs::rename(&away, &file).expect("it is moved");
    assert_eq!(*read_value(&data.dir(), &first)?, *snapshot("a"));
    assert_eq!(*read_value(&data.dir(), &second)?, *snapshot("b"));
    Ok(())
}

#[test]
fn a_failed_link_of_the_value_files_is_retried_after_the_log_was_changed() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let stub = offload(&mut store, "a")?;
    data.files().iter().for_each(|(log, _)| replace(log, b""));
    // A directory can be neither linked nor copied.
    let obstacle = "0000000000.values";
    fs::create_dir(data.dir().join(obstacle)).expect("it is created");
    assert!(store.detect_external_change().is_err());
    assert!(read_value(&data.dir(), &stub).is_err());
    for dir in fs::read_dir(store.store_dir().dir())
        .expect("it exists")
        .flatten()
    {
        let _ = fs::remove_dir(dir.path().join(obstacle));
    }
    assert!(store.detect_external_change()?);
    assert_eq!(*read_value(&data.dir(), &stub)?, *snapshot("a"));
    assert!(!store.detect_external_change()?);
    Ok(())
}

#[test]
fn a_previous_store_keeps_a_file_that_the_current_one_deletes() -> Result<(), Error> {
    let data = Data::new();
    let stub = offload(&mut data.open().0, "a")?;
    let (mut store, ..) = data.open();
    store.replace(&manifest(1), false)?;
    assert_eq!(*read_value(&data.dir(), &stub)?, *snapshot("a"));
    store.begin_compaction()?;
    store.end_compaction(&[stub.file].into())?;
    assert!(read_value(&data.dir(), &stub).is_err());
    assert_eq!(
        *read_value(&store.previous(false)?[0], &stub)?,
        *snapshot("a")
    );
    Ok(())
}

#[test]
fn cleaning_has_capacity_after_offloading_has_stopped() -> Result<(), Error> {
    let data = Data::new();
    let has_capacity = |mib: u64| {
        let capacity = data
            .store(Limit(mib << 20))
            .capacity_for_values(BUDGET, BUDGET / 2);
        (capacity.for_offloading > 0, capacity.for_cleaning > 0)
    };
    assert_eq!(
        [161, 160, 41, 40].map(has_capacity),
        [(true, true), (false, true), (false, true), (false, false)]
    );
    let for_cleaning = |mib: u64| {
        let store = data.store(Limit(mib << 20));
        store.capacity_for_values(BUDGET, 0).for_cleaning >> 20
    };
    assert_eq!([160, 64, 10].map(for_cleaning), [96, 16, 10]);
    Ok(())
}

#[test]
fn a_long_log_does_not_use_up_the_reserve_for_its_compaction() -> Result<(), Error> {
    let data = Data::new();
    let mut store = data.store(Limit(161 << 20));
    store.open()?;
    assert!(store.capacity_for_values(BUDGET, 0).for_offloading > 0);
    write(&mut store, &[("a", &"x".repeat(1 << 20))]);
    assert_eq!(store.capacity_for_values(BUDGET, 0).for_offloading, 0);
    Ok(())
}

#[test]
fn an_extent_spans_small_gaps_within_one_file_up_to_its_size_limit() {
    let lens = |places: &[(u32, u64)]| {
        let stub = |(file, kib): &(u32, u64)| Stub::new(&snapshot("a"), *file, kib << 10);
        let stubs = Vec::from_iter(places.iter().filter_map(stub));
        Vec::from_iter(extents(stubs, |stub| stub).iter().map(Vec::len))
    };
    assert_eq!(
        lens(&[(2, 300), (1, 100), (1, 300), (1, 0), (1, 0)]),
        [3, 1, 1]
    );
    let of_one_shard = Vec::from_iter((0..100).map(|number| (1, 16 * number)));
    assert_eq!(lens(&of_one_shard), [64, 36]);
}

#[test]
fn damage_in_an_extent_spares_the_other_snapshots() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let [a, _, c, d] = ["a", "b", "c", "d"].map(|state| offload(&mut store, state));
    let stubs = [&a?, &c?, &d?];
    let is_damage = |read: &Result<_, Error>| matches!(read, Err(Error::Io { source, .. }) if proves_damage(source));
    let file = value_file(&data, stubs[0]);
    let mut bytes = bytes_of(&file);
    bytes[stubs[0].offset as usize + 2] ^= 1;
    for is_truncated in [false, true] {
        replace(&file, &bytes[..bytes.len() - usize::from(is_truncated)]);
        let mut reads = read_extent(&data.dir(), &stubs);
        assert_eq!(
            Vec::from_iter(reads.iter().map(is_damage)),
            [true, false, is_truncated]
        );
        assert_eq!(*reads.remove(1)?, *snapshot("c"));
    }
    Ok(())
}

#[test]
fn only_missing_or_bad_bytes_are_damage() -> Result<(), Error> {
    let is_damage = |errno: Errno| proves_damage(&errno.into());
    assert_eq!([Errno::NOENT, Errno::IO].map(is_damage), [true; 2]);
    assert_eq!(
        [Errno::MFILE, Errno::NFILE, Errno::NOMEM].map(is_damage),
        [false; 3]
    );
    assert_eq!(
        [Errno::INTR, Errno::AGAIN, Errno::ACCESS].map(is_damage),
        [false; 3]
    );

    // A link to itself gives such an error even to root.
    let data = Data::new();
    let (mut store, ..) = data.open();
    let stub = offload(&mut store, "a")?;
    let file = value_file(&data, &stub);
    std::fs::remove_file(&file).expect("it exists");
    std::os::unix::fs::symlink(&file, &file).expect("the name is free");
    assert!(store.truncated_values([stub.file].into_iter()).is_empty());
    Ok(())
}
