//! Checks that the disk still works: verifies the log while the memory can replace it, and probes a
//! disk that has failed.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::ops::Range;

use super::Store;
use crate::storage::dir::{delete, private_file};
use crate::storage::error::{Error, at};
use crate::storage::read::{self, Damage};
use crate::storage::values::drop_page_cache;
use crate::storage::{file::HEADER_LEN, files};

/// One pass over the bytes of the log that were durable when it began.
#[derive(Debug)]
pub(crate) struct ScrubPass {
    /// The log id and the first file. If either changes, the pass is void.
    log: (u64, u64),
    /// The frames that are left, with the numbers of their files.
    remaining: VecDeque<(u64, Range<u64>)>,
}

/// The result of one step of a pass.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Scrubbed {
    More,
    /// The pass has ended, or is void.
    Done,
    /// The store needs a compaction. The pass has ended.
    Damaged(Damage),
}

impl Store {
    pub(crate) fn begin_scrub(&self) -> Result<ScrubPass, Error> {
        let mut listed = read::list(&self.dir)?;
        listed.retain(|file| self.files.lens.contains_key(&file.number));
        // What follows the durable bytes of a file is the torn tail of a power loss.
        let next_heads = listed.iter().skip(1).map(|next| next.head);
        let ends = next_heads.map(|head| head.map_or(0, |head| head.before));
        let files = listed.iter().zip(ends.chain([self.files.on_disk]));
        Ok(ScrubPass {
            log: (self.files.store, self.files.first),
            remaining: files
                .map(|(file, end)| (file.number, HEADER_LEN as u64..end))
                .collect(),
        })
    }

    /// Reads the next frames from the disk, and not from the page cache.
    pub(crate) fn scrub(&self, pass: &mut ScrubPass) -> Result<Scrubbed, Error> {
        let is_valid = pass.log == (self.files.store, self.files.first);
        let Some((number, frames)) = pass.remaining.front_mut().filter(|_| is_valid) else {
            return Ok(Scrubbed::Done);
        };
        let path = files::path(&self.dir, *number);
        drop_page_cache(&File::open(&path).map_err(at("read", &path))?);
        match read::verify(&path, *number, frames.clone()).map_err(at("read", &path))? {
            Ok(end) => frames.start = end,
            Err(bytes) => {
                let bytes = Some(bytes);
                return Ok(Scrubbed::Damaged(Damage { path, bytes }));
            }
        }
        if frames.is_empty() {
            pass.remaining.pop_front();
        }
        Ok(Scrubbed::More)
    }

    /// Checks that the store may grow by `bytes`, and that the disk takes a write and an fsync.
    pub(crate) fn probe(&self, bytes: u64) -> Result<(), Error> {
        self.limit
            .check(self.store_dir.dir(), self.bytes(), bytes)?;
        let path = self.dir.join("probe");
        let written = private_file().open(&path).and_then(|mut file| {
            file.write_all(&[0; 4_096])?;
            file.sync_data()
        });
        delete(&path)?;
        written.map_err(at("write", &path))
    }
}
