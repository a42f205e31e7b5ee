//! What the keepers store of a server: its state, the call that it wants later, and its memory of requests.

use serde::{Deserialize, Serialize};

use super::blob::{self, Blob, Raw, VALUE_BYTES_MAX};
use super::growing::{self, Later};
use super::ring::{RING_BYTES_MAX, Ring};

/// The largest backup: a state, the call of a timer, a long reply, and the short replies and ids that a server remembers. It is
/// below the longest frame of the transport.
pub(crate) const BACKUP_BYTES_MAX: usize = 3 * VALUE_BYTES_MAX + 3 * RING_BYTES_MAX;

/// What the keepers store of a server.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// The state. This must be the first field, for [`is_blank`] and [`due`].
    pub content: Content<Blob>,
    /// The latest requests that the state includes, with their replies. No field follows that changes often: most of a large ring
    /// stays as it is, and a patch leaves out the common end.
    pub ring: Ring,
    /// What later releases add. It belongs to the state, and ends with it.
    #[serde(default)]
    pub later: Later,
}

/// The state of a server, as the layer above encodes it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Content<B> {
    /// No call has succeeded since the server was created or deleted.
    #[default]
    Nothing,
    /// The state.
    State(B),
    /// The state of a server that wants a call later.
    Timed(Timer<B>, B),
}

/// A call that a server wants to get later: see `engine/timers.rs`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Timer<B> {
    /// When, in milliseconds since 1970. This must be the first field, for [`due`].
    pub due: u64,
    /// How many milliseconds after the call that asked for it. This must be the second field, for [`timer`].
    pub after: u64,
    /// The call, as the layer above encodes it.
    pub call: B,
    /// What later releases add.
    #[serde(default)]
    pub later: Later,
}

impl<B> Timer<B> {
    /// A timer that rings `after` so many milliseconds, at the time `due`.
    pub fn new(due: u64, after: u64, call: B) -> Self {
        Self {
            due,
            after,
            call,
            later: Later::default(),
        }
    }
}

impl<B> Content<B> {
    /// The state, if there is one.
    pub fn state(&self) -> Option<&B> {
        match self {
            Self::Nothing => None,
            Self::State(state) | Self::Timed(_, state) => Some(state),
        }
    }
}

/// Whether an encoded [`Snapshot`] has no state, so that the next call creates the server anew.
pub fn is_blank(snapshot: &[u8]) -> bool {
    snapshot.first().is_none_or(|variant| *variant == 0)
}

/// When the server of an encoded [`Snapshot`] wants a call.
pub fn due(snapshot: &[u8]) -> Option<u64> {
    timer(snapshot).map(|(due, _)| due)
}

/// When the server of an encoded [`Snapshot`] wants a call, and how many milliseconds after it has asked for it.
pub fn timer(snapshot: &[u8]) -> Option<(u64, u64)> {
    match snapshot {
        [2, rest @ ..] => {
            let timer = growing::next(&mut &*rest)?;
            growing::read(timer).ok()
        }
        _ => None,
    }
}

/// A [`Snapshot`] that borrows its contents, for encoding.
#[derive(Debug, Serialize)]
pub struct SnapshotRef<'a> {
    /// As in [`Snapshot::content`].
    pub content: Content<Raw<'a>>,
    /// As in [`Snapshot::ring`].
    pub ring: &'a Ring,
    /// As in [`Snapshot::later`].
    pub later: &'a Later,
}

impl SnapshotRef<'_> {
    /// Encodes the snapshot, within [`BACKUP_BYTES_MAX`].
    pub(crate) fn encode(&self) -> Result<Blob, String> {
        blob::collect_within(BACKUP_BYTES_MAX, |to| {
            growing::write(self, to).map_err(|error| format!("it cannot be written: {error}"))
        })
    }
}

impl Snapshot {
    /// Decodes a snapshot.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        growing::read(bytes).map_err(|error| format!("it cannot be read: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::ring::{Ids, RING_LEN};
    use super::super::types::RequestId;
    use super::*;

    #[test]
    fn a_snapshot_has_a_limit() {
        let encode = |len| {
            let state = vec![7; len];
            let (content, ring, later) = (
                Content::State(Raw(&state)),
                &Ring::default(),
                &Later::default(),
            );
            SnapshotRef {
                content,
                ring,
                later,
            }
            .encode()
        };
        assert!(encode(BACKUP_BYTES_MAX).is_err_and(|reason| reason.contains("the limit is")));
        assert!(encode(BACKUP_BYTES_MAX - 16).is_ok());
    }

    #[test]
    fn a_snapshot_survives_its_encoding() {
        let mut ring = Ring::default();
        let ids = Ids {
            once: Some(RequestId(7)),
            ..Ids::default()
        };
        ring.remember(ids, b"reply", RING_LEN);
        let (state, call) = (&b"state"[..], &b"call"[..]);
        let timer = Timer::new(1 << 40, 7, Raw(call));
        for (content, is_empty, when) in [
            (Content::Nothing, true, None),
            (Content::State(Raw(state)), false, None),
            (Content::Timed(timer, Raw(state)), false, Some(1 << 40)),
        ] {
            let snapshot = SnapshotRef {
                content,
                ring: &ring,
                later: &Later::default(),
            };
            let mut bytes = Vec::new();
            growing::write(&snapshot, &mut bytes).expect("it has a form");
            assert_eq!((is_blank(&bytes), due(&bytes)), (is_empty, when));
            assert_eq!(super::timer(&bytes), when.map(|due| (due, 7)));
            let read: Snapshot = growing::read(&bytes).expect("it is whole");
            assert_eq!(read.ring, ring);
            let read = read.content.state().map(|state| &**state);
            assert_eq!(read, (!is_empty).then_some(state));
        }
        assert_eq!((is_blank(&[]), due(&[]), due(&[2])), (true, None, None));
    }
}
