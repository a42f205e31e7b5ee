//! The small replies to clients that are older than an actor's latest ones. On a shared actor,
//! other clients fill the dedup window before a retry arrives, so these are limited by their bytes.
//!
//! ```text
//!   entries:  old replies, up to 6 KiB │ the latest 32 of each sort
//! ```
//! An old reply decides nothing about execution. Its ids are recorded as evicted, and only a
//! request that must not be executed searches the old replies. So an actor scans none of them for a
//! new request.
//!
//! The invariant: the id of each old reply is among the kept ids. The reply is dropped when its id
//! leaves the actor's window, so it never answers a later use of that id.
//!
//! Old replies are serialized as ordinary entries, and the invariant identifies them.

use std::ops::Range;

use super::super::types::RequestId;
use super::entry::{DedupEntry, entries_of, first_of, prefix_bytes};
use super::kept_ids::KeptIds;

/// How many bytes the old replies have together, with their ids and fingerprints.
pub(super) const OLD_REPLIES_BYTES_MAX: usize = 6 * 1024;

/// The greatest length of an old reply. A longer one would displace many others.
const OLD_REPLY_MAX: usize = 200;

/// The old replies at the front of a window's entries, as their length in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct OldReplies(usize);

impl OldReplies {
    /// Finds the old replies in deserialized entries.
    pub(super) fn among(entries: &[u8], ids: &KeptIds) -> Self {
        let is_old = |entry: &DedupEntry<'_>, _| Self::accept(entry) && ids.has_id_of(entry);
        Self(prefix_bytes(entries, is_old))
    }

    /// Whether an entry can become an old reply.
    pub(super) fn accept(entry: &DedupEntry<'_>) -> bool {
        entry.once.is_some() && entry.reply.len() <= OLD_REPLY_MAX
    }

    /// The offset at which the latest entries begin.
    pub(super) fn end(self) -> usize {
        self.0
    }

    /// The old reply to the request with this client id.
    pub(super) fn find(self, entries: &[u8], once: RequestId) -> Option<&[u8]> {
        let entry = entries_of(&entries[..self.0]).find(|entry| entry.once == Some(once))?;
        Some(entry.reply)
    }

    /// Adds the entry in this range, and drops the oldest replies beyond the limit.
    pub(super) fn add(&mut self, entries: &mut Vec<u8>, entry: Range<usize>) {
        entries[self.0..entry.end].rotate_right(entry.len());
        self.0 += entry.len();
        let excess = self.0.saturating_sub(OLD_REPLIES_BYTES_MAX);
        let dropped = prefix_bytes(&entries[..self.0], |_, offset| offset < excess);
        entries.drain(..dropped);
        self.0 -= dropped;
    }

    /// Drops the replies that match, wherever they are.
    pub(super) fn remove(
        &mut self,
        entries: &mut Vec<u8>,
        matches: impl Fn(&DedupEntry<'_>) -> bool,
    ) {
        let mut from = 0;
        while let Some((entry, younger)) = first_of(&entries[from..self.0]) {
            let to = self.0 - younger.len();
            if matches(&entry) {
                entries.drain(from..to);
                self.0 -= to - from;
            } else {
                from = to;
            }
        }
    }
}
