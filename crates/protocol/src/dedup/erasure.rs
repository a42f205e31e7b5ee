//! Evicts chosen replies for an erasure. A reply may quote data that was deleted since, and a quiet
//! actor would keep it for ever.
//!
//! Rule: **Erased replies** (erasure).
//!
//! - *No request is executed twice.* An entry leaves by the ordinary eviction, which records its
//!   ids. That is safe in any order, since a high-water mark only rises. The ids of an old reply
//!   are recorded already, and the other old replies keep their order.
//! - *No client id expires early.* The next clock reading may drop the ids of all failures, if the
//!   previous one is older than the window. But each entry is at least as old as that reading.
//! - *The keepers lose the replies too.* The request makes a version even if it finds no reply,
//!   since a read may have evicted the reply without a version (`shard/backup/mod.rs`).

use super::entry::DedupEntry;
use super::{DedupWindow, Remainder};
use crate::defect::{Defect, Planted};
use crate::types::RequestId;

impl DedupWindow {
    /// Evicts the replies with these ids, also the old ones.
    pub fn evict_replies(&mut self, ids: &[RequestId], planted: Planted) {
        let is_chosen =
            |entry: &DedupEntry<'_>| entry.main_id().is_some_and(|id| ids.contains(&id));
        if planted.has(Defect::IdErasedWithReply) {
            self.retain(|entry| !is_chosen(&entry));
        }
        while self.evict_oldest(Remainder::Id, is_chosen).is_some() {}
        if let Some(evicted) = &mut self.evicted {
            evicted.replies.remove(&mut self.entries, is_chosen);
        }
    }
}
