//! Reads the serialized entries of a dedup window.

use super::super::types::RequestId;
use super::fingerprint::Fingerprint;
use super::issuer::{SPAN_MAX, latest_finished};

/// Marks a length that does not fit into one byte. The next four bytes hold it.
pub(super) const LONG: u8 = u8::MAX;

/// Marks, in place of the span, an id from a client. No span is that long.
pub(super) const OF_CLIENT: u16 = u16::MAX;

/// Like [`OF_CLIENT`], for a request that a node has forwarded. The id from that node follows.
pub(super) const FORWARDED: u16 = u16::MAX - 1;

const _: () = assert!(SPAN_MAX < FORWARDED);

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
    pub(super) fingerprint: Fingerprint,
}

impl DedupEntry<'_> {
    /// The id from the client, or else the id from the node.
    pub(super) fn main_id(&self) -> Option<RequestId> {
        self.once.or(self.id)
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
    let fingerprint = once.map(|once| Fingerprint::take(once, &mut remaining));
    let entry = DedupEntry {
        once,
        id,
        span,
        reply,
        fingerprint: fingerprint.unwrap_or_default(),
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
