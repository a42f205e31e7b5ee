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

use rustix::io::Errno;

use super::batch::StoreEntry;
use super::dir::{delete, is_file_of, private_file, sync_dir};
use super::error::{Error, at};
use super::files::numbers_with;
use crate::protocol::blob::Blob;
use crate::protocol::stub::Stub;

const SUFFIX: &str = ".values";
const TITLE: &[u8] = b"statekeeper values, format 2\n";

/// The most bytes of an extent with several snapshots. A client's read may wait for one extent.
const EXTENT_BYTES_MAX: u64 = 1 << 20;

/// An extent includes gaps of up to so many bytes, such as the records of other shards. On a cloud
/// volume, they cost about as much as another operation.
const GAP_BYTES_MAX: u64 = 128 << 10;

/// The errors of a bad block, of a missing device, and of a file system that has found corruption.
const DAMAGE_ERRORS: &[Errno] = &[
    Errno::IO,
    Errno::BADMSG,
    Errno::ILSEQ,
    Errno::NXIO,
    Errno::NODEV,
    #[cfg(target_os = "linux")]
    Errno::NODATA,
    #[cfg(target_os = "linux")]
    Errno::UCLEAN,
];

/// Makes snapshots durable, and returns their stubs.
pub(crate) type ValueWriter<'a> = &'a mut dyn FnMut(&[&[u8]]) -> Vec<Option<Stub>>;

/// How many more bytes the value files may take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ValueCapacity {
    /// The size that the whole store can reach.
    pub(crate) of_store: u64,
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

    /// Closes the open file. Returns the files that have other bytes than their `current_bytes`.
    pub(crate) fn close_and_find_obsolete(
        &mut self,
        current_bytes: &BTreeMap<u32, u64>,
    ) -> BTreeSet<u32> {
        self.close_if(|_| true);
        let is_current = |number: &u32| {
            let len = current_bytes
                .get(number)
                .map(|bytes| bytes + TITLE.len() as u64);
            len.as_ref() == self.closed.get(number)
        };
        let numbers = self.closed.keys().copied();
        numbers.filter(|number| !is_current(number)).collect()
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
        drop_page_cache(&file);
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
    let path = path(dir, stub.file);
    File::open(&path)
        .and_then(|file| read_range(&file, stub.offset, end_of(stub)))
        .and_then(|bytes| verify(stub, bytes))
        .map_err(at("read", &path))
}

/// Sorts items by the places of their stubs, and splits them into *extents*: neighbours that one
/// read covers. No extent is empty.
pub(crate) fn extents<T>(mut items: Vec<T>, stub_of: impl Fn(&T) -> &Stub) -> Vec<Vec<T>> {
    items.sort_by_key(|item| (stub_of(item).file, stub_of(item).offset));
    let mut extents = Vec::<Vec<T>>::new();
    for item in items {
        let stub = stub_of(&item);
        let is_near = |extent: &&mut Vec<T>| {
            let first = stub_of(&extent[0]);
            let last = stub_of(&extent[extent.len() - 1]);
            stub.file == first.file
                && stub.offset <= end_of(last) + GAP_BYTES_MAX
                && end_of(stub) <= first.offset + EXTENT_BYTES_MAX
        };
        match extents.last_mut().filter(is_near) {
            Some(extent) => extent.push(item),
            None => extents.push(vec![item]),
        }
    }
    extents
}

/// Reads the snapshots of an extent from the device, and leaves nothing in the page cache.
pub(crate) fn read_extent(dir: &Path, stubs: &[&Stub]) -> Vec<Result<Blob, Error>> {
    let path = path(dir, stubs[0].file);
    let start = stubs[0].offset;
    let end = stubs.iter().copied().map(end_of).fold(start, u64::max);
    let read = File::open(&path).and_then(|file| {
        drop_page_cache(&file);
        read_range(&file, start, end).inspect(|_| drop_page_cache(&file))
    });
    let snapshot = |stub: &Stub| match &read {
        Ok(bytes) => {
            let own = &bytes[(stub.offset - start) as usize..][..stub.len as usize];
            verify(stub, own.to_vec()).map_err(at("read", &path))
        }
        // A bad block or a truncation says nothing about the other snapshots.
        Err(_) => read_value(dir, stub),
    };
    stubs.iter().copied().map(snapshot).collect()
}

/// Whether an error shows that the bytes are missing or bad. Any other error is *transient*, also
/// an unknown one: waiting destroys nothing, but an operator may discard what is called damaged.
pub(crate) fn proves_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    matches!(
        error.kind(),
        InvalidData | UnexpectedEof | NotFound | IsADirectory | NotADirectory
    ) || Errno::from_io_error(error).is_some_and(|errno| DAMAGE_ERRORS.contains(&errno))
}

/// Returns the `files` that are missing in `dir`, or shorter than their given lengths.
pub(super) fn truncated(dir: &Path, files: impl Iterator<Item = (u32, u64)>) -> BTreeSet<u32> {
    let is_whole = |(number, len): &(u32, u64)| match fs::metadata(path(dir, *number)) {
        Ok(file) => file.len() >= *len,
        Err(error) => !proves_damage(&error),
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
    let mut lens = BTreeMap::new();
    for number in numbers_with(dir, SUFFIX)?
        .into_iter()
        .flat_map(u32::try_from)
    {
        let path = path(dir, number);
        match fs::metadata(&path) {
            Ok(file) => _ = lens.insert(number, file.len()),
            Err(error) if proves_damage(&error) => {}
            Err(error) => return Err(at("read", &path)(error)),
        }
    }
    Ok(lens)
}

fn read_range(file: &File, start: u64, end: u64) -> io::Result<Vec<u8>> {
    // Readahead would split a large read, and add operations for bytes that nobody needs.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random);
    let mut bytes = vec![0; (end - start) as usize];
    file.read_exact_at(&mut bytes, start).map(|()| bytes)
}

fn verify(stub: &Stub, bytes: Vec<u8>) -> io::Result<Blob> {
    stub.open(bytes).ok_or_else(|| {
        let changed = format!("its bytes from {} on have changed", stub.offset);
        io::Error::new(io::ErrorKind::InvalidData, changed)
    })
}

/// The page cache would count against a container's limit, and hide damage from the scrub.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(super) fn drop_page_cache(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

fn end_of(stub: &Stub) -> u64 {
    stub.offset + u64::from(stub.len)
}

fn path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:010}{SUFFIX}"))
}
