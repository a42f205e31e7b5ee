//! The log file that takes the next frames, with zeros ahead of them.
//!
//! ```text
//!   │ header │ frame │ frame │ 0 0 0 0 0 0 0 0 │
//!                            ▲ the next frame overwrites these
//! ```
//! After an append, an fsync must also write the size of the file. On a file system with a journal
//! that takes a second flush. `fallocate` would not save it, since the first write to each block
//! still changes metadata. Readers of all releases take the zeros for a torn tail. Old files are
//! never recycled, since an erasure must remove their bytes.
//!
//! If frames overtake a program that is copying the file, its copy has zeros between them. That
//! cannot be told from a lost block, so it is reported as damage.

use std::fs::{File, Metadata};
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

use crate::storage::dir::is_file_of;

/// How many zeros are written at once. More would delay the fsync that writes them.
pub(super) const ZEROS_AHEAD: u64 = 256 << 10;

/// The last file of a log. Each function takes the length of its frames as `len`.
#[derive(Debug)]
pub(super) struct OpenFile {
    file: File,
    /// Where the zeros end. The frames may have passed that.
    zeros_end: u64,
    /// For tests: the bytes that were written but not fsynced. They are dropped with the file, as
    /// in a power loss.
    unsynced: Option<Vec<u8>>,
}

impl OpenFile {
    pub(super) fn new(file: File, simulates_power_losses: bool) -> Self {
        Self {
            file,
            zeros_end: 0,
            unsynced: simulates_power_losses.then(Vec::new),
        }
    }

    /// Adds a frame with one system call, unless that is interrupted or the disk is full.
    pub(super) fn write(&mut self, len: u64, head: &[u8], entries: &[u8]) -> io::Result<()> {
        if let Some(unsynced) = &mut self.unsynced {
            unsynced.extend_from_slice(head);
            unsynced.extend_from_slice(entries);
            return Ok(());
        }
        let parts = [IoSlice::new(head), IoSlice::new(entries)];
        if rustix::io::pwritev(&self.file, &parts, len) == Ok(head.len() + entries.len()) {
            return Ok(());
        }
        self.file.write_all_at(head, len)?;
        self.file.write_all_at(entries, len + head.len() as u64)
    }

    pub(super) fn sync(&mut self, len: u64) -> io::Result<()> {
        if let Some(unsynced) = self.unsynced.as_mut().map(std::mem::take) {
            self.file
                .write_all_at(&unsynced, len - unsynced.len() as u64)?;
        }
        self.file.sync_data()
    }

    /// Whether frames up to this offset would only overwrite zeros.
    pub(super) fn has_zeros_to(&self, end: u64) -> bool {
        end <= self.zeros_end
    }

    /// How many zeros follow the frames.
    pub(super) fn zeros_after(&self, len: u64) -> u64 {
        self.zeros_end.saturating_sub(len)
    }

    /// Writes zeros up to [`ZEROS_AHEAD`] bytes after the frames.
    ///
    /// # Errors
    /// Some of the zeros may have been written.
    pub(super) fn add_zeros(&mut self, len: u64) -> io::Result<()> {
        let start = self.zeros_end.max(len);
        let zeros = vec![0; (len + ZEROS_AHEAD - start) as usize];
        let written = self.file.write_at(&zeros, start)?;
        self.zeros_end = start + written as u64;
        if written < zeros.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Removes all that follows the frames.
    pub(super) fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)?;
        self.zeros_end = 0;
        Ok(())
    }

    /// Whether `found` describes this file, with the size that it must have.
    pub(super) fn is_as_left(&self, found: &Metadata, len: u64) -> bool {
        let unsynced = self.unsynced.as_ref().map_or(0, Vec::len) as u64;
        is_file_of(found, &self.file) && found.len() == self.zeros_end.max(len - unsynced)
    }

    #[cfg(test)]
    pub(super) fn replace_file(&mut self, file: File) {
        self.file = file;
    }
}
