//! Collects the changed hashes of one shard, also between two restore points.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::node::admin::requests::backup::{BackupReply, BackupRequest, Blob};

use crate::backup::client::unexpected;

/// The command's side of change tracking. Polls may overlap and may be cancelled, since the cursor
/// advances only after all hashes up to it have been added.
#[derive(Default)]
pub(super) struct ChangeCollector {
    /// None before the tracking has started, and after it has lapsed.
    cursor: RefCell<Option<Blob>>,
    hashes: RefCell<BTreeSet<u64>>,
}

impl ChangeCollector {
    pub(super) fn is_tracking(&self) -> bool {
        self.cursor.borrow().is_some()
    }

    /// Adds the changes since the last poll. Without a cursor, this starts the tracking.
    pub(super) async fn poll(
        &self,
        shard: u32,
        ask: impl AsyncFn(BackupRequest) -> Result<BackupReply, String>,
    ) -> Result<(), String> {
        let old_cursor = self.cursor.borrow().clone();
        let mut new_cursor = None;
        let mut start = Some(0);
        while let Some(from) = start {
            let since = old_cursor.clone();
            match ask(BackupRequest::Changes { shard, from, since }).await? {
                BackupReply::Changes {
                    hashes,
                    next,
                    cursor,
                } => {
                    self.hashes.borrow_mut().extend(hashes);
                    new_cursor.get_or_insert(cursor);
                    start = next;
                }
                BackupReply::Lapsed => {
                    self.stop();
                    return Ok(());
                }
                _ => return Err(unexpected()),
            }
        }
        if *self.cursor.borrow() == old_cursor {
            self.cursor.replace(new_cursor);
        }
        Ok(())
    }

    /// Takes the collected hashes. None if changes may have been missed.
    pub(super) fn take(&self) -> Option<BTreeSet<u64>> {
        self.is_tracking().then(|| self.hashes.take())
    }

    pub(super) fn stop(&self) {
        self.cursor.take();
        self.hashes.take();
    }
}
