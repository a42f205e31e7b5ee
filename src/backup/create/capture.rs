//! Captures one restore point by iterative pre-copy, as in the live migration of a virtual machine.
//!
//! ```text
//!   ┌─▶ rounds of changes and fetches ─▶ pause ─▶ changes, fetch ─▶ resume ─▶ upload, manifest
//!   └──────────── the view has changed, or a request has failed ──────┘
//! ```
//! This keeps invariant B1. Each actor is fetched during the pause, or its home reports during the
//! pause that it has not changed since it was fetched or compared. A new view lapses the tracking,
//! and all versions are compared again. Versions are comparable only within one cluster and between
//! two losses, so a capture never continues beyond those.

use std::array;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::node::admin::requests::backup::{ClusterDescription, SHARDS, shard_of_hash};
use futures_util::future::try_join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::changes::ChangeCollector;
use super::pause::CapturePause;
use super::shard::{CaptureSink, ShardCapture};
use crate::backup::client::BackupClient;
use crate::backup::progress::Progress;
use crate::backup::repository::{FinishedPoint, PointDraft, RepositoryWriter};
use crate::util::blocking::run_blocking;
use crate::util::clock::now_ms;
use crate::util::sync::lock;

/// The pause begins after a round that is this short, or that differs from the previous one by less
/// than a fifth, and at the latest after so many rounds.
const SHORT_ROUND: Duration = Duration::from_millis(100);
const ROUNDS_MAX: u32 = 10;
/// How often a failed pause is repeated, and for how long the sends run before that.
const PAUSE_RETRIES: u32 = 4;
const PAUSE_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Nothing is uploaded during the pause, so it fails if the draft buffers more than this.
const PAUSE_BUFFER_BYTES_MAX: usize = 1 << 30;

/// A restore point in progress. After a failure it can continue, also through another node.
pub(super) struct PointCapture<'a> {
    changes: &'a [ChangeCollector; SHARDS],
    shards: [ShardCapture; SHARDS],
    sink: Arc<Mutex<CaptureSink>>,
    /// The latest description. Its `cluster` and `lost_at` never change.
    cluster: ClusterDescription,
    /// The end and the length of the last pause.
    time_ms: u64,
    pause_ms: u64,
}

impl<'a> PointCapture<'a> {
    pub(super) fn new(
        draft: PointDraft,
        cluster: ClusterDescription,
        changes: &'a [ChangeCollector; SHARDS],
    ) -> Self {
        let mut shards = array::from_fn(|number| ShardCapture {
            number: number as u32,
            needs_listing: draft.needs_listing(),
            ..ShardCapture::default()
        });
        let outdated = match draft.previous() {
            Some(previous) if previous.lost_at != cluster.lost_at || !previous.lists_pages => {
                draft.hashes()
            }
            _ => draft.stale_hashes(),
        };
        for hash in outdated {
            shards[shard_of_hash(hash) as usize].pending.insert(hash);
        }
        let progress = Progress::of("fetched");
        let sink = Arc::new(Mutex::new(CaptureSink { draft, progress }));
        Self {
            changes,
            shards,
            sink,
            cluster,
            time_ms: 0,
            pause_ms: 0,
        }
    }

    /// Whether the fetched lines are valid for this cluster.
    pub(super) fn belongs_to(&self, cluster: &ClusterDescription) -> bool {
        self.cluster.cluster == cluster.cluster && self.cluster.lost_at == cluster.lost_at
    }

    /// Makes the draft consistent. A caller that cancels this ends the pause in `open_pause`.
    pub(super) async fn run(
        &mut self,
        client: &BackupClient,
        open_pause: &Cell<Option<CapturePause>>,
    ) -> Result<(), String> {
        let mut retries = 0..PAUSE_RETRIES;
        loop {
            self.pre_copy(client).await?;
            let began = Instant::now();
            let pause = CapturePause::new(client);
            open_pause.set(Some(pause.clone()));
            let copied = self.copy_paused(&pause).await;
            let ended = pause.end().await;
            open_pause.set(None);
            self.time_ms = now_ms();
            self.pause_ms = began.elapsed().as_millis() as u64;
            let reason = match copied.and(ended) {
                Ok(()) if client.describe().await? == self.cluster => return Ok(()),
                Ok(()) => "the view has changed".to_owned(),
                Err(reason) => reason,
            };
            if retries.next().is_none() {
                return Err(format!("{reason}; check 'cluster status', and try again"));
            }
            sleep(PAUSE_RETRY_DELAY).await;
        }
    }

    /// Uploads the last lines and the point manifest, after [`Self::run`] has succeeded.
    pub(super) async fn finish(
        self,
        writer: Arc<std::sync::Mutex<RepositoryWriter>>,
    ) -> Result<FinishedPoint, String> {
        let has_gaps =
            |shard: &ShardCapture| shard.is_listing_incomplete || !shard.unavailable.is_empty();
        let is_incomplete = self.shards.iter().any(has_gaps);
        let sink = Arc::into_inner(self.sink).expect("all uploads have ended");
        let draft = sink.into_inner().draft;
        run_blocking(move || {
            draft.finish(
                &mut lock(&writer),
                &self.cluster,
                self.time_ms,
                self.pause_ms,
                is_incomplete,
            )
        })
        .await
    }

    /// The pause must fetch what has changed during the last round, so that round should be short.
    async fn pre_copy(&mut self, client: &BackupClient) -> Result<(), String> {
        let mut previous = Duration::ZERO;
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            self.copy_round(client).await?;
            let elapsed = began.elapsed();
            if elapsed < SHORT_ROUND || elapsed.abs_diff(previous) < previous / 5 {
                break;
            }
            previous = elapsed;
        }
        Ok(())
    }

    async fn copy_round(&mut self, client: &BackupClient) -> Result<(), String> {
        self.check_cluster(client).await?;
        let shards = self.shards.iter_mut().zip(self.changes);
        try_join_all(
            shards.map(|(shard, changes)| shard.find_changes(client, changes, &self.sink)),
        )
        .await?;
        let ask = async |request| client.request(request).await;
        loop {
            let shards = self.shards.iter_mut();
            try_join_all(
                shards.map(|shard| shard.fetch(ask, &self.sink, PointDraft::should_flush)),
            )
            .await?;
            let mut sink = Arc::clone(&self.sink).lock_owned().await;
            if !sink.draft.should_flush() {
                return Ok(());
            }
            run_blocking(move || sink.draft.flush()).await?;
            self.check_cluster(client).await?;
        }
    }

    async fn copy_paused(&mut self, pause: &CapturePause) -> Result<(), String> {
        pause.begin().await?;
        let ask = async |request| pause.request(request).await;
        let is_full = |draft: &PointDraft| draft.buffered_bytes() > PAUSE_BUFFER_BYTES_MAX;
        let copy = async |(shard, changes): (&mut ShardCapture, &ChangeCollector)| {
            if changes.is_tracking() {
                changes.poll(shard.number, ask).await?;
            }
            let hashes = changes.take().ok_or("the change tracking has lapsed")?;
            shard.pending.extend(hashes);
            shard.fetch(ask, &self.sink, is_full).await?;
            match shard.pending.is_empty() {
                true => Ok(()),
                false => Err("the actors change faster than they are copied".to_owned()),
            }
        };
        try_join_all(self.shards.iter_mut().zip(self.changes).map(copy)).await?;
        Ok(())
    }

    async fn check_cluster(&mut self, client: &BackupClient) -> Result<(), String> {
        let cluster = client.describe().await?;
        if cluster.restoring_since.is_some() {
            return Err("the cluster is in restore mode; finish the restore first".to_owned());
        }
        if !self.belongs_to(&cluster) {
            return Err("the node has left its cluster, or data may be lost; try again".to_owned());
        }
        self.cluster = cluster;
        Ok(())
    }
}
