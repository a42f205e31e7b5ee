//! Finds the actors of one shard that differ from the draft of a restore point, and fetches them.
//!
//! Every step may fail or be cancelled at each request. A hash stays pending until the draft has
//! its actors, so the next step continues the work.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::admin::requests::backup::{
    BackupReply, BackupRequest, FETCH_HASHES_MAX, key_of, shard_of_hash,
};
use tokio::sync::Mutex;

use super::changes::ChangeCollector;
use crate::backup::client::BackupClient;
use crate::backup::client::unexpected;
use crate::backup::progress::Progress;
use crate::backup::repository::PointDraft;

/// The destination of the actors that all shards fetch.
pub(super) struct CaptureSink {
    pub(super) draft: PointDraft,
    pub(super) progress: Progress,
}

/// The difference between one shard and the draft.
#[derive(Default)]
pub(super) struct ShardCapture {
    pub(super) number: u32,
    /// The hashes to fetch.
    pub(super) pending: BTreeSet<u64>,
    /// The hashes that could not be fetched. The draft keeps their earlier lines.
    pub(super) unavailable: BTreeSet<u64>,
    /// Whether the last listing has omitted unavailable actors, which the draft may not know.
    pub(super) is_listing_incomplete: bool,
    /// Whether changes may have been missed, so that all versions must be compared.
    pub(super) needs_listing: bool,
}

impl ShardCapture {
    /// Makes each hash pending whose actors may differ from the draft.
    pub(super) async fn find_changes(
        &mut self,
        client: &BackupClient,
        changes: &ChangeCollector,
        sink: &Mutex<CaptureSink>,
    ) -> Result<(), String> {
        let ask = async |request| client.request(request).await;
        if changes.is_tracking() {
            changes.poll(self.number, ask).await?;
        }
        match changes.take() {
            Some(hashes) => self.pending.extend(hashes),
            None => {
                self.needs_listing = true;
                // The tracking starts first, so that it has each change that the listing misses.
                changes.poll(self.number, ask).await?;
            }
        }
        if self.needs_listing {
            self.compare_versions(client, sink).await?;
            self.pending.append(&mut self.unavailable);
            self.needs_listing = false;
        }
        Ok(())
    }

    /// Fetches the pending hashes, until the buffer of the draft `is_full`.
    pub(super) async fn fetch(
        &mut self,
        ask: impl AsyncFn(BackupRequest) -> Result<BackupReply, String>,
        sink: &Mutex<CaptureSink>,
        is_full: fn(&PointDraft) -> bool,
    ) -> Result<(), String> {
        while !self.pending.is_empty() && !is_full(&sink.lock().await.draft) {
            let mut hashes = Vec::from_iter(self.pending.iter().copied().take(FETCH_HASHES_MAX));
            let request = BackupRequest::Fetch {
                knows_failed_work: true,
                shard: self.number,
                hashes: hashes.clone(),
            };
            let BackupReply::Fetched {
                actors,
                unavailable,
                next,
            } = ask(request).await?
            else {
                return Err(unexpected());
            };
            hashes.retain(|hash| next.is_none_or(|next| *hash < next));
            let mut sink = sink.lock().await;
            let mut fetched = BTreeMap::<_, Vec<_>>::new();
            for actor in actors {
                sink.progress.add(&actor);
                let hash = key_of(&actor.actor_type, &actor.key)?.hash();
                fetched.entry(hash).or_default().push(actor);
            }
            for hash in hashes {
                self.pending.remove(&hash);
                if unavailable.contains(&hash) {
                    self.unavailable.insert(hash);
                } else {
                    self.unavailable.remove(&hash);
                    sink.draft
                        .put(hash, fetched.remove(&hash).unwrap_or_default());
                }
            }
        }
        Ok(())
    }

    /// An actor that the listing lacks is fetched too, since only a fetch tells a deleted actor
    /// from an unavailable one.
    async fn compare_versions(
        &mut self,
        client: &BackupClient,
        sink: &Mutex<CaptureSink>,
    ) -> Result<(), String> {
        let shard = self.number;
        let known = sink.lock().await.draft.hashes().into_iter();
        let mut differing = BTreeSet::from_iter(known.filter(|hash| shard_of_hash(*hash) == shard));
        self.is_listing_incomplete = false;
        let mut start = Some(0);
        while let Some(from) = start {
            let page = client.versions(shard, from).await?;
            let mut listed = BTreeMap::<_, BTreeMap<_, _>>::new();
            for actor in page.actors.iter().filter(|actor| !actor.is_tombstone) {
                let key = key_of(&actor.actor_type, &actor.key)?;
                listed
                    .entry(key.hash())
                    .or_default()
                    .insert(key, actor.version);
            }
            let draft = &sink.lock().await.draft;
            for (hash, versions) in listed {
                match versions == BTreeMap::from_iter(draft.versions(hash)) {
                    true => differing.remove(&hash),
                    false => differing.insert(hash),
                };
            }
            self.is_listing_incomplete |= page.is_incomplete;
            start = page.next;
        }
        self.pending.append(&mut differing);
        Ok(())
    }
}
