//! Marker files inform the next process of a refused or stalled checkpoint, and of a failed fsync.

use super::*;
use crate::storage::RefusedMarker;

fn stall(refusal: &std::sync::Arc<RefusedMarker>) {
    let thread = refusal.mark_stalled().expect("a thread");
    thread.join().expect("the thread ends");
}

#[test]
fn a_refusal_is_known_to_the_next_process_until_it_is_taken_back() {
    let data = Data::new();
    for has_failed_checkpoint in [true, false] {
        data.open().0.set_refused(has_failed_checkpoint);
        let (store, contents, _) = data.open();
        assert_eq!(contents.found.has_failed_checkpoint, has_failed_checkpoint);
        assert!(
            !store.has_lost(),
            "a full disk has no room for a compaction"
        );
    }
}

#[test]
fn a_stall_is_marked_only_while_its_checkpoint_is_due() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    let (refusal, is_marked) = (store.refused_marker(), || {
        data.dir().join("refused").exists()
    });
    refusal.expect_checkpoint();
    stall(&refusal);
    assert!(is_marked() && !store.has_lost());
    store.replace(&manifest(1), false)?;
    assert!(is_marked(), "the checkpoint is still under way");
    store.set_refused(false);
    assert!(!is_marked());
    stall(&refusal);
    assert!(!is_marked(), "the thread came after the checkpoint");
    drop(store);
    refusal.expect_checkpoint();
    stall(&refusal);
    assert!(!is_marked(), "the thread came after the end of the store");
    Ok(())
}

#[test]
fn after_a_failed_fsync_each_process_compacts_until_a_compaction_has_ended() -> Result<(), Error> {
    let data = Data::new();
    let (mut store, ..) = data.open();
    write(&mut store, &[("a", "1")]);
    store.sync()?;
    let durable = bytes_of(&data.file(1)).len();
    write(&mut store, &[("b", "1")]);
    store.fail_next_sync();
    assert!(store.sync().is_err());
    drop(store);

    let (mut store, _, all) = data.open();
    assert!(store.has_lost() && all.len() == 2);
    store.begin_compaction()?;
    store.set_refused(false);
    drop(store);

    // After a reboot, the bytes that were only in the page cache are gone. That is not damage.
    let mut bytes = bytes_of(&data.file(1));
    bytes[durable..].fill(0);
    replace(&data.file(1), bytes);
    let (mut store, contents, all) = data.open();
    assert!(store.has_lost() && !contents.found.is_damaged && all.len() == 1);
    store.begin_compaction()?;
    write(&mut store, &[("a", "1")]);
    store.end_compaction(&[].into())?;
    drop(store);
    assert!(!data.open().0.has_lost());
    Ok(())
}

#[test]
fn a_used_up_quota_counts_as_a_full_disk() {
    use rustix::io::Errno;
    let error = |errno: Errno| crate::storage::error::at("write", Path::new("a"))(errno.into());
    assert!(error(Errno::DQUOT).is_full() && error(Errno::NOSPC).is_full());
    assert!(!error(Errno::ACCESS).is_full());
}

/// A link to itself gives an error that proves neither damage nor absence.
#[test]
fn a_transient_error_at_the_start_is_not_taken_for_an_absent_file() {
    for name in [
        "records/newest",
        "records/refused",
        "records/sync-failed",
        crate::storage::layout::LABEL,
    ] {
        let data = Data::new();
        drop(data.open());
        let path = data.disk().join(name);
        let _ = fs::remove_file(&path);
        std::os::unix::fs::symlink(&path, &path).expect("a link");
        let error = data.try_open().expect_err(name).to_string();
        assert!(error.contains(&*path.to_string_lossy()), "{error}");
        fs::remove_file(path).expect("it is removed");
        assert!(!data.open().1.found.is_damaged);
    }
}
