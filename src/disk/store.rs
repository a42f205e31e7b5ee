//! The store appends batches to its newest file. It begins a new file in each process, so that no torn end is in the middle of one.

pub(super) mod files;
pub(super) mod read;
mod replace;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::batch::{Batch, Entry};
use super::dir::{delete, is_file_of, private_file, sync_dir};
use super::error::{Error, at};
use super::file::{self, FRAME_LEN, HEAD_LEN, Head, Stamp};
use super::newest::Newest;
use super::place::Place;
use super::refusal::Refusal;
use super::room::Limit;
use crate::clock;
use files::Files;

pub(crate) use read::{Contents, Damage};

/// A file with so many bytes gets no more.
const FILE_FULL: u64 = 64 << 20;

/// An empty file of this name says that an fsync has failed, and no rewrite has ended since. The system may go on showing bytes that
/// never reached the disk, and report the next fsync as a success. So the next process cannot tell in any other way.
const SYNC_FAILED: &str = "sync-failed";

/// The records of one node.
#[derive(Debug)]
pub(crate) struct Store {
    place: Place,
    dir: PathBuf,
    limit: Limit,
    files: Files,
    /// The last file, if it takes more batches.
    open: Option<File>,
    /// The first file of the rewrite that is under way.
    rewrite: Option<u64>,
    /// How many bytes all files had after the last rewrite.
    rewritten: u64,
    /// Whether the files may lack batches that were written. Only a rewrite heals this.
    has_lost: bool,
    /// Whether [`SYNC_FAILED`] is there, or should be.
    has_failed_sync: bool,
    refusal: Arc<Refusal>,
    /// The damage that [`open`](Self::open) has found.
    damage: Vec<Damage>,
    /// False only if the files are known to have no record, so that they may be deleted.
    has_records: bool,
    /// Spares each checkpoint a look for previous stores.
    may_have_previous: bool,
    /// For tests: what was written and not synced. It ends with the store, as in a power cut.
    unsynced: Option<Vec<u8>>,
}

impl Store {
    /// A store that has not looked at its files yet. [`open`](Self::open) must follow.
    pub(crate) fn new(place: Place, limit: Limit) -> Self {
        Self {
            dir: place.records(),
            refusal: Arc::new(Refusal::new(place.records())),
            place,
            limit,
            files: Files::none(),
            open: None,
            rewrite: None,
            rewritten: 0,
            has_lost: false,
            has_failed_sync: false,
            damage: Vec::new(),
            has_records: true,
            may_have_previous: true,
            unsynced: None,
        }
    }

    /// Makes the end of this store take all that was not synced, as a power cut may.
    pub(crate) fn play_power_cuts(&mut self) {
        self.unsynced = Some(Vec::new());
    }

    /// Checks all files, and returns what they have. After damage or a failed fsync, the store [has lost](Self::has_lost) something.
    ///
    /// # Errors
    /// The files stay as they are.
    pub(crate) fn open(&mut self) -> Result<Contents, Error> {
        self.recover()?;
        self.place.create_records()?;
        let (files, mut contents) = read::all(&self.dir, |_| {})?;
        for previous in self.previous(false)? {
            contents.add_previous(&read::all(&previous, |_| {})?.1);
        }
        // A folder that cannot be written is a mistake to correct now. One that is full may get room.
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
        // If only the process has ended, the system may not have written its last batches yet.
        let sync = |path| File::open(path).and_then(|file| file.sync_data());
        let has_failed = self.files.last().is_some() && sync(self.last_path()).is_err();
        if has_failed || self.dir.join(SYNC_FAILED).exists() {
            // The next head must not call bytes durable that may be only in the page cache.
            self.files.on_disk = self.files.proven;
            self.on_failed_sync();
        }
        self.has_lost |= contents.found.is_damaged;
        self.damage.clone_from(&contents.damage);
        self.has_records = contents.found.has_records || contents.found.is_damaged;
        // Nobody knows how many old versions there are. We take half of the bytes for them.
        self.rewritten = self.bytes() / 2;
        Ok(contents)
    }

    /// Passes all intact entries to `take`, oldest first.
    ///
    /// # Errors
    /// `take` may have got some of the entries by then. They do not count.
    pub(crate) fn read(&mut self, take: impl FnMut(&Entry<'_>)) -> Result<Contents, Error> {
        self.sync()?;
        let (_, contents) = read::all(&self.dir, take)?;
        if contents.found.is_damaged {
            self.lose();
        }
        Ok(contents)
    }

    /// Looks whether the files are as this store has left them: the system goes on writing to one that somebody has removed or
    /// overwritten. If they are not, it sets the rest aside, and the store [has lost](Self::has_lost) all. Returns whether that was so.
    pub(crate) fn look_at_files(&mut self) -> Result<bool, Error> {
        self.place.keep()?;
        if self.has_its_files()? {
            return Ok(false);
        }
        self.set_rest_aside()?;
        self.refusal.renew();
        self.lose();
        Ok(true)
    }

    /// Appends a batch.
    ///
    /// # Errors
    /// Nothing of the batch was written. It must be written before any other: the disk may have room by then.
    pub(crate) fn write(&mut self, batch: &mut Batch) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let more = (HEAD_LEN + FRAME_LEN) as u64 + batch.len();
        self.limit.check(self.place.dir(), self.bytes(), more)?;
        self.has_records |= !batch.is_note();
        self.append(batch)
    }

    /// Waits until all batches are on disk.
    ///
    /// # Errors
    /// The batches since the last sync may be missing, even if a later sync succeeds: the system does not try again. So the store
    /// [has lost](Self::has_lost) something.
    pub(crate) fn sync(&mut self) -> Result<(), Error> {
        let (len, path) = (self.files.last_len(), self.last_path());
        let Some(file) = self.open.as_mut().filter(|_| self.files.on_disk < len) else {
            return Ok(());
        };
        let unsynced = self.unsynced.as_mut().map(std::mem::take);
        let synced = file.write_all(&unsynced.unwrap_or_default());
        if let Err(error) = synced.and_then(|()| file.sync_data()) {
            self.on_failed_sync();
            return Err(at("sync", &path)(error));
        }
        self.files.on_disk = len;
        Ok(())
    }

    /// Syncs, and notes that nothing is missing.
    pub(crate) fn close(&mut self) -> Result<(), Error> {
        self.sync()?;
        self.append(&mut Batch::default())?;
        self.sync()?;
        // Without this, damage to the last frames passes for a torn end. Nothing else depends on it.
        let _ = self.newest().write(&self.dir);
        Ok(())
    }

    /// Notes for the next reader whether the disk has refused the last cut, as far as the disk takes that.
    pub(crate) fn note_refusal(&mut self, has_refused: bool) {
        if self.has_failed_sync && has_refused {
            self.mark_failed_sync();
        }
        self.refusal.note(has_refused);
    }

    /// The marker of [`note_refusal`](Self::note_refusal), for other threads.
    pub(crate) fn refusal(&self) -> Arc<Refusal> {
        Arc::clone(&self.refusal)
    }

    /// The damage that [`open`](Self::open) has found.
    pub(crate) fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// Whether the files have many old versions.
    pub(crate) fn wants_rewrite(&self) -> bool {
        self.limit
            .wants_rewrite(self.place.dir(), self.bytes(), self.rewritten)
    }

    /// Whether the files may lack batches, and no rewrite has begun since.
    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost
    }

    /// Begins a rewrite. Each record must now be written once more.
    pub(crate) fn begin_rewrite(&mut self) -> Result<(), Error> {
        self.begin_file(self.files.first)?;
        (self.rewrite, self.has_lost) = (self.files.last(), false);
        Ok(())
    }

    /// Deletes the files from before the rewrite. Does nothing if a sync has failed since it began.
    pub(crate) fn end_rewrite(&mut self) -> Result<(), Error> {
        let Some(first) = self.rewrite else {
            return Ok(());
        };
        // The head of this file says that the old ones do not count any more, whichever of them a power cut leaves.
        self.begin_file(first)?;
        let old = self.files.drop_before(first);
        (self.rewrite, self.rewritten) = (None, self.bytes());
        if std::mem::take(&mut self.has_failed_sync) {
            delete(&self.dir.join(SYNC_FAILED))?;
        }
        old.into_iter()
            .try_for_each(|number| delete(&files::path(&self.dir, number)))
    }

    /// How many bytes the files have.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.lens.values().sum()
    }

    /// How many bytes the records may take.
    pub(crate) fn limit(&self) -> Limit {
        self.limit
    }

    pub(crate) fn place(&self) -> &Place {
        &self.place
    }

    fn has_its_files(&self) -> Result<bool, Error> {
        let unsynced = self.unsynced.as_ref().map_or(0, |it| it.len() as u64);
        for (&number, len) in &self.files.lens {
            let path = files::path(&self.dir, number);
            let found = match fs::metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
                found => found.map_err(at("read", &path))?,
            };
            let is_last = self.files.last() == Some(number);
            let is_as_left = match self.open.as_ref().filter(|_| is_last) {
                Some(open) => is_file_of(&found, open) && found.len() + unsynced == *len,
                None => found.len() == *len,
            };
            if !is_as_left {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn append(&mut self, batch: &mut Batch) -> Result<(), Error> {
        if self.open.is_none() || self.files.last_len() >= FILE_FULL {
            self.begin_file(self.files.first)?;
        }
        if self.files.last_len() == HEAD_LEN as u64 {
            self.newest().write(&self.dir)?;
        }
        let (Some(file), Some(number)) = (&mut self.open, self.files.last()) else {
            unreachable!("a file was begun");
        };
        let len = self.files.last_len();
        let entries = batch.seal(number, len + FRAME_LEN as u64);
        let head = file::frame(number, len, stamp(self.files.on_disk), entries);
        let to: &mut dyn Write = match &mut self.unsynced {
            Some(unsynced) => unsynced,
            None => file,
        };
        if let Err(error) = to.write_all(&head).and_then(|()| to.write_all(entries)) {
            // Otherwise the end of the file would be of no use, and take room on a disk that is full.
            if file.set_len(len).is_err() {
                self.lose();
            }
            return Err(at("write", &self.last_path())(error));
        }
        self.files.grow((head.len() + entries.len()) as u64);
        Ok(())
    }

    /// Begins the next file. Files before `first` do not count from then on.
    fn begin_file(&mut self, first: u64) -> Result<(), Error> {
        self.sync()?;
        self.place.create_records()?;
        let head = Head {
            store: self.files.store,
            first,
            before: self.files.on_disk,
        };
        self.open = Some(create_file(&self.dir, self.files.next, head)?);
        self.files.push(HEAD_LEN as u64);
        Ok(())
    }

    fn newest(&self) -> Newest {
        Newest {
            store: self.files.store,
            number: self.files.last().unwrap_or_default(),
            durable: self.files.on_disk,
            node: self.place.node().to_owned(),
        }
    }

    fn last_path(&self) -> PathBuf {
        files::path(&self.dir, self.files.last().unwrap_or_default())
    }

    /// Notes that batches since the last sync may be missing on the disk.
    fn lose(&mut self) {
        (self.open, self.rewrite, self.has_lost) = (None, None, true);
    }

    fn on_failed_sync(&mut self) {
        self.lose();
        self.has_failed_sync = true;
        self.mark_failed_sync();
    }

    /// Creates [`SYNC_FAILED`] if the disk takes it. It needs no fsync: after a reboot, the files show what they really have.
    fn mark_failed_sync(&self) {
        let _ = private_file().open(self.dir.join(SYNC_FAILED));
    }

    /// Makes the next fsync fail, as it does for a pipe.
    #[cfg(test)]
    pub(super) fn fail_next_sync(&mut self) {
        let (_, pipe) = io::pipe().expect("a pipe");
        self.open = Some(std::os::fd::OwnedFd::from(pipe).into());
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.refusal.release();
    }
}

/// Creates a file with a durable head.
fn create_file(dir: &Path, number: u64, head: Head) -> Result<File, Error> {
    let path = files::path(dir, number);
    let create = || -> io::Result<File> {
        let mut file = private_file().append(true).open(&path)?;
        // An earlier try may have left a part of the head.
        file.set_len(0)?;
        file.write_all(&head.to_bytes(number))?;
        file.sync_all()?;
        sync_dir(dir)?;
        Ok(file)
    };
    create().map_err(|error| {
        // A reader ignores a last file without a head, so it does no harm if this fails.
        let _ = fs::remove_file(&path);
        at("create", &path)(error)
    })
}

/// The stamp of a frame that is written now, into a file with so many durable bytes.
fn stamp(on_disk: u64) -> Stamp {
    let time_ms = clock::now_ms();
    Stamp { time_ms, on_disk }
}
