//! Compares the records of the cluster with a restore point. The scans activate no actor.

use std::collections::{BTreeMap, BTreeSet};

use crate::node::admin::requests::backup::{ActorVersion, Key, SHARDS, key_of};
use crate::saved::Saved;

use super::decision::{FoundContent, FoundRecord, ListingReason};
use crate::backup::client::BackupClient;
use crate::backup::fetch::ActorFetcher;
use crate::backup::progress::Progress;
use crate::backup::repository::PointIndex;

/// The records of the cluster that a restore concerns.
#[derive(Default)]
pub(super) struct ClusterSurvey {
    pub(super) actors: BTreeMap<Key, SurveyedActor>,
    /// Whether unavailable actors may be absent.
    pub(super) is_incomplete: bool,
}

pub(super) struct SurveyedActor {
    pub(super) actor_type: String,
    pub(super) record: FoundRecord,
    /// The pages of its history and its tables, each with the result of its loss. None if the
    /// outbox still has that page.
    pub(super) pages: Vec<(Key, Option<ListingReason>)>,
}

impl SurveyedActor {
    /// A record counts as damaged until it has been fetched.
    fn unread(listed: ActorVersion) -> Self {
        let content = match listed.is_tombstone {
            true => FoundContent::Tombstone,
            false => FoundContent::Damaged,
        };
        let version = listed.version;
        Self {
            actor_type: listed.actor_type,
            record: FoundRecord { version, content },
            pages: Vec::new(),
        }
    }
}

impl ClusterSurvey {
    /// Lists the versions, and fetches the records that were not read at that version before.
    pub(super) async fn update(
        &mut self,
        client: &BackupClient,
        index: &PointIndex,
        concerns: impl Fn(&Key) -> bool,
    ) -> Result<(), String> {
        let mut earlier = std::mem::take(self).actors;
        for shard in 0..SHARDS as u32 {
            let mut start = Some(0);
            while let Some(from) = start {
                let page = client.versions(shard, from).await?;
                self.is_incomplete |= page.is_incomplete;
                start = page.next;
                for listed in page.actors {
                    let key = key_of(&listed.actor_type, &listed.key)?;
                    if concerns(&key) {
                        let known = earlier
                            .remove(&key)
                            .filter(|actor| actor.record.version == listed.version);
                        let actor = known.unwrap_or_else(|| SurveyedActor::unread(listed));
                        self.actors.insert(key, actor);
                    }
                }
            }
        }
        let mut fetcher = ActorFetcher::new(client.target(), self.unread_hashes());
        let mut progress = Progress::of("compared");
        while let Some(page) = fetcher.next_page().await? {
            for saved in page {
                progress.add(&saved);
                self.compare(saved, index)?;
            }
        }
        Ok(())
    }

    /// The keys of the survey and of the point that are available. During an outage, the cluster
    /// has their latest records, or knows that they are deleted.
    pub(super) async fn available_keys(
        &self,
        client: &BackupClient,
        index: &PointIndex,
    ) -> Result<BTreeSet<Key>, String> {
        let in_point = index.iter().map(|(key, _)| key);
        let mut absent = Vec::from_iter(in_point.filter(|key| !self.actors.contains_key(key)));
        let hashes = absent.iter().map(|key| key.hash()).collect();
        let mut fetcher = ActorFetcher::new(client.target(), hashes);
        while fetcher.next_page().await?.is_some() {}
        absent.retain(|key| !fetcher.unavailable.contains(&key.hash()));
        Ok(self.actors.keys().chain(absent).cloned().collect())
    }

    pub(super) fn record(&self, key: &Key) -> Option<FoundRecord> {
        self.actors.get(key).map(|actor| actor.record)
    }

    /// The hashes of the records that no fetch has brought.
    pub(super) fn unread_hashes(&self) -> Vec<u64> {
        let actors = self.actors.iter();
        let unread = actors.filter(|(_, actor)| actor.record.content == FoundContent::Damaged);
        unread.map(|(key, _)| key.hash()).collect()
    }

    fn compare(&mut self, saved: Saved, index: &PointIndex) -> Result<(), String> {
        let key = key_of(&saved.actor_type, &saved.key)?;
        let Some(actor) = self.actors.get_mut(&key) else {
            return Ok(());
        };
        let content = &saved.content;
        let of_events = content.history.iter().flat_map(|history| history.pages());
        let of_rows = content
            .tables
            .iter()
            .flat_map(|table| table.journal.pages());
        let of_events = of_events.map(|page| (page, ListingReason::EventsLost));
        for (page, loss) in of_rows
            .map(|page| (page, ListingReason::RowsLost))
            .chain(of_events)
        {
            let is_in_outbox = content.sends().iter().any(|send| send.key == page.name());
            actor.pages.push((page, (!is_in_outbox).then_some(loss)));
        }
        let is_deleted = saved.content.is_deleted();
        actor.record.version = saved.version;
        actor.record.content = match index
            .get(&key)
            .is_some_and(|entry| entry.has_content(saved))
        {
            true => FoundContent::Equal,
            false if is_deleted => FoundContent::Deleted,
            false => FoundContent::Different,
        };
        Ok(())
    }
}
