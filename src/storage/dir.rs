//! Crash-safe file system operations: creates, renames and deletes files and directories, with the
//! fsyncs that a power loss requires. Only this user can read them.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use super::error::{Error, at};

/// Writes a small file in `dir` atomically and durably. A crash leaves the old text or the new one.
pub(super) fn write_atomically(dir: &Path, name: &str, text: &str) -> Result<(), Error> {
    let (path, new) = (dir.join(name), dir.join(format!("{name}.new")));
    let write = || {
        let mut file = private_file().truncate(true).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        sync_dir(dir)
    };
    write().map_err(at("write", &path))
}

/// Whether a file or a directory exists. Unlike `Path::exists`, this returns a failed lookup as
/// an error.
pub(super) fn exists(path: &Path) -> Result<bool, Error> {
    match path.try_exists() {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        found => found.map_err(at("read", path)),
    }
}

/// Deletes a file, if it is there.
pub(super) fn delete(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted.map_err(at("delete", path)),
    }
}

/// As [`delete`], and the file does not return after a power loss.
pub(crate) fn delete_durably(path: &Path) -> Result<(), Error> {
    delete(path)?;
    let synced = path.parent().map_or(Ok(()), sync_dir);
    synced.map_err(at("delete", path))
}

/// Whether `found` describes the same inode as the open file.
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

/// Fsyncs a directory, which makes the names in it durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        // Some file systems cannot fsync a directory, and return EINVAL. PostgreSQL ignores that,
        // too.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

pub(super) fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
}

/// Creates a directory, unless it exists. Without the fsync of its parent, a power loss could drop
/// it with all its contents.
pub(super) fn create(dir: &Path) -> Result<(), Error> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created
            .and_then(|()| dir.parent().map_or(Ok(()), sync_dir))
            .map_err(at("create", dir)),
    }
}

/// Moves a file or a directory durably.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    let moved = fs::rename(from, to).and_then(|()| to.parent().map_or(Ok(()), sync_dir));
    moved.map_err(at("move", from))
}

/// Deletes a directory recursively, if it exists.
pub(super) fn remove(dir: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(at("delete", dir)),
    }
}
