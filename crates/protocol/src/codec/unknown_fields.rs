//! Preserves unknown fields: those that later releases add to a struct that this release stores or
//! forwards.

use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::super::blob::Blob;

/// The name by which the serializer and the deserializer recognise a [`UnknownFields`].
pub(super) const UNKNOWN_FIELDS: &str = "the fields that later releases add";

/// The fields that later releases add to a struct, as raw bytes. A node that stores or forwards the
/// struct preserves them. This must be the last field, with `#[serde(default)]`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct UnknownFields(Blob);

impl UnknownFields {
    /// The size of the fields in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no unknown fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for UnknownFields {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_newtype_struct(UNKNOWN_FIELDS, &self.0)
    }
}

impl<'de> Deserialize<'de> for UnknownFields {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct UnknownFieldsVisitor;

        impl<'de> Visitor<'de> for UnknownFieldsVisitor {
            type Value = UnknownFields;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(UNKNOWN_FIELDS)
            }

            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                from: D,
            ) -> Result<UnknownFields, D::Error> {
                Blob::deserialize(from).map(UnknownFields)
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<UnknownFields, E> {
                Ok(UnknownFields(bytes.into()))
            }
        }

        from.deserialize_newtype_struct(UNKNOWN_FIELDS, UnknownFieldsVisitor)
    }
}

/// The most bytes of [`UnknownFields`] fields that a node accepts in a view, and in each of its
/// members.
const UNKNOWN_FIELDS_BYTES_MAX: usize = 4_096;

/// Deserializes the unknown fields of a struct that all nodes store, and rejects them above the
/// size limit.
pub(in super::super) fn short<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<UnknownFields, D::Error> {
    let later = UnknownFields::deserialize(from)?;
    if later.len() > UNKNOWN_FIELDS_BYTES_MAX {
        return Err(D::Error::custom("no release adds that much"));
    }
    Ok(later)
}
