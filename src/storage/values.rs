//! The value files of a store: the snapshots that stubs stand for, one after the other. A file has
//! a title line and no other structure, since each stub has the place and the checksum of its
//! bytes.
//!
//! A file never changes once a process has closed it. So the stores of one node share files by hard
//! links, and each directory of records is complete by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::batch::StoreEntry;
use super::dir::{delete, is_file_of, private_file, sync_dir};
use super::error::{Error, at};
use super::files::numbers_with;
use crate::protocol::blob::Blob;
use crate::protocol::stub::Stub;

const SUFFIX: &str = ".values";
const TITLE: &[u8] = b"statekeeper values, format 2\n";

/// Makes snapshots durable, and returns their stubs.
pub(crate) type ValueWriter<'a> = &'a mut dyn FnMut(&[&[u8]]) -> Vec<Option<Stub>>;

/// How many more bytes the value files may take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ValueCapacity {
    pub(crate) for_offloading: u64,
    pub(crate) for_cleaning: u64,
}

/// The value files of the current store.
#[derive(Debug, Default)]
pub(crate) struct ValueFiles {
    /// The lengths of the files that get no more snapshots, by number.
    closed: BTreeMap<u32, u64>,
    /// The newest file with its number and its length, if it gets more.
    open: Option<(File, u32, u64)>,
    /// The highest number that a store of this node uses.
    last: u32,
}

impl ValueFiles {
    pub(crate) fn closed(&self) -> &BTreeMap<u32, u64> {
        &self.closed
    }

    /// The total size of the files.
    pub(crate) fn bytes(&self) -> u64 {
        self.closed.values().sum::<u64>() + self.open.as_ref().map_or(0, |it| it.2)
    }

    /// Makes the next snapshots go to a new file, if `is_it` accepts the number of the open one.
    pub(crate) fn close_if(&mut self, is_it: impl Fn(u32) -> bool) {
        let closed = self.open.take_if(|it| is_it(it.1));
        self.closed
            .extend(closed.map(|(_, number, len)| (number, len)));
    }

    /// Lists the files in `dir` anew, after it has got a link to each file in the `others`.
    pub(super) fn gather(&mut self, dir: &Path, others: &[PathBuf]) -> Result<(), Error> {
        others.iter().try_for_each(|other| link_all(other, dir))?;
        (self.closed, self.open) = (lens(dir)?, None);
        self.reserve_numbers_of(dir)
    }

    /// Lists those of these files that somebody has put back into `dir`.
    pub(super) fn adopt(&mut self, dir: &Path, numbers: &BTreeSet<u32>) {
        let open = self.open.as_ref().map(|it| it.1);
        for number in numbers.iter().filter(|it| Some(**it) != open) {
            if let Ok(file) = fs::metadata(path(dir, *number)) {
                self.closed.entry(*number).or_insert(file.len());
            }
        }
    }

    /// Gives no new file a number that a file in `dir` has.
    pub(super) fn reserve_numbers_of(&mut self, dir: &Path) -> Result<(), Error> {
        self.last = lens(dir)?.into_keys().fold(self.last, u32::max);
        Ok(())
    }

    /// Gives no new file the number that a stub names. Its file may be missing, and be put back.
    #[inline]
    pub(super) fn reserve_number_in(&mut self, entry: &StoreEntry<'_>) {
        if let StoreEntry::Record { data, .. } = entry {
            self.last = Stub::read(data).map_or(self.last, |it| it.file.max(self.last));
        }
    }

    /// Appends snapshots to the newest file in `dir`, and fsyncs it. Returns their stubs. A file of
    /// `len_max` bytes is closed.
    pub(super) fn append(
        &mut self,
        dir: &Path,
        snapshots: &[&[u8]],
        len_max: u64,
    ) -> Result<Vec<Option<Stub>>, Error> {
        // Writes to a file that somebody has removed or truncated would still succeed.
        let is_intact = |(file, number, len): &(File, u32, u64)| {
            fs::metadata(path(dir, *number))
                .is_ok_and(|it| is_file_of(&it, file) && it.len() == *len)
        };
        if !self.open.as_ref().is_some_and(is_intact) {
            self.close_if(|_| true);
        }
        let (mut file, number, mut len) = match self.open.take() {
            Some(open) => open,
            None => self.create(dir)?,
        };
        let (before, mut stubs) = (len, Vec::new());
        let written = snapshots.iter().try_for_each(|snapshot| {
            stubs.push(Stub::new(snapshot, number, len));
            len += snapshot.len() as u64;
            file.write_all(snapshot)
        });
        if let Err(error) = written.and_then(|()| file.sync_data()) {
            // After a failed fsync, a later one proves nothing. So the file gets no more snapshots.
            let _ = file.set_len(before);
            self.closed.insert(number, before);
            if before == TITLE.len() as u64 {
                // Otherwise each retry would leave an empty file.
                let _ = self.delete(dir, number);
            }
            return Err(at("write", &path(dir, number))(error));
        }
        // The page cache would count against a container's limit, and hide damage from the scrub.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        self.open = Some((file, number, len));
        self.close_if(|_| len >= len_max);
        Ok(stubs)
    }

    /// The highest number of a file so far.
    pub(super) fn last(&self) -> u32 {
        self.last
    }

    /// Deletes a closed file in `dir`.
    pub(super) fn delete(&mut self, dir: &Path, number: u32) -> Result<(), Error> {
        delete(&path(dir, number)).map(|()| _ = self.closed.remove(&number))
    }

    fn create(&mut self, dir: &Path) -> Result<(File, u32, u64), Error> {
        let (number, path) = (self.last + 1, path(dir, self.last + 1));
        let mut file = private_file()
            .append(true)
            .open(&path)
            .map_err(at("create", &path))?;
        let written = file.set_len(0).and_then(|()| file.write_all(TITLE));
        written
            .and_then(|()| sync_dir(dir))
            .map_err(at("create", &path))?;
        self.last = number;
        Ok((file, number, TITLE.len() as u64))
    }
}

/// Reads the snapshot of a stub from the store in `dir`.
pub(crate) fn read_value(dir: &Path, stub: &Stub) -> Result<Blob, Error> {
    let (path, mut bytes) = (path(dir, stub.file), vec![0; stub.len as usize]);
    let read = File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, stub.offset));
    let changed = || io::Error::other(format!("its bytes from {} on have changed", stub.offset));
    read.and_then(|()| stub.open(bytes).ok_or_else(changed))
        .map_err(at("read", &path))
}

/// Returns the `files` that are missing in `dir`, or shorter than their given lengths.
pub(super) fn truncated(dir: &Path, files: impl Iterator<Item = (u32, u64)>) -> BTreeSet<u32> {
    let is_whole = |(number, len): &(u32, u64)| {
        fs::metadata(path(dir, *number)).is_ok_and(|it| it.len() >= *len)
    };
    files.filter(|it| !is_whole(it)).map(|it| it.0).collect()
}

/// Gives the store in `to` each value file of `from` that it lacks.
pub(super) fn link_all(from: &Path, to: &Path) -> Result<(), Error> {
    let mut missing = Vec::from_iter(lens(from)?.into_keys());
    missing.retain(|number| !path(to, *number).exists());
    for number in &missing {
        let (from, to) = (path(from, *number), path(to, *number));
        // Some file systems have no hard links.
        let copy = |_| {
            let new = to.with_extension("new");
            fs::copy(&from, &new)?;
            File::open(&new)?.sync_all()?;
            fs::rename(&new, &to)
        };
        fs::hard_link(&from, &to)
            .or_else(copy)
            .map_err(at("link", &from))?;
    }
    match missing.is_empty() {
        true => Ok(()),
        false => sync_dir(to).map_err(at("write", to)),
    }
}

/// The lengths of the value files in `dir`, by number.
fn lens(dir: &Path) -> Result<BTreeMap<u32, u64>, Error> {
    let with_len = |number: u64| {
        let number = u32::try_from(number).ok()?;
        Some((number, fs::metadata(path(dir, number)).ok()?.len()))
    };
    Ok(numbers_with(dir, SUFFIX)?
        .into_iter()
        .filter_map(with_len)
        .collect())
}

fn path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:010}{SUFFIX}"))
}
