//! Entries on their way to the disk, in the form that the files have. Numbers have their lowest byte first.
//!
//! ```text
//!   record:   1 │ type: 4 │ length of the name: 1 │ name │ generation: 8 │ version: 8 │ length: 4 │ snapshot
//!   removal:  2 │ type: 4 │ length of the name: 1 │ name
//!   note:     3 │ length: 4 │ note
//!   check:    2 │ checksum of the entry before it: 4 │ 0
//! ```
//! A check follows each entry, so that a reader can save the intact entries of a damaged frame. It has the form of a removal whose name
//! is empty. That is no key, so releases that write no checks pass over it.
//!
//! Snapshots and notes have the form of `protocol/growing.rs`, so that later releases can add fields to them.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::file::seed;
use crate::protocol::disks::Note;
use crate::protocol::engine::Records;
use crate::protocol::growing;
use crate::protocol::types::{Epoch, Kind};

/// A batch with so many bytes is full: it is in memory as a whole, and a part stands still while it fills one.
const FULL: usize = 512 * 1024;

const RECORD: u8 = 1;
const REMOVAL: u8 = 2;
const NOTE: u8 = 3;

/// A check, before [`Batch::seal`] has filled it in.
const CHECK: [u8; 6] = [REMOVAL, 0, 0, 0, 0, 0];

/// In damaged bytes, the search hashes at most so many times their length in vain. A state may be made to look like many entries.
const SEARCH_FACTOR: usize = 16;

/// What a batch has. A record or a removal replaces all earlier ones of its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Entry<'a> {
    Record {
        kind: Kind,
        name: &'a [u8],
        gen_: Epoch,
        ver: u64,
        data: &'a [u8],
    },
    Removal {
        kind: Kind,
        name: &'a [u8],
    },
    Note(&'a [u8]),
}

/// Entries that are written together.
#[derive(Clone, Default, Debug)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
}

impl Batch {
    /// A batch that has only this note.
    pub(crate) fn of_note(note: &Note) -> Self {
        let mut written = Vec::new();
        growing::write(note, &mut written).expect("a note has only what that form has");
        let mut batch = Self { bytes: vec![NOTE] };
        batch.add_with_length(&written);
        batch.bytes.extend_from_slice(&CHECK);
        batch
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Whether [`of_note`](Self::of_note) has made it.
    pub(super) fn is_note(&self) -> bool {
        self.bytes.first() == Some(&NOTE)
    }

    /// Removes all entries, and keeps the memory for later ones, unless a large record has made it large.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(2 * FULL);
    }

    pub(super) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Fills in the checks, for a batch that begins at `at` in the file of that number. Returns the bytes to write there.
    pub(super) fn seal(&mut self, number: u64, at: u64) -> &[u8] {
        let mut start = 0;
        while start < self.bytes.len() {
            let mut rest = &self.bytes[start..];
            next(&mut rest).expect("a batch has only entries");
            let end = self.bytes.len() - rest.len();
            let check = check(&self.bytes[start..end], number, at + start as u64);
            start = end + CHECK.len();
            self.bytes[end..start].copy_from_slice(&check);
        }
        &self.bytes
    }

    #[inline]
    fn add_name(&mut self, tag: u8, kind: Kind, name: &str) {
        let [a, b, c, d] = kind.into();
        let len = u8::try_from(name.len()).expect("a name has at most 255 bytes");
        self.bytes.extend_from_slice(&[tag, a, b, c, d, len]);
        self.bytes.extend_from_slice(name.as_bytes());
    }

    #[inline]
    fn add_with_length(&mut self, bytes: &[u8]) {
        let len = u32::try_from(bytes.len()).expect("a snapshot has less than 4 GiB");
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(bytes);
    }
}

impl Records for Batch {
    #[inline]
    fn put(&mut self, kind: Kind, name: &str, gen_: Epoch, ver: u64, data: &[u8]) {
        self.add_name(RECORD, kind, name);
        self.bytes.extend_from_slice(&gen_.0.to_le_bytes());
        self.bytes.extend_from_slice(&ver.to_le_bytes());
        self.add_with_length(data);
        self.bytes.extend_from_slice(&CHECK);
    }

    fn remove(&mut self, kind: Kind, name: &str) {
        self.add_name(REMOVAL, kind, name);
        self.bytes.extend_from_slice(&CHECK);
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.bytes.len() >= FULL
    }
}

/// Passes the entries of a whole frame to `take`. None if the bytes are no entries, or `take` refuses one.
pub(super) fn read(mut bytes: &[u8], mut take: impl FnMut(&Entry<'_>) -> Option<()>) -> Option<()> {
    while !bytes.is_empty() {
        match next(&mut bytes)? {
            Entry::Removal { name: [], .. } => {}
            entry => take(&entry)?,
        }
    }
    Some(())
}

/// Passes the intact entries to `take` that are among damaged `bytes`, which begin at `at` in the file of that number.
pub(super) fn salvage(bytes: &[u8], number: u64, at: u64, mut take: impl FnMut(&Entry<'_>)) {
    let (mut start, mut budget) = (0, SEARCH_FACTOR * bytes.len());
    while start < bytes.len() {
        let mut rest = &bytes[start..];
        let entry = next(&mut rest);
        let end = bytes.len() - rest.len();
        if let (Some(entry), Some(found @ [REMOVAL, .., 0])) =
            (entry, rest.first_chunk::<{ CHECK.len() }>())
            && end - start <= budget
        {
            if *found == check(&bytes[start..end], number, at + start as u64) {
                take(&entry);
                start = end + CHECK.len();
                continue;
            }
            budget -= end - start;
        }
        start += 1;
    }
}

/// The check of an entry that begins at `at`. It depends on the place, so that an entry inside a state does not pass for a real one.
#[inline]
fn check(entry: &[u8], number: u64, at: u64) -> [u8; CHECK.len()] {
    let [a, b, c, d, ..] = xxh3_64_with_seed(entry, seed(number, at)).to_le_bytes();
    [REMOVAL, a, b, c, d, 0]
}

/// Takes the first entry off `bytes`. None if they do not begin with one.
#[inline]
fn next<'a>(bytes: &mut &'a [u8]) -> Option<Entry<'a>> {
    let [tag] = array(bytes)?;
    if tag == NOTE {
        return with_length(bytes).map(Entry::Note);
    }
    let kind = Kind::from(array(bytes)?);
    let [len] = array(bytes)?;
    let name = bytes.split_off(..usize::from(len))?;
    match tag {
        REMOVAL => Some(Entry::Removal { kind, name }),
        RECORD => Some(Entry::Record {
            kind,
            name,
            gen_: Epoch(u64::from_le_bytes(array(bytes)?)),
            ver: u64::from_le_bytes(array(bytes)?),
            data: with_length(bytes)?,
        }),
        _ => None,
    }
}

fn array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn with_length<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u32::from_le_bytes(array(bytes)?);
    bytes.split_off(..usize::try_from(len).ok()?)
}
