//! Serialization and deserialization errors of the extensible codec.

use std::fmt::Display;

/// Why a value cannot be serialized or deserialized. It carries no text, so that the success path
/// pays nothing for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The value has a variant that only later releases know.
    #[error("a later release wrote it; upgrade this node")]
    NotKnown,
    /// No release writes such bytes.
    #[error("it is truncated or malformed")]
    Malformed,
    /// The type contains something that the codec does not support: a map, a float, a signed
    /// number, or a list of unknown length.
    #[error("the codec does not support its type")]
    Unsupported,
}

impl serde::ser::Error for Error {
    fn custom<T: Display>(_: T) -> Self {
        Self::Unsupported
    }
}

impl serde::de::Error for Error {
    fn custom<T: Display>(_: T) -> Self {
        Self::Malformed
    }
}
