//! Call fingerprints, which show that a client has reused an idempotency key for another call.
//!
//! A fingerprint decides nothing about execution: a request with a known id is never executed,
//! whatever its fingerprint. It only marks the reply.
//!
//! In the dedup window, a fingerprint follows the entry of its request. The window's format cannot
//! change, so the fingerprint has the form of another entry: an empty reply to a node that does not
//! exist. A stored window may have lost the request and kept its fingerprint, which therefore
//! includes some bits of the request's id.

use serde::{Deserialize, Serialize};

use super::super::types::RequestId;

/// The size of a stored fingerprint in bytes.
pub(super) const STORED_BYTES: usize = 19;

/// Two hashes of one call. Calls count as equal if either hash is, since each can differ between
/// true retries: the one as sent if the client spells the call differently, and the decoded one if
/// the type has a `HashSet` or a random default. The default value means that there is none.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Combines the hash of the call as it was sent with that of the decoded call.
    pub fn new(as_sent: u32, decoded: u32) -> Self {
        Self(u64::from(as_sent.max(1)) << 32 | u64::from(decoded))
    }

    /// Whether both are known, and belong to different calls.
    pub fn contradicts(self, other: Self) -> bool {
        let differences = self.0 ^ other.0;
        self.0 != 0 && other.0 != 0 && differences >> 32 != 0 && differences as u32 != 0
    }

    /// Appends the stored form for the request with that client id, unless there is no fingerprint.
    pub(super) fn push(self, once: RequestId, entries: &mut Vec<u8>) {
        if self.0 != 0 {
            entries.extend(self.0.to_le_bytes());
            entries.extend(suffix(once));
        }
    }

    /// Takes the fingerprint of that client id off the front of `entries`, if it is there.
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

/// The end of a stored fingerprint: the upper half of a node's id, the span 0 and the length 0. The
/// issuer is constant, so all evicted fingerprints take one high-water mark. The number is below
/// those of any real node.
fn suffix(once: RequestId) -> [u8; STORED_BYTES - 8] {
    let [a, b, ..] = <[u8; 16]>::from(once);
    [a, b, 0, 0, 0xf0, 0xff, 0xff, 0xff, 0, 0, 0]
}
