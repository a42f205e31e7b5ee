//! Finds a node's store directory (`NAME.disk`) in the data directory, and locks it.
//!
//! NAME omits the host, because a container gets a new host name at each start. Several nodes of
//! one name may share a data directory, and then use `NAME~2.disk` and so on. A node takes the
//! directory that it used last, or else one that no running node has locked. Among those it takes
//! the most recently written one: the others may belong to nodes that have left the cluster, and
//! the cluster would wait for the stores of its members.

use std::cmp::Reverse;
use std::fs::{self, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::dir::{create, is_file_of, modified, private_file};
use super::error::{Error, at};
use super::files;
use super::layout::{LABEL, LOCK, Label, RECORDS, delete_store};
use super::restores::{check_unmixed, is_unknown_to_others};
use super::values::proves_damage;
use crate::protocol::types::{NodeName, StoreId};
use crate::util::file_lock::LockFile;

/// The maximum number of store directories of one name.
const STORE_DIRS_MAX: usize = 1_024;

/// Lock retries for the node's own directory. A process that has just ended may hold its lock a
/// moment longer, in a child that it was spawning.
const LOCK_TRIES: u32 = 20;
/// Lock retries for other directories. A neighbour that probes whether a node is running holds the
/// lock for an instant.
const FREE_LOCK_TRIES: u32 = 3;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// A store directory that this node has locked.
#[derive(Debug)]
pub(crate) struct StoreDir {
    dir: PathBuf,
    label: Label,
    is_label_written: bool,
    lock: LockFile,
}

impl StoreDir {
    /// Locks the store directory of `node` in the data directory, and creates it if there is none.
    ///
    /// # Errors
    /// A running node of the same name holds the lock, a later release wrote the store, its files
    /// do not belong together, or an I/O error occurs.
    pub(crate) fn take(data: &Path, node: &NodeName) -> Result<Self, Error> {
        Self::take_one_of(STORE_DIRS_MAX, data, node)
    }

    /// The same for a solo node, which has the only copy of its actors. It must not start empty
    /// just because its predecessor is still running.
    pub(crate) fn take_first(data: &Path, node: &NodeName) -> Result<Self, Error> {
        Self::take_one_of(1, data, node)
    }

    fn take_one_of(count: usize, data: &Path, node: &NodeName) -> Result<Self, Error> {
        let dir = |number| match number {
            1 => data.join(format!("{}.disk", node.short())),
            _ => data.join(format!("{}~{number}.disk", node.short())),
        };
        let mut dirs: Vec<PathBuf> = (1..=count).map(dir).collect();
        dirs.sort_by_cached_key(|dir| (!dir.exists(), Reverse(last_written(dir))));
        for dir in dirs.iter().take_while(|dir| dir.exists()) {
            match Label::read(dir) {
                Ok(Some(label)) if label.node == node.as_str() => {
                    return Self::lock(dir, node, LOCK_TRIES);
                }
                // This directory may be ours, so the node must not take another one.
                Err(error) if is_transient(&error) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        let mut free = dirs
            .iter()
            .map(|dir| Self::lock(dir, node, FREE_LOCK_TRIES));
        let free = free.find(|place| !matches!(place, Err(Error::Locked(_))));
        free.unwrap_or_else(|| Err(Error::Locked(dir(1))))
    }

    pub(crate) fn id(&self) -> StoreId {
        self.label.id
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn node(&self) -> &str {
        &self.label.node
    }

    /// Recreates the store directory, with the same id, if somebody has removed it or the data
    /// directory.
    ///
    /// # Errors
    /// Another store directory has taken its place, another node has taken this one, or an I/O
    /// error occurs.
    pub(super) fn ensure_present(&mut self) -> Result<(), Error> {
        let path = self.dir.join(LOCK);
        match fs::metadata(&path) {
            Ok(found) if is_file_of(&found, &self.lock) => {}
            Ok(_) => return Err(Error::Replaced(self.dir.clone())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.dir.parent().map_or(Ok(()), create)?;
                self.lock = take_lock(&self.dir, 1)?;
            }
            Err(error) => return Err(at("read", &path)(error)),
        }
        // On NFS with `nolock`, a node of another machine gets the lock too, and writes its label.
        // If both went on, each would set the other's files aside at every checkpoint.
        let label = Label::read(&self.dir).ok().flatten();
        let is_foreign = |it: Label| !it.node.is_empty() && it.node != self.label.node;
        if self.is_label_written && label.is_some_and(is_foreign) {
            return Err(Error::Locked(self.dir.clone()));
        }
        if !self.is_label_written || !self.dir.join(LABEL).is_file() {
            self.label.write(&self.dir)?;
            self.is_label_written = true;
        }
        Ok(())
    }

    /// The directory of the current store.
    pub(super) fn records(&self) -> PathBuf {
        self.dir.join(RECORDS)
    }

    /// Creates the directory of the current store, unless it exists.
    pub(super) fn create_records(&self) -> Result<(), Error> {
        create(&self.records())
    }

    fn lock(dir: &Path, node: &NodeName, tries: u32) -> Result<Self, Error> {
        // Check the format first, because a later release may lock differently.
        Label::read(dir)?;
        let lock = take_lock(dir, tries)?;
        let before = Label::read(dir)?;
        check_unmixed(dir, before.as_ref())?;
        // The clones of a machine image would all have the same id. A node of the same name is not
        // a clone, and keeps its id: the others may have recorded it as a member before it has
        // written anything.
        let may_be_clone = |it: &Label| it.node != node.as_str() && is_unknown_to_others(dir, it);
        let kept = before.as_ref().filter(|it| !may_be_clone(it));
        if before.is_some() && kept.is_none() && dir.join(RECORDS).exists() {
            // With this manifest, a cold start would wait for the old id.
            delete_store(dir, &dir.join(RECORDS))?;
        }
        let label = Label {
            id: kept.map_or(StoreId(rand::random()), |it| it.id),
            node: node.to_string(),
            has_newest: true,
        };
        let written = match before.as_ref() == Some(&label) {
            true => Ok(()),
            false => label.write(dir),
        };
        let is_label_written = written.is_ok();
        // A node must be able to start on a full disk. It then writes the label before its first
        // checkpoint.
        written.or_else(|error| before.map(drop).ok_or(error))?;
        Ok(Self {
            dir: dir.to_owned(),
            label,
            is_label_written,
            lock,
        })
    }
}

/// Locks a store directory, and creates it if it does not exist.
fn take_lock(dir: &Path, tries: u32) -> Result<LockFile, Error> {
    create(dir)?;
    let path = dir.join(LOCK);
    let lock = private_file().truncate(false).open(&path);
    let lock = LockFile(lock.map_err(at("write", &path))?);
    for left in (0..tries).rev() {
        match lock.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if left > 0 => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::WouldBlock) => return Err(Error::Locked(dir.to_owned())),
            Err(TryLockError::Error(error)) => return Err(at("lock", &path)(error)),
        }
    }
    Ok(lock)
}

/// When the log files in a store directory were last written. None if there are none.
fn last_written(dir: &Path) -> Option<SystemTime> {
    let records = dir.join(RECORDS);
    let numbers = files::numbers(&records).ok()?.into_iter();
    let times = numbers.filter_map(|number| modified(&files::path(&records, number)));
    times.max()
}

/// Whether a later read of a label may succeed. A forbidden one belongs to another user.
fn is_transient(error: &Error) -> bool {
    let Error::Io { source, .. } = error else {
        return false;
    };
    !proves_damage(source) && source.kind() != io::ErrorKind::PermissionDenied
}
