//! The hash of a whole call, which the caller's node may send with a client's id. It compares two
//! tries exactly, whereas `fingerprint.rs` tolerates what true retries can differ in.
//!
//! In the dedup window, the hash follows the entry of its request. It has the form of another
//! entry: an empty reply to a node that does not exist. A stored window may have lost the request
//! and kept its hash, which therefore includes some bits of the request's id.

use serde::{Deserialize, Serialize};

use super::super::types::RequestId;

/// The size of a stored hash in bytes.
pub(super) const STORED_BYTES: usize = 19;

/// Two hashes of one call. Calls count as equal if either hash is, since each can differ between
/// true retries: the one as sent if the client spells the call differently, and the decoded one if
/// the type has a `HashSet` or a random default. The default value means that there is none.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct CallHash(u64);

impl CallHash {
    /// Combines the hash of the call as it was sent with that of the decoded call.
    pub fn new(as_sent: u32, decoded: u32) -> Self {
        Self(u64::from(as_sent.max(1)) << 32 | u64::from(decoded))
    }

    /// Whether both are known, and belong to different calls.
    pub fn contradicts(self, other: Self) -> bool {
        let differences = self.0 ^ other.0;
        self.0 != 0 && other.0 != 0 && differences >> 32 != 0 && differences as u32 != 0
    }

    /// Appends the stored form for the request with that client id, unless there is no hash.
    pub(super) fn push(self, once: RequestId, entries: &mut Vec<u8>) {
        if self.0 != 0 {
            entries.extend(self.0.to_le_bytes());
            entries.extend(suffix(once));
        }
    }

    /// Takes the hash of that client id off the front of `entries`, if it is there.
    pub(super) fn take(once: RequestId, entries: &mut &[u8]) -> Self {
        if let Some((hashes, tail)) = entries.split_first_chunk()
            && let Some(tail) = tail.strip_prefix(&suffix(once))
        {
            *entries = tail;
            return Self(u64::from_le_bytes(*hashes));
        }
        Self::default()
    }
}

/// The end of a stored hash: the upper half of a node's id, the span 0 and the length 0. The
/// issuer is constant, so all evicted hashes take one high-water mark. The number is below
/// those of any real node.
fn suffix(once: RequestId) -> [u8; STORED_BYTES - 8] {
    let [a, b, ..] = <[u8; 16]>::from(once);
    [a, b, 0, 0, 0xf0, 0xff, 0xff, 0xff, 0, 0, 0]
}
