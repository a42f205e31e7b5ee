//! Finds the folder of a node in the data directory, and locks it.
//!
//! ```text
//!   NAME.disk/folder       "statekeeper folder, format 1", the folder's id, and the node that had it last
//!   NAME.disk/records/     the store
//!   NAME.disk/aside-1/     records that the cluster has gone on without
//! ```
//! NAME is without the host, since a container gets a new one at each start. Several nodes of one name may share a data directory, and
//! then have `NAME~2.disk` and so on. A node takes the folder that it had last, or else one that no running node has. Of these it takes
//! the one that was written last: the others may be of nodes that have left the cluster, which would wait for the folders of its members.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::error::{Error, at};
use super::file::later_format;
use crate::protocol::types::{FolderId, NodeName};

const TITLE: &str = "statekeeper folder, format ";

/// The names in a folder: the directory of the store, the [`Label`], and the file that a node locks.
const RECORDS: &str = "records";
const LABEL: &str = "folder";
const LOCK: &str = "lock";

/// The most folders of one name.
const FOLDERS_MAX: usize = 1_024;

/// How many sets of records are kept aside. The oldest one is deleted for a further one.
const ASIDE_MAX: usize = 3;

/// A process that has just ended may hold its lock for a moment longer, in a child that it was starting.
const LOCK_TRIES: u32 = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// A folder that no other node uses.
#[derive(Debug)]
pub(crate) struct Place {
    dir: PathBuf,
    label: Label,
    /// The system unlocks it when the process ends, however it ends.
    lock: File,
}

impl Place {
    /// Takes the folder of that node in the directory `data`, and creates it if there is none.
    ///
    /// # Errors
    /// A running node of the same name has the folder, a later release has written it, or the system refuses.
    pub(crate) fn take(data: &Path, node: &NodeName) -> Result<Self, Error> {
        Self::take_one_of(FOLDERS_MAX, data, node)
    }

    /// The same for a node that has the only copy of its servers. It must not begin empty because its predecessor still runs.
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
        let is_ours = |dir: &&PathBuf| {
            let label = Label::read(dir).ok().flatten();
            label.is_some_and(|label| label.node == node.as_str())
        };
        if let Some(dir) = dirs.iter().take_while(|it| it.exists()).find(is_ours) {
            return Self::lock(dir, node, LOCK_TRIES);
        }
        let mut free = dirs.iter().map(|dir| Self::lock(dir, node, 1));
        let free = free.find(|place| !matches!(place, Err(Error::Locked(_))));
        free.unwrap_or_else(|| Err(Error::Locked(dir(1))))
    }

    pub(crate) fn id(&self) -> FolderId {
        self.label.id
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Makes the folder again, with its id, if somebody has removed it or the data directory.
    ///
    /// # Errors
    /// Another folder is in its place, or the system refuses.
    pub(super) fn keep(&mut self) -> Result<(), Error> {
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
        match self.dir.join(LABEL).is_file() {
            true => Ok(()),
            false => self.label.write(&self.dir),
        }
    }

    /// The directory of the store.
    pub(super) fn records(&self) -> PathBuf {
        self.dir.join(RECORDS)
    }

    /// Creates the directory of the store, unless it is there.
    pub(super) fn create_records(&self) -> Result<(), Error> {
        create(&self.records())
    }

    /// Moves the store out of the way, and returns where it is now.
    pub(crate) fn set_aside(&self) -> Result<PathBuf, Error> {
        let names = fs::read_dir(&self.dir).map_err(at("read", &self.dir))?;
        let number = |entry: fs::DirEntry| {
            let name = entry.file_name();
            name.to_str()?.strip_prefix("aside-")?.parse::<u32>().ok()
        };
        let mut numbers: Vec<u32> = names.flatten().filter_map(number).collect();
        numbers.sort_unstable();
        let aside = |number: u64| self.dir.join(format!("aside-{number}"));
        let next = aside(numbers.last().map_or(1, |last| u64::from(*last) + 1));
        self.move_records(&next)?;
        for old in numbers.iter().rev().skip(ASIDE_MAX - 1) {
            remove(&aside((*old).into()))?;
        }
        Ok(next)
    }

    /// Deletes the store. A power cut leaves all of it, or nothing.
    pub(super) fn delete_records(&self) -> Result<(), Error> {
        let trash = self.dir.join("trash");
        remove(&trash)?;
        self.move_records(&trash)?;
        remove(&trash)
    }

    fn move_records(&self, to: &Path) -> Result<(), Error> {
        let records = self.records();
        match fs::rename(&records, to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            moved => moved
                .and_then(|()| sync_dir(&self.dir))
                .map_err(at("move", &records)),
        }
    }

    fn lock(dir: &Path, node: &NodeName, tries: u32) -> Result<Self, Error> {
        // A later release may lock in another way, so this comes first.
        Label::read(dir)?;
        let lock = take_lock(dir, tries)?;
        let before = Label::read(dir)?;
        let label = Label {
            id: before.as_ref().map_or(FolderId(rand::random()), |it| it.id),
            node: node.to_string(),
        };
        if before.as_ref() != Some(&label) {
            // A node must be able to start from a full disk. It only needs the name to find the same folder again.
            label
                .write(dir)
                .or_else(|error| before.map(drop).ok_or(error))?;
        }
        Ok(Self {
            dir: dir.to_owned(),
            label,
            lock,
        })
    }
}

/// The file that names a folder.
#[derive(PartialEq, Eq, Debug)]
struct Label {
    id: FolderId,
    /// The node that had the folder last.
    node: String,
}

impl Label {
    /// None if there is no such file, or it is damaged. The folder then gets a new id, and counts as another one.
    fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(LABEL);
        if !path.is_file() {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(4_096).read_to_end(&mut bytes));
        read.map_err(at("read", &path))?;
        if let Some(format) = later_format(&bytes, TITLE) {
            return Err(Error::Later { path, format });
        }
        let text = String::from_utf8_lossy(&bytes);
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let id = value("id ").and_then(|id| u64::from_str_radix(id, 16).ok());
        let node = value("node ").unwrap_or_default().to_owned();
        Ok(id.map(FolderId).map(|id| Self { id, node }))
    }

    fn write(&self, dir: &Path) -> Result<(), Error> {
        let (path, new) = (dir.join(LABEL), dir.join("folder.new"));
        let text = format!("{TITLE}1\nid {:016x}\nnode {}\n", self.id.0, self.node);
        let write = || {
            let mut file = private_file().truncate(true).open(&new)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            sync_dir(dir)
        };
        write().map_err(at("write", &path))
    }
}

/// Locks a folder, and creates it if there is none.
fn take_lock(dir: &Path, tries: u32) -> Result<File, Error> {
    create(dir)?;
    let path = dir.join(LOCK);
    let lock = private_file().truncate(false).open(&path);
    let lock = lock.map_err(at("write", &path))?;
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

/// Whether a running node uses the `NAME.disk` at `dir`. This creates no file.
pub(super) fn is_locked(dir: &Path) -> bool {
    let lock = File::open(dir.join(LOCK));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Whether a path leads to the file that is open.
pub(super) fn is_file_of(found: &Metadata, open: &File) -> bool {
    let id = |it: &Metadata| (it.dev(), it.ino());
    open.metadata().is_ok_and(|open| id(&open) == id(found))
}

/// The options for a file that is created if it is missing, and that only this user can read.
pub(super) fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).write(true).mode(0o600);
    options
}

/// Brings the names in a directory to the disk.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// When the records in a folder were written last. None if it has none.
fn last_written(dir: &Path) -> Option<SystemTime> {
    let files = fs::read_dir(dir.join(RECORDS)).ok()?.flatten();
    let times = files.filter_map(|file| file.metadata().ok()?.modified().ok());
    times.max()
}

/// Creates a directory, unless it is there. Without the sync, a power cut could take it with all that is in it.
fn create(dir: &Path) -> Result<(), Error> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created
            .and_then(|()| dir.parent().map_or(Ok(()), sync_dir))
            .map_err(at("create", dir)),
    }
}

fn remove(dir: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(at("delete", dir)),
    }
}
