//! Reads a sample of the cluster's records, for `stop_check.rs`. A node that a rollout has just
//! replaced owns few actors, so it would otherwise notice late that it cannot read them.

use std::collections::{BTreeMap, BTreeSet};

use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::node::admin::requests::backup::shard_of_hash;
use crate::protocol::engine::{Capture, FETCH_HASHES_MAX, ListedBackup, Selection};
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::ActorKind;
use crate::runtime::actor::records::FailedRead;
use crate::util::blocking::run_blocking;
use crate::util::clock;

use crate::node::Node;
use crate::node::unreadable::{Unreadable, describe};

/// The most items that a node reports for one sample.
const REPORTED_MAX: usize = 1_000;

impl Node {
    /// Reads the records with these hashes, and lists and returns what this release cannot read.
    pub(super) async fn read_sample(&self, hashes: &[u64]) -> Result<Vec<Unreadable>, CallError> {
        let mut shards: BTreeMap<_, BTreeSet<u64>> = BTreeMap::new();
        for hash in hashes {
            shards
                .entry(shard_of_hash(*hash))
                .or_default()
                .insert(*hash);
        }
        let names = self.shared.type_names();
        let mut unreadable = Vec::new();
        for (shard, hashes) in shards {
            let hashes = hashes.into_iter().take(FETCH_HASHES_MAX).collect();
            let selection = Selection::of_capture(Capture::Hashes(hashes));
            let mut from = 0;
            while from < u64::MAX && unreadable.len() < REPORTED_MAX {
                let page =
                    (self.shared).keys(shard as usize, ActorKind(0), from, selection.clone());
                let page = page.await?;
                from = page.to;
                for record in page.backups.into_iter().flatten() {
                    let key = record.key.clone();
                    for FailedRead { kind, name, reason } in self.failed_reads(record).await {
                        let item = UnreadableItem::new(kind, &key, &name);
                        let seen = ReadFailure::not_retried(clock::now_ms(), &reason);
                        unreadable.push(describe(item.clone(), seen.clone(), &names));
                        self.shared.this_node.unreadable.record(item, seen);
                    }
                }
            }
        }
        Ok(unreadable)
    }

    async fn failed_reads(&self, record: ListedBackup) -> Vec<FailedRead> {
        let kind = record.key.kind();
        if let Some(hosted) = self.shared.types.get(&kind) {
            let hosting = hosted.hosting();
            let read = move || Snapshot::decode(&record.data).map(|it| hosting.failed_reads(&it));
            return run_blocking(read).await.unwrap_or_default();
        }
        let conditions = self.shared.members.conditions();
        let mut lookalikes = conditions.lookalikes.iter().filter(|(old, _)| *old == kind);
        let Some(hosted) = lookalikes.find_map(|(_, new)| self.shared.types.get(new)) else {
            return Vec::new();
        };
        let reason = format!(
            "this release lacks the type, and has '{}' with the same methods, which looks like a rename; keep the stored `name`",
            hosted.name()
        );
        vec![FailedRead {
            kind: UnreadableKind::Type,
            name: String::new(),
            reason,
        }]
    }
}
