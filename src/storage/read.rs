//! Scans the log files of a store, read-only. It reports corruption, and still reads everything
//! that is intact.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::batch::{self, StoreEntry};
use super::error::{Error, at};
use super::file::{self, Extent, FileHeader, HEADER_LEN, HeaderError, Window};
use super::files::{Files, numbers, path};
use super::newest::Newest;
use super::refusal::RefusedMarker;
use super::values::proves_damage;
use crate::protocol::codec;
use crate::protocol::durability::StoreSummary;
use crate::protocol::types::Epoch;

/// A file with an unreadable block is read in blocks of this size.
const BLOCK_LEN: usize = 4_096;

/// A file is read in windows of this size, because a node may need all its memory for the records.
/// The window doubles for a larger frame. From a damaged frame on, it grows to the end of the file.
const WINDOW_LEN: usize = 2 << 20;

/// The first window of a scrub, which delays a commit by a few milliseconds.
const VERIFIED_LEN: usize = 512 << 10;

/// What a scan of a store finds, apart from the records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Contents {
    pub(crate) found: StoreSummary,
    /// When the last batch was written, in milliseconds since 1970.
    pub(crate) written_ms: Option<u64>,
    /// Whether the store was closed cleanly after its last batch, so that no change is missing.
    pub(crate) was_closed: bool,
    /// The damaged files, including those of the previous stores that were added.
    pub(crate) damage: Vec<Damage>,
}

impl Contents {
    /// Adds the summary of a previous store. Returns whether its records are usable: those of
    /// another cluster are not.
    pub(crate) fn add_previous(&mut self, previous: &Self) -> bool {
        let (found, old) = (&mut self.found, &previous.found);
        // Damage may have destroyed all manifests of a store.
        let view_ids = found.manifest.view_id().zip(old.manifest.view_id());
        if !old.has_records || view_ids.is_some_and(|(new, old)| new.cluster != old.cluster) {
            return false;
        }
        let purged = match old.is_damaged {
            true => Epoch(0),
            false => old.manifest.purged,
        };
        found.previous = Some(found.previous.map_or(purged, |least| least.min(purged)));
        found.generation = found.generation.max(old.generation);
        self.damage.extend_from_slice(&previous.damage);
        true
    }
}

/// A file whose durable bytes have changed, or cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Damage {
    pub(crate) path: PathBuf,
    /// From the first damaged frame to the end of the last one. None if the file is missing.
    pub(crate) bytes: Option<Range<u64>>,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match &self.bytes {
            Some(Range { start, end }) => {
                write!(f, "{path} is damaged between bytes {start} and {end}")
            }
            None => write!(f, "{path} is missing"),
        }
    }
}

/// A log file, as far as its first bytes describe it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListedFile {
    pub(super) number: u64,
    /// None if the header is truncated or damaged.
    pub(super) head: Option<FileHeader>,
    pub(super) has_frames: bool,
}

/// Passes all intact entries of the store in `dir` to `take`, oldest first.
pub(super) fn all(
    dir: &Path,
    mut take: impl FnMut(&StoreEntry<'_>),
) -> Result<(Files, Contents), Error> {
    let mut listed = list(dir)?;
    let last_head = listed.iter().rev().find_map(|file| file.head);
    let (mut files, newest) = (Files::none(), Newest::read(dir)?);
    files.store = newest.as_ref().map_or(files.store, |newest| newest.store);
    // An earlier release has written the last file, and did not maintain `newest`.
    let newest = newest.filter(|_| last_head.is_none_or(|head| head.store != 0));
    let named = newest.as_ref().map(|newest| newest.number);
    // Nothing is written to a file before its header is durable.
    let torn = listed.pop_if(|it| it.head.is_none() && !it.has_frames && Some(it.number) > named);
    let lowest = listed.first().map(|file| file.number).or(named);
    files.first = last_head.map(|head| head.first).or(lowest).unwrap_or(1);
    files.next = files.first;
    let (old, listed) = listed.split_at(listed.partition_point(|it| it.number < files.first));
    files.left_over = Vec::from_iter(old.iter().chain(&torn).map(|it| path(dir, it.number)));

    let mut contents = Contents::default();
    let missing = |number| Damage {
        path: path(dir, number),
        bytes: None,
    };
    for (index, file) in listed.iter().enumerate() {
        if file.number > files.next {
            contents.damage.push(missing(files.next));
        }
        let next = listed.get(index + 1);
        let next = next.filter(|next| next.number == file.number + 1);
        let reported = newest.as_ref().filter(|it| it.number == file.number);
        let durable = next.and_then(|next| next.head).map(|head| head.before);
        let durable = durable.or(reported.map(|newest| newest.durable));
        let (len, read) = one(
            dir,
            file,
            (durable, next.is_none()),
            &mut contents,
            &mut take,
        )?;
        files.lens.insert(file.number, len);
        (files.next, files.on_disk, files.proven) = (file.number + 1, read.end, read.on_disk);
        contents.written_ms = read.time_ms.or(contents.written_ms);
        contents.was_closed = read.is_closed && torn.is_none();
    }
    if let Some(named) = named.filter(|named| *named >= files.next) {
        contents.damage.push(missing(named));
        files.next = named + 1;
    }
    contents.found.has_failed_checkpoint = RefusedMarker::is_in(dir)?;
    contents.found.is_damaged = !contents.damage.is_empty();
    contents.was_closed &= contents.damage.is_empty();
    Ok((files, contents))
}

/// All files in `dir`, in order.
pub(super) fn list(dir: &Path) -> Result<Vec<ListedFile>, Error> {
    let look = |number| {
        let (path, mut bytes) = (path(dir, number), Vec::new());
        let read = File::open(&path).map(|file| file.take(HEADER_LEN as u64 + 1));
        let has_frames = match read.and_then(|mut file| file.read_to_end(&mut bytes)) {
            Err(error) if is_bad_block(&error) => true,
            read => read.map_err(at("read", &path))? > HEADER_LEN,
        };
        let head = match FileHeader::read(&bytes, number) {
            Ok(head) => Some(head).filter(|head| head.first <= number),
            Err(HeaderError::Damaged) => None,
            Err(HeaderError::Later(format)) => return Err(Error::NewerFormat { path, format }),
        };
        Ok(ListedFile {
            number,
            head,
            has_frames,
        })
    };
    numbers(dir)?.into_iter().map(look).collect()
}

/// Reads one file into `contents` and `take`, and returns its length. `durable` is its durable
/// length according to the next header or to `newest`.
fn one(
    dir: &Path,
    file: &ListedFile,
    (durable, is_last): (Option<u64>, bool),
    contents: &mut Contents,
    take: &mut impl FnMut(&StoreEntry<'_>),
) -> Result<(u64, file::ScanState), Error> {
    let (number, path) = (file.number, path(dir, file.number));
    let found = &mut contents.found;
    let mut take = |entry: &StoreEntry<'_>| {
        match *entry {
            StoreEntry::Record { gen_, .. } => {
                (found.generation, found.has_records) = (found.generation.max(gen_), true);
            }
            StoreEntry::Window { update, .. } => {
                found.generation = found.generation.max(update.version.0);
            }
            StoreEntry::Patch { patch, .. } => {
                found.generation = found.generation.max(patch.version.0);
                found.has_records = true;
            }
            StoreEntry::Manifest(manifest) => found.manifest = codec::read(manifest).ok()?,
            StoreEntry::Removal { .. } => {}
        }
        take(entry);
        Some(())
    };
    let mut damaged = file.head.is_none().then_some(0..HEADER_LEN as u64);
    let mut damage = |start, end| damaged.get_or_insert(start..end).end = end;
    let (mut read, mut window_len) = (file::ScanState::default(), WINDOW_LEN);
    let (len, durable) = loop {
        let before = read.end as usize;
        let start = before / BLOCK_LEN * BLOCK_LEN;
        let (bytes, has_bad_block) = load(&path, start, window_len).map_err(at("read", &path))?;
        let window = Window {
            number,
            start,
            bytes: &bytes,
        };
        let mut take = |piece| match piece {
            Extent::Intact(range)
                if batch::read(window.get(range.clone()), &mut take).is_some() => {}
            Extent::Intact(range) => damage(range.start as u64, range.end as u64),
            Extent::Damaged(range) => {
                let start = range.start as u64;
                damage(start, range.end as u64);
                batch::salvage(window.get(range), number, start, |entry| _ = take(entry));
            }
        };
        if bytes.len() < window_len {
            let len = window.end() as u64;
            let durable = match has_bad_block {
                // The zeros that replace an unreadable last block must not pass for a torn tail.
                true => durable.filter(|_| !is_last).unwrap_or(len),
                false => durable.unwrap_or(0),
            };
            window.read_to_end(&mut read, durable, &mut take);
            break (len, durable);
        }
        window.read_intact(&mut read, &mut take);
        if read.end as usize == before {
            window_len *= 2;
        }
    };
    if read.end < durable {
        damage(read.end, durable);
    }
    if damaged.is_some() {
        let bytes = damaged;
        contents.damage.push(Damage { path, bytes });
    }
    Ok((len, read))
}

/// Verifies the header of a file, and about a window of the durable `frames`. Returns where the
/// next frame begins, or else the bytes that cannot be verified.
pub(super) fn verify(
    path: &Path,
    number: u64,
    frames: Range<u64>,
) -> io::Result<Result<u64, Range<u64>>> {
    if FileHeader::read(&load(path, 0, HEADER_LEN)?.0, number).is_err() {
        return Ok(Err(0..HEADER_LEN as u64));
    }
    let start = frames.start as usize;
    let mut read = file::ScanState {
        end: frames.start,
        ..file::ScanState::default()
    };
    let mut window_len = VERIFIED_LEN;
    while read.end == frames.start && !frames.is_empty() {
        let (bytes, _) = load(path, start, window_len)?;
        let window = Window {
            number,
            start,
            bytes: &bytes,
        };
        window.read_intact(&mut read, &mut drop);
        let has_all = bytes.len() < window_len || window.end() as u64 >= frames.end;
        if read.end == frames.start && has_all {
            return Ok(Err(frames));
        }
        window_len *= 2;
    }
    Ok(Ok(read.end))
}

/// Reads up to `len` bytes of a file from `start` on, and says whether a block among them is
/// unreadable.
fn load(path: &Path, start: usize, len: usize) -> io::Result<(Vec<u8>, bool)> {
    let (start, mut bytes) = (start as u64, Vec::new());
    let remaining = match fs::metadata(path) {
        Err(error) if is_bad_block(&error) => 0,
        found => found?.len().saturating_sub(start),
    };
    let expected = remaining.min(len as u64);
    bytes.reserve_exact(expected as usize);
    let read = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(start))?;
        file.take(len as u64).read_to_end(&mut bytes)
    });
    match read {
        Err(error) if is_bad_block(&error) => {
            let read_at = |block: &mut [u8], at| File::open(path)?.read_exact_at(block, start + at);
            Ok((by_blocks(expected, read_at)?, true))
        }
        read => read.map(|_| (bytes, false)),
    }
}

/// Whether the disk cannot read a block, or the file system has found a wrong checksum in it.
fn is_bad_block(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}

/// Reads `len` bytes block by block. A damaged block is filled with zeros, and a transient error
/// ends the read.
fn by_blocks(len: u64, read_at: impl Fn(&mut [u8], u64) -> io::Result<()>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len as usize];
    for (block, at) in bytes.chunks_mut(BLOCK_LEN).zip((0..).step_by(BLOCK_LEN)) {
        match read_at(block, at) {
            Err(error) if proves_damage(&error) => block.fill(0),
            read => read?,
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_block_costs_only_itself() {
        assert!(is_bad_block(&Errno::IO.into()) && !is_bad_block(&Errno::ACCESS.into()));
        let bytes = by_blocks(2 * 4_096 + 5, |block, at| {
            block.fill(7);
            (at != 4_096).then_some(()).ok_or(Errno::IO.into())
        })
        .unwrap();
        assert_eq!(bytes, [&[7; 4_096][..], &[0; 4_096], &[7; 5]].concat());
    }

    #[test]
    fn a_transient_error_beside_a_bad_block_is_not_damage() {
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
            assert!(by_blocks(1, |_, _| Err(errno.into())).is_err());
        }
    }
}
