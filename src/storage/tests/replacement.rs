//! When a store is replaced, the old records stay until a manifest supersedes them.

use super::*;
use crate::protocol::types::ClusterId;
use crate::storage::{old_stores, read_store};

/// A manifest of that cluster, with that `purged` epoch.
fn member(cluster: u64, purged: u64) -> Manifest {
    Manifest {
        cluster: ClusterId(cluster),
        epoch: Epoch(purged),
        purged: Epoch(purged),
        ..Manifest::default()
    }
}

/// The names of the old stores, each with the name of its last record.
fn old(data: &Data) -> Vec<String> {
    let describe = |dir: PathBuf| {
        let mut last = String::new();
        let read = read_store(&dir, |entry| {
            if let StoreEntry::Record { name, .. } = entry {
                last = String::from_utf8_lossy(name).into_owned();
            }
        });
        read.expect("the store is read");
        format!("{}: {last}", dir.file_name().expect("a name").display())
    };
    old_stores(&data.disk()).into_iter().map(describe).collect()
}

#[test]
fn replaced_records_stay_until_they_are_superseded_and_set_aside_ones_for_good() -> Result<(), Error>
{
    let data = Data::new();
    let (mut store, ..) = data.open();
    store.replace(&manifest(1), true)?;
    store.replace(&manifest(2), false)?;
    assert_eq!(old(&data), [""; 0], "a store without records is deleted");
    for name in ["a", "b"] {
        write(&mut store, &[(name, "1")]);
        assert!(store.replace(&manifest(3), false)?.is_empty());
    }
    assert_eq!(old(&data), ["previous-1: a", "previous-2: b"]);
    write(&mut store, &[("c", "1")]);
    assert_eq!(store.replace(&manifest(4), true)?, old_stores(&data.disk()));
    write(&mut store, &[("d", "1")]);
    store.replace(&manifest(5), false)?;
    write(&mut store, &[("e", "1")]);
    assert_eq!(store.bytes(), data.bytes());
    drop(store);

    let (mut store, contents, all) = data.open();
    assert_eq!(
        (contents.found.manifest, all),
        (manifest(5), records(&[("e", "1")]))
    );
    assert_eq!(old(&data).len(), 4);
    store.delete_previous()?;
    assert_eq!(old(&data), ["aside-1: a", "aside-2: b", "aside-3: c"]);
    Ok(())
}

#[test]
fn no_number_of_later_sets_deletes_a_store_that_was_set_aside() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    // More than nine, since the numbers must not be compared as text.
    for number in 1..=11 {
        write(&mut store, &[(&number.to_string(), "x")]);
        store.set_aside()?;
    }
    let sets = (1..=11).map(|number| format!("aside-{number}: {number}"));
    assert_eq!(old(&data), Vec::from_iter(sets));
    drop(store);

    // An operator can move a set-aside store back.
    fs::rename(data.disk().join("aside-10"), data.dir()).expect("the set moves");
    assert_eq!(data.open().2, records(&[("10", "x")]));
    Ok(())
}

#[test]
fn a_store_stays_in_place_if_the_new_one_cannot_be_written() -> Result<(), Error> {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let mut store = data.store(Limit(0));
    store.open()?;
    let before = tree(data.0.path());
    for sets_aside in [false, true] {
        assert!(store.replace(&manifest(1), sets_aside).is_err());
        assert_eq!(tree(data.0.path()), before);
    }
    Ok(())
}

#[test]
fn a_store_at_its_limit_is_cured_by_a_replacement() -> Result<(), Error> {
    let data = Data::new();
    run(&data, &[("a", &"x".repeat(2 << 20))]);
    let mut store = data.store(Limit::MIN);
    store.open()?;
    let refused = store.write(&mut batch(&[("b", "1")]));
    assert!(matches!(refused, Err(Error::AtLimit(_))));
    store.replace(&manifest(1), false)?;
    write(&mut store, &[("b", "1")]);
    Ok(())
}

#[test]
fn a_crash_at_any_step_leaves_the_old_store_or_the_new_one_with_the_old_one_as_previous() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let replaced = data.open().0.replace(&manifest(1), false);
    replaced.expect("the store is replaced");
    let (new, previous) = (
        data.disk().join("records.new"),
        data.disk().join("previous-1"),
    );
    let done = tree(&data.disk());

    fs::rename(data.dir(), &new).expect("the last step is taken back");
    let (_, contents, all) = data.open();
    assert_eq!(
        (contents.found.manifest, all),
        (manifest(1), Records::new())
    );
    assert!(contents.found.previous.is_some() && !contents.found.has_records);
    assert_eq!(tree(&data.disk()), done);

    let whole = bytes_of(&data.file(1));
    fs::remove_dir_all(data.dir()).expect("the new store is removed");
    fs::rename(&previous, data.dir()).expect("the second step is taken back");
    for len in 0..=whole.len() {
        fs::create_dir(&new).expect("the last start has removed it");
        replace(&new.join("0000000001.records"), &whole[..len]);
        let (_, contents, all) = data.open();
        assert_eq!(
            (contents.found.previous, all),
            (None, records(&[("a", "1")]))
        );
    }
}

#[test]
fn a_store_shows_the_least_purged_of_the_previous_stores_of_its_cluster() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    for (cluster, purged, generation) in [(2, 1, 99), (1, 5, 6), (1, 7, 8)] {
        store.replace(&member(cluster, purged), false)?;
        let mut batch = WriteBatch::default();
        batch.put(KIND, "a", Epoch(generation), 1, b"x");
        store.write(&mut batch)?;
    }
    store.replace(&member(1, 9), false)?;
    drop(store);
    let found = data.open().1.found;
    assert_eq!(
        (found.previous, found.generation),
        (Some(Epoch(5)), Epoch(8))
    );
    assert!(!found.has_records);
    Ok(())
}
