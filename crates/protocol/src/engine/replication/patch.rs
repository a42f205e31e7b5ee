//! Delta replication. For a large state, an owner sends its keeper only the changes: a *patch*
//! against the version that it has sent last. That version may still be in flight, since a link
//! keeps such frames in order.
//!
//! A keeper that has another version does not keep the copy, and reports that as for any other
//! copy. The owner then sends the whole state. The patch carries a hash of the new state, so a
//! keeper never diverges from its owner.
//!
//! Rule: **Patches** (frames).
//!
//! [`Patches`] owns the size threshold for a large state. It reads one slot, and records the sent
//! versions in the [`Bases`] of a peer.

use xxhash_rust::xxh3::xxh3_64;

use crate::delta::Delta;
use crate::engine::containers::bases::Bases;
use crate::engine::messages::{Copied, Patch};
use crate::engine::slots::{Rec, Slots};
use crate::types::{Key, NodeId};

/// The threshold for delta replication: a state of this size or more is large.
pub(crate) const LARGE_BYTES: usize = 4 * 1024;

/// Makes the patches of large states.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Patches {
    large_bytes: usize,
}

impl Patches {
    pub(crate) fn new(large_bytes: usize) -> Self {
        Self { large_bytes }
    }

    /// The size from which the log gets patches. The threshold is lower than for the network, since
    /// the owner writes the record too.
    pub(crate) fn logged_from(&self) -> usize {
        self.large_bytes / 2
    }

    /// The delta between this copy and the version that was sent last. None if the whole state
    /// should be sent.
    pub(crate) fn make(
        &self,
        key: &Key,
        slots: &Slots,
        peer: &NodeId,
        copied: Copied<'_>,
        bases: &mut Bases,
    ) -> Option<Patch> {
        let Copied {
            is_hold,
            gen_,
            ver,
            data: new,
        } = copied;
        if is_hold || new.len() < self.large_bytes {
            return None;
        }
        let own = slots.unswept().get(key)?.as_own()?;
        let acked = own.keepers.iter().find(|(id, _)| id == peer)?.1;
        let (of, base, old) = bases.replace(key, (gen_, ver, own.data.clone()))?;
        // A small version is no base, so the peer may have a later one than the base.
        if of != gen_ || base >= ver || Some(base) < acked {
            return None;
        }
        // The delta for the log usually has the same base, and checking it is cheaper.
        let delta = match slots.last_delta(key) {
            Some(delta) if base + 1 == ver && delta.makes(&old, new) => delta.clone(),
            Some(_) | None => Delta::between(&old, new),
        };
        delta.is_small_for(new).then(|| Patch {
            key: key.clone(),
            gen_,
            ver,
            base,
            delta,
            hash: xxh3_64(new),
        })
    }
}

impl Patch {
    /// The new state, if the record has the base version of the patch.
    pub(crate) fn apply_to(&self, rec: &Rec) -> Option<Vec<u8>> {
        if (rec.gen_, rec.ver) != (self.gen_, self.base) {
            return None;
        }
        self.apply(&rec.data)
    }

    /// The new state, if `old` is the right base.
    fn apply(&self, old: &[u8]) -> Option<Vec<u8>> {
        let new = self.delta.apply(old)?;
        (xxh3_64(&new) == self.hash).then_some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::dedup::{DEDUP_WINDOW_LEN, DedupWindow, Ids};
    use crate::snapshot::{Snapshot, SnapshotContent};
    use crate::types::{ActorKind, Epoch, RequestId};

    /// A busy actor has 140 KB of old client ids.
    #[test]
    fn the_old_ids_and_replies_of_clients_are_not_sent_with_each_call() {
        const CALLS: usize = 4_000;
        const EARLIER: usize = 15_000;
        let mut dedup = DedupWindow::default();
        let mut call = |n: usize| {
            let once = Some(RequestId(n as u128 * 0x9e37_79b9_7f4a_7c15));
            let ids = Ids {
                once,
                ..Ids::default()
            };
            dedup.remember(ids, &n.to_le_bytes(), DEDUP_WINDOW_LEN);
            let content = SnapshotContent::State(n.to_le_bytes()[..].into());
            let snapshot = Snapshot {
                content,
                dedup: dedup.clone(),
                ..Snapshot::default()
            };
            let mut written = Vec::new();
            codec::write(&snapshot, &mut written).expect("it serializes");
            written
        };
        let mut before = (0..EARLIER).map(&mut call).last().expect("many");
        let mut sent = 0;
        for n in EARLIER..EARLIER + CALLS {
            let now = call(n);
            let delta = Delta::between(&before, &now);
            assert_eq!(delta.apply(&before).as_ref(), Some(&now));
            sent += delta.len();
            before = now;
        }
        assert!(before.len() > 100 * 1024, "{}", before.len());
        assert!(sent / CALLS < 350, "{} bytes for each call", sent / CALLS);
    }

    #[test]
    fn a_patch_makes_the_new_state_of_the_old_one_and_of_no_other() {
        let mut patch = Patch {
            key: Key::new(ActorKind(1), "a"),
            gen_: Epoch(1),
            ver: 2,
            base: 1,
            delta: Delta::between(b"one two", b"one and two"),
            hash: xxh3_64(b"one and two"),
        };
        assert_eq!(
            patch.apply(b"one two").as_deref(),
            Some(&b"one and two"[..])
        );
        assert_eq!(patch.apply(b"one_two"), None);
        assert_eq!(patch.apply(b"one"), None);
        patch.hash += 1;
        assert_eq!(patch.apply(b"one two"), None);
    }
}
