//! The node's side of `export` and `import`: see `transfer/mod.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::call;
use crate::call::unreadable::LOST;
use crate::encoding;
use crate::error::{CallError, names};
use crate::gen_server::history::pages::PageOwner;
use crate::log::info;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{ListedBackup, Request, Selection};
use crate::protocol::history::{HistoryQuery, HistorySlice};
use crate::protocol::sends::pause::PAUSE_TIMEOUT;
use crate::protocol::shard::{Backup, import_pause};
use crate::protocol::stub::DAMAGED;
use crate::protocol::types::{
    ActorKind, Epoch, Key, KeyRef, Millis, NodeName, OLDEST_RELEASE, is_page,
};
use crate::protocol::{SHARDS, codec};
use crate::runtime::client::durable;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shard::handle::shard_of;
use crate::transfer::{
    self, BATCH_ACTORS_MAX, CONTENT_BYTES_MAX, ExportCursor, Imported, LOST_ACTORS, Saved,
    SavedContent, TransferReply, TransferRequest, kind_of,
};

use super::Node;
use super::names::{next_range, scan};

/// How long the request for a first page waits for the members to pause their sends.
const ECHO_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the pause outlasts a first page that must be retried. The retry then needs no new
/// echoes.
const RETRY_WINDOW: Millis = Millis(1_000);

impl Node {
    /// Executes a transfer request. An error is permanent: no retry will succeed.
    pub(super) async fn transfer(&self, request: TransferRequest) -> Result<TransferReply, String> {
        if !matches!(request, TransferRequest::Export { .. }) {
            let now = self.shared.lease.now();
            self.shared.stats.imports.record_request(now);
        }
        match request {
            TransferRequest::Export {
                from,
                allows_incomplete: true,
                knows_sends: true,
                knows_jobs: true,
                knows_events: true,
                knows_results,
            } => self.export_paused(from, knows_results).await,
            TransferRequest::Export { .. } => Err(format!(
                "this shell is too old to export all that actors have; export with the shell of {OLDEST_RELEASE} or a later release"
            )),
            TransferRequest::Import { actors, replaces }
            | TransferRequest::ImportWithSends { actors, replaces }
            | TransferRequest::ImportWithJobs { actors, replaces }
            | TransferRequest::ImportWithEvents { actors, replaces } => {
                check_batch(actors.len())?;
                let imports = actors.into_iter().map(|it| self.import_actor(it, replaces));
                Ok(TransferReply::Imported(join_all(imports).await))
            }
            TransferRequest::Resume { actors } => {
                check_batch(actors.len())?;
                let resumes = actors
                    .iter()
                    .map(|(actor_type, key)| self.end_import(actor_type, key));
                Ok(TransferReply::Imported(join_all(resumes).await))
            }
            TransferRequest::Begin => Ok(match self.shared.shard_that_serves(0) {
                Ok(_) => TransferReply::Synced(self.shared.members.conditions().epoch.0),
                Err(error) => TransferReply::Later(error.to_string()),
            }),
            TransferRequest::Sync(since) => self.sync_import(Epoch(since)).await,
        }
    }

    /// Exports a page while the sends of all members are paused: see `protocol/src/sends/pause.rs`.
    async fn export_paused(
        &self,
        cursor: Option<ExportCursor>,
        knows_results: bool,
    ) -> Result<TransferReply, String> {
        let (sends, lease) = (&self.shared.sends, &self.shared.lease);
        let id = cursor.map_or_else(|| rand::random::<u64>().max(1), |it| it.pause);
        let renew = |time| sends.change_pause(|it| it.renew(id, lease.now() + time));
        let awaited = match cursor {
            None => self.begin_pause(id).await,
            Some(_) => Vec::new(),
        };
        renew(PAUSE_TIMEOUT);
        // The scan also runs without all echoes. It waits for the eviction of a lost member, and
        // says why the cluster does not serve.
        let reply = match self.export_page(cursor, id).await {
            Ok(TransferReply::Exported { .. }) if !awaited.is_empty() => {
                Ok(TransferReply::Later(format!(
                    "these nodes have not paused their sends: {}",
                    names(&awaited)
                )))
            }
            Ok(TransferReply::Exported { actors, .. })
                if !knows_results && actors.iter().any(|it| it.content.has_results_or_retries()) =>
            {
                Err("this shell is too old to export all that actors have; export with the shell of this node's release".to_owned())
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

    /// Pauses the sends for a new export. Returns the members that have not echoed that in time.
    async fn begin_pause(&self, id: u64) -> Vec<NodeName> {
        let until = self.shared.lease.now() + PAUSE_TIMEOUT;
        self.shared.sends.change_pause(|it| it.begin(id, until));
        let mut pause = self.shared.sends.watch_export_pause();
        let _ = timeout(ECHO_TIMEOUT, pause.wait_for(|it| it.awaited().is_empty())).await;
        pause.borrow().awaited()
    }

    /// Exports a page. `pause` is the id of the export.
    async fn export_page(
        &self,
        cursor: Option<ExportCursor>,
        pause: u64,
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
            let (actor, uses_sends) = saved(backup, &types)?;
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

    async fn import_actor(&self, saved: Saved, replaces: bool) -> Imported {
        let mut content = saved.content;
        if let Err(reason) = check_content(&content) {
            return Imported::Refused(reason);
        }
        let of_sends = self.convert_sends(&mut content);
        let request = call::import(replaces, &transfer::serialize(&content));
        let (actor_type, key) = (&saved.actor_type, &saved.key);
        let imported: Result<(bool, Option<String>), _> = match content.keeps_unreadable {
            true => self.ask_imported(actor_type, key, request).await,
            false => {
                let existed: Result<bool, _> = self.ask_imported(actor_type, key, request).await;
                existed.map(|it| (it, None))
            }
        };
        let of_sends = of_sends.filter(|_| content.keeps_unreadable);
        match imported.map(|(existed, unreadable)| (existed, unreadable.or(of_sends))) {
            Ok((existed, Some(reason))) if replaces || !existed => {
                Imported::Unreadable { existed, reason }
            }
            other => outcome(other.map(|(existed, _)| existed)),
        }
    }

    /// Converts the calls of an imported actor's sends, as far as this node hosts their receivers.
    /// Returns why the first of them does not fit. Such a send waits at its receiver.
    fn convert_sends(&self, content: &mut SavedContent) -> Option<String> {
        let mut unreadable = None;
        for send in content.send_state.iter_mut().flat_map(|it| &mut it.sends) {
            let receiver = self.shared.types.get(&kind_of(&send.actor_type));
            match receiver.map(|it| it.convert_call(&send.call)) {
                Some(Ok(call)) => send.call = call,
                Some(Err(why)) => {
                    let (name, key) = (&send.actor_type, &send.key);
                    unreadable
                        .get_or_insert(format!("a send to '{key}' does not fit '{name}': {why}"));
                }
                None => {}
            }
        }
        unreadable
    }

    /// Waits until the lines of an import that began in the epoch `since` are durable.
    async fn sync_import(&self, since: Epoch) -> Result<TransferReply, String> {
        let conditions = self.shared.members.conditions();
        if since < conditions.rolled_back_at() {
            return Err("imported actors may be missing, since the cluster had a cold start or a possible loss meanwhile".to_owned());
        }
        let durable = async {
            self.shared.shard_that_serves(0)?;
            if conditions.has_stores {
                durable::begin_sync_round(&self.shared)?;
                durable::sync_round(&self.shared, since, self.shared.config.call_timeout).await?;
            }
            info!(target: TARGET, node = %self.shared.name, "all lines of an import have arrived; its actors resume now");
            Ok::<_, CallError>(TransferReply::Synced(since.0))
        };
        let later = |error| TransferReply::Later(format!("the actors are not durable: {error}"));
        Ok(durable.await.unwrap_or_else(later))
    }

    /// Resumes an actor. Deletes a page that its history does not have: the import has left that
    /// actor alone.
    async fn end_import(&self, actor_type: &str, name: &str) -> Imported {
        let key = Key::new(kind_of(actor_type), name);
        if is_page(key.kind()) && Key::check(name).is_ok() {
            let deleted = match self.is_orphan(&key).await {
                Ok(true) => self.ask::<bool>(key.borrowed(), call::delete()).await,
                other => other,
            };
            if let Err(error) = deleted
                && error.is_temporary()
                && error != CallError::NotHosted
            {
                return Imported::Later(error.to_string());
            }
        }
        outcome(self.ask_imported(actor_type, name, call::resume()).await)
    }

    /// Resumes all actors that imports have left paused, and returns their number.
    pub(super) async fn resume_imported(&self) -> Result<usize, CallError> {
        let resume = |it: &ListedBackup| has_paused_work(it).then(call::resume);
        let (count, failures) = self.ask_each(resume).await?;
        failures.first_error.map_or(Ok(count), |(_, it)| Err(it))
    }

    /// Scans the backups of the cluster, and sends each actor its request, if it has one. Returns
    /// how many have answered true, and the others.
    pub(super) async fn ask_each(
        &self,
        request_of: impl Fn(&ListedBackup) -> Option<Request>,
    ) -> Result<(usize, NotDone), CallError> {
        let (mut count, mut others) = (0, NotDone::default());
        let mut pages = scan(&self.shared, ActorKind(0), Selection::backups());
        while let Some(page) = pages.try_next().await? {
            for batch in page.backups.unwrap_or_default().chunks(BATCH_ACTORS_MAX) {
                let asked = batch.iter().filter_map(|it| {
                    let answer = self.ask_and_passivate(it.key.borrowed(), request_of(it)?);
                    Some(async move { (&it.key, answer.await) })
                });
                for (key, answer) in join_all(Vec::from_iter(asked)).await {
                    count += usize::from(answer == Ok(true));
                    others.count += usize::from(answer != Ok(true));
                    match answer {
                        Ok(false) => _ = others.first_refused.get_or_insert_with(|| key.clone()),
                        Err(error) => _ = others.first_error.get_or_insert((key.clone(), error)),
                        Ok(true) => {}
                    }
                }
            }
        }
        Ok((count, others))
    }

    /// Whether this page exists, and the history of its actor does not have it.
    async fn is_orphan(&self, page: &Key) -> Result<bool, CallError> {
        let query = async |key: &Key, query| {
            let slice: Blob = self.ask(key.borrowed(), Request::of_history(query)).await?;
            codec::read::<HistorySlice>(&slice).map_err(|it| CallError::Codec(it.to_string()))
        };
        let state: Option<Blob> = self.ask(page.borrowed(), call::committed_state()).await?;
        let owner = state.and_then(|it| encoding::read::<PageOwner>(&it).ok());
        let Some(owner) = owner.filter(|it| Key::check(&it.key).is_ok()) else {
            return Ok(false);
        };
        let last = query(page, HistoryQuery::After(u64::MAX)).await?.end;
        let actor = Key::new(ActorKind::of(&owner.actor_type), owner.key);
        let found = query(&actor, HistoryQuery::PageOf(last.number())).await?;
        Ok(found
            .archived
            .is_none_or(|run| run.id.key(last.page()) != *page))
    }

    /// Sends a request of an import to an actor.
    async fn ask_imported<T: DeserializeOwned>(
        &self,
        actor_type: &str,
        key: &str,
        request: Request,
    ) -> Result<T, Imported> {
        Key::check(key).map_err(|reason| Imported::Refused(CallError::Key(reason).to_string()))?;
        let key = KeyRef::new(kind_of(actor_type), key);
        let answer = self.ask_and_passivate(key, request).await;
        answer.map_err(|error| match error {
            CallError::NotHosted => {
                let hosted = self.view().hosts.into_keys().collect::<Vec<_>>().join(", ");
                Imported::Refused(format!(
                    "no node hosts the type '{actor_type}', only: {hosted}"
                ))
            }
            CallError::Full => Imported::Refused(error.to_string()),
            CallError::PossibleLoss(nodes) if nodes.is_empty() && self.view().status.answers() => {
                Imported::Refused(LOST.to_owned())
            }
            _ if error.is_temporary() => Imported::Later(error.to_string()),
            _ => Imported::Refused(error.to_string()),
        })
    }

    /// Passivates the actor that the request has activated, because a million active actors would
    /// fill this node's memory.
    async fn ask_and_passivate<T: DeserializeOwned>(
        &self,
        key: KeyRef<'_>,
        request: Request,
    ) -> Result<T, CallError> {
        let reply = self.ask(key, request).await?;
        let inbox = &self.shared.shards[shard_of(key)].inbox;
        inbox.push(ToShard::Passivate(key.to_key()));
        Ok(reply)
    }
}

/// The actors that have answered false to a request, or have failed.
#[derive(Default)]
pub(super) struct NotDone {
    pub(super) count: usize,
    pub(super) first_refused: Option<Key>,
    pub(super) first_error: Option<(Key, CallError)>,
}

/// The outcome for an actor that has answered whether it existed.
fn outcome(existed: Result<bool, Imported>) -> Imported {
    match existed {
        Ok(true) => Imported::Existed,
        Ok(false) => Imported::New,
        Err(outcome) => outcome,
    }
}

fn has_paused_work(listed: &ListedBackup) -> bool {
    Backup::read(&listed.data, listed.ver).is_ok_and(|it| import_pause::resumption(&it).is_some())
}

/// Checks the size of an imported actor, and that the shell has paused its timers.
fn check_content(content: &SavedContent) -> Result<(), String> {
    if content.approx_bytes() > CONTENT_BYTES_MAX {
        return Err(format!("it has more than {CONTENT_BYTES_MAX} bytes"));
    } else if content.has_timers() && !content.is_paused {
        return Err("it has timers, which this shell cannot pause; import with the shell of a later release".to_owned());
    }
    Ok(())
}

fn check_batch(actors: usize) -> Result<(), String> {
    match actors {
        0..=BATCH_ACTORS_MAX => Ok(()),
        _ => Err(format!(
            "got {actors} actors at once; expected at most {BATCH_ACTORS_MAX}"
        )),
    }
}

fn saved(
    backup: &ListedBackup,
    types: &BTreeMap<ActorKind, String>,
) -> Result<(Saved, bool), String> {
    let version = call::Version {
        generation: backup.gen_.0,
        number: backup.ver,
    };
    Saved::of_backup(&backup.key, version, &backup.data, types)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_imported_only_if_the_shell_can_pause_them() {
        let mut content = SavedContent::default();
        assert_eq!(check_content(&content), Ok(()));
        content.timers.push(transfer::SavedTimer {
            name: String::new(),
            due_ms: 1,
            every_ms: 0,
            call: Blob::EMPTY,
        });
        let error = check_content(&content).expect_err("the shell is old");
        assert!(error.contains("the shell of a later release"), "{error}");
        content.is_paused = true;
        assert_eq!(check_content(&content), Ok(()));
    }
}
