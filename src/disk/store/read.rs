//! Reads the files of a store, and changes none of them.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::disk::batch::{self, Entry};
use crate::disk::error::{Error, at};
use crate::disk::file::{self, HEAD_LEN, Head, NoHead};
use crate::protocol::disks::Found;
use crate::protocol::growing;

const SUFFIX: &str = ".records";

/// An empty file of this name says that the disk has refused the last cut. A full disk mostly has room for a name.
pub(super) const REFUSED: &str = "refused";

/// What a store has, beside its records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Contents {
    pub(crate) found: Found,
    /// When the last batch was written, in milliseconds since 1970.
    pub(crate) written_ms: Option<u64>,
    /// Whether the store was closed after its last batch, so that no change is missing.
    pub(crate) was_closed: bool,
}

/// The files that count.
#[derive(Debug)]
pub(in crate::disk) struct Files {
    /// The number of the first one.
    pub(super) first: u64,
    /// Their lengths.
    pub(super) lens: Vec<u64>,
    /// How much of the last one is on disk.
    pub(super) on_disk: u64,
    /// What a power cut has left: files from before the last rewrite, and a last file without a head.
    pub(super) left_over: Vec<PathBuf>,
}

impl Files {
    pub(super) fn none() -> Self {
        Self {
            first: 1,
            lens: Vec::new(),
            on_disk: 0,
            left_over: Vec::new(),
        }
    }

    pub(super) fn next(&self) -> u64 {
        self.first + self.lens.len() as u64
    }

    pub(super) fn last(&self) -> Option<u64> {
        (!self.lens.is_empty()).then(|| self.next() - 1)
    }

    pub(super) fn last_len(&self) -> u64 {
        self.lens.last().copied().unwrap_or_default()
    }

    /// Notes that the last file has got so many bytes.
    pub(super) fn grow(&mut self, bytes: u64) {
        self.lens
            .iter_mut()
            .rev()
            .take(1)
            .for_each(|len| *len += bytes);
    }

    /// Returns the numbers of the files that do not count any more.
    pub(super) fn drop_before(&mut self, first: u64) -> Range<u64> {
        self.lens.drain(..(first - self.first) as usize);
        std::mem::replace(&mut self.first, first)..first
    }
}

/// The file of that number. It has zeros in front, so that people see the files in order.
pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}{SUFFIX}"))
}

/// Passes all entries of the store in `dir` to `take`, oldest first.
pub(in crate::disk) fn all(
    dir: &Path,
    mut take: impl FnMut(&Entry<'_>),
) -> Result<(Files, Contents), Error> {
    let (numbers, left_over, has_torn_head) = counting(dir)?;
    let mut files = Files {
        first: numbers.start,
        left_over,
        ..Files::none()
    };
    let mut contents = Contents::default();
    contents.found.has_refused = dir.join(REFUSED).exists();
    for number in numbers {
        let path = path(dir, number);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(at("read", &path))?,
        };
        let head = head_of(&bytes, number, &path)?.ok_or_else(|| Error::Damaged(path.clone()))?;
        if number > files.first && head.before > files.on_disk {
            return Err(Error::Damaged(self::path(dir, number - 1)));
        }
        let mut is_sound = true;
        let read = file::read(&bytes, number, |entries| {
            is_sound &= take_entries(entries, &mut contents.found, &mut take).is_some();
        });
        if !is_sound || read.on_disk > read.whole {
            return Err(Error::Damaged(path));
        }
        files.lens.push(bytes.len() as u64);
        files.on_disk = read.whole;
        contents.written_ms = read.time_ms.or(contents.written_ms);
        contents.was_closed = read.is_closed && !has_torn_head;
    }
    Ok((files, contents))
}

/// None if the bytes are no entries, although their check is right.
fn take_entries(
    mut entries: &[u8],
    found: &mut Found,
    take: &mut impl FnMut(&Entry<'_>),
) -> Option<()> {
    while !entries.is_empty() {
        let entry = batch::next(&mut entries)?;
        match entry {
            Entry::Record { gen_, .. } => {
                (found.generation, found.has_records) = (found.generation.max(gen_), true);
            }
            Entry::Note(note) => found.note = growing::read(note).ok()?,
            Entry::Removal { .. } => {}
        }
        take(&entry);
    }
    Some(())
}

/// The numbers of the files that count, the other files, and whether the last of these has a torn head.
fn counting(dir: &Path) -> Result<(Range<u64>, Vec<PathBuf>, bool), Error> {
    let mut numbers = numbers(dir).map_err(at("read", dir))?;
    let mut left_over = Vec::new();
    while let Some(last) = numbers.pop() {
        let path = path(dir, last);
        let mut bytes = Vec::new();
        let read = File::open(&path).map(|file| file.take(HEAD_LEN as u64 + 1));
        read.and_then(|mut file| file.read_to_end(&mut bytes))
            .map_err(at("read", &path))?;
        match head_of(&bytes, last, &path)? {
            Some(head) if head.first <= last => {
                let has_torn_head = !left_over.is_empty();
                let old = numbers.iter().filter(|number| **number < head.first);
                left_over.extend(old.map(|number| self::path(dir, *number)));
                return Ok((head.first..last + 1, left_over, has_torn_head));
            }
            // Nothing is written to a file before its head is on disk.
            None if bytes.len() <= HEAD_LEN && left_over.is_empty() => left_over.push(path),
            Some(_) | None => return Err(Error::Damaged(path)),
        }
    }
    Ok((1..1, left_over, false))
}

/// None if the head is cut off or damaged.
fn head_of(bytes: &[u8], number: u64, path: &Path) -> Result<Option<Head>, Error> {
    match Head::read(bytes, number) {
        Ok(head) => Ok(Some(head)),
        Err(NoHead::Damaged) => Ok(None),
        Err(NoHead::Later(format)) => Err(Error::Later {
            path: path.to_owned(),
            format,
        }),
    }
}

/// The numbers of all files, in order.
pub(in crate::disk) fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(numbers),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let digits = name.to_str().and_then(|name| name.strip_suffix(SUFFIX));
        let digits = digits.filter(|digits| digits.len() == 10);
        numbers.extend(digits.and_then(|digits| digits.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}
