//! Which copy wins, with stores that are written entry by entry.

use std::fs;

use tempfile::{TempDir, tempdir};

use super::*;
use crate::disk::{Limit, StoreDir, WriteBatch};
use crate::protocol::engine::RecordSink as _;
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::protocol::types::{ClusterId, Epoch, NodeName};

const STATE: Option<u8> = Some(5);
const TOMBSTONE: Option<u8> = None;

fn encoded(state: Option<u8>) -> Vec<u8> {
    let content = state.map_or(SnapshotContent::Nothing, |it| {
        SnapshotContent::State(vec![it].into())
    });
    crate::transfer::serialize(&Snapshot {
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
    let mut store = disk::Store::new(place, Limit::DEFAULT);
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
        actors.push(format!("{} {} {generation}.{number}", it.server, it.key));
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
