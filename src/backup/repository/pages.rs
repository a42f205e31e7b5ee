//! The pages that an actor needs beside its own line: the archived ones that have left its outbox.
//! A partial restore, an import and a loss can each leave an actor without them.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::manifest::hex;
use crate::protocol::history::SegmentId;
use crate::protocol::types::Key;
use crate::saved::{SavedContent, SavedHistory};

/// Consecutive pages of one segment. The field names are those of an index file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct PageRange {
    /// As in the `segments` of an export line.
    #[serde(with = "hex")]
    id: u64,
    on_disk: bool,
    first: u64,
    last: u64,
}

impl PageRange {
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let segment = SegmentId {
            nonce: self.id,
            is_on_disk: self.on_disk,
        };
        (self.first..=self.last).map(move |index| segment.key(index))
    }
}

pub(super) fn needed_pages(content: &SavedContent) -> Box<[PageRange]> {
    let receivers: HashSet<&str> = content.sends().iter().map(|send| &*send.key).collect();
    let mut ranges = Vec::<PageRange>::new();
    for (segment, index) in content.histories().flat_map(SavedHistory::page_ids) {
        match ranges.last_mut() {
            _ if !receivers.is_empty() && receivers.contains(segment.key(index).name()) => {}
            Some(range) if range.id == segment.nonce && range.last + 1 == index => {
                range.last = index
            }
            _ => ranges.push(PageRange {
                id: segment.nonce,
                on_disk: segment.is_on_disk,
                first: index,
                last: index,
            }),
        }
    }
    ranges.into()
}
