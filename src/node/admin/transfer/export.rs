//! The node's side of `export`, and the dispatch of all requests of `requests/transfer.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::timeout;

use crate::call;
use crate::error::names;
use crate::node::admin::requests::transfer::{
    ExportCursor, LOST_ACTORS, TransferReply, TransferRequest,
};
use crate::protocol::SHARDS;
use crate::protocol::engine::{ListedBackup, Selection};
use crate::protocol::sends::pause::PAUSE_TIMEOUT;
use crate::protocol::stub::DAMAGED;
use crate::protocol::types::{ActorKind, Epoch, Millis, NodeName};
use crate::saved::Saved;

use super::import::check_batch;
use crate::node::Node;
use crate::runtime::client::scan::next_range;

/// How long the request for a first page waits for the members to pause their sends.
pub(super) const ECHO_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the pause outlasts a first page that must be retried. The retry then needs no new
/// echoes.
const RETRY_WINDOW: Millis = Millis(1_000);

impl Node {
    /// Executes a request of an export, an import or a backup. An error is permanent.
    #[doc(hidden)]
    pub fn transfer(
        &self,
        request: TransferRequest,
    ) -> BoxFuture<'_, Result<TransferReply, String>> {
        Box::pin(self.dispatch_transfer(request))
    }

    async fn dispatch_transfer(&self, request: TransferRequest) -> Result<TransferReply, String> {
        if !matches!(
            request,
            TransferRequest::Export { .. } | TransferRequest::Backup(_)
        ) {
            let now = self.shared.lease.now();
            self.shared.stats.imports.record_request(now);
        }
        match request {
            TransferRequest::Export {
                from,
                knows_failed_work,
                ..
            } => self.export_paused(from, knows_failed_work).await,
            TransferRequest::Import { actors, replaces }
            | TransferRequest::ImportFailedWork { actors, replaces } => {
                check_batch(actors.len())?;
                let imports = actors.into_iter().map(|it| self.import_actor(it, replaces));
                Ok(TransferReply::Imported(join_all(imports).await))
            }
            TransferRequest::Resume { actors } => self.end_imports(&actors, call::resume()).await,
            TransferRequest::Hold { actors } => self.end_imports(&actors, call::hold()).await,
            TransferRequest::Begin => Ok(match self.shared.shard_that_serves(0) {
                Ok(_) => TransferReply::Synced(self.shared.members.conditions().epoch.0),
                Err(error) => TransferReply::Later(error.to_string()),
            }),
            TransferRequest::CheckStates(states) => {
                let checked = self.check_states(states).await;
                Ok(checked.map_or_else(TransferReply::Later, TransferReply::CheckedStates))
            }
            TransferRequest::Sync(since) => self.sync_import(Epoch(since)).await,
            TransferRequest::Backup(request) => self.backup(request).await,
        }
    }

    /// Exports a page while the sends of all members are paused: see `protocol/src/sends/pause.rs`.
    async fn export_paused(
        &self,
        cursor: Option<ExportCursor>,
        knows_failed_work: bool,
    ) -> Result<TransferReply, String> {
        let (sends, lease) = (&self.shared.sends, &self.shared.lease);
        let id = cursor.map_or_else(|| rand::random::<u64>().max(1), |it| it.pause);
        let renew = |time| sends.change_pause(|it| it.renew(id, lease.now() + time));
        let awaited = match cursor {
            None => self.begin_pause(id, PAUSE_TIMEOUT, ECHO_TIMEOUT).await,
            Some(_) => Vec::new(),
        };
        renew(PAUSE_TIMEOUT);
        // The scan also runs without all echoes. It waits for the eviction of a lost member, and
        // says why the cluster does not serve.
        let reply = match self.export_page(cursor, id, knows_failed_work).await {
            Ok(TransferReply::Exported { .. }) if !awaited.is_empty() => {
                Ok(TransferReply::Later(format!(
                    "these nodes have not paused their sends: {}",
                    names(&awaited)
                )))
            }
            reply => reply,
        };
        match reply {
            Err(_) | Ok(TransferReply::Exported { next: None, .. }) => {
                sends.change_pause(|it| it.end(id));
            }
            Ok(TransferReply::Later(_)) if cursor.is_none() => renew(RETRY_WINDOW),
            Ok(_) => renew(PAUSE_TIMEOUT),
        }
        reply
    }

    /// Pauses the sends for a new export or restore point. Returns the members that have not echoed
    /// that within `wait`.
    pub(super) async fn begin_pause(
        &self,
        id: u64,
        lifetime: Millis,
        wait: Duration,
    ) -> Vec<NodeName> {
        let until = self.shared.lease.now() + lifetime;
        self.shared.sends.change_pause(|it| it.begin(id, until));
        let mut pause = self.shared.sends.watch_export_pause();
        let _ = timeout(wait, pause.wait_for(|it| it.awaited().is_empty())).await;
        pause.borrow().awaited()
    }

    /// Exports a page. `pause` is the id of the export.
    async fn export_page(
        &self,
        cursor: Option<ExportCursor>,
        pause: u64,
        knows_failed_work: bool,
    ) -> Result<TransferReply, String> {
        let (shard, from) = cursor.map_or((0, 0), |it| (it.shard as usize, it.from));
        if shard >= SHARDS || from == u64::MAX {
            return Err("this export has ended already".to_owned());
        }
        let page = match self
            .shared
            .keys(shard, ActorKind(0), from, Selection::backups())
            .await
        {
            Ok(page) => page,
            Err(error) => return Ok(TransferReply::Later(error.to_string())),
        };
        let view = self.view();
        let cluster = view.cluster.0;
        if cursor.is_some_and(|it| it.cluster != cluster) {
            return Err(format!(
                "{} is in another cluster now; export again",
                self.name()
            ));
        }
        let missing = view.missing_nodes();
        let mut missing = Vec::from_iter(
            missing
                .iter()
                .filter(|_| page.is_incomplete)
                .map(ToString::to_string),
        );
        if page.is_incomplete && missing.is_empty() {
            return Ok(TransferReply::Later(
                "the missing nodes are just coming back".to_owned(),
            ));
        }
        let backups = page.backups.ok_or(
            "a member has answered without its actors; run the same release on every node",
        )?;
        let types = self.shared.type_names();
        let mut has_met_sends = cursor.is_some_and(|it| it.has_met_sends);
        let mut actors = Vec::with_capacity(backups.len());
        for backup in &backups {
            if *backup.data == *DAMAGED {
                missing.push(LOST_ACTORS.to_owned());
                continue;
            }
            let (actor, uses_sends) = saved(backup, &types, knows_failed_work)?;
            has_met_sends |= uses_sends;
            actors.push(actor);
        }
        if has_met_sends {
            self.check_pause(pause)?;
        }
        let (shard, from) = next_range(shard, page.to);
        let next = (shard < SHARDS).then_some(ExportCursor {
            cluster,
            shard: shard as u32,
            from,
            pause,
            has_met_sends,
        });
        Ok(TransferReply::Exported {
            actors,
            next,
            missing,
        })
    }

    /// Checks that the sends have been paused since an export began.
    fn check_pause(&self, id: u64) -> Result<(), String> {
        match self.shared.sends.watch_export_pause().borrow().holds(id) {
            true => Ok(()),
            false => Err(format!(
                "sends resumed before the export ended, so it would be inconsistent: its reader took no page for {} s, or its node or the cluster restarted or lost data",
                PAUSE_TIMEOUT.0 / 1_000
            )),
        }
    }
}

/// The exported form of a backup, and whether its actor uses sends.
pub(super) fn saved(
    backup: &ListedBackup,
    types: &BTreeMap<ActorKind, String>,
    knows_failed_work: bool,
) -> Result<(Saved, bool), String> {
    let version = call::Version {
        generation: backup.gen_.0,
        number: backup.ver,
    };
    let (saved, uses_sends) = Saved::of_backup(&backup.key, version, &backup.data, types)?;
    if saved.content.has_failed_work() && !knows_failed_work {
        return Err("this program would omit the dead letters or the job results of an actor; run the release of the nodes".to_owned());
    }
    Ok((saved, uses_sends))
}
