//! The base versions for delta replication: the large states that a peer is known to have.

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
    of: BTreeMap<Key, Base>,
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Base {
    /// The last version that the peer has acknowledged.
    acked: Option<VersionedState>,
    /// The last version that was sent.
    sent: Option<VersionedState>,
}

impl Bases {
    pub(crate) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// The version of this generation that the peer has.
    pub(crate) fn acked(&self, key: &Key, gen_: Epoch) -> Option<(u64, Blob)> {
        let (of, ver, state) = self.of.get(key)?.acked.as_ref()?;
        (*of == gen_).then(|| (*ver, state.clone()))
    }

    /// Evicts all versions if they exceed this many bytes.
    pub(crate) fn limit_to(&mut self, bytes_max: usize) {
        if self.bytes > bytes_max {
            *self = Self::default();
        }
    }

    /// Records a version that is being sent.
    pub(crate) fn send(&mut self, key: &Key, (gen_, ver): (Epoch, u64), state: Blob) {
        self.limit_to(BYTES_MAX.saturating_sub(state.len()));
        self.bytes += state.len();
        let base = self.of.entry(key.clone()).or_default();
        let before = base.sent.replace((gen_, ver, state));
        self.bytes -= before.map_or(0, |(.., state)| state.len());
    }

    /// Drops both versions of a key.
    pub(crate) fn forget(&mut self, key: &Key) {
        let Base { acked, sent } = self.of.remove(key).unwrap_or_default();
        self.bytes -= acked
            .iter()
            .chain(&sent)
            .map(|(.., it)| it.len())
            .sum::<usize>();
    }

    /// Records that the peer has acknowledged this version.
    pub(crate) fn keep(&mut self, key: &Key, (gen_, ver): (Epoch, u64)) {
        let is_it = |(of, sent, _): &mut VersionedState| (*of, *sent) == (gen_, ver);
        if let Some(base) = self.of.get_mut(key)
            && let Some(sent) = base.sent.take_if(is_it)
        {
            let before = base.acked.replace(sent);
            self.bytes -= before.map_or(0, |(.., state)| state.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    #[test]
    fn a_version_counts_when_the_peer_keeps_it() {
        let (key, gen_) = (Key::new(ActorKind(1), "a"), Epoch(1));
        let mut bases = Bases::default();
        let state = |ver: u64| Blob::from(ver.to_string().as_bytes());
        bases.send(&key, (gen_, 1), state(1));
        assert_eq!(bases.acked(&key, gen_), None);
        bases.keep(&key, (gen_, 1));
        bases.send(&key, (gen_, 2), state(2));
        bases.send(&key, (gen_, 3), state(3));
        bases.keep(&key, (gen_, 2));
        assert_eq!(bases.acked(&key, gen_), Some((1, state(1))));
        assert_eq!(bases.acked(&key, Epoch(2)), None);
        assert_eq!(bases.bytes, 2);
    }

    #[test]
    fn too_many_bytes_are_forgotten() {
        let mut bases = Bases::default();
        let large = Blob::from(&vec![7; BYTES_MAX / 4][..]);
        for name in ["a", "b", "c", "d", "e"] {
            bases.send(&Key::new(ActorKind(1), name), (Epoch(1), 1), large.clone());
        }
        assert_eq!((bases.of.len(), bases.bytes), (1, BYTES_MAX / 4));
        bases.limit_to(BYTES_MAX / 4);
        assert!(!bases.is_empty());
        bases.limit_to(BYTES_MAX / 5);
        assert!(bases.is_empty());
    }
}
