//! The layout of a node's store directory, `NAME.disk`.
//!
//! ```text
//!   NAME.disk/folder       the label: "statekeeper folder, format 1", the store id, the last node
//!   NAME.disk/records/     the current store: its log files and its value files
//!   NAME.disk/previous-1/  the store before it, until all copies are durable again
//!   NAME.disk/aside-1/     records that the cluster has continued without
//! ```

use std::fs::{self, File, TryLockError};
use std::io::Read;
use std::path::{Path, PathBuf};

use super::dir::{exists, remove, rename, sync_dir, write_atomically};
use super::error::{Error, at};
use super::file::format_after;
use crate::protocol::types::StoreId;
use crate::util::file_lock::LockFile;

const TITLE: &str = "statekeeper folder, format ";

/// The names in a store directory: the current store, the [`Label`], and the lock file.
pub(super) const RECORDS: &str = "records";
pub(super) const LABEL: &str = "folder";
pub(super) const LOCK: &str = "lock";

/// The line of a label that stands for [`Label::has_newest`].
const HAS_NEWEST: &str = "records/newest names the newest file";

/// A store has this name while it is deleted.
pub(super) const TRASH: &str = "trash";

/// The prefixes of old stores. A number follows.
pub(super) const PREVIOUS: &str = "previous-";
pub(super) const ASIDE: &str = "aside-";

/// The file that identifies a store directory.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Label {
    pub(super) id: StoreId,
    /// The node that used the directory last.
    pub(super) node: String,
    /// Whether the label was written by a release that maintains the file `newest`.
    pub(super) has_newest: bool,
}

impl Label {
    /// None if the label is missing or damaged. The store then gets a new id, and counts as a
    /// different one.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(LABEL);
        if !exists(&path)? || !fs::metadata(&path).map_err(at("read", &path))?.is_file() {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(4_096).read_to_end(&mut bytes));
        read.map_err(at("read", &path))?;
        if let Some(format) = format_after(&bytes, TITLE).filter(|it| *it > 1) {
            return Err(Error::NewerFormat { path, format });
        }
        let text = String::from_utf8_lossy(&bytes);
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let id = value("id ").and_then(|id| u64::from_str_radix(id, 16).ok());
        let node = value("node ").unwrap_or_default().to_owned();
        let has_newest = value(HAS_NEWEST).is_some();
        Ok(id.map(StoreId).map(|id| Self {
            id,
            node,
            has_newest,
        }))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Error> {
        let (id, node) = (self.id.0, &self.node);
        let text = format!("{TITLE}1\nid {id:016x}\nnode {node}\n{HAS_NEWEST}\n");
        write_atomically(dir, LABEL, &text)
    }
}

/// Whether a running node uses the `NAME.disk` at `dir`. This creates no file.
pub(super) fn is_locked(dir: &Path) -> bool {
    let lock = File::open(dir.join(LOCK)).map(LockFile);
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// The previous and the set-aside stores in the `NAME.disk` at `disk`. Read errors are ignored.
pub(crate) fn old_stores(disk: &Path) -> Vec<PathBuf> {
    let old = [ASIDE, PREVIOUS].map(|prefix| numbered(disk, prefix).unwrap_or_default());
    old.into_iter().flatten().map(|(_, dir)| dir).collect()
}

/// The previous stores in the `NAME.disk` at `disk`, oldest first.
pub(super) fn previous_stores(disk: &Path) -> Result<Vec<PathBuf>, Error> {
    let previous = numbered(disk, PREVIOUS)?.into_iter();
    Ok(previous.map(|(_, dir)| dir).collect())
}

/// The stores that were set aside in the `NAME.disk` at `disk`, oldest first.
pub(crate) fn set_aside_stores(disk: &Path) -> Result<Vec<PathBuf>, Error> {
    let aside = numbered(disk, ASIDE)?.into_iter();
    Ok(aside.map(|(_, dir)| dir).collect())
}

/// The directories in `disk` with that prefix, in the order of their numbers.
fn numbered(disk: &Path, prefix: &str) -> Result<Vec<(u32, PathBuf)>, Error> {
    let mut dirs = Vec::new();
    for entry in fs::read_dir(disk).map_err(at("read", disk))? {
        let entry = entry.map_err(at("read", disk))?;
        let name = entry.file_name();
        let digits = name.to_str().and_then(|name| name.strip_prefix(prefix));
        let number = digits.and_then(|digits| digits.parse().ok());
        dirs.extend(number.map(|number| (number, entry.path())));
    }
    dirs.sort_unstable();
    Ok(dirs)
}

/// Renames a store in `disk` to the next free name with that prefix, and returns the new path.
pub(super) fn move_to_next(disk: &Path, store: &Path, prefix: &str) -> Result<PathBuf, Error> {
    let last = numbered(disk, prefix)?.pop();
    let number = last.map_or(1, |(last, _)| u64::from(last) + 1);
    let next = disk.join(format!("{prefix}{number}"));
    rename(store, &next).map(|()| next)
}

/// Deletes a store in `disk` atomically: a power loss leaves all of it, or nothing.
pub(crate) fn delete_store(disk: &Path, store: &Path) -> Result<(), Error> {
    let trash = disk.join(TRASH);
    remove(&trash)?;
    rename(store, &trash)?;
    remove(&trash)?;
    sync_dir(disk).map_err(at("write", disk))
}
