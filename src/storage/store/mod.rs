//! The append-only log: appends batches to the newest file, fsyncs it, rotates files, and deletes
//! old ones after a compaction. Each process starts a new file, so a torn tail is never in the
//! middle of a file. `open_file.rs` writes the bytes, `replace.rs` replaces a store atomically,
//! `offload.rs` keeps its value files, and `scrub.rs` checks the disk.

mod offload;
mod open_file;
mod replace;
pub(super) mod scrub;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::open_file::{OpenFile, ZEROS_AHEAD};
use super::batch::{StoreEntry, WriteBatch};
use super::dir::{delete, exists, private_file, sync_dir};
use super::error::{Error, at};
use super::file::{self, FRAME_HEADER_LEN, FileFormat, FileHeader, FrameStamp, HEADER_LEN};
use super::files::{self, Files};
use super::limit::Limit;
use super::newest::Newest;
use super::read::{self, Contents, Damage};
use super::refusal::RefusedMarker;
use super::store_dir::StoreDir;
use super::values::ValueFiles;
use crate::util::clock;

/// Log rotation: a file of this size gets no more batches.
const ROTATE_AT_BYTES: u64 = 64 << 20;

/// An empty marker file: an fsync has failed, and no compaction has finished since. The page cache
/// may keep showing bytes that never reached the disk, and the next fsync may report success. So
/// the next process has no other way to find out.
const SYNC_FAILED: &str = "sync-failed";

/// The records of one node.
#[derive(Debug)]
pub(crate) struct Store {
    store_dir: StoreDir,
    dir: PathBuf,
    limit: Limit,
    files: Files,
    /// The last file, if it accepts more batches.
    open: Option<OpenFile>,
    /// The format of that file.
    format: FileFormat,
    values: ValueFiles,
    /// A store that was set aside, until its value files are linked into this one.
    to_link: Option<PathBuf>,
    /// The first file of the compaction in progress.
    compaction: Option<u64>,
    /// The total size of the files after the last compaction.
    compacted_bytes: u64,
    /// The time that a replay needs for the patches since the last compaction began, in bytes of
    /// whole records.
    replay_cost: u64,
    /// Whether the files may lack batches that were written. Only a compaction repairs this.
    has_lost: bool,
    /// Whether [`SYNC_FAILED`] exists, or should exist.
    has_failed_sync: bool,
    refused_marker: Arc<RefusedMarker>,
    /// The damage that [`open`](Self::open) has found.
    damage: Vec<Damage>,
    /// False only if the files are known to contain no record, so that they may be deleted.
    has_records: bool,
    /// Saves each checkpoint a directory scan for previous stores.
    may_have_previous: bool,
    /// From this many bytes that are not fsynced, the next batch waits for an fsync.
    unsynced_max: u64,
    simulates_power_losses: bool,
}

impl Store {
    /// A store that has not read its files yet. [`open`](Self::open) must follow.
    pub(crate) fn new(store_dir: StoreDir, limit: Limit) -> Self {
        Self {
            dir: store_dir.records(),
            refused_marker: Arc::new(RefusedMarker::new(store_dir.records())),
            store_dir,
            limit,
            files: Files::none(),
            open: None,
            format: FileFormat::Snapshots,
            values: ValueFiles::default(),
            to_link: None,
            compaction: None,
            compacted_bytes: 0,
            replay_cost: 0,
            has_lost: false,
            has_failed_sync: false,
            damage: Vec::new(),
            has_records: true,
            may_have_previous: true,
            unsynced_max: u64::MAX,
            simulates_power_losses: false,
        }
    }

    /// Limits the dirty pages of this store. They count against the memory limit of a container,
    /// and the kernel may kill the process instead of waiting for their writeback.
    pub(crate) fn set_unsynced_max(&mut self, bytes: u64) {
        self.unsynced_max = bytes;
    }

    /// Simulates power losses: dropping this store discards everything that was not fsynced.
    pub(crate) fn simulate_power_losses(&mut self) {
        self.simulates_power_losses = true;
    }

    /// Runs crash recovery, verifies all files, and returns a summary of them. After damage or a
    /// failed fsync, the store [has lost](Self::has_lost) something.
    ///
    /// # Errors
    /// The files stay as they are.
    pub(crate) fn open(&mut self) -> Result<Contents, Error> {
        self.recover()?;
        self.store_dir.create_records()?;
        let (files, mut contents) = read::all(&self.dir, |entry| match entry {
            StoreEntry::Patch { patch, .. } => self.replay_cost += patch.replay_cost(),
            _ => self.values.reserve_number_in(entry),
        })?;
        for previous in self.previous(false)? {
            let (_, old) = read::all(&previous, |it| self.values.reserve_number_in(it))?;
            contents.add_previous(&old);
            self.values.reserve_numbers_of(&previous)?;
        }
        self.values.gather(&self.dir, &[])?;
        // An unwritable directory is a mistake to fix now. A full disk may get space later.
        let probe = self.dir.join("probe");
        match private_file()
            .open(&probe)
            .map_err(at("write to", &self.dir))
        {
            Err(error) if error.is_full() => {}
            opened => drop(opened?),
        }
        delete(&probe)?;
        if !contents.found.is_damaged {
            files.left_over.iter().try_for_each(|path| delete(path))?;
        }
        self.files = files;
        // If only the process has crashed, its last batches may still be in the page cache.
        let sync = |path| File::open(path).and_then(|file| file.sync_data());
        let has_failed = self.files.last().is_some() && sync(self.last_path()).is_err();
        if has_failed || exists(&self.dir.join(SYNC_FAILED))? {
            // The next header must not declare bytes durable that may be only in the page cache.
            self.files.on_disk = self.files.proven;
            self.on_failed_sync();
        }
        self.has_lost |= contents.found.is_damaged;
        self.damage.clone_from(&contents.damage);
        self.has_records = contents.found.has_records || contents.found.is_damaged;
        // The share of old versions is unknown. Assume half.
        self.compacted_bytes = self.log_bytes() / 2;
        Ok(contents)
    }

    /// Passes all intact entries to `take`, oldest first.
    ///
    /// # Errors
    /// `take` may have received some entries by then. The caller must discard them.
    pub(crate) fn read(&mut self, take: impl FnMut(&StoreEntry<'_>)) -> Result<Contents, Error> {
        self.sync()?;
        let (_, contents) = read::all(&self.dir, take)?;
        if contents.found.is_damaged {
            self.mark_lost();
        }
        Ok(contents)
    }

    /// Checks that nobody has removed or overwritten the files, because writes to such a file would
    /// still succeed. If somebody has, this sets the remaining files aside and returns true. The
    /// store then [has lost](Self::has_lost) everything. After an error, the next call continues.
    pub(crate) fn detect_external_change(&mut self) -> Result<bool, Error> {
        self.store_dir.ensure_present()?;
        if !self.has_its_files()? {
            self.to_link = self.set_remainder_aside()?;
            self.refused_marker.renew();
            self.mark_lost();
        } else if self.to_link.is_none() {
            return Ok(false);
        }
        // The memory has the stubs of the value files.
        self.store_dir.create_records()?;
        self.values.gather(&self.dir, self.to_link.as_slice())?;
        self.to_link = None;
        Ok(true)
    }

    /// Appends a batch. A store that [has lost](Self::has_lost) something drops the patches, since
    /// it may lack their bases. Its compaction writes those records whole.
    ///
    /// # Errors
    /// Nothing of the batch was written. Retry it before any other batch: the disk may have space
    /// by then.
    pub(crate) fn write(&mut self, batch: &mut WriteBatch) -> Result<(), Error> {
        if self.has_lost {
            batch.remove_patches();
        }
        if batch.is_empty() {
            return Ok(());
        }
        let more = (HEADER_LEN + FRAME_HEADER_LEN) as u64 + batch.len();
        self.limit.check(self.store_dir.dir(), self.bytes(), more)?;
        self.write_unchecked(batch)
    }

    /// Like [`write`](Self::write), for a batch that callers wait for. A small one overwrites
    /// zeros, so that its fsync need not write the size of the file too.
    pub(crate) fn write_awaited(&mut self, batch: &mut WriteBatch) -> Result<(), Error> {
        let bytes = FRAME_HEADER_LEN as u64 + batch.len();
        let (len, used) = (self.files.last_len(), self.bytes());
        let is_small = !batch.is_empty() && bytes <= ZEROS_AHEAD / 4;
        let has_zeros = self.open.as_mut().filter(|_| is_small).is_some_and(|file| {
            let has_space = || {
                let more = ZEROS_AHEAD + bytes;
                self.limit.check(self.store_dir.dir(), used, more).is_ok()
            };
            file.has_zeros_to(len + bytes) || has_space() && file.add_zeros(len).is_ok()
        });
        if has_zeros {
            self.write_unchecked(batch)
        } else {
            self.write(batch)
        }
    }

    fn write_unchecked(&mut self, batch: &mut WriteBatch) -> Result<(), Error> {
        if self.files.last_len().saturating_sub(self.files.on_disk) >= self.unsynced_max {
            self.sync()?;
        }
        self.has_records |= !batch.is_manifest();
        self.append(batch)?;
        self.replay_cost += batch.replay_cost;
        Ok(())
    }

    /// Fsyncs all batches.
    ///
    /// # Errors
    /// The batches since the last fsync may be missing even if a later one succeeds, because the
    /// kernel does not retry the writes. So the store [has lost](Self::has_lost) something.
    pub(crate) fn sync(&mut self) -> Result<(), Error> {
        let len = self.files.last_len();
        let Some(file) = self.open.as_mut().filter(|_| self.files.on_disk < len) else {
            return Ok(());
        };
        if let Err(error) = file.sync(len) {
            self.on_failed_sync();
            return Err(at("sync", &self.last_path())(error));
        }
        self.files.on_disk = len;
        Ok(())
    }

    /// Whether no batch waits for an fsync.
    pub(crate) fn is_synced(&self) -> bool {
        self.files.on_disk >= self.files.last_len()
    }

    /// Fsyncs, and records a clean close.
    pub(crate) fn close(&mut self) -> Result<(), Error> {
        self.sync()?;
        self.remove_zeros()?;
        self.append(&mut WriteBatch::default())?;
        self.sync()?;
        // Without this, damage to the last frames would look like a torn tail. Nothing else depends
        // on it.
        let _ = self.newest().write(&self.dir);
        Ok(())
    }

    /// Records for the next reader whether the last checkpoint failed. This is best effort.
    pub(crate) fn set_refused(&mut self, has_refused: bool) {
        if self.has_failed_sync && has_refused {
            self.mark_failed_sync();
        }
        self.refused_marker.set(has_refused);
    }

    /// The marker of [`set_refused`](Self::set_refused), for other threads.
    pub(crate) fn refused_marker(&self) -> Arc<RefusedMarker> {
        Arc::clone(&self.refused_marker)
    }

    /// The damage that [`open`](Self::open) has found.
    pub(crate) fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// Whether enough old versions and deleted records have piled up for a compaction. The current
    /// records take about `live_bytes`.
    pub(crate) fn wants_compaction(&self, live_bytes: u64) -> bool {
        let limit = self.limit.beside(self.values.bytes());
        limit.wants_compaction(
            self.store_dir.dir(),
            self.log_bytes(),
            self.replay_cost,
            self.compacted_bytes,
            live_bytes,
        )
    }

    /// Whether the files may lack batches, and no compaction has begun since.
    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost
    }

    /// Begins a compaction. Each record must now be written again.
    pub(crate) fn begin_compaction(&mut self) -> Result<(), Error> {
        self.begin_file(self.files.first)?;
        (self.compaction, self.has_lost) = (self.files.last(), false);
        self.replay_cost = 0;
        Ok(())
    }

    /// Deletes the log files from before the compaction, and then these value files. Does nothing
    /// if an fsync has failed since the compaction began.
    pub(crate) fn end_compaction(&mut self, values: &BTreeSet<u32>) -> Result<(), Error> {
        let Some(first) = self.compaction else {
            return Ok(());
        };
        // The header of the new file makes the old files obsolete, whichever of them survive a
        // power loss.
        self.begin_file(first)?;
        self.files.drop_before(first);
        (self.compaction, self.compacted_bytes) = (None, self.log_bytes());
        if std::mem::take(&mut self.has_failed_sync) {
            delete(&self.dir.join(SYNC_FAILED))?;
        }
        // The directory also shows the files that an error or a damaged store has left.
        for number in files::numbers(&self.dir)? {
            if number < first {
                delete(&files::path(&self.dir, number))?;
            }
        }
        for number in values {
            self.values.delete(&self.dir, *number)?;
        }
        // Erased data must not return after a power loss.
        sync_dir(&self.dir).map_err(at("write", &self.dir))
    }

    /// The total size of the files in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.log_bytes() + self.values.bytes()
    }

    /// The size that the store can reach, within its limit and the free space of its disk.
    pub(crate) fn capacity(&self) -> u64 {
        self.limit.capacity(self.store_dir.dir(), self.bytes())
    }

    /// The size of the log files.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.files.lens.values().sum()
    }

    /// The size limit of the store.
    pub(crate) fn limit(&self) -> Limit {
        self.limit
    }

    pub(crate) fn store_dir(&self) -> &StoreDir {
        &self.store_dir
    }

    /// Whether nobody has removed or overwritten the file that takes the next batch. This is the
    /// quick part of [`detect_external_change`](Self::detect_external_change).
    pub(crate) fn has_its_last_file(&self) -> Result<bool, Error> {
        let last = self.files.lens.last_key_value();
        last.map_or(Ok(true), |(&number, &len)| self.has_file(number, len))
    }

    fn has_its_files(&self) -> Result<bool, Error> {
        for (&number, &len) in &self.files.lens {
            if !self.has_file(number, len)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has_file(&self, number: u64, len: u64) -> Result<bool, Error> {
        let path = files::path(&self.dir, number);
        let found = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            found => found.map_err(at("read", &path))?,
        };
        let is_last = self.files.last() == Some(number);
        Ok(match self.open.as_ref().filter(|_| is_last) {
            Some(open) => open.is_as_left(&found, len),
            None => found.len() == len,
        })
    }

    fn append(&mut self, batch: &mut WriteBatch) -> Result<(), Error> {
        if batch.format > self.format {
            self.begin_file_with(self.files.first, batch.format)?;
        } else if self.open.is_none() || self.files.last_len() >= ROTATE_AT_BYTES {
            self.begin_file_with(self.files.first, self.format)?;
        }
        if self.files.last_len() == HEADER_LEN as u64 {
            self.newest().write(&self.dir)?;
        }
        let (Some(file), Some(number)) = (&mut self.open, self.files.last()) else {
            unreachable!("a file was begun");
        };
        let len = self.files.last_len();
        let entries = batch.seal(number, len + FRAME_HEADER_LEN as u64);
        let head = file::frame(number, len, stamp(self.files.on_disk), entries);
        if let Err(error) = file.write(len, &head, entries) {
            // Truncate the partial frame. It is useless, and would take space on a full disk.
            if file.truncate(len).is_err() {
                self.mark_lost();
            }
            return Err(at("write", &self.last_path())(error));
        }
        self.files.grow((head.len() + entries.len()) as u64);
        Ok(())
    }

    /// Starts the next file. Files before `first` are obsolete from then on.
    fn begin_file(&mut self, first: u64) -> Result<(), Error> {
        self.begin_file_with(first, FileFormat::Snapshots)
    }

    /// Starts the next file, in this format.
    fn begin_file_with(&mut self, first: u64, format: FileFormat) -> Result<(), Error> {
        self.sync()?;
        self.remove_zeros()?;
        self.store_dir.create_records()?;
        let head = FileHeader {
            format,
            store: self.files.store,
            first,
            before: self.files.on_disk,
        };
        let file = create_file(&self.dir, self.files.next, head)?;
        self.open = Some(OpenFile::new(file, self.simulates_power_losses));
        self.format = format;
        self.files.push(HEADER_LEN as u64);
        Ok(())
    }

    /// Ends the open file at its last frame. Readers would take zeros for a torn tail.
    fn remove_zeros(&mut self) -> Result<(), Error> {
        let len = self.files.last_len();
        match self.open.as_mut().filter(|file| file.has_zeros_to(len + 1)) {
            Some(file) => file.truncate(len).map_err(at("write", &self.last_path())),
            None => Ok(()),
        }
    }

    fn newest(&self) -> Newest {
        Newest {
            store: self.files.store,
            number: self.files.last().unwrap_or_default(),
            durable: self.files.on_disk,
            node: self.store_dir.node().to_owned(),
        }
    }

    fn last_path(&self) -> PathBuf {
        files::path(&self.dir, self.files.last().unwrap_or_default())
    }

    /// Records that the batches since the last fsync may be missing on the disk.
    fn mark_lost(&mut self) {
        if let Some(file) = &self.open {
            self.files.grow(file.zeros_after(self.files.last_len()));
        }
        (self.open, self.compaction, self.has_lost) = (None, None, true);
    }

    fn on_failed_sync(&mut self) {
        self.mark_lost();
        self.has_failed_sync = true;
        self.mark_failed_sync();
    }

    /// Creates [`SYNC_FAILED`], best effort. It needs no fsync: after a reboot, the files show
    /// their real contents.
    fn mark_failed_sync(&self) {
        let _ = private_file().open(self.dir.join(SYNC_FAILED));
    }

    /// Makes the next fsync fail, as it does for a pipe.
    #[cfg(test)]
    pub(super) fn fail_next_sync(&mut self) {
        let (_, pipe) = io::pipe().expect("a pipe");
        let open = self.open.as_mut().expect("a file is open");
        open.replace_file(std::os::fd::OwnedFd::from(pipe).into());
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.refused_marker.release();
    }
}

/// Creates a log file with a durable header.
fn create_file(dir: &Path, number: u64, head: FileHeader) -> Result<File, Error> {
    let path = files::path(dir, number);
    let create = || -> io::Result<File> {
        let mut file = private_file().open(&path)?;
        // An earlier attempt may have left a partial header.
        file.set_len(0)?;
        file.write_all(&head.to_bytes(number))?;
        file.sync_all()?;
        sync_dir(dir)?;
        Ok(file)
    };
    create().map_err(|error| {
        // A reader ignores a last file without a header, so a failure here is harmless.
        let _ = fs::remove_file(&path);
        at("create", &path)(error)
    })
}

/// The stamp of a frame that is written now, into a file with so many durable bytes.
fn stamp(on_disk: u64) -> FrameStamp {
    let time_ms = clock::now_ms();
    FrameStamp { time_ms, on_disk }
}
