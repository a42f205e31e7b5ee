//! Reads the stores of stopped nodes, for an offline export. Nothing here creates or changes a
//! file.

use std::fs;
use std::path::{Path, PathBuf};

use super::batch::StoreEntry;
use super::error::{Error, at};
use super::files;
use super::layout::{Label, is_locked};
use super::read::{self, Contents};
use crate::protocol::types::StoreId;

/// Every directory of records in `path`, in the order of their names.
///
/// `path` is a data directory, a `NAME.disk`, or a directory of records. Previous and set-aside
/// stores are included.
///
/// # Errors
/// [`Error::Locked`] if a running node uses one of them, or an I/O error.
pub(crate) fn find_stores(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut stores = Vec::new();
    collect(path, 2, &mut stores)?;
    for store in &stores {
        let store = store.canonicalize().map_err(at("read", store))?;
        if let Some(disk) = store.parent().filter(|disk| is_locked(disk)) {
            return Err(Error::Locked(disk.to_owned()));
        }
    }
    stores.sort();
    Ok(stores)
}

/// Passes all intact entries of the store in `dir` to `take`, oldest first. [`Contents::damage`]
/// lists the damage.
///
/// # Errors
/// A later release wrote a file, or an I/O error occurred. `take` may have received some entries by
/// then.
pub(crate) fn read_store(dir: &Path, take: impl FnMut(&StoreEntry<'_>)) -> Result<Contents, Error> {
    Ok(read::all(dir, take)?.1)
}

/// The id of the `NAME.disk` that contains this directory of records. A manifest identifies the
/// members by these ids.
pub(crate) fn id_of_store(dir: &Path) -> Option<StoreId> {
    Some(Label::read(&dir.join("..")).ok()??.id)
}

/// Adds `dir` if it has log files, or else such directories up to `depth` levels below it.
fn collect(dir: &Path, depth: u8, stores: &mut Vec<PathBuf>) -> Result<(), Error> {
    let entries = fs::read_dir(dir).map_err(at("read", dir))?;
    if !files::numbers(dir)?.is_empty() {
        stores.push(dir.to_owned());
    } else if depth > 0 {
        for entry in entries {
            let path = entry.map_err(at("read", dir))?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let may_have_records = name.ends_with(".disk")
                || name == "records"
                || name.starts_with("previous-")
                || name.starts_with("aside-");
            if may_have_records && path.is_dir() {
                collect(&path, depth - 1, stores)?;
            }
        }
    }
    Ok(())
}
