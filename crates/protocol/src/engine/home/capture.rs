//! A home's answers to the key scans of a backup: versions, changed hashes and unavailable hashes.
//! These answers load no stub. `key_scan.rs` runs the scan; `slots/changes.rs` has the argument.

use std::ops::Range;

use crate::engine::epoch::context::StepContext;
use crate::engine::selection::{CapturePage, ChangeCursor, ListedVersion, Page};
use crate::engine::slots::{Slot, Slots};
use crate::snapshot::is_tombstone;
use crate::types::Key;

/// The page with the versions of these records, which ascend by hash and end before `to`. A damaged
/// stub is listed like any other: a backup that has its version needs no bytes.
pub(super) fn versions<'a>(
    records: impl Iterator<Item = (Key, &'a Slot)>,
    mut to: u64,
    bytes_max: usize,
) -> Page {
    let mut page = CapturePage::default();
    let mut bytes = 0;
    for (key, slot) in records {
        bytes += size_of::<ListedVersion>() + key.name().len();
        let last = page.versions.last();
        if bytes > bytes_max && last.is_some_and(|last| last.key.hash() < key.hash()) {
            to = key.hash();
            break;
        }
        let (gen_, ver) = slot.version();
        page.versions.push(ListedVersion {
            key,
            gen_,
            ver,
            is_tombstone: is_tombstone(slot.data()),
        });
    }
    Page::of_backups(to, Vec::new()).with(page)
}

/// The page with the changed hashes from the start of `range`.
pub(super) fn changes(
    cx: &StepContext,
    slots: &mut Slots,
    since: Option<&[ChangeCursor]>,
    mut range: Range<u64>,
    bytes_max: usize,
) -> Page {
    let tracker = slots.changes();
    let mut page = CapturePage::default();
    page.cursors.push(tracker.next_round(cx));
    if let Some(cursors) = since {
        match tracker.since(cx, cursors, &range) {
            Some(hashes) => page.changed = hashes,
            None => page.has_lapsed = true,
        }
    }
    let count_max = (bytes_max / size_of::<u64>()).max(1);
    if page.changed.len() > count_max {
        range.end = *page.changed.select_nth_unstable(count_max).1;
        page.changed = page.changed[..count_max].to_vec();
    }
    page.changed.sort_unstable();
    Page::of_backups(range.end, Vec::new()).with(page)
}

/// Whether this node is the home of `hash`, and a key with it waits in an outage. A hash without a
/// record does not tell its actor type, so it counts as a key that a disk may restore.
pub(super) fn is_unavailable(cx: &StepContext, slots: &Slots, hash: u64) -> bool {
    if cx.proof.is_needless() || !cx.layout.is_home_of_hash(hash) {
        return false;
    }
    let mut records = slots.unswept().with_hash(hash).peekable();
    match records.peek() {
        Some(_) => records.any(|(key, slot)| slot.lacks_proof(cx, &key)),
        None => cx.proof.is_lacking_for_hash(hash, None),
    }
}
