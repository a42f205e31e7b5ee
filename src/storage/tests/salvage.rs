//! Damage costs only the entries that it touches.

use super::*;
use crate::storage::Damage;
use crate::storage::batch::salvage;

/// Opens a damaged store, and returns its damaged files and its records.
fn damaged(data: &Data) -> (Vec<PathBuf>, Records) {
    let (store, contents, all) = data.open();
    assert!(contents.found.is_damaged && store.has_lost() && !contents.was_closed);
    (contents.damage.into_iter().map(|it| it.path).collect(), all)
}

/// The byte range of the record with that name and data, including its checksum.
fn extent(bytes: &[u8], name: &str, data: &str) -> Option<std::ops::Range<usize>> {
    let at = bytes
        .windows(name.len())
        .position(|it| it == name.as_bytes())?;
    Some(at - 6..at + name.len() + 20 + data.len() + 6)
}

#[test]
fn each_flipped_bit_costs_at_most_the_record_that_it_is_in() {
    let data = Data::new();
    let written = ["alice", "bobby", "carol", "david", "ellen"].map(|name| (name, "1"));
    run(&data, &written[..3]);
    run(&data, &written[3..]);
    let (mut store, ..) = data.open();
    for (file, whole) in data.files() {
        for bit in 0..8 * whole.len() {
            let (mut bytes, at) = (whole.clone(), bit / 8);
            bytes[at] ^= 1 << (bit % 8);
            replace(&file, bytes);
            let mut intact = records(&written);
            intact.retain(|name, _| extent(&whole, name, "1").is_none_or(|it| !it.contains(&at)));
            let (contents, all) = read(&mut store).expect("the store is read");
            assert_eq!(all, intact, "bit {bit} of {file:?}");
            let [Damage { path, bytes }] = &contents.damage[..] else {
                panic!("bit {bit} of {file:?}: {contents:?}");
            };
            assert!(*path == file && bytes.as_ref().is_some_and(|it| it.contains(&(at as u64))));
        }
        replace(&file, whole);
    }
    assert!(store.has_lost());
}

#[test]
fn a_file_of_several_windows_loses_only_its_damaged_record() {
    let data = Data::new();
    let (small, large) = ("s".repeat(700_001), "l".repeat(5_000_000));
    let names = Vec::from_iter((0..12).map(|number| format!("p{number:04}")));
    let mut written = Vec::from_iter(names.iter().map(|name| (name.as_str(), small.as_str())));
    written[4].1 = &large;
    let (mut store, ..) = data.open();
    written.chunks(1).for_each(|one| write(&mut store, one));
    store.close().expect("the store closes");
    drop(store);
    let (_, contents, all) = data.open();
    // The records are too large for the message of `assert_eq`.
    assert!(contents.was_closed && all == records(&written));

    let (file, whole) = data.files().swap_remove(0);
    for (name, state) in [written[0], written[4], written[7], written[11]] {
        let mut bytes = whole.clone();
        bytes[extent(&whole, name, state).expect("it is there").start + 100] ^= 1;
        replace(&file, bytes);
        let mut intact = records(&written);
        intact.remove(name);
        assert!(damaged(&data) == (vec![file.clone()], intact), "{name}");
    }
}

#[test]
fn a_zeroed_block_costs_only_its_records_also_at_the_head_and_at_the_end() {
    let data = Data::new();
    let names = Vec::from_iter((0..300).map(|number| format!("p{number:04}")));
    let written = Vec::from_iter(names.iter().map(|name| (name.as_str(), "state")));
    run(&data, &written);
    let whole = bytes_of(&data.file(1));
    for start in (0..whole.len()).step_by(4_096) {
        let (mut bytes, end) = (whole.clone(), whole.len().min(start + 4_096));
        bytes[start..end].fill(0);
        replace(&data.file(1), &bytes);
        let mut intact = records(&written);
        intact.retain(|name, _| {
            extent(&whole, name, "state").is_some_and(|it| bytes[it.clone()] == whole[it])
        });
        assert_eq!(damaged(&data), (vec![data.file(1)], intact));
    }
}

#[test]
fn a_missing_file_costs_only_its_records_and_is_damage_until_a_compaction_ends() -> Result<(), Error>
{
    for lost in 1..=3 {
        let data = Data::new();
        for name in ["1", "2", "3"] {
            run(&data, &[(name, "x")]);
        }
        fs::remove_file(data.file(lost)).expect("the file is removed");
        let (files, all) = damaged(&data);
        assert_eq!((files, all.len()), (vec![data.file(lost)], 2));

        let (mut store, ..) = data.open();
        assert!(!store.detect_external_change()?);
        store.begin_compaction()?;
        write(&mut store, &[("4", "x")]);
        assert!(read(&mut store)?.0.found.is_damaged);
        store.begin_compaction()?;
        write(&mut store, &[("5", "x")]);
        store.end_compaction(&[].into())?;
        drop(store);
        let (_, contents, all) = data.open();
        assert_eq!((contents.damage, all), (vec![], records(&[("5", "x")])));
    }
    Ok(())
}

#[test]
fn a_truncation_after_the_next_file_has_begun_is_damage() {
    let data = Data::new();
    write(&mut data.open().0, &[("a", "x"), ("b", "x")]);
    write(&mut data.open().0, &[("c", "x")]);
    let whole = bytes_of(&data.file(1));
    replace(&data.file(1), &whole[..whole.len() - 1]);
    let intact = records(&[("a", "x"), ("c", "x")]);
    assert_eq!(damaged(&data), (vec![data.file(1)], intact));
}

#[test]
fn a_damaged_frame_without_checks_costs_only_itself() {
    let data = Data::new();
    let recorded = "tests/stores/1/solo/solo.disk/records";
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join(recorded);
    fs::create_dir_all(data.dir()).expect("a directory");
    for (path, bytes) in tree(&recorded) {
        replace(&data.dir().join(path.file_name().expect("a name")), bytes);
    }
    let (_, whole, all) = data.open();
    assert!(!whole.found.is_damaged && !all.is_empty());
    // The first frame has a manifest, which later ones supersede.
    let mut bytes = bytes_of(&data.file(1));
    bytes[HEADER_LEN + FRAME_HEADER_LEN] ^= 1;
    replace(&data.file(1), bytes);
    assert_eq!(damaged(&data), (vec![data.file(1)], all));
}

#[test]
fn a_damaged_previous_store_counts_as_never_purged_and_is_kept_without_a_record() {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let purged = Manifest {
        purged: Epoch(5),
        ..Manifest::default()
    };
    store.replace(&purged, false).expect("a new store");
    drop(store);
    for name in ["a", "b"] {
        run(&data, &[(name, "x")]);
    }
    fs::remove_file(data.file(2)).expect("the file is removed");
    data.open()
        .0
        .replace(&manifest(1), false)
        .expect("a new store");
    let found = data.open().1.found;
    assert_eq!((found.previous, found.is_damaged), (Some(Epoch(0)), false));

    replace(&data.file(1), [1; 200]);
    let aside = data.open().0.set_aside().expect("the stores move");
    assert_eq!(aside.len(), 2);
}

#[test]
fn entries_inside_a_state_do_not_pass_for_real_ones() {
    let mut inner = batch(&[("forged", "x")]);
    let mut outer = WriteBatch::default();
    outer.put(KIND, "a", Epoch(1), 1, inner.seal(1, 0));
    outer.remove(KIND, "b");
    let mut bytes = outer.seal(1, 0).to_vec();
    bytes[0] ^= 4;
    let mut count = 0;
    salvage(&bytes, 1, 0, |entry| {
        assert!(matches!(entry, StoreEntry::Removal { name: b"b", .. }));
        count += 1;
    });
    assert_eq!(count, 1);
}

/// Each of 1,600,000 offsets starts a manifest that ends at the same check. Hashing them all would
/// take many minutes.
#[test]
fn the_search_among_damaged_bytes_is_bounded() {
    let lengths = (0..1_600_000_u32)
        .rev()
        .map(|left| (5 * left).to_le_bytes());
    let manifests = lengths.flat_map(|[a, b, c, d]| [3, a, b, c, d]);
    let bytes = Vec::from_iter(manifests.chain([2, 0, 0, 0, 0, 0]));
    salvage(&bytes, 1, 0, |entry| panic!("{entry:?}"));
}
