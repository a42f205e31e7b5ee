//! The format of a log file: a header, then checksummed frames. Each frame holds one batch of
//! records. The functions do no I/O.
//!
//! ```text
//!   header: title │ log id │ first live file │ end of the previous file │ checksum
//!   title:  "statekeeper records, format 1\n", or a later format for stubs or patches
//!   frame:  magic │ length │ time │ durable bytes before it │ checksum │ records
//! ```
//! A torn tail is normal after a power loss. A change in bytes that were fsynced is corruption.
//! Each frame records how much of its file was durable when the frame was written, and each header
//! records the same for the previous file. So the reader can tell the two cases apart.
//!
//! After a kill or a power loss, damage in the last checkpoint looks like a torn tail. If all
//! replicas have such damage, it can undo a durable call without a report.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::protocol::stub::{is_stub, needs_wake_ups};

/// The format of a log file. A file has the earliest format that fits, so that as many releases as
/// possible read it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum FileFormat {
    /// Only snapshots.
    #[default]
    Snapshots = 1,
    /// Also stubs, which release 0.2.17 would take for corrupt states.
    Stubs,
    /// Also stubs of actors with sends or jobs, which release 0.2.18 would not wake.
    StubsWithWork,
    /// Also patches, which release 0.2.18 would take for damage.
    Patches,
}

impl FileFormat {
    const ALL: [Self; 4] = [
        Self::Snapshots,
        Self::Stubs,
        Self::StubsWithWork,
        Self::Patches,
    ];

    /// The format that a record needs.
    #[inline]
    pub(super) fn of(data: &[u8]) -> Self {
        match is_stub(data) {
            false => Self::Snapshots,
            true if needs_wake_ups(data) => Self::StubsWithWork,
            true => Self::Stubs,
        }
    }
}

/// The length of a file header.
pub(super) const HEADER_LEN: usize = 64;

/// The length of a frame header, which precedes the records.
pub(super) const FRAME_HEADER_LEN: usize = 32;

const TITLE: &str = "statekeeper records, format ";

/// The magic bytes at the start of each frame. They let the reader resynchronize after damaged
/// bytes.
const MAGIC: [u8; 4] = *b"\xf5sk\xf6";

/// The header of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FileHeader {
    pub(super) format: FileFormat,
    /// The log id: a random number that all files of one store share. It is 0 in the files of
    /// release 0.2.7 and earlier.
    pub(super) store: u64,
    /// The first file that is still needed.
    pub(super) first: u64,
    /// How many bytes of the previous file were durable.
    pub(super) before: u64,
}

/// Why a header cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HeaderError {
    /// A later release wrote the file, in this format.
    Later(u32),
    /// The header is truncated or damaged.
    Damaged,
}

impl FileHeader {
    pub(super) fn to_bytes(self, number: u64) -> [u8; HEADER_LEN] {
        let mut bytes = [0; HEADER_LEN];
        let title = format!("{TITLE}{}\n", self.format as u32);
        bytes[..title.len()].copy_from_slice(title.as_bytes());
        bytes[32..40].copy_from_slice(&self.store.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.first.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.before.to_le_bytes());
        let check = xxh3_64_with_seed(&bytes[..56], number);
        bytes[56..].copy_from_slice(&check.to_le_bytes());
        bytes
    }

    pub(super) fn read(bytes: &[u8], number: u64) -> Result<Self, HeaderError> {
        let with = |format| {
            bytes.get(..HEADER_LEN).map(|bytes| Self {
                format,
                store: number_at(bytes, 32),
                first: number_at(bytes, 40),
                before: number_at(bytes, 48),
            })
        };
        // The checksum still matches if only the title is damaged. One flipped bit there turns a 1
        // into a 5, which must not pass for a later format.
        let has_check = |head: &Self| head.to_bytes(number)[56..] == bytes[56..HEADER_LEN];
        let whole = FileFormat::ALL.into_iter().filter_map(with).find(has_check);
        match (
            whole,
            format_after(bytes, TITLE).filter(|it| *it > FileFormat::ALL.len() as u32),
        ) {
            (Some(head), _) if bytes.starts_with(&head.to_bytes(number)) => Ok(head),
            (None, Some(format)) => Err(HeaderError::Later(format)),
            _ => Err(HeaderError::Damaged),
        }
    }
}

/// The metadata of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FrameStamp {
    /// When the frame was written, in milliseconds since 1970.
    pub(super) time_ms: u64,
    /// How many bytes of the file were durable at that time.
    pub(super) on_disk: u64,
}

/// Serializes the header of a frame at offset `at`.
///
/// # Panics
/// If the records have 4 GiB or more.
pub(super) fn frame(
    number: u64,
    at: u64,
    stamp: FrameStamp,
    records: &[u8],
) -> [u8; FRAME_HEADER_LEN] {
    let mut bytes = [0; FRAME_HEADER_LEN];
    bytes[..4].copy_from_slice(&MAGIC);
    let len = u32::try_from(records.len()).expect("a batch has less than 4 GiB");
    bytes[4..8].copy_from_slice(&len.to_le_bytes());
    bytes[8..16].copy_from_slice(&stamp.time_ms.to_le_bytes());
    bytes[16..24].copy_from_slice(&stamp.on_disk.to_le_bytes());
    let check = check(number, at, &bytes[..24], records);
    bytes[24..].copy_from_slice(&check.to_le_bytes());
    bytes
}

fn check(number: u64, at: u64, head: &[u8], records: &[u8]) -> u64 {
    xxh3_64_with_seed(records, xxh3_64_with_seed(head, seed(number, at)))
}

/// Each checksum is seeded with its position, because a disk may return stale bytes, or those of
/// another file.
#[inline]
pub(super) fn seed(number: u64, at: u64) -> u64 {
    number.rotate_left(32) ^ at
}

/// The findings of the scan of a file so far, apart from the records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ScanState {
    /// The bytes up to here are valid. What follows is the torn tail of a power loss.
    pub(super) end: u64,
    /// How many bytes were durable, according to the intact frames.
    pub(super) on_disk: u64,
    /// The time of the last valid frame.
    pub(super) time_ms: Option<u64>,
    /// Whether the file ends with an empty frame, which marks a clean close.
    pub(super) is_closed: bool,
}

/// A byte range of a file, before its torn tail.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Extent {
    /// The records of an intact frame.
    Intact(Range<usize>),
    /// Bytes that were durable, but belong to no intact frame.
    Damaged(Range<usize>),
}

/// The bytes of file `number` from offset `start` on. All positions are offsets in the file.
#[derive(Clone, Copy)]
pub(super) struct Window<'a> {
    pub(super) number: u64,
    pub(super) start: usize,
    pub(super) bytes: &'a [u8],
}

impl<'a> Window<'a> {
    pub(super) fn end(self) -> usize {
        self.start + self.bytes.len()
    }

    pub(super) fn get(self, range: Range<usize>) -> &'a [u8] {
        &self.tail(range.start)[..range.len()]
    }

    /// Passes the frames that follow `read` to `take`, up to the first one that is damaged or not
    /// completely in this window.
    pub(super) fn read_intact(self, read: &mut ScanState, take: &mut impl FnMut(Extent)) {
        let mut at = (read.end as usize).max(HEADER_LEN.min(self.end()));
        while let Some((stamp, records)) = self.frame_at(at) {
            let start = at + FRAME_HEADER_LEN;
            at = start + records.len();
            take(Extent::Intact(start..at));
            (read.time_ms, read.on_disk) = (Some(stamp.time_ms), stamp.on_disk);
            read.is_closed = records.is_empty();
        }
        read.end = at as u64;
    }

    /// Passes all extents that follow `read` to `take`, in order. The window must reach the end of
    /// the file. At least `durable` bytes were fsynced, and the frames may prove more.
    ///
    /// Beyond the durable bytes, the first broken frame ends the file. A power loss may leave later
    /// frames intact, but a manifest in one of them would cover records that are missing.
    pub(super) fn read_to_end(
        self,
        read: &mut ScanState,
        durable: u64,
        take: &mut impl FnMut(Extent),
    ) {
        let mut known = None;
        loop {
            self.read_intact(read, take);
            let at = read.end as usize;
            if at >= self.end() {
                return;
            }
            read.is_closed = false;
            let durable = *known.get_or_insert_with(|| durable.max(self.last_on_disk(at)));
            if read.end >= durable {
                return;
            }
            read.end = durable.min(self.next_frame(at + 1) as u64);
            take(Extent::Damaged(at..read.end as usize));
        }
    }

    /// The bytes from `at` on.
    fn tail(self, at: usize) -> &'a [u8] {
        self.bytes.get(at - self.start..).unwrap_or_default()
    }

    /// The stamp and the records of the frame at offset `at`, if it is intact.
    fn frame_at(self, at: usize) -> Option<(FrameStamp, &'a [u8])> {
        let (head, remainder) = self.tail(at).split_at_checked(FRAME_HEADER_LEN)?;
        let len = u32::from_le_bytes(head[4..8].try_into().ok()?);
        let records = remainder.get(..usize::try_from(len).ok()?)?;
        let is_whole = head[..4] == MAGIC
            && number_at(head, 24) == check(self.number, at as u64, &head[..24], records);
        let stamp = FrameStamp {
            time_ms: number_at(head, 8),
            on_disk: number_at(head, 16),
        };
        is_whole.then_some((stamp, records))
    }

    /// The offset of the next intact frame, or the end.
    fn next_frame(self, from: usize) -> usize {
        let marks = self.tail(from).windows(MAGIC.len()).enumerate();
        let mut marked = marks.filter(|(_, window)| **window == MAGIC);
        let found = marked.find(|(at, _)| self.frame_at(from + at).is_some());
        found.map_or(self.end(), |(at, _)| from + at)
    }

    /// How many bytes were durable, according to the last intact frame after `at`.
    fn last_on_disk(self, mut at: usize) -> u64 {
        let mut on_disk = 0;
        loop {
            at = self.next_frame(at);
            let Some((stamp, records)) = self.frame_at(at) else {
                return on_disk;
            };
            (on_disk, at) = (stamp.on_disk, at + FRAME_HEADER_LEN + records.len());
        }
    }
}

/// The format number that follows `title` in the first line of a file.
pub(super) fn format_after(bytes: &[u8], title: &str) -> Option<u32> {
    let line = bytes.strip_prefix(title.as_bytes())?;
    let digits = line.split(|byte| *byte == b'\n').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

fn number_at(bytes: &[u8], at: usize) -> u64 {
    let bytes = bytes[at..at + 8].try_into().expect("eight bytes");
    u64::from_le_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with these frames. Each frame records the ones before it as durable.
    fn file(frames: &[&[u8]]) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_LEN];
        for records in frames {
            let at = bytes.len() as u64;
            let stamp = FrameStamp {
                time_ms: at,
                on_disk: at,
            };
            bytes.extend(frame(7, at, stamp, records));
            bytes.extend_from_slice(records);
        }
        bytes
    }

    /// The records of the intact frames. Each damaged extent is a question mark.
    fn read_all(bytes: &[u8]) -> (Vec<&[u8]>, ScanState) {
        let (mut records, mut read) = (Vec::new(), ScanState::default());
        let (number, start) = (7, 0);
        let file = Window {
            number,
            start,
            bytes,
        };
        file.read_to_end(&mut read, 0, &mut |piece| match piece {
            Extent::Intact(range) => records.push(&bytes[range]),
            Extent::Damaged(_) => records.push(b"?"),
        });
        (records, read)
    }

    #[test]
    fn the_header_names_the_format_in_words() {
        let head = FileHeader {
            format: FileFormat::Snapshots,
            store: 5,
            first: 3,
            before: 99,
        };
        let bytes = head.to_bytes(7);
        assert!(bytes.starts_with(b"statekeeper records, format 1\n"));
        assert_eq!(FileHeader::read(&bytes, 7), Ok(head));
        assert_eq!(FileHeader::read(&bytes, 8), Err(HeaderError::Damaged));
        assert_eq!(FileHeader::read(&bytes[..63], 7), Err(HeaderError::Damaged));
        assert_eq!(FileHeader::read(b"", 7), Err(HeaderError::Damaged));
        let head = FileHeader {
            format: FileFormat::Stubs,
            ..head
        };
        assert!(
            head.to_bytes(7)
                .starts_with(b"statekeeper records, format 2\n")
        );
        assert_eq!(FileHeader::read(&head.to_bytes(7), 7), Ok(head));
        let later = b"statekeeper records, format 12\nsomething else";
        assert_eq!(FileHeader::read(later, 7), Err(HeaderError::Later(12)));
    }

    #[test]
    fn a_changed_byte_costs_its_frame_and_is_told_apart_from_a_power_loss() {
        let whole = file(&[b"first", b"second", b"third"]);
        let second = HEADER_LEN + FRAME_HEADER_LEN + 5;
        let third = second + FRAME_HEADER_LEN + 6;
        for at in second..third {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            let (records, read) = read_all(&bytes);
            assert_eq!(records, [&b"first"[..], b"?", b"third"], "byte {at}");
            assert_eq!(read.end, whole.len() as u64);
        }
    }

    #[test]
    fn a_torn_tail_was_never_durable() {
        let whole = file(&[b"first", b"second"]);
        let second = HEADER_LEN + FRAME_HEADER_LEN + 5;
        for end in second + 1..whole.len() {
            let (records, read) = read_all(&whole[..end]);
            assert_eq!(records, [b"first"]);
            assert_eq!(read.end, second as u64);
            assert!(read.on_disk <= second as u64);
        }
    }

    #[test]
    fn a_frame_counts_in_its_own_place_alone() {
        let mut bytes = file(&[b"same", b"same"]);
        let second = HEADER_LEN + FRAME_HEADER_LEN + 4;
        bytes.copy_within(HEADER_LEN..second, second);
        assert_eq!(read_all(&bytes).0, [b"same"]);
    }

    #[test]
    fn only_the_last_frame_closes() {
        assert!(read_all(&file(&[b"a", b""])).1.is_closed);
        assert!(!read_all(&file(&[b"a", b"", b"b"])).1.is_closed);
        let mut torn = file(&[b"a", b""]);
        torn.push(0);
        assert!(!read_all(&torn).1.is_closed);
    }
}
