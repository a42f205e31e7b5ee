//! The node's side of the `backup` commands: the requests of `requests/backup.rs`. A node keeps
//! only their pauses of sends, and their reports. `protocol/src/engine/slots/changes.rs`
//! argues why a restore point is consistent.

use std::time::Duration;

use crate::call::Version;
use crate::error::names;
use crate::node::admin::requests::backup::BackupFailure::{self, Permanent, Temporary};
use crate::node::admin::requests::backup::{
    ActorVersion, BackupReply, BackupRequest, BackupResult, VersionPage, shard_of_hash,
};
use crate::node::admin::requests::transfer::TransferReply;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Capture, CapturePage, ChangeCursor, ListedBackup, Selection};
use crate::protocol::stub::DAMAGED;
use crate::protocol::types::{ActorKind, ClusterId, Millis};
use crate::protocol::{SHARDS, codec};
use crate::saved::{name_of, serialize};
use crate::util::clock;
use crate::util::sync::lock;
use crate::vitals::RepositoryInfo;

use super::export::{ECHO_TIMEOUT, saved};
use crate::node::Node;

/// The time without a renewal after which the pause of a backup lapses.
const BACKUP_PAUSE_TIMEOUT: Millis = Millis(4_000);

/// The joined answers of all members for one range of hashes.
struct CapturedRange {
    backups: Vec<ListedBackup>,
    page: CapturePage,
    next: Option<u64>,
    is_incomplete: bool,
}

impl Node {
    /// Executes a request of a `backup` command. An error is permanent.
    pub(super) async fn backup(&self, request: BackupRequest) -> Result<TransferReply, String> {
        match self.backup_reply(request).await {
            Ok(reply) => Ok(TransferReply::Backup(reply)),
            Err(Temporary(reason)) => Ok(TransferReply::Later(reason)),
            Err(Permanent(reason)) => Err(reason),
        }
    }

    async fn backup_reply(&self, request: BackupRequest) -> BackupResult {
        let (tracker, lease) = (&self.shared.stats.backup_status, &self.shared.lease);
        match request {
            BackupRequest::Describe => Ok(BackupReply::Cluster(self.describe_cluster())),
            BackupRequest::Versions { shard, from } => self.list_versions(shard, from).await,
            BackupRequest::Changes { shard, from, since } => {
                self.list_changes(shard, from, since).await
            }
            BackupRequest::Fetch {
                shard,
                hashes,
                knows_failed_work,
            } => self.fetch_hashes(shard, hashes, knows_failed_work).await,
            BackupRequest::Pause(id) => self.pause_for_backup(id).await,
            BackupRequest::Renew(id) => Ok(self.renew_pause(id)),
            BackupRequest::Resume(id) => {
                let reply = self.renew_pause(id);
                self.shared.sends.change_pause(|pause| pause.end(id));
                Ok(reply)
            }
            BackupRequest::Report {
                cluster,
                time_ms,
                repository,
            } => {
                let times = (time_ms, clock::now_ms());
                let repository = repository.unwrap_or_default();
                lock(tracker).report(ClusterId(cluster), repository, times, lease.now());
                Ok(BackupReply::Done)
            }
            BackupRequest::Restored {
                from_cluster,
                has_held_work,
            } => {
                lock(tracker).set_restored(from_cluster, has_held_work, lease.now());
                Ok(BackupReply::Done)
            }
            BackupRequest::Forget(name) => self.forget_repository(&name),
            BackupRequest::BeginRestore { command, abandons } => {
                self.begin_restore(command, abandons).await
            }
            BackupRequest::EndRestore {
                since,
                accepts_loss,
            } => self.end_restore(since, accepts_loss).await,
        }
    }

    fn forget_repository(&self, name: &str) -> BackupResult {
        let (mut tracker, now) = (
            lock(&self.shared.stats.backup_status),
            self.shared.lease.now(),
        );
        let mut named = tracker.repositories(now);
        named
            .retain(|known| known.report.location == name || RepositoryInfo::new(known).id == name);
        let reason = match &named[..] {
            [known] => {
                tracker.forget(&known.report, now);
                return Ok(BackupReply::Done);
            }
            [] => "the cluster knows no such repository; name one as 'cluster status' shows it",
            _ => {
                "several repositories have that name; give the id or the location that only one has in 'cluster status'"
            }
        };
        Err(Permanent(format!("nothing was forgotten: {reason}")))
    }

    async fn list_versions(&self, shard: u32, from: u64) -> BackupResult {
        let range = self.capture(shard, from, Capture::Versions).await?;
        let types = self.shared.type_names();
        let actors = range.page.versions.iter().map(|listed| ActorVersion {
            actor_type: name_of(listed.key.kind(), &types),
            key: listed.key.name().to_owned(),
            version: Version {
                generation: listed.gen_.0,
                number: listed.ver,
            },
            is_tombstone: listed.is_tombstone,
        });
        Ok(BackupReply::Versions(VersionPage {
            actors: actors.collect(),
            next: range.next,
            is_incomplete: range.is_incomplete,
        }))
    }

    /// A command's cursor consists of the shard, and the cursor of each member.
    async fn list_changes(&self, shard: u32, from: u64, since: Option<Blob>) -> BackupResult {
        let since = match since.map(|bytes| codec::read::<(u32, Vec<ChangeCursor>)>(&bytes)) {
            None => None,
            Some(Ok((of_shard, cursors))) if of_shard == shard => Some(cursors),
            Some(_) => return Ok(BackupReply::Lapsed),
        };
        let mut range = self.capture(shard, from, Capture::Changes(since)).await?;
        if range.page.has_lapsed {
            return Ok(BackupReply::Lapsed);
        }
        range.page.changed.sort_unstable();
        Ok(BackupReply::Changes {
            hashes: range.page.changed,
            next: range.next,
            cursor: serialize(&(shard, range.page.cursors)).into(),
        })
    }

    async fn fetch_hashes(
        &self,
        shard: u32,
        hashes: Vec<u64>,
        knows_failed_work: bool,
    ) -> BackupResult {
        if hashes.iter().any(|hash| shard_of_hash(*hash) != shard) {
            return Err(invalid("a hash of another shard"));
        }
        let range = self.capture(shard, 0, Capture::Hashes(hashes)).await?;
        let types = self.shared.type_names();
        let mut unavailable = range.page.unavailable;
        let mut actors = Vec::with_capacity(range.backups.len());
        for backup in range.backups {
            match *backup.data == *DAMAGED {
                true => unavailable.push(backup.key.hash()),
                false => actors.push(
                    saved(&backup, &types, knows_failed_work)
                        .map_err(Permanent)?
                        .0,
                ),
            }
        }
        unavailable.sort_unstable();
        Ok(BackupReply::Fetched {
            actors,
            unavailable,
            next: range.next,
        })
    }

    /// Scans one range of a shard, from the hash `from` on.
    async fn capture(
        &self,
        shard: u32,
        from: u64,
        capture: Capture,
    ) -> BackupResult<CapturedRange> {
        let shard = shard as usize;
        if shard >= SHARDS || from == u64::MAX {
            return Err(invalid("a range without keys"));
        }
        capture.check().map_err(invalid)?;
        let selection = Selection::of_capture(capture);
        let page = self.shared.keys(shard, ActorKind(0), from, selection).await;
        let page = page.map_err(|error| Temporary(error.to_string()))?;
        let Some((backups, captured)) = page.backups.zip(page.capture) else {
            let reason = "a member has answered a scan without its records";
            return Err(Permanent(reason.to_owned()));
        };
        Ok(CapturedRange {
            backups,
            page: *captured,
            next: (page.to < u64::MAX).then_some(page.to),
            is_incomplete: page.is_incomplete,
        })
    }

    async fn pause_for_backup(&self, id: u64) -> BackupResult {
        let serving = self.shared.shard_that_serves(0);
        serving.map_err(|error| Temporary(error.to_string()))?;
        // An echo takes two heartbeats, and a retry begins anew. So long heartbeats get more time.
        let heartbeats = Duration::from_millis(3 * self.shared.config.timings.heartbeat.0);
        let extension = heartbeats.saturating_sub(ECHO_TIMEOUT);
        let lifetime = BACKUP_PAUSE_TIMEOUT + Millis(extension.as_millis() as u64);
        let awaited = self
            .begin_pause(id, lifetime, ECHO_TIMEOUT + extension)
            .await;
        if awaited.is_empty() {
            return Ok(BackupReply::Done);
        }
        self.shared.sends.change_pause(|pause| pause.end(id));
        Err(Temporary(format!(
            "these nodes have not paused their sends: {}",
            names(&awaited)
        )))
    }

    /// Renews a pause. The reply says whether it has held since it began.
    fn renew_pause(&self, id: u64) -> BackupReply {
        let sends = &self.shared.sends;
        let until = self.shared.lease.now() + BACKUP_PAUSE_TIMEOUT;
        sends.change_pause(|pause| pause.renew(id, until));
        match sends.watch_export_pause().borrow().holds(id) {
            true => BackupReply::Done,
            false => BackupReply::Lapsed,
        }
    }
}

fn invalid(content: &str) -> BackupFailure {
    Permanent(format!(
        "the node has refused a backup request with {content}; run the same release on both sides"
    ))
}
