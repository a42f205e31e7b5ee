//! Opaque bytes: calls, replies and states. They are numerous and mostly short, so a [`Blob`]
//! stores short ones inline (small-buffer optimization): no allocation, no reference count and no
//! pointer to follow.

use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limit::LimitError;

/// The greatest length that is stored inline. It keeps a [`Blob`] no larger than a [`Bytes`].
pub(crate) const SHORT_MAX: usize = 3 * size_of::<usize>() - 1;

/// The size limit of a state, call or reply.
pub const VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The largest scratch buffer that a thread keeps for the next blob.
const BUFFER_MAX: usize = 64 * 1024;

thread_local! {
    /// A scratch buffer that saves an allocation per blob. It is empty between uses, so no result
    /// depends on it.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Immutable bytes. Clones of a long blob share its memory.
#[derive(Clone)]
pub struct Blob(Repr);

#[derive(Clone)]
enum Repr {
    Short { len: u8, bytes: [u8; SHORT_MAX] },
    Long(Bytes),
}

impl Blob {
    /// No bytes.
    pub const EMPTY: Self = Self(Repr::Short {
        len: 0,
        bytes: [0; SHORT_MAX],
    });

    /// A subslice of these bytes, which shares their memory if possible.
    pub fn slice(&self, piece: &[u8]) -> Self {
        match &self.0 {
            Repr::Long(bytes) if piece.len() > SHORT_MAX => {
                Self(Repr::Long(bytes.slice_ref(piece)))
            }
            Repr::Long(_) | Repr::Short { .. } => piece.into(),
        }
    }
}

/// Collects the bytes that `write` appends. Fails if there are more than `bytes_max`.
pub fn collect_within<E: From<LimitError>>(
    bytes_max: usize,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<Blob, E> {
    // `write` may run application code that serializes something itself. That code gets an empty
    // buffer of its own.
    let mut buffer = BUFFER.take();
    let written = write(&mut buffer).and_then(|()| Ok(check_length(buffer.len(), bytes_max)?));
    let written = written.map(|()| Blob::from(&buffer[..]));
    buffer.clear();
    buffer.shrink_to(BUFFER_MAX);
    BUFFER.set(buffer);
    written
}

/// Like [`collect_within`], for about `expected` bytes. Long ones are written in place, which saves
/// a copy.
pub fn collect_about<E: From<LimitError>>(
    expected: usize,
    bytes_max: usize,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<Blob, E> {
    if expected < BUFFER_MAX / 4 {
        return collect_within(bytes_max, write);
    }
    let spare = expected / 64;
    let mut bytes = Vec::with_capacity(expected + spare);
    write(&mut bytes)?;
    check_length(bytes.len(), bytes_max)?;
    Ok(match bytes.capacity() - bytes.len() <= 2 * spare {
        true => bytes.into(),
        false => bytes[..].into(),
    })
}

/// Checks a length against its limit.
pub(crate) fn check_length(len: usize, bytes_max: usize) -> Result<(), LimitError> {
    if len > bytes_max {
        let reason = format!("{len} bytes, and the limit is {bytes_max}");
        return Err(LimitError::TooLarge(reason));
    }
    Ok(())
}

impl Deref for Blob {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Short { len, bytes } => &bytes[..usize::from(*len)],
            Repr::Long(bytes) => bytes,
        }
    }
}

impl From<&[u8]> for Blob {
    /// Copies the bytes, without spare capacity.
    fn from(from: &[u8]) -> Self {
        match u8::try_from(from.len()) {
            Ok(len) if from.len() <= SHORT_MAX => {
                let mut bytes = [0; SHORT_MAX];
                bytes[..from.len()].copy_from_slice(from);
                Self(Repr::Short { len, bytes })
            }
            _ => Self(Repr::Long(Bytes::copy_from_slice(from))),
        }
    }
}

impl<const N: usize> From<&[u8; N]> for Blob {
    fn from(from: &[u8; N]) -> Self {
        from[..].into()
    }
}

impl From<Vec<u8>> for Blob {
    fn from(from: Vec<u8>) -> Self {
        if from.len() <= SHORT_MAX {
            from[..].into()
        } else {
            Self(Repr::Long(from.into()))
        }
    }
}

impl Default for Blob {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl PartialEq for Blob {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Blob {}

impl PartialOrd for Blob {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Blob {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for Blob {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_bytes(BlobVisitor)
    }
}

struct BlobVisitor;

impl Visitor<'_> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Blob, E> {
        Ok(bytes.into())
    }
}

/// Borrowed bytes that are serialized like a [`Blob`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub struct Raw<'a>(#[serde(borrow)] pub &'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_short_takes_no_more_memory_than_what_is_shared() {
        assert_eq!(size_of::<Blob>(), size_of::<Bytes>());
    }

    #[test]
    fn a_wrong_estimate_changes_neither_the_bytes_nor_the_limit() {
        for len in [5, 99_000, 100_000, 300_000] {
            let bytes = vec![7; len];
            let write = |to: &mut Vec<u8>| {
                to.extend(&bytes);
                Ok::<_, LimitError>(())
            };
            assert_eq!(
                collect_about(100_000, len, write).as_deref(),
                Ok(&bytes[..])
            );
            assert!(collect_about(100_000, len - 1, write).is_err());
        }
    }

    #[test]
    fn long_or_short_it_is_the_same_bytes() {
        for len in [0, 1, SHORT_MAX, SHORT_MAX + 1, 1_000] {
            let bytes: Vec<u8> = (0..len).map(|n| n as u8).collect();
            let blob = Blob::from(&bytes[..]);
            assert_eq!(*blob, *bytes);
            assert_eq!(blob, Blob::from(bytes.clone()));
            let written = postcard::to_vec(&blob).expect("it encodes");
            assert_eq!(postcard::from_bytes(&written), Ok(blob.clone()));
            assert_eq!(postcard::to_vec(&Bytes::from(bytes)), Ok(written));
        }
        assert!(Blob::from(b"a") < Blob::from(b"b"));
    }
}
