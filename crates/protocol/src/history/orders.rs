//! The sends that store and delete the records of pages. Their receivers are actors of two built-in
//! types, which every node hosts.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, format_smolstr};

use super::page::HistoryPage;
use crate::blob::Blob;
use crate::codec;
use crate::sends::QueuedSend;
use crate::types::{ActorKind, Epoch, Key, PAGE_TYPES, is_page};

/// To how many pages a deleted page passes the deletion on.
const FAN_OUT: u64 = 8;

/// MessagePack's marker for bytes whose length follows in four bytes.
const BYTES: u8 = 0xc6;

/// Identifies a segment in the keys of its pages.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SegmentId {
    /// A random number.
    pub nonce: u64,
    /// Whether the pages are persisted, as their actor is.
    pub is_on_disk: bool,
}

/// Consecutive pages of a segment, by their indexes.
pub type PageRun = (SegmentId, Range<u64>);

/// The call that a page gets.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum PageOrder {
    /// Store this page of the actor with this type name and key.
    Store(SmolStr, SmolStr, HistoryPage),
    /// Delete these pages of this segment. The receiver is the first of them.
    Delete(SegmentId, Range<u64>),
}

impl SegmentId {
    /// The key of the page with this index.
    pub fn key(self, index: u64) -> Key {
        let kind = ActorKind::of(PAGE_TYPES[usize::from(self.is_on_disk)]);
        Key::new(kind, format_smolstr!("{:016x}.{index}", self.nonce))
    }

    /// The pages of this segment that still wait in an outbox, in order.
    pub(crate) fn unsettled(self, outbox: &[QueuedSend]) -> impl Iterator<Item = HistoryPage> {
        let to_pages = outbox.iter().filter(|it| is_page(it.to.kind()));
        to_pages.filter_map(move |send| match PageOrder::of_call(&send.call)? {
            PageOrder::Store(.., page) if send.to == self.key(page.index) => Some(page),
            PageOrder::Store(..) | PageOrder::Delete(..) => None,
        })
    }

    /// The indexes below and above the pages that these runs have under this id. A history may
    /// have split the segment.
    pub(super) fn around(self, runs: impl Iterator<Item = PageRun>) -> [Range<u64>; 2] {
        let mut own = runs.filter(|(id, _)| *id == self).peekable();
        let from = own.peek().map_or(0, |(_, first)| first.start);
        let end = own.last().map_or(0, |(_, last)| last.end);
        [0..from, end..u64::MAX]
    }

    /// The sends that delete these pages. Each range begins at one of `starts`, or with the first.
    pub(super) fn deletions(
        self,
        pages: Range<u64>,
        starts: impl IntoIterator<Item = u64>,
    ) -> Vec<QueuedSend> {
        let inner = starts.into_iter().filter(|it| pages.contains(it));
        let mut bounds = Vec::from_iter(inner.chain([pages.start.min(pages.end), pages.end]));
        bounds.sort_unstable();
        bounds.dedup();
        let delete = |it: &[u64]| PageOrder::Delete(self, it[0]..it[1]).send_to(self.key(it[0]));
        bounds.windows(2).map(delete).collect()
    }

    /// The sends with which the first of these pages passes their deletion on, as a tree.
    pub fn pass_on(self, pages: Range<u64>) -> Vec<QueuedSend> {
        let rest = pages.start.saturating_add(1)..pages.end;
        let share = rest.end.saturating_sub(rest.start).div_ceil(FAN_OUT);
        self.deletions(rest.clone(), rest.step_by(share.max(1) as usize))
    }
}

impl PageOrder {
    /// Parses the call of a send.
    pub fn of_call(call: &[u8]) -> Option<Self> {
        // An import writes the shortest header.
        let length_bytes = match call.first()? {
            0xc4 => 1,
            0xc5 => 2,
            _ => 4,
        };
        codec::read(call.get(1 + length_bytes..)?).ok()
    }

    /// The deletions in an outbox that an import replaces, except those of the `kept` pages. No
    /// other record knows of the others any more.
    pub fn pending_deletions(outbox: &[QueuedSend], kept: &[PageRun]) -> Vec<QueuedSend> {
        let to_pages = outbox.iter().filter(|send| is_page(send.to.kind()));
        let mut sends = Vec::new();
        for order in to_pages.filter_map(|send| Self::of_call(&send.call)) {
            if let Self::Delete(id, pages) = order {
                for around in id.around(kept.iter().cloned()) {
                    let range = pages.start.max(around.start)..pages.end.min(around.end);
                    sends.append(&mut id.deletions(range, []));
                }
            }
        }
        sends
    }

    /// The send with this order. Its call is a byte string in MessagePack, like any actor's.
    pub(super) fn send_to(&self, to: Key) -> QueuedSend {
        let mut call = vec![BYTES, 0, 0, 0, 0];
        codec::write(self, &mut call).expect("our own messages can be serialized");
        let len = (call.len() - 5) as u32;
        call[1..5].copy_from_slice(&len.to_be_bytes());
        QueuedSend {
            to,
            number: 0,
            made_ms: 0,
            epoch: Epoch(0),
            call: Blob::from(call),
            or_else: None,
            result_at: None,
            ignores_failure: false,
            options: None,
        }
    }
}
