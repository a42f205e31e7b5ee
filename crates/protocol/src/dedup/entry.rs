//! Reads and writes the serialized entries of a dedup window.
//!
//! ```text
//!   id │ span or marker │ [id from the node] │ length │ [details] reply │ [call hash]
//!   details:  0xfe │ their length │ stamp │ fingerprint
//! ```
//! Only the entry of a client's id can have details. No stored reply begins with their first byte.

use serde::{Deserialize, Serialize};

use super::super::blob::Blob;
use super::super::types::RequestId;
use super::call_hash::CallHash;
use super::client_id::{IdOrigin, IdStamp};
use super::fingerprint::Fingerprint;
use super::issuer::{SPAN_MAX, latest_finished};

/// Marks that details precede the reply.
const DETAILS: u8 = 0xfe;

/// Marks a length that does not fit into one byte. The next four bytes hold it.
const LONG: u8 = u8::MAX;

/// Marks, in place of the span, an id from a client. No span is that long.
const OF_CLIENT: u16 = u16::MAX;

/// Like [`OF_CLIENT`], for a request that a node has forwarded. The id from that node follows.
const FORWARDED: u16 = u16::MAX - 1;

const _: () = assert!(SPAN_MAX < FORWARDED);

/// The stamp and the call fingerprint that an entry stores with a client id. The default is empty,
/// which release 0.2.19 can read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IdDetails(Blob);

impl IdDetails {
    /// The details of a request that runs at this Unix time.
    pub fn new(origin: IdOrigin, fingerprint: &Fingerprint, now_ms: u64) -> Self {
        let IdStamp(stamp) = origin.stamp().unwrap_or(IdStamp::of_actor(now_ms));
        let mut bytes = [0; u8::MAX as usize];
        let len = stamp.len() + fingerprint.bytes().len();
        bytes[..stamp.len()].copy_from_slice(&stamp);
        bytes[stamp.len()..len].copy_from_slice(fingerprint.bytes());
        Self(bytes[..len].into())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether they belong to another call than that of the fingerprint.
    pub(crate) fn contradict(&self, fingerprint: &Fingerprint) -> bool {
        fingerprint.contradicts(self.0.get(size_of::<IdStamp>()..).unwrap_or_default())
    }
}

/// A remembered request.
#[derive(Clone, Copy)]
pub(super) struct DedupEntry<'a> {
    /// The id from the client.
    pub(super) once: Option<RequestId>,
    /// The id from a node.
    pub(super) id: Option<RequestId>,
    /// See [`Issuer::span`](super::Issuer::span). It counts only if the client gave no id.
    pub(super) span: u16,
    pub(super) reply: &'a [u8],
    /// The bytes of an [`IdDetails`].
    pub(super) details: &'a [u8],
    pub(super) call_hash: CallHash,
}

impl DedupEntry<'_> {
    /// The id from the client, or else the id from the node.
    pub(super) fn main_id(&self) -> Option<RequestId> {
        self.once.or(self.id)
    }

    /// The stamp of the id from the client, if a node has generated it.
    pub(super) fn generated_at(&self) -> Option<IdStamp> {
        self.stamp().filter(|stamp| stamp.is_generated())
    }

    /// The Unix time at which the request ran, if its client has chosen the id.
    pub(super) fn chosen_at(&self) -> Option<u64> {
        self.stamp()
            .filter(|stamp| !stamp.is_generated())
            .map(IdStamp::time_ms)
    }

    fn stamp(&self) -> Option<IdStamp> {
        self.details.first_chunk().copied().map(IdStamp)
    }

    /// The bytes of its [`Fingerprint`].
    pub(super) fn fingerprint(&self) -> &[u8] {
        self.details.get(size_of::<IdStamp>()..).unwrap_or_default()
    }

    /// Whether the request failed. The layer above flags that in the lowest bit of the reply's
    /// first byte.
    pub(super) fn has_failed(&self) -> bool {
        self.reply.first().is_some_and(|first| first & 1 == 1)
    }

    /// Whether the span of this entry shows that request `id` is finished: its reply has arrived,
    /// or it was abandoned.
    pub(super) fn is_after(&self, id: RequestId) -> bool {
        self.latest_finished()
            .is_some_and(|finished| id.issuer() == finished.issuer() && id <= finished)
    }

    /// The latest id that the span of this entry shows to be finished.
    pub(super) fn latest_finished(&self) -> Option<RequestId> {
        latest_finished(self.id.filter(|_| self.once.is_none())?, self.span)
    }

    /// Appends the serialized form.
    pub(super) fn push_to(self, entries: &mut Vec<u8>) {
        let (first, second, span) = match (self.once, self.id) {
            (Some(once), None) => (once, None, OF_CLIENT),
            (Some(once), Some(id)) => (once, Some(id), FORWARDED),
            (None, Some(id)) => (id, None, self.span.min(SPAN_MAX)),
            (None, None) => return,
        };
        entries.extend(<[u8; 16]>::from(first));
        entries.extend(span.to_le_bytes());
        if let Some(second) = second {
            entries.extend(<[u8; 16]>::from(second));
        }
        let has_details =
            self.once.is_some() && (!self.details.is_empty() || self.reply.starts_with(&[DETAILS]));
        let length = self.reply.len() + usize::from(has_details) * (2 + self.details.len());
        match u8::try_from(length) {
            Ok(length) if length != LONG => entries.push(length),
            _ => {
                let length = u32::try_from(length).expect("a reply is shorter than 4 GiB");
                entries.push(LONG);
                entries.extend(length.to_le_bytes());
            }
        }
        if has_details {
            entries.extend([DETAILS, self.details.len() as u8]);
            entries.extend_from_slice(self.details);
        }
        entries.extend_from_slice(self.reply);
        if let Some(once) = self.once {
            self.call_hash.push(once, entries);
        }
    }
}

/// Splits off the first entry. `None` if there is no complete one.
#[inline(always)]
pub(super) fn first_of(entries: &[u8]) -> Option<(DedupEntry<'_>, &[u8])> {
    let (id, remaining) = entries.split_first_chunk::<16>()?;
    let (span, mut remaining) = remaining.split_first_chunk::<2>()?;
    let (id, span) = (RequestId::from(*id), u16::from_le_bytes(*span));
    let (once, id) = match span {
        OF_CLIENT => (Some(id), None),
        FORWARDED => {
            let (of_node, after) = remaining.split_first_chunk::<16>()?;
            remaining = after;
            (Some(id), Some(RequestId::from(*of_node)))
        }
        _ => (None, Some(id)),
    };
    let (&short, mut remaining) = remaining.split_first()?;
    let mut length = u32::from(short);
    if short == LONG {
        let (long, after) = remaining.split_first_chunk::<4>()?;
        (length, remaining) = (u32::from_le_bytes(*long), after);
    }
    let (reply, mut remaining) = remaining.split_at_checked(usize::try_from(length).ok()?)?;
    let (details, reply) = match reply {
        [DETAILS, len, tail @ ..] if once.is_some() => tail.split_at_checked(usize::from(*len))?,
        reply => (&[][..], reply),
    };
    let call_hash = once.map(|once| CallHash::take(once, &mut remaining));
    let entry = DedupEntry {
        once,
        id,
        span,
        reply,
        details,
        call_hash: call_hash.unwrap_or_default(),
    };
    Some((entry, remaining))
}

/// The complete entries in these bytes.
pub(super) fn entries_of(mut remaining: &[u8]) -> impl Iterator<Item = DedupEntry<'_>> {
    std::iter::from_fn(move || {
        let (entry, younger) = first_of(remaining)?;
        remaining = younger;
        Some(entry)
    })
}

/// All replies in these entries, each with its id.
pub(crate) fn replies(entries: &[u8]) -> impl Iterator<Item = (RequestId, &[u8])> {
    entries_of(entries).filter_map(|entry| Some((entry.main_id()?, entry.reply)))
}

/// The size of the leading entries that match. The predicate also gets the offset of each.
pub(super) fn prefix_bytes(
    entries: &[u8],
    matches: impl Fn(&DedupEntry<'_>, usize) -> bool,
) -> usize {
    let mut offset = 0;
    while let Some((entry, younger)) = first_of(&entries[offset..])
        && matches(&entry, offset)
    {
        offset = entries.len() - younger.len();
    }
    offset
}
