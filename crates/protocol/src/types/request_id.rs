//! The idempotency key of a request.

use serde::{Deserialize, Serialize};

/// Identifies one client request, so that retries can be deduplicated.
///
/// A retry has the same id as the first attempt. Two requests never share an id.
// Packed, since requests are numerous and moved often: with 16-byte alignment, each would be a
// quarter larger. Encoded as 16 bytes, since a varint is written byte by byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(from = "[u8; 16]", into = "[u8; 16]")]
#[repr(Rust, packed(4))]
pub struct RequestId(pub u128);

impl From<[u8; 16]> for RequestId {
    fn from(bytes: [u8; 16]) -> Self {
        Self(u128::from_le_bytes(bytes))
    }
}

impl From<RequestId> for [u8; 16] {
    fn from(id: RequestId) -> Self {
        id.0.to_le_bytes()
    }
}
