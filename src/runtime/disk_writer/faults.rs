//! Fault injection for tests: the file `fault` in a store directory makes the disk `full` or
//! `slow`, gives it a `slow fsync`, or lets reads find `no descriptors`. Only builds with debug
//! assertions look for it.

use std::path::Path;

use crate::storage::Error;

/// Blocks while the disk of this store directory is slow.
fn wait_while_slow(dir: &Path) {
    while has_fault(dir, "slow") {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

/// Blocks a write while the disk is slow, and fails it if the disk is full.
pub(super) fn before_write(dir: &Path) -> Result<(), Error> {
    wait_while_slow(dir);
    match has_fault(dir, "full") {
        true => Err(Error::LowSpace(0)),
        false => Ok(()),
    }
}

/// Delays an fsync by a second if fsyncs are slow.
pub(super) fn before_sync(dir: &Path) {
    if has_fault(dir, "slow fsync") {
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
}

/// Blocks a read while the disk is slow, and fails it without descriptors.
pub(super) fn before_read(dir: &Path) -> Result<(), Error> {
    wait_while_slow(dir);
    match has_fault(dir, "no descriptors") {
        true => Err(Error::Io {
            doing: "read",
            path: dir.to_owned(),
            source: rustix::io::Errno::MFILE.into(),
        }),
        false => Ok(()),
    }
}

fn has_fault(dir: &Path, fault: &str) -> bool {
    cfg!(debug_assertions) && std::fs::read_to_string(dir.join("fault")).is_ok_and(|it| it == fault)
}
