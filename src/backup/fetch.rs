//! Fetches chosen actors page by page, without activating them.

use std::collections::BTreeSet;

use crate::node::admin::requests::backup::{
    BackupReply, BackupRequest, FETCH_HASHES_MAX, shard_of_hash,
};
use crate::node::admin::requests::transfer::{TransferReply, TransferRequest};
use crate::saved::Saved;

use super::client::{TransferClient, unexpected};
use crate::node::admin::target::ShellTarget;

/// Fetches all actors with some key hashes, except the unavailable ones.
pub(crate) struct ActorFetcher<'a> {
    client: TransferClient<'a>,
    /// The remaining hashes. The next one is last.
    hashes: Vec<u64>,
    /// The hashes so far whose actors are unavailable or damaged.
    pub(crate) unavailable: BTreeSet<u64>,
}

impl<'a> ActorFetcher<'a> {
    pub(crate) fn new(target: &'a ShellTarget, mut hashes: Vec<u64>) -> Self {
        hashes.sort_unstable_by_key(|hash| std::cmp::Reverse((shard_of_hash(*hash), *hash)));
        hashes.dedup();
        let client = TransferClient::new(target);
        Self {
            client,
            hashes,
            unavailable: BTreeSet::new(),
        }
    }

    /// None after the last page.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<Saved>>, String> {
        self.client.record_progress();
        while let Some(shard) = self.hashes.last().copied().map(shard_of_hash) {
            let asked = self.hashes.iter().rev().copied().take(FETCH_HASHES_MAX);
            let asked = Vec::from_iter(asked.filter(|hash| shard_of_hash(*hash) == shard));
            let hashes = asked.clone();
            let request = TransferRequest::Backup(BackupRequest::Fetch {
                shard,
                hashes,
                knows_failed_work: true,
            });
            match self.client.send(&request).await? {
                TransferReply::Backup(BackupReply::Fetched {
                    actors,
                    unavailable,
                    next,
                }) => {
                    self.unavailable.extend(unavailable);
                    let covered =
                        asked.partition_point(|hash| next.is_none_or(|next| *hash < next));
                    self.hashes.truncate(self.hashes.len() - covered);
                    return Ok(Some(actors));
                }
                TransferReply::Later(reason) => self.client.pause(reason).await?,
                _ => return Err(unexpected()),
            }
        }
        Ok(None)
    }
}
