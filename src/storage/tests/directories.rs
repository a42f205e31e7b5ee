//! Which store directory a node takes, and what it sets aside there.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use super::{Data, bytes_of, replace, run, tree};
use crate::protocol::types::NodeName;
use crate::storage::{Error, Limit, Store, StoreDir};

fn try_take(data: &Data, node: &str) -> Result<StoreDir, Error> {
    StoreDir::take(data.0.path(), &NodeName::new(node))
}

#[track_caller]
fn take(data: &Data, node: &str) -> StoreDir {
    try_take(data, node).expect("a store directory")
}

fn name(place: &StoreDir) -> &str {
    let name = place.dir().file_name().and_then(|name| name.to_str());
    name.expect("a name")
}

#[test]
fn a_node_on_another_host_has_the_same_store() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let id = take(&data, "a@one").id();
    let again = take(&data, "a@two");
    assert_eq!((name(&again), again.id()), ("a.disk", id));
    let other = take(&data, "b@two");
    assert_eq!(name(&other), "b.disk");
    assert_ne!(other.id(), id);
}

#[test]
fn nodes_of_one_short_name_get_a_store_each_and_take_their_own_again() {
    let data = Data::new();
    let places = ["a@one", "a@two", "a@three"].map(|node| take(&data, node));
    let names = places.each_ref().map(name);
    assert_eq!(names, ["a.disk", "a~2.disk", "a~3.disk"]);
    drop(places);
    assert_eq!(name(&take(&data, "a@three")), "a~3.disk");
    assert_eq!(name(&take(&data, "a@two")), "a~2.disk");
}

#[test]
fn a_newcomer_takes_a_free_store_before_it_creates_one() {
    let data = Data::new();
    let [first, second, third] = ["a@one", "a@two", "a@three"].map(|node| take(&data, node));
    let gone = first.dir().to_owned();
    drop((first, third));
    fs::remove_dir_all(gone).expect("the directory is removed");
    let newcomer = take(&data, "a@four");
    assert_eq!(name(&newcomer), "a~3.disk");
    assert_eq!(name(&take(&data, "a@five")), "a.disk");
    drop(second);
}

/// A rolling update has started new containers before it stopped the old ones. Then all are
/// stopped, and restart under new names.
#[test]
fn a_newcomer_takes_the_free_store_that_was_written_last() -> Result<(), Error> {
    let data = Data::new();
    let places = ["a@one", "a@two", "a@three"].map(|node| take(&data, node));
    for (place, hours) in places.into_iter().zip([3, 1, 2]) {
        let file = place.records().join("0000000001.records");
        let mut store = Store::new(place, Limit::DEFAULT);
        store.open()?;
        store.close()?;
        let time = SystemTime::now() - Duration::from_secs(hours * 3_600);
        let dated = File::open(file).and_then(|file| file.set_modified(time));
        dated.expect("the file gets that time");
    }
    let places = ["a@four", "a@five", "a@six"].map(|node| take(&data, node));
    let names = places.each_ref().map(name);
    assert_eq!(names, ["a~2.disk", "a~3.disk", "a.disk"]);
    Ok(())
}

#[test]
fn a_second_node_of_the_same_name_is_refused() {
    let data = Data::new();
    let first = take(&data, "a@one");
    let refused = try_take(&data, "a@one");
    assert!(matches!(refused, Err(Error::Locked(dir)) if dir == first.dir()));
    drop(first);
    assert_eq!(name(&take(&data, "a@one")), "a.disk");
}

#[test]
fn the_store_of_a_later_release_is_left_alone() {
    let data = Data::new();
    let dir = data.0.path().join("a.disk");
    fs::create_dir(&dir).expect("a store directory");
    let label = "statekeeper folder, format 2\nid 01\nnode a@one\n";
    replace(&dir.join("folder"), label);
    let before = tree(data.0.path());
    for node in ["a@one", "a@two"] {
        let refused = try_take(&data, node);
        assert!(matches!(refused, Err(Error::NewerFormat { format: 2, .. })));
        assert_eq!(tree(data.0.path()), before);
    }
}

#[test]
fn a_store_names_its_format_in_words_and_is_another_one_without_its_label() {
    let data = Data::new();
    let id = take(&data, "a@one").id();
    let label = data.0.path().join("a.disk/folder");
    assert!(bytes_of(&label).starts_with(b"statekeeper folder, format 1\n"));
    replace(&label, [0xff; 40]);
    let again = take(&data, "a@one");
    assert_eq!(name(&again), "a.disk");
    assert_ne!(again.id(), id);
}

#[test]
fn only_its_user_can_read_a_store() {
    let data = Data::new();
    run(&data, &[("a", "1")]);
    let dir = data.0.path().join("a.disk");
    for path in tree(&dir).into_keys().chain([data.dir(), dir.clone()]) {
        let mode = fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{}", path.display());
    }
}

#[test]
fn a_store_directory_that_is_replaced_while_it_is_open_is_left_as_it_is() {
    let data = tempfile::tempdir().unwrap();
    let (node, away) = (NodeName::new("a@h"), data.path().join("away"));
    let mut place = StoreDir::take(data.path(), &node).unwrap();
    fs::rename(place.dir(), &away).unwrap();
    let other = StoreDir::take(data.path(), &node).unwrap().id();
    assert!(matches!(place.ensure_present(), Err(Error::Replaced(_))));
    assert_eq!(StoreDir::take(data.path(), &node).unwrap().id(), other);

    fs::remove_dir_all(place.dir()).unwrap();
    fs::rename(&away, place.dir()).unwrap();
    place.ensure_present().unwrap();
}

#[test]
fn a_store_notices_overwritten_or_removed_files_and_sets_only_remaining_ones_aside() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    fs::create_dir(&data).unwrap();
    let place = StoreDir::take(&data, &NodeName::new("a@h")).unwrap();
    let (id, dir) = (place.id(), place.dir().to_owned());
    let first = dir.join("records/0000000001.records");
    let mut store = Store::new(place, Limit::DEFAULT);
    store.open().unwrap();
    let harms: [(&dyn Fn() -> std::io::Result<()>, bool); 3] = [
        (&|| fs::remove_dir_all(&data), false),
        (&|| fs::remove_file(&first), false),
        (&|| fs::write(&first, "an older copy"), true),
    ];
    for (harm, has_remainder) in harms {
        store.close().unwrap();
        assert!(!store.detect_external_change().unwrap());
        harm().unwrap();
        assert!(store.detect_external_change().unwrap() && store.has_lost());
        assert_eq!(dir.join("aside-1").exists(), has_remainder);
    }
    drop(store);
    assert_eq!(
        StoreDir::take(&data, &NodeName::new("a@h")).unwrap().id(),
        id
    );
}
