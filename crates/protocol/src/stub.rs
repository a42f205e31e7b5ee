//! The format of a *stub*: what stands for a snapshot in memory and in the log, while its bytes are
//! in a value file. `engine/slots/offload.rs` has the rule.
//!
//! A stub begins with a byte that no snapshot begins with. So a rule that only copies or compares
//! a record need not know which of the two it has.
//!
//! The *value* of a snapshot is all of it but the dedup window. A read changes only the window. So
//! a disk that has the value needs only the new window, which a stub or a log entry carries.

use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher13};
use xxhash_rust::xxh3::xxh3_64;

use super::blob::Blob;
use super::{codec, snapshot};

/// The first byte of a stub.
const STUB: u8 = 0xff;

/// A damaged stub that says nothing about its snapshot.
pub const DAMAGED: &[u8] = &[STUB];

/// The file number of a stub without a place: see [`without_place`].
const NO_FILE: u32 = u32::MAX;

/// A smaller record is not offloaded, and is always written whole. Its stub would save little.
pub const OFFLOAD_BYTES_MIN: usize = 1_024;

/// The largest dedup window that a stub takes in place of the one in its value file.
const WINDOW_BYTES_MAX: usize = 512;

/// Identifies a value. The hash function resists collisions, since clients choose parts of states.
pub type Digest = (u64, u64);

/// The place of an offloaded snapshot, and the facts that the rules need without loading it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Stub {
    /// The number of the value file.
    pub file: u32,
    /// The position of the snapshot in that file.
    pub offset: u64,
    /// Its length.
    pub len: u32,
    /// Whether the last attempt to read it has failed.
    pub is_damaged: bool,
    checksum: u64,
    digest: Digest,
    state_len: u32,
    schema_version: u32,
    timer: Option<(u64, u64)>,
    /// The dedup window, if it differs from the one in the file.
    window: Option<Blob>,
    #[serde(default, skip_serializing_if = "codec::is_default")]
    is_paused: bool,
    /// Whether the actor has sends, high-water marks or jobs.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub needs_wake_ups: bool,
    #[serde(default, skip_serializing_if = "codec::is_default")]
    dead_letters: u64,
}

impl Stub {
    /// The stub of a snapshot at this place. None if the snapshot is corrupt.
    pub fn new(snapshot: &[u8], file: u32, offset: u64) -> Option<Self> {
        Some(Self {
            file,
            offset,
            len: u32::try_from(snapshot.len()).ok()?,
            is_damaged: false,
            checksum: xxh3_64(snapshot),
            digest: digest(snapshot)?,
            state_len: state_len(snapshot) as u32,
            schema_version: snapshot::schema_version(snapshot),
            timer: snapshot::timer(snapshot),
            window: None,
            is_paused: snapshot::is_paused(snapshot),
            needs_wake_ups: snapshot::needs_wake_ups(snapshot),
            dead_letters: snapshot::dead_letter_count(snapshot),
        })
    }

    /// Deserializes a stub that has a place. None for any other record.
    #[inline]
    pub fn read(data: &[u8]) -> Option<Self> {
        Self::read_any(data).filter(|it| it.file != NO_FILE)
    }

    /// As [`read`](Self::read), also for a stub without a place.
    #[inline]
    pub(crate) fn read_any(data: &[u8]) -> Option<Self> {
        codec::read(data.strip_prefix(&[STUB])?).ok()
    }

    /// Whether the file has the current snapshot: the stub is not damaged, and has no newer dedup
    /// window.
    pub fn is_exact(&self) -> bool {
        !self.is_damaged && self.window.is_none()
    }

    /// Serializes the stub.
    pub fn to_blob(&self) -> Blob {
        let mut bytes = vec![STUB];
        codec::write(self, &mut bytes).expect("the codec can serialize every stub");
        bytes[..].into()
    }

    /// The snapshot, given the bytes at the stub's place. None if they are not what was written.
    pub fn open(&self, stored: Vec<u8>) -> Option<Blob> {
        if xxh3_64(&stored) != self.checksum {
            return None;
        }
        match &self.window {
            Some(window) => with_window(&stored, window),
            None => Some(stored.into()),
        }
    }

    /// The stub of a later snapshot with the same value. None if that must be written anew.
    pub(crate) fn reused_for(&self, snapshot: &[u8]) -> Option<Self> {
        let is_same = xxh3_64(snapshot) == self.checksum;
        let window = (!is_same).then_some(window(snapshot)?);
        let fits = window.is_none_or(|it| it.len() <= WINDOW_BYTES_MAX);
        (fits && digest(snapshot)? == self.digest).then(|| Self {
            window: window.map(Blob::from),
            ..self.clone()
        })
    }

    /// A record of this stub's snapshot, made from an `older` one with the same value. None if the
    /// values differ, or if only this stub's file has the dedup window.
    pub(crate) fn rebuilt_from(&self, older: &[u8]) -> Option<Blob> {
        if is_damaged(older) || digest(older)? != self.digest {
            return None;
        }
        match (&self.window, Self::read(older)) {
            (Some(window), _) => with_window(older, window),
            (None, None) => (xxh3_64(older) == self.checksum).then(|| older.into()),
            (None, Some(mut stub)) => {
                stub.window = None;
                (stub.checksum == self.checksum).then(|| stub.to_blob())
            }
        }
    }
}

/// Whether a record is a stub.
#[inline]
pub fn is_stub(data: &[u8]) -> bool {
    data.first() == Some(&STUB)
}

/// Whether a record is a stub whose bytes this node cannot read.
#[inline]
pub fn is_damaged(data: &[u8]) -> bool {
    is_stub(data) && Stub::read(data).is_none_or(|it| it.is_damaged)
}

/// The record that a node stores for the damaged stub of a peer. It names no file of that peer, but
/// it still identifies the snapshot, so the next holder may rebuild that. It shows no state and no
/// timer.
pub(crate) fn without_place(data: &[u8]) -> Blob {
    let Some(mut stub) = Stub::read_any(data) else {
        return DAMAGED.into();
    };
    (stub.file, stub.offset) = (NO_FILE, 0);
    stub.len = stub.len.min(snapshot::BACKUP_BYTES_MAX as u32);
    stub.to_blob()
}

/// Whether the content of a snapshot lets a stub replace it.
pub fn may_replace(data: &[u8]) -> bool {
    !snapshot::is_stateless(data) && snapshot::split_at_window(data).is_some()
}

/// The length of a record's snapshot, wherever that is.
pub fn snapshot_len(data: &[u8]) -> usize {
    Stub::read_any(data).map_or(data.len(), |it| it.len as usize)
}

/// The length of a record's state.
pub fn state_len(data: &[u8]) -> usize {
    let of_snapshot = || snapshot::state(data).map_or(0, <[u8]>::len);
    Stub::read(data).map_or_else(of_snapshot, |it| it.state_len as usize)
}

/// As [`snapshot::schema_version`], for any record.
pub fn schema_version(data: &[u8]) -> u32 {
    Stub::read(data).map_or_else(|| snapshot::schema_version(data), |it| it.schema_version)
}

/// As [`snapshot::timer`], for any record.
pub fn timer(data: &[u8]) -> Option<(u64, u64)> {
    Stub::read(data).map_or_else(|| snapshot::timer(data), |it| it.timer)
}

/// As [`snapshot::needs_wake_ups`], for any record.
#[inline]
pub fn needs_wake_ups(data: &[u8]) -> bool {
    Stub::read(data).map_or_else(|| snapshot::needs_wake_ups(data), |it| it.needs_wake_ups)
}

/// As [`snapshot::dead_letter_count`], for any record.
pub fn dead_letter_count(data: &[u8]) -> u64 {
    Stub::read(data).map_or_else(
        || snapshot::dead_letter_count(data),
        |stub| stub.dead_letters,
    )
}

/// As [`snapshot::is_paused`], for any record.
pub(crate) fn is_paused(data: &[u8]) -> bool {
    Stub::read(data).map_or_else(|| snapshot::is_paused(data), |it| it.is_paused)
}

/// The digest of a record's value. None if the record is corrupt.
pub fn digest(data: &[u8]) -> Option<Digest> {
    if let Some(stub) = Stub::read_any(data) {
        return Some(stub.digest);
    }
    let ([before, _, after], mut hasher) = (snapshot::split_at_window(data)?, SipHasher13::new());
    hasher.write(before);
    hasher.write(after);
    Some(hasher.finish128().as_u64())
}

/// The serialized dedup window of a snapshot.
pub(crate) fn window(snapshot: &[u8]) -> Option<&[u8]> {
    snapshot::split_at_window(snapshot).map(|[_, window, _]| window)
}

/// A record with another dedup window.
pub fn with_window(data: &[u8], window: &[u8]) -> Option<Blob> {
    if let Some(mut stub) = Stub::read(data) {
        stub.window = Some(window.into());
        return Some(stub.to_blob());
    }
    let [before, _, after] = snapshot::split_at_window(data)?;
    Some([before, window, after].concat().into())
}

/// Whether a disk that has the record `old` has the value of the snapshot `new`.
pub(crate) fn has_value_of(old: &[u8], new: &[u8]) -> bool {
    if let Some(stub) = Stub::read(old) {
        return !stub.is_damaged && !is_stub(new) && digest(new) == Some(stub.digest);
    }
    let both = snapshot::split_at_window(old).zip(snapshot::split_at_window(new));
    both.is_some_and(|(old, new)| (old[0], old[2]) == (new[0], new[2]))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::snapshot::{Snapshot, SnapshotContent};
    use crate::timer::StoredTimer;

    /// A snapshot that is large enough to be offloaded, with a timer.
    pub(crate) fn large(letter: u8) -> Blob {
        let timer = StoredTimer::new(u64::MAX / 2, 7, Blob::EMPTY);
        let snapshot = Snapshot {
            content: SnapshotContent::Timed(timer, vec![letter; OFFLOAD_BYTES_MIN].into()),
            ..Snapshot::default()
        };
        let mut bytes = Vec::new();
        codec::write(&snapshot, &mut bytes).expect("it serializes");
        bytes.into()
    }

    #[test]
    fn a_stub_answers_like_its_snapshot() {
        let data = large(b'a');
        let stub = Stub::new(&data, 1, 2).expect("it is whole").to_blob();
        let facts = |it: &[u8]| (snapshot_len(it), state_len(it), timer(it), digest(it));
        assert_eq!(facts(&stub), facts(&data));
        assert_eq!(timer(&stub), Some((u64::MAX / 2, 7)));
        assert!(stub.len() < 64 && is_stub(&stub) && !is_stub(&data));
        assert!(is_damaged(DAMAGED) && !is_damaged(&stub) && !may_replace(&stub));
    }

    #[test]
    fn a_stub_is_reused_only_for_the_same_value() {
        let (data, other) = (large(b'a'), large(b'b'));
        let stub = Stub::new(&data, 1, 2).expect("it is whole");
        assert_eq!(stub.open(data.to_vec()).as_ref(), Some(&data));
        assert_eq!(stub.open(other.to_vec()), None);
        assert_eq!(stub.reused_for(&data).as_ref(), Some(&stub));
        assert_eq!(stub.reused_for(&other), None);
        assert!(has_value_of(&stub.to_blob(), &data) && !has_value_of(&data, &other));
    }

    #[test]
    fn only_the_very_snapshot_of_a_stub_is_rebuilt() {
        let (data, other) = (large(b'a'), large(b'b'));
        let stub_of = |data: &[u8], file| Stub::new(data, file, 0).expect("it is whole");
        let (plain, older) = (stub_of(&data, 1), stub_of(&data, 2).to_blob());
        assert_eq!(plain.rebuilt_from(&data).as_ref(), Some(&data));
        assert_eq!(plain.rebuilt_from(&older).as_ref(), Some(&older));

        let (mut read, mut unknown_window) = (plain.clone(), plain);
        read.window = Some(Blob::from(&[7]));
        let passed_on = without_place(&read.to_blob());
        assert!(is_damaged(&passed_on) && snapshot_len(&passed_on) == data.len());
        let read = Stub::read_any(&passed_on).expect("it is a stub");
        unknown_window.checksum += 1;
        for record in [data, older] {
            assert_eq!(read.rebuilt_from(&record), with_window(&record, &[7]));
            assert_eq!(unknown_window.rebuilt_from(&record), None);
        }
        for record in [stub_of(&other, 2).to_blob(), other, DAMAGED.into()] {
            assert_eq!(read.rebuilt_from(&record), None);
        }
    }
}
