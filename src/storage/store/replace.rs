//! Replaces a store atomically, and keeps the old ones. The old records move only when the new
//! store is durable.
//!
//! ```text
//!   1. write and fsync records.new
//!   2. records ──▶ previous-N or aside-N
//!   3. records.new ──▶ records
//! ```
//! After a crash, `records` shows how far the replacement got. If it exists, step 2 has not
//! happened, and `records.new` is deleted. If it is missing, recovery completes step 3.
//!
//! A *previous* store is used in a cold start, until a manifest supersedes it. A store that is *set
//! aside* is only for an operator, and no node deletes it. Their logs do not count against the size
//! limit, so a restart fixes a log that has reached it. The value files count, since the new store
//! has links to them.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::open_file::OpenFile;
use super::{Store, create_file, stamp};
use crate::protocol::durability::Manifest;
use crate::storage::batch::WriteBatch;
use crate::storage::dir::{create, exists, remove, rename};
use crate::storage::error::{Error, at};
use crate::storage::file::{self, FRAME_HEADER_LEN, FileFormat, FileHeader, HEADER_LEN};
use crate::storage::files::{self, Files};
use crate::storage::layout::{ASIDE, PREVIOUS, TRASH, delete_store, move_to_next, previous_stores};
use crate::storage::newest::Newest;
use crate::storage::values::link_all;

const NEW: &str = "records.new";

impl Store {
    /// Replaces this store by one that contains only this manifest. Returns the stores that were
    /// set aside.
    ///
    /// The old records become a previous store. With `sets_aside`, they and all previous stores are
    /// set aside instead.
    ///
    /// # Errors
    /// No record was deleted. If the new store could not be written, the old one is unchanged.
    pub(crate) fn replace(
        &mut self,
        manifest: &Manifest,
        sets_aside: bool,
    ) -> Result<Vec<PathBuf>, Error> {
        self.store_dir.ensure_present()?;
        let new = self.store_dir.dir().join(NEW);
        let (file, files) = self.write_new(&new, manifest).inspect_err(|_| {
            // The next attempt removes it too, but until then it would take space.
            let _ = remove(&new);
        })?;
        let aside = match sets_aside {
            true => self.set_aside()?,
            false => self.retire(PREVIOUS).map(|_| Vec::new())?,
        };
        rename(&new, &self.dir)?;
        self.files = files;
        self.open = Some(OpenFile::new(file, self.simulates_power_losses));
        self.refused_marker.renew();
        self.values.gather(&self.dir, &[])?;
        Ok(aside)
    }

    /// Sets the current and all previous stores aside, and returns their new paths. The store is
    /// empty afterwards.
    pub(crate) fn set_aside(&mut self) -> Result<Vec<PathBuf>, Error> {
        // Previous stores go first: after a crash, a previous store beside a new one would
        // eventually be deleted.
        let mut aside = Vec::new();
        for previous in self.previous(false)? {
            aside.push(move_to_next(self.store_dir.dir(), &previous, ASIDE)?);
        }
        aside.extend(self.retire(ASIDE)?);
        self.values.gather(&self.dir, &[])?;
        Ok(aside)
    }

    /// The previous stores, oldest first. With `is_replaced`, the list is the one that a
    /// [`replace`](Self::replace) would leave.
    pub(crate) fn previous(&self, is_replaced: bool) -> Result<Vec<PathBuf>, Error> {
        let mut previous = previous_stores(self.store_dir.dir())?;
        previous.extend(is_replaced.then(|| self.dir.clone()));
        Ok(previous)
    }

    /// Deletes the previous stores. The caller must have made a manifest durable that supersedes
    /// them.
    pub(crate) fn delete_previous(&mut self) -> Result<(), Error> {
        if self.may_have_previous {
            for previous in self.previous(false)? {
                delete_store(self.store_dir.dir(), &previous)?;
            }
            // An earlier attempt may have failed after its rename.
            remove(&self.store_dir.dir().join(TRASH))?;
            self.may_have_previous = false;
        }
        Ok(())
    }

    /// Sets aside the files that remain after an external change, and returns their directory. The
    /// previous stores stay.
    pub(super) fn set_remainder_aside(&mut self) -> Result<Option<PathBuf>, Error> {
        self.has_records = !files::numbers(&self.dir).is_ok_and(|files| files.is_empty())
            || self.values.bytes() > 0 && self.dir.exists();
        self.retire(ASIDE)
    }

    /// Finishes or rolls back a replacement or a deletion that a crash has interrupted.
    pub(super) fn recover(&self) -> Result<(), Error> {
        let new = self.store_dir.dir().join(NEW);
        if exists(&new)? && !exists(&self.dir)? {
            rename(&new, &self.dir)?;
        }
        remove(&new)?;
        remove(&self.store_dir.dir().join(TRASH))
    }

    /// Writes a durable store into `dir`, and returns its only file.
    fn write_new(&self, dir: &Path, manifest: &Manifest) -> Result<(File, Files), Error> {
        let (mut batch, mut files) = (WriteBatch::of_manifest(manifest), Files::none());
        let (start, entries_at) = (HEADER_LEN as u64, (HEADER_LEN + FRAME_HEADER_LEN) as u64);
        let (store, number, len) = (files.store, files.next, entries_at + batch.len());
        remove(dir)?;
        self.limit.check(self.store_dir.dir(), 0, len)?;
        create(dir)?;
        // The cache of the next incarnation, or the memory of this one, may have stubs.
        for old in self.previous(true)? {
            link_all(&old, dir)?;
        }
        let head = FileHeader {
            format: FileFormat::Snapshots,
            store,
            first: number,
            before: 0,
        };
        let mut file = create_file(dir, number, head)?;
        let entries = batch.seal(number, entries_at);
        let frame = file::frame(number, start, stamp(start), entries);
        let written = file.write_all(&[&frame, entries].concat());
        let synced = written.and_then(|()| file.sync_data());
        synced.map_err(at("write", &files::path(dir, number)))?;
        let newest = Newest {
            store,
            number,
            durable: len,
            node: self.store_dir.node().to_owned(),
        };
        newest.write(dir)?;
        files.push(len);
        Ok((file, files))
    }

    /// Moves the files to the next directory with that prefix, and returns it. Files without any
    /// record are deleted instead.
    fn retire(&mut self, prefix: &str) -> Result<Option<PathBuf>, Error> {
        let store_dir = self.store_dir.dir();
        self.may_have_previous = true;
        let moved = match (exists(&self.dir)?, self.has_records) {
            (false, _) => None,
            (true, false) => delete_store(store_dir, &self.dir).map(|()| None)?,
            (true, true) => Some(move_to_next(store_dir, &self.dir, prefix)?),
        };
        (self.files, self.open, self.has_records) = (Files::none(), None, false);
        (self.compaction, self.compacted_bytes, self.has_lost) = (None, 0, false);
        self.replay_cost = 0;
        (self.has_failed_sync, self.format) = (false, FileFormat::Snapshots);
        Ok(moved)
    }
}
