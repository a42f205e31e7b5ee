//! The base versions for delta replication: the large states that were last sent to a peer.

use std::collections::BTreeMap;

use crate::blob::Blob;
use crate::types::{Epoch, Key};

/// The most bytes of these states, unless memory is short. Beyond that all are evicted, and the
/// next copies are sent in full.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// A state with its generation and version.
type VersionedState = (Epoch, u64, Blob);

/// The large states that were sent to one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Bases {
    of: BTreeMap<Key, VersionedState>,
    bytes: usize,
}

impl Bases {
    pub(crate) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Evicts all versions if they exceed this many bytes.
    pub(crate) fn limit_to(&mut self, bytes_max: usize) {
        if self.bytes > bytes_max {
            *self = Self::default();
        }
    }

    /// Records a version that is being sent, and returns the one that was sent before it.
    pub(crate) fn replace(&mut self, key: &Key, sent: VersionedState) -> Option<VersionedState> {
        let before = self.forget(key);
        debug_assert!(
            !self.of.is_empty() || self.bytes == 0,
            "forgotten bases count no bytes"
        );
        self.limit_to(BYTES_MAX.saturating_sub(sent.2.len()));
        self.bytes += sent.2.len();
        self.of.insert(key.clone(), sent);
        before
    }

    /// Drops the version of a key, and returns it.
    pub(crate) fn forget(&mut self, key: &Key) -> Option<VersionedState> {
        let base = self.of.remove(key);
        base.inspect(|(.., state)| self.bytes -= state.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    #[test]
    fn each_version_is_the_base_of_the_next() {
        let (key, mut bases) = (Key::new(ActorKind(1), "a"), Bases::default());
        let state = |ver: u64| (Epoch(1), ver, Blob::from(ver.to_string().as_bytes()));
        assert_eq!(bases.replace(&key, state(1)), None);
        assert_eq!(bases.replace(&key, state(20)), Some(state(1)));
        assert_eq!(bases.bytes, 2);
        assert_eq!(bases.forget(&key), Some(state(20)));
        assert_eq!(bases, Bases::default());
    }

    #[test]
    fn too_many_bytes_are_forgotten() {
        let mut bases = Bases::default();
        let large = Blob::from(&vec![7; BYTES_MAX / 4][..]);
        for name in ["a", "b", "c", "d", "e"] {
            bases.replace(&Key::new(ActorKind(1), name), (Epoch(1), 1, large.clone()));
        }
        assert_eq!((bases.of.len(), bases.bytes), (1, BYTES_MAX / 4));
        bases.limit_to(BYTES_MAX / 4);
        assert!(!bases.is_empty());
        bases.limit_to(BYTES_MAX / 5);
        assert!(bases.is_empty());
    }
}
