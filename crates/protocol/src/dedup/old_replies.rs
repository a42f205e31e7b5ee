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
//! The invariant: the id of each old reply is among the old ids, in the same order. The reply is
//! dropped when its id expires, so it never answers a later use of that id.
//!
//! Old replies are serialized as ordinary entries, and the invariant identifies them.

use std::ops::Range;

use super::super::types::RequestId;
use super::entry::{DedupEntry, entries_of, first_of, prefix_bytes};
use super::old_ids::OldIds;

/// How many bytes the old replies have together, with their ids and fingerprints.
pub(super) const OLD_REPLIES_BYTES_MAX: usize = 6 * 1024;

/// The greatest length of an old reply. A longer one would displace many others.
const OLD_REPLY_MAX: usize = 200;

/// The old replies at the front of a window's entries, as their length in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct OldReplies(usize);

impl OldReplies {
    /// Finds the old replies in deserialized entries.
    pub(super) fn among(entries: &[u8], ids: &OldIds) -> Self {
        let is_old = |entry: &DedupEntry<'_>, _| Self::accept(entry) && has_old_id(entry, ids);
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
        self.drop_while(entries, |_, offset| offset < excess);
    }

    /// Makes the reply to this id the latest, if there is one, since its id was added again.
    pub(super) fn renew(self, entries: &mut [u8], once: RequestId) {
        let start = prefix_bytes(&entries[..self.0], |entry, _| entry.once != Some(once));
        let old = &mut entries[start..self.0];
        if let Some((_, younger)) = first_of(old) {
            let len = younger.len();
            old.rotate_right(len);
        }
    }

    /// Drops the replies whose ids are no longer among the old ids.
    pub(super) fn expire(&mut self, entries: &mut Vec<u8>, ids: &OldIds) {
        self.drop_while(entries, |entry, _| !has_old_id(entry, ids));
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

    fn drop_while(
        &mut self,
        entries: &mut Vec<u8>,
        drops: impl Fn(&DedupEntry<'_>, usize) -> bool,
    ) {
        let dropped = prefix_bytes(&entries[..self.0], drops);
        entries.drain(..dropped);
        self.0 -= dropped;
    }
}

fn has_old_id(entry: &DedupEntry<'_>, ids: &OldIds) -> bool {
    entry.once.and_then(|once| ids.has_failed(once)).is_some()
}
