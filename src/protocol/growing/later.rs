//! Preserves unknown fields: those that later releases add to a struct that this release stores or
//! forwards.

use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::super::blob::Blob;

/// The name by which the serializer and the deserializer recognise a [`Later`].
pub(super) const LATER: &str = "the fields that later releases add";

/// The fields that later releases add to a struct, as raw bytes. A node that stores or forwards the
/// struct preserves them. This must be the last field, with `#[serde(default)]`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Later(Blob);

impl Later {
    /// The size of the fields in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no unknown fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Later {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_newtype_struct(LATER, &self.0)
    }
}

impl<'de> Deserialize<'de> for Later {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = Later;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(LATER)
            }

            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                from: D,
            ) -> Result<Later, D::Error> {
                Blob::deserialize(from).map(Later)
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Later, E> {
                Ok(Later(bytes.into()))
            }
        }

        from.deserialize_newtype_struct(LATER, Fields)
    }
}

/// The most bytes of [`Later`] fields that a node accepts in a view, and in each of its members.
const LATER_BYTES_MAX: usize = 4_096;

/// Deserializes the unknown fields of a struct that all nodes store, and rejects them above the
/// size limit.
pub(in super::super) fn short<'de, D: Deserializer<'de>>(from: D) -> Result<Later, D::Error> {
    let later = Later::deserialize(from)?;
    if later.len() > LATER_BYTES_MAX {
        return Err(D::Error::custom("no release adds that much"));
    }
    Ok(later)
}
