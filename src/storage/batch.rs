//! A write batch: entries serialized in the on-disk format. Numbers are little-endian.
//!
//! ```text
//!   record:   1 │ type: 4 │ name len: 1 │ name │ generation: 8 │ version: 8 │ len: 4 │ snapshot
//!   window:   1 │ type: 4 │ 0 │ generation: 8 │ version: 8 │ len: 4 │ name and update
//!   removal:  2 │ type: 4 │ name len: 1 │ name
//!   manifest: 3 │ len: 4 │ manifest
//!   patch:    4 │ type: 4 │ name len: 1 │ name │ len: 4 │ patch
//!   trailer:  5 │ type: 4 │ name len: 1 │ name │ generation: 8 │ version: 8
//!   check:    2 │ checksum of the entry before it: 4 │ 0
//! ```
//! A check follows each entry, so that a reader can salvage the intact entries of a damaged frame.
//! A check is encoded as a removal with an empty name. That is not a valid key, so releases that
//! write no checks skip it. A window update is a record with an empty name, for the same reason.
//! Release 0.2.17 then finds the same state, with the version from before some reads.
//!
//! A trailer follows each patch, with a check of its own. If only the trailer is salvaged, it is
//! read as a damaged stub. Otherwise nothing would show whose last patch the damage has taken.
//! Damage to a key's last whole records, or to the trailer too, leaves no such trace. So one bad
//! block can undo many writes in that store, which still counts as damaged.
//!
//! Snapshots and manifests use the extensible codec (`protocol/src/codec/mod.rs`), so that later
//! releases can add fields to them.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::file::{FileFormat, seed};
use crate::protocol::codec;
use crate::protocol::durability::Manifest;
use crate::protocol::engine::{LogReplay, RecordSink, WindowUpdate};
use crate::protocol::log_patch::LogPatch;
use crate::protocol::stub;
use crate::protocol::types::{ActorKind, Epoch, Key, KeyRef};

/// The batch size limit in bytes. A batch is held in memory as a whole, and a shard does nothing
/// else while it fills one.
const FULL_BYTES: usize = 512 * 1024;

const RECORD: u8 = 1;
const REMOVAL: u8 = 2;
const MANIFEST: u8 = 3;
const PATCH: u8 = 4;
const TRAILER: u8 = 5;

/// The placeholder for a check, until [`WriteBatch::seal`] fills it in.
const CHECK: [u8; 6] = [REMOVAL, 0, 0, 0, 0, 0];

/// Bounds the salvage of damaged bytes: failed checks hash at most this multiple of their length. A
/// state could be crafted to look like many entries.
const SEARCH_FACTOR: usize = 16;

/// One entry of a batch. A record or a removal supersedes all earlier entries of its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StoreEntry<'a> {
    Record {
        kind: ActorKind,
        name: &'a [u8],
        gen_: Epoch,
        ver: u64,
        data: &'a [u8],
    },
    Window {
        kind: ActorKind,
        name: &'a [u8],
        update: WindowUpdate<'a>,
    },
    Patch {
        kind: ActorKind,
        name: &'a [u8],
        patch: LogPatch<'a>,
    },
    Removal {
        kind: ActorKind,
        name: &'a [u8],
    },
    Manifest(&'a [u8]),
}

impl<'a> StoreEntry<'a> {
    /// The key of the entry. None for a manifest.
    #[inline]
    pub(crate) fn key(&self) -> Option<KeyRef<'a>> {
        match *self {
            Self::Record { kind, name, .. }
            | Self::Window { kind, name, .. }
            | Self::Patch { kind, name, .. }
            | Self::Removal { kind, name } => KeyRef::read(kind, name),
            Self::Manifest(_) => None,
        }
    }

    /// Applies the entry, whose key is `key`.
    pub(crate) fn replay(&self, key: &Key, to: &mut LogReplay) {
        match self {
            Self::Record {
                gen_, ver, data, ..
            } => to.put(key, *gen_, *ver, data),
            Self::Window { update, .. } => to.put_window(key, update),
            Self::Patch { patch, .. } => to.put_patch(key, patch),
            Self::Removal { .. } => to.remove(key),
            Self::Manifest(_) => {}
        }
    }
}

/// Entries that are written together.
#[derive(Clone, Default, Debug)]
pub(crate) struct WriteBatch {
    bytes: Vec<u8>,
    pub(super) format: FileFormat,
    /// The sum of [`LogPatch::replay_cost`].
    pub(super) replay_cost: u64,
}

impl WriteBatch {
    /// A batch that contains only this manifest.
    pub(crate) fn of_manifest(manifest: &Manifest) -> Self {
        let mut written = Vec::new();
        codec::write(manifest, &mut written).expect("the codec can serialize every manifest");
        let mut batch = Self {
            bytes: vec![MANIFEST],
            ..Self::default()
        };
        batch.add_with_length(&written);
        batch.bytes.extend_from_slice(&CHECK);
        batch
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Whether this batch was made by [`of_manifest`](Self::of_manifest).
    pub(super) fn is_manifest(&self) -> bool {
        self.bytes.first() == Some(&MANIFEST)
    }

    /// Removes all entries. Keeps the buffer for reuse, but shrinks it if a large record has grown
    /// it.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.format = FileFormat::Snapshots;
        self.replay_cost = 0;
        self.bytes.shrink_to(2 * FULL_BYTES);
    }

    /// Moves the entries of `other` to the end of this batch.
    pub(crate) fn append(&mut self, other: &mut Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.format = self.format.max(other.format);
        self.replay_cost += other.replay_cost;
        other.clear();
    }

    /// Removes the patches, and keeps all other entries.
    pub(super) fn remove_patches(&mut self) {
        let all = std::mem::take(&mut self.bytes);
        let mut remainder = &all[..];
        while let from @ [tag, ..] = remainder {
            next(&mut remainder).expect("a batch has only entries");
            remainder = &remainder[CHECK.len()..];
            if !matches!(*tag, PATCH | TRAILER) {
                self.bytes
                    .extend_from_slice(&from[..from.len() - remainder.len()]);
            }
        }
        self.replay_cost = 0;
    }

    pub(crate) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Fills in the checksums, for a batch at offset `at` of file `number`. Returns the bytes to
    /// write there.
    pub(super) fn seal(&mut self, number: u64, at: u64) -> &[u8] {
        let mut start = 0;
        while start < self.bytes.len() {
            let mut remainder = &self.bytes[start..];
            next(&mut remainder).expect("a batch has only entries");
            let end = self.bytes.len() - remainder.len();
            let check = check(&self.bytes[start..end], number, at + start as u64);
            start = end + CHECK.len();
            self.bytes[end..start].copy_from_slice(&check);
        }
        &self.bytes
    }

    #[inline]
    fn add_name(&mut self, tag: u8, kind: ActorKind, name: &str) {
        let [a, b, c, d] = kind.into();
        let len = u8::try_from(name.len()).expect("a name has at most 255 bytes");
        self.bytes.extend_from_slice(&[tag, a, b, c, d, len]);
        self.bytes.extend_from_slice(name.as_bytes());
    }

    #[inline]
    fn add_version(&mut self, (gen_, ver): (Epoch, u64)) {
        self.bytes.extend_from_slice(&gen_.0.to_le_bytes());
        self.bytes.extend_from_slice(&ver.to_le_bytes());
    }

    #[inline]
    fn add_with_length(&mut self, bytes: &[u8]) {
        let len = u32::try_from(bytes.len()).expect("a snapshot has less than 4 GiB");
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(bytes);
    }
}

impl RecordSink for WriteBatch {
    #[inline]
    fn put(&mut self, kind: ActorKind, name: &str, gen_: Epoch, ver: u64, data: &[u8]) {
        if !name.is_empty() {
            self.format = self.format.max(FileFormat::of(data));
        }
        self.add_name(RECORD, kind, name);
        self.add_version((gen_, ver));
        self.add_with_length(data);
        self.bytes.extend_from_slice(&CHECK);
    }

    fn put_window(&mut self, kind: ActorKind, name: &str, update: WindowUpdate<'_>) {
        let ((gen_, ver), mut bytes) = (update.version, Vec::new());
        codec::write(&(name, update), &mut bytes).expect("the codec can serialize every update");
        self.put(kind, "", gen_, ver, &bytes);
    }

    fn put_patch(&mut self, kind: ActorKind, name: &str, patch: LogPatch<'_>) {
        let mut bytes = Vec::new();
        codec::write(&patch, &mut bytes).expect("the codec can serialize every patch");
        self.format = self.format.max(FileFormat::Patches);
        self.replay_cost += patch.replay_cost();
        self.add_name(PATCH, kind, name);
        self.add_with_length(&bytes);
        self.bytes.extend_from_slice(&CHECK);
        self.add_name(TRAILER, kind, name);
        self.add_version(patch.version);
        self.bytes.extend_from_slice(&CHECK);
    }

    fn remove(&mut self, kind: ActorKind, name: &str) {
        self.add_name(REMOVAL, kind, name);
        self.bytes.extend_from_slice(&CHECK);
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.bytes.len() >= FULL_BYTES
    }
}

/// Passes the entries of an intact frame to `take`. None if the bytes cannot be parsed, or `take`
/// rejects an entry.
pub(super) fn read(
    mut bytes: &[u8],
    mut take: impl FnMut(&StoreEntry<'_>) -> Option<()>,
) -> Option<()> {
    while let [tag, ..] = *bytes {
        match next(&mut bytes)? {
            _ if tag == TRAILER => {}
            StoreEntry::Removal { name: [], .. } => {}
            entry => take(&entry)?,
        }
    }
    Some(())
}

/// Finds the intact entries in damaged `bytes`, which start at offset `at` of file `number`, and
/// passes them to `take`.
pub(super) fn salvage(bytes: &[u8], number: u64, at: u64, mut take: impl FnMut(&StoreEntry<'_>)) {
    let (mut start, mut budget) = (0, SEARCH_FACTOR * bytes.len());
    let mut salvaged_to = None;
    while start < bytes.len() {
        let mut remainder = &bytes[start..];
        let entry = next(&mut remainder);
        let end = bytes.len() - remainder.len();
        if let (Some(entry), Some(found @ [REMOVAL, .., 0])) =
            (entry, remainder.first_chunk::<{ CHECK.len() }>())
            && end - start <= budget
        {
            if *found == check(&bytes[start..end], number, at + start as u64) {
                let follows_its_patch = bytes[start] == TRAILER && salvaged_to == Some(start);
                if !follows_its_patch {
                    take(&entry);
                }
                start = end + CHECK.len();
                salvaged_to = Some(start);
                continue;
            }
            budget -= end - start;
        }
        start += 1;
    }
}

/// The check of the entry at offset `at`. It depends on the position, so that an entry embedded in
/// a state is not mistaken for a real one.
#[inline]
fn check(entry: &[u8], number: u64, at: u64) -> [u8; CHECK.len()] {
    let [a, b, c, d, ..] = xxh3_64_with_seed(entry, seed(number, at)).to_le_bytes();
    [REMOVAL, a, b, c, d, 0]
}

/// Parses the first entry and advances `bytes`. None if they do not start with an entry.
#[inline]
fn next<'a>(bytes: &mut &'a [u8]) -> Option<StoreEntry<'a>> {
    let [tag] = array(bytes)?;
    if tag == MANIFEST {
        return with_length(bytes).map(StoreEntry::Manifest);
    }
    let kind = ActorKind::from(array(bytes)?);
    let [len] = array(bytes)?;
    let name = bytes.split_off(..usize::from(len))?;
    match tag {
        REMOVAL => Some(StoreEntry::Removal { kind, name }),
        RECORD if name.is_empty() => {
            array::<16>(bytes)?;
            let (name, update): (&str, _) = codec::read(with_length(bytes)?).ok()?;
            let name = name.as_bytes();
            Some(StoreEntry::Window { kind, name, update })
        }
        PATCH => {
            let patch = codec::read(with_length(bytes)?).ok()?;
            Some(StoreEntry::Patch { kind, name, patch })
        }
        RECORD | TRAILER => Some(StoreEntry::Record {
            kind,
            name,
            gen_: Epoch(u64::from_le_bytes(array(bytes)?)),
            ver: u64::from_le_bytes(array(bytes)?),
            data: match tag {
                TRAILER => stub::DAMAGED,
                _ => with_length(bytes)?,
            },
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
