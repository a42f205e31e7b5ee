//! The live log files of a store: their names, numbers and lengths.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::error::{Error, at};

const SUFFIX: &str = ".records";

/// The live log files.
#[derive(Debug)]
pub(super) struct Files {
    /// The log id for the headers of new files. It is never 0.
    pub(super) store: u64,
    /// The number of the first file.
    pub(super) first: u64,
    /// The number of the next file to create.
    pub(super) next: u64,
    /// The file lengths, by number. Only a damaged store has gaps.
    pub(super) lens: BTreeMap<u64, u64>,
    /// How many bytes of the last file are durable.
    pub(super) on_disk: u64,
    /// How many bytes of the last file were durable according to its own frames, when it was read.
    pub(super) proven: u64,
    /// Leftovers of a power loss: files from before the last compaction, and a last file without a
    /// header.
    pub(super) left_over: Vec<PathBuf>,
}

impl Files {
    pub(super) fn none() -> Self {
        Self {
            store: rand::random::<u64>().max(1),
            first: 1,
            next: 1,
            lens: BTreeMap::new(),
            on_disk: 0,
            proven: 0,
            left_over: Vec::new(),
        }
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.lens.keys().next_back().copied()
    }

    pub(super) fn last_len(&self) -> u64 {
        self.lens.values().next_back().copied().unwrap_or_default()
    }

    /// Adds the next file, which has `len` durable bytes.
    pub(super) fn push(&mut self, len: u64) {
        self.lens.insert(self.next, len);
        (self.next, self.on_disk) = (self.next + 1, len);
    }

    /// Records that the last file has grown by `bytes`.
    pub(super) fn grow(&mut self, bytes: u64) {
        if let Some(len) = self.lens.values_mut().next_back() {
            *len += bytes;
        }
    }

    /// Drops the files before `first` from the list.
    pub(super) fn drop_before(&mut self, first: u64) {
        self.lens = self.lens.split_off(&first);
        self.first = first;
    }
}

/// The path of file `number`. The number is zero-padded, so that directory listings show the files
/// in order.
pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}{SUFFIX}"))
}

/// The numbers of all log files, in order.
pub(super) fn numbers(dir: &Path) -> Result<Vec<u64>, Error> {
    numbers_with(dir, SUFFIX)
}

/// The numbers of all files with this suffix, in order.
pub(super) fn numbers_with(dir: &Path, suffix: &str) -> Result<Vec<u64>, Error> {
    let mut numbers = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(numbers),
        entries => entries.map_err(at("read", dir))?,
    };
    for entry in entries {
        let name = entry.map_err(at("read", dir))?.file_name();
        let digits = name.to_str().and_then(|name| name.strip_suffix(suffix));
        let digits = digits.filter(|digits| digits.len() == 10);
        numbers.extend(digits.and_then(|digits| digits.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}
