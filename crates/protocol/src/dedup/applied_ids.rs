//! The latest chosen ids that were applied, and have left the actor's window. They show that a late
//! retry, such as that of a webhook, must not run again.
//!
//! Rule: **Applied ids** (retries).
//!
//! An applied id moves here when `old_ids.rs` lets it go, so later than its call. It leaves after a
//! day by the wall clock, or when [`APPLIED_IDS`] others have followed it.

use std::ops::Deref;

use super::client_id::short_id;
use crate::types::RequestId;

/// How many applied ids outlast the window.
pub const APPLIED_IDS: usize = 256;

/// For how long they do.
pub const APPLIED_MS: u64 = 24 * 60 * 60 * 1_000;

const MINUTE_MS: u64 = 60_000;

/// An item is a short id, and the minute in which it has come here.
const ITEM_BYTES: usize = 12;

/// The items, newest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct AppliedIds<B = Vec<u8>>(pub(super) B);

impl<B: Deref<Target = [u8]>> AppliedIds<B> {
    pub(super) fn contains(&self, id: RequestId) -> bool {
        let wanted = short_id(id, false).to_le_bytes();
        self.items().iter().any(|item| item[..8] == wanted)
    }

    fn items(&self) -> &[[u8; ITEM_BYTES]] {
        self.0.as_chunks().0
    }
}

impl AppliedIds {
    /// Adds short ids, which begin with the newest.
    pub(super) fn add(&mut self, short_ids: &[u64], now_ms: u64) {
        let minute = now_ms.div_ceil(MINUTE_MS) as u32;
        let mut items = Vec::new();
        for short_id in short_ids {
            items.extend(short_id.to_le_bytes());
            items.extend(minute.to_le_bytes());
        }
        self.0.splice(0..0, items);
        self.0.truncate(APPLIED_IDS * ITEM_BYTES);
    }

    /// Drops the oldest ids, if their day is over.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let is_young = |&[.., a, b, c, d]: &[u8; ITEM_BYTES]| {
            now_ms <= u64::from(u32::from_le_bytes([a, b, c, d])) * MINUTE_MS + APPLIED_MS
        };
        let oldest = self.items().iter().rposition(is_young);
        self.0.truncate(oldest.map_or(0, |at| at + 1) * ITEM_BYTES);
    }
}
