//! The store appends batches to its newest file. It begins a new file in each process, so that no torn end is in the middle of one.

pub(super) mod read;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::batch::{Batch, Entry};
use super::error::{Error, at};
use super::file::{self, FRAME_LEN, HEAD_LEN, Head, Stamp};
use super::place::{Place, is_file_of, private_file, sync_dir};
use super::room::Limit;
use crate::clock;
use read::Files;

pub(crate) use read::Contents;

/// A file with so many bytes gets no more.
const FILE_FULL: u64 = 64 << 20;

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
    /// What [`note_refusal`](Self::note_refusal) has brought to the disk.
    has_refused: bool,
    /// For tests: what was written and not synced. It ends with the store, as in a power cut.
    unsynced: Option<Vec<u8>>,
}

impl Store {
    /// A store that has not looked at its files yet. [`open`](Self::open) or [`clear`](Self::clear) must follow.
    pub(crate) fn new(place: Place, limit: Limit) -> Self {
        Self {
            dir: place.records(),
            place,
            limit,
            files: Files::none(),
            open: None,
            rewrite: None,
            rewritten: 0,
            has_lost: false,
            has_refused: false,
            unsynced: None,
        }
    }

    /// Makes the end of this store take all that was not synced, as a power cut may.
    pub(crate) fn play_power_cuts(&mut self) {
        self.unsynced = Some(Vec::new());
    }

    /// Checks all files, and returns what they have.
    ///
    /// # Errors
    /// The files stay as they are.
    pub(crate) fn open(&mut self) -> Result<Contents, Error> {
        self.place.create_records()?;
        let (files, contents) = read::all(&self.dir, |_| {})?;
        // A folder that cannot be written is a mistake to correct now. One that is full may get room.
        let probe = self.dir.join("probe");
        match private_file().open(&probe) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
            opened => drop(opened.map_err(at("write to", &self.dir))?),
        }
        for path in files.left_over.iter().chain([&probe]) {
            delete(path)?;
        }
        if let Some(last) = files.last() {
            // If only the process has ended, the system may not have written its last batches yet.
            let path = read::path(&self.dir, last);
            let synced = File::open(&path).and_then(|file| file.sync_data());
            synced.map_err(at("sync", &path))?;
        }
        (self.files, self.has_refused) = (files, contents.found.has_refused);
        // Nobody knows how many old versions there are. We take half of the bytes for them.
        self.rewritten = self.bytes() / 2;
        Ok(contents)
    }

    /// Passes all entries to `take`, oldest first.
    ///
    /// # Errors
    /// `take` may have got some of the entries by then. They do not count.
    pub(crate) fn read(&mut self, take: impl FnMut(&Entry<'_>)) -> Result<Contents, Error> {
        self.sync()?;
        Ok(read::all(&self.dir, take)?.1)
    }

    /// Removes all records. If it `sets_aside` the files instead of deleting them, it returns where they are.
    pub(crate) fn clear(&mut self, sets_aside: bool) -> Result<Option<PathBuf>, Error> {
        self.open = None;
        self.unsynced.iter_mut().for_each(Vec::clear);
        let aside = match sets_aside && self.dir.exists() {
            true => Some(self.place.set_aside()?),
            false => self.place.delete_records().map(|()| None)?,
        };
        (self.files, self.has_refused) = (Files::none(), false);
        (self.rewrite, self.rewritten, self.has_lost) = (None, 0, false);
        Ok(aside)
    }

    /// Looks whether the files are as this store has left them: the system goes on writing to one that somebody has removed or
    /// overwritten. If they are not, it sets the rest aside, and the store [has lost](Self::has_lost) all. Returns whether that was so.
    pub(crate) fn look_at_files(&mut self) -> Result<bool, Error> {
        self.place.keep()?;
        if self.has_its_files()? {
            return Ok(false);
        }
        // An empty directory must not push out records that were set aside before.
        let has_rest = fs::read_dir(&self.dir).is_ok_and(|mut names| names.next().is_some());
        self.clear(has_rest)?;
        self.lose();
        Ok(true)
    }

    /// Appends a batch.
    ///
    /// # Errors
    /// Nothing of the batch was written. It must be written before any other: the disk may have room by then.
    pub(crate) fn write(&mut self, batch: &Batch) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let more = (HEAD_LEN + FRAME_LEN + batch.bytes().len()) as u64;
        self.limit.check(self.place.dir(), self.bytes(), more)?;
        self.append(batch.bytes())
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
            self.lose();
            return Err(at("sync", &path)(error));
        }
        self.files.on_disk = len;
        Ok(())
    }

    /// Syncs, and notes that nothing is missing.
    pub(crate) fn close(&mut self) -> Result<(), Error> {
        self.sync()?;
        self.append(&[])?;
        self.sync()
    }

    /// Notes for the next reader whether the disk has refused the last cut, as far as the disk takes that.
    pub(crate) fn note_refusal(&mut self, has_refused: bool) {
        if self.has_refused == has_refused {
            return;
        }
        let path = self.dir.join(read::REFUSED);
        let is_noted = match has_refused {
            true => private_file().open(&path).is_ok(),
            false => delete(&path).is_ok(),
        };
        if is_noted && sync_dir(&self.dir).is_ok() {
            self.has_refused = has_refused;
        }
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
        old.into_iter()
            .try_for_each(|number| delete(&read::path(&self.dir, number)))
    }

    /// How many bytes the files have.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.lens.iter().sum()
    }

    pub(crate) fn place(&self) -> &Place {
        &self.place
    }

    fn has_its_files(&self) -> Result<bool, Error> {
        let unsynced = self.unsynced.as_ref().map_or(0, |it| it.len() as u64);
        for (number, len) in (self.files.first..).zip(&self.files.lens) {
            let path = read::path(&self.dir, number);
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

    fn append(&mut self, entries: &[u8]) -> Result<(), Error> {
        if self.open.is_none() || self.files.last_len() >= FILE_FULL {
            self.begin_file(self.files.first)?;
        }
        let (Some(file), Some(number)) = (&mut self.open, self.files.last()) else {
            unreachable!("a file was begun");
        };
        let len = self.files.last_len();
        let stamp = Stamp {
            time_ms: clock::now_ms(),
            on_disk: self.files.on_disk,
        };
        let head = file::frame(number, len, stamp, entries);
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
        let (number, before) = (self.files.next(), self.files.on_disk);
        let path = read::path(&self.dir, number);
        let create = || -> io::Result<File> {
            let mut file = private_file().append(true).open(&path)?;
            // An earlier try may have left a part of the head.
            file.set_len(0)?;
            file.write_all(&Head { first, before }.to_bytes(number))?;
            file.sync_all()?;
            sync_dir(&self.dir)?;
            Ok(file)
        };
        self.open = Some(create().map_err(|error| {
            // A reader ignores a last file without a head, so it does no harm if this fails.
            let _ = fs::remove_file(&path);
            at("create", &path)(error)
        })?);
        self.files.lens.push(HEAD_LEN as u64);
        self.files.on_disk = HEAD_LEN as u64;
        Ok(())
    }

    fn last_path(&self) -> PathBuf {
        read::path(&self.dir, self.files.last().unwrap_or_default())
    }

    /// Notes that batches since the last sync may be missing on the disk.
    fn lose(&mut self) {
        (self.open, self.rewrite, self.has_lost) = (None, None, true);
    }
}

fn delete(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted.map_err(at("delete", path)),
    }
}
