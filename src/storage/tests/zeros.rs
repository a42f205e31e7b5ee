//! Tests the zeros ahead of the log's end, which awaited batches overwrite.

use super::*;

#[track_caller]
fn commit(store: &mut Store, records: &[(&str, &str)]) {
    let written = store.write_awaited(&mut batch(records));
    written.and_then(|()| store.sync()).expect("it commits");
}

/// A store whose open file has zeros.
fn with_zeros(data: &Data) -> Store {
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1")]);
    commit(&mut store, &[("b", "1")]);
    assert!(data.bytes() > store.log_bytes());
    store
}

#[test]
fn small_commits_rarely_change_the_size_of_the_file() -> Result<(), Error> {
    let data = Data::new();
    let mut store = with_zeros(&data);
    let long = "x".repeat(10_000);
    let mut sizes = Vec::new();
    for _ in 0..60 {
        commit(&mut store, &[("c", &long)]);
        assert!(!store.detect_external_change()?);
        sizes.push(data.bytes());
    }
    sizes.dedup();
    assert_eq!(sizes.len(), 3);
    Ok(())
}

#[test]
fn after_a_power_loss_the_zeros_are_no_damage_and_the_commits_are_there() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    store.simulate_power_losses();
    write(&mut store, &[("a", "1")]);
    commit(&mut store, &[("b", "1")]);
    store.write_awaited(&mut batch(&[("b", "2")]))?;
    assert!(!store.detect_external_change()?);
    drop(store);
    // The second start finds the zeros in a file that is no longer the last.
    for _ in 0..2 {
        let (mut store, contents, all) = data.open();
        assert_eq!(contents.damage, []);
        assert_eq!(all, records(&[("a", "1"), ("b", "1")]));
        write(&mut store, &[("a", "1")]);
        assert!(!store.detect_external_change()?);
    }
    Ok(())
}

#[test]
fn damage_before_the_zeros_is_found() {
    let data = Data::new();
    drop(with_zeros(&data));
    let (mut store, ..) = data.open();
    write(&mut store, &[("c", "1")]);
    drop(store);
    let mut bytes = bytes_of(&data.file(1));
    bytes[HEADER_LEN + FRAME_HEADER_LEN] ^= 1;
    replace(&data.file(1), bytes);
    assert!(data.open().1.found.is_damaged);
}

#[test]
fn a_close_and_the_next_file_remove_the_zeros() -> Result<(), Error> {
    for end in [Store::close, Store::begin_compaction] {
        let data = Data::new();
        let mut store = with_zeros(&data);
        end(&mut store)?;
        assert_eq!(data.bytes(), store.log_bytes());
    }
    let data = Data::new();
    with_zeros(&data).close()?;
    assert!(data.open().1.was_closed);
    Ok(())
}

#[test]
fn a_failed_fsync_does_not_make_the_zeros_look_like_an_external_change() -> Result<(), Error> {
    let data = Data::new();
    let mut store = with_zeros(&data);
    write(&mut store, &[("c", "1")]);
    store.fail_next_sync();
    assert!(store.sync().is_err());
    assert!(!store.detect_external_change()?);
    Ok(())
}

#[test]
fn a_commit_can_notice_that_its_file_is_gone() -> Result<(), Error> {
    let data = Data::new();
    let store = with_zeros(&data);
    assert!(store.has_its_last_file()?);
    fs::remove_file(data.file(1)).expect("the file is removed");
    assert!(!store.has_its_last_file()?);
    Ok(())
}

#[test]
fn the_zeros_stay_within_the_limit() -> Result<(), Error> {
    let data = Data::new();
    let mut store = data.store(Limit::MIN);
    store.open()?;
    let long = "x".repeat(10_000);
    while store.write_awaited(&mut batch(&[("a", &long)])).is_ok() {
        assert!(data.bytes() <= Limit::MIN.0);
    }
    assert!(store.log_bytes() + 2 * long.len() as u64 > Limit::MIN.0);
    Ok(())
}
