//! A backup over a later store, a store under its old name, and a cloned store.

use std::time::SystemTime;

use super::*;
use crate::protocol::durability::MemberEntry;
use crate::protocol::types::{NodeId, StoreId};
use crate::storage::file::{FileFormat, FileHeader};
use crate::storage::{store_of_old_name, unused_stores};

/// Does what `tar -x` does: it overwrites, and removes nothing.
fn unpack(backup: &BTreeMap<PathBuf, Vec<u8>>) {
    backup.iter().for_each(|(path, bytes)| replace(path, bytes));
}

/// Does what release 0.2.7 does at a start: it writes the label in its own format, and may create
/// the log file of that number.
fn run_earlier_release(data: &Data, node: &str, file: Option<u64>) {
    let label = format!("statekeeper folder, format 1\nid 01\nnode {node}\n");
    replace(&data.disk().join("folder"), label);
    if let Some(number) = file {
        let head = FileHeader {
            format: FileFormat::Snapshots,
            store: 0,
            first: 1,
            before: 0,
        };
        replace(&data.file(number), head.to_bytes(number));
    }
}

/// Gives `node` a store whose manifest names it and these peers. Returns the store, which is still
/// locked.
fn member(data: &Data, node: &str, peers: &[&str], records: &[(&str, &str)]) -> Store {
    let place = StoreDir::take(data.0.path(), &NodeName::new(node)).expect("a place");
    let entry = |name: &str, store_id| MemberEntry {
        incarnation: NodeId {
            name: NodeName::new(name),
            incarnation: 1,
        },
        addr: "".into(),
        store: Some(store_id),
        site: None,
        until: Epoch(0),
        changes: 0,
        was_marked_failed: false,
    };
    let mut last_manifest = manifest(1);
    last_manifest.entries.push(entry(node, place.id()));
    last_manifest
        .entries
        .extend(peers.iter().map(|peer| entry(peer, StoreId(7))));
    let mut store = Store::new(place, Limit::DEFAULT);
    store.replace(&last_manifest, false).expect("a new store");
    write(&mut store, records);
    store
}

#[test]
fn a_backup_over_a_later_store_is_refused_until_the_directory_is_emptied_or_accepted() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let backup = tree(&data.disk());
    run(&data, &[("a", "2")]);
    unpack(&backup);
    assert!(matches!(data.refused(), Error::Mixed(dir) if dir == data.disk()));

    fs::remove_file(data.dir().join("newest")).expect("the file is removed");
    run(&data, &[]);
    assert_eq!(data.open().2, records(&[("a", "2")]));

    fs::remove_dir_all(data.dir()).expect("the directory is emptied");
    fs::create_dir(data.dir()).expect("a directory");
    unpack(&backup);
    assert_eq!(data.open().2, records(&[("a", "1")]));
}

#[test]
fn a_backup_over_another_store_is_refused_though_only_a_header_is_left() -> Result<(), Error> {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let backup = tree(&data.disk());
    let (mut store, ..) = data.open();
    store.replace(&manifest(1), true)?;
    store.begin_compaction()?;
    drop(store);
    // A crash between writing a new header and `newest` must raise no alarm.
    assert!(!data.open().1.found.is_damaged);
    unpack(&backup);
    assert!(matches!(data.refused(), Error::Mixed(_)));
    Ok(())
}

#[test]
fn the_backup_of_an_earlier_release_over_a_later_store_is_refused() {
    for node in ["a@here", "a@elsewhere"] {
        let data = Data::new();
        fs::create_dir_all(data.dir()).expect("a directory");
        run_earlier_release(&data, node, Some(1));
        let backup = tree(&data.disk());
        for version in ["2", "3"] {
            run(&data, &[("a", version)]);
        }
        unpack(&backup);
        if node != "a@here" {
            let label = private_file().open(data.disk().join("folder"));
            let dated = label.and_then(|label| label.set_modified(SystemTime::UNIX_EPOCH));
            dated.expect("tar restores the time");
        }
        assert!(matches!(data.refused(), Error::Mixed(_)), "{node}");
    }
}

#[test]
fn a_downgrade_and_an_upgrade_raise_no_alarm() -> Result<(), Error> {
    for (node, file) in [("a@there", None), ("a@there", Some(2)), ("a@here", Some(2))] {
        let data = Data::new();
        run(&data, &[("a", "1")]);
        run_earlier_release(&data, node, file);
        // The first process after the upgrade crashes right after it has written a header.
        data.open().0.begin_compaction()?;
        run(&data, &[("b", "1")]);
        let (_, contents, all) = data.open();
        assert_eq!((contents.damage, all.len()), (vec![], 2));
    }
    Ok(())
}

#[test]
fn a_damaged_newest_is_ignored() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let path = data.dir().join("newest");
    let whole = bytes_of(&path);
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        replace(&path, bytes);
        assert!(data.open().1.was_closed, "byte {at}");
    }
}

#[test]
fn only_a_lone_store_with_records_and_distant_peers_is_taken_for_one_of_an_old_name() {
    let is_old = |data: &Data| store_of_old_name(data.0.path(), &NodeName::new("game@1")).is_some();
    let some = [("p", "1")];
    let data = Data::new();
    let running = member(&data, "app@1", &["app@2"], &some);
    assert!(!is_old(&data));
    drop(running);
    assert!(is_old(&data));
    member(&data, "game@1", &[], &[]);
    assert!(is_old(&data));
    member(&data, "game@1", &[], &some);
    assert!(!is_old(&data));

    for (peers, records) in [
        (&[][..], &some[..]),
        (&["game@1"], &some),
        (&["app@2"], &[]),
    ] {
        let data = Data::new();
        member(&data, "app@1", peers, records);
        assert!(!is_old(&data), "{peers:?}");
    }
    let data = Data::new();
    for node in ["app@1", "other@1"] {
        member(&data, node, &["app@2"], &some);
    }
    assert!(!is_old(&data));
}

#[test]
fn unused_stores_are_those_with_records_and_without_a_node() -> Result<(), Error> {
    let (data, some) = (Data::new(), [("p", "1")]);
    member(&data, "stopped@1", &[], &some);
    member(&data, "empty@1", &[], &[]);
    let _running = member(&data, "running@1", &[], &some);
    let mut own = member(&data, "a@1", &[], &some);
    own.set_aside()?;
    let unused = [
        data.0.path().join("stopped.disk"),
        data.disk().join("aside-1"),
    ];
    assert_eq!(unused_stores(&data.disk()), unused);
    Ok(())
}

#[test]
fn on_another_host_a_store_gets_a_new_id_only_if_nobody_knows_it() -> Result<(), Error> {
    let (some, none) = (&[("p", "1")][..], &[][..]);
    for (node, peers, records, has_failed_checkpoint, is_new) in [
        ("a@2", &[][..], none, false, true),
        ("a@1", &[], none, false, false),
        ("a@2", &["b@1"], none, false, false),
        ("a@2", &[], some, false, false),
        ("a@2", &[], none, true, false),
    ] {
        let data = Data::new();
        let mut store = member(&data, "a@1", peers, records);
        store.set_refused(has_failed_checkpoint);
        let id = store.store_dir().id();
        drop(store);
        let place = StoreDir::take(data.0.path(), &NodeName::new(node))?;
        assert_eq!(place.id() != id, is_new);
        let last_manifest = Store::new(place, Limit::DEFAULT).open()?.found.manifest;
        assert_eq!(
            last_manifest.entries.is_empty(),
            is_new,
            "a manifest would wait for the old id"
        );
    }
    Ok(())
}
