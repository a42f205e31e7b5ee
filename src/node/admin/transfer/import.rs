//! The node's side of `import`: see `requests/transfer.rs`.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::call::unreadable::LOST;
use crate::call::{self, Maintenance};
use crate::encoding;
use crate::error::CallError;
use crate::gen_server::history::pages::PageOwner;
use crate::log::info;
use crate::node::admin::requests::transfer::{
    BATCH_ACTORS_MAX, CONTENT_BYTES_MAX, Imported, TransferReply,
};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::engine::{ListedBackup, Request};
use crate::protocol::history::{HistoryQuery, HistorySlice};
use crate::protocol::shard::{Backup, import_pause};
use crate::protocol::types::{ActorKind, Epoch, Key, KeyRef, is_page};
use crate::runtime::client::durable;
use crate::runtime::report::cluster_log::TARGET;
use crate::saved::{Saved, SavedContent, SavedDeadLetter, SavedState, kind_of, serialize};
use crate::util::sync::lock;

use crate::node::Node;
use crate::node::admin::requests::peers::NodeQuery;

/// Nobody can delete an actor in restore mode, as the text of [`CallError::Full`] advises.
const FULL_IN_RESTORE_MODE: &str =
    "the cluster has no memory for it; if a repetition fails too, add a node or raise --memory-max";

impl Node {
    pub(super) async fn import_actor(&self, saved: Saved, replaces: bool) -> Imported {
        let mut content = saved.content;
        let conditions = self.shared.members.conditions();
        if let Err(reason) = check_content(&content).and(content.check_fence(&conditions)) {
            return Imported::Refused(reason);
        }
        if content.has_failed_work() && !conditions.keeps_failed_work() {
            let reason = "a member knows no dead letters, job results or sent deletions; finish the upgrade first";
            return Imported::Refused(reason.to_owned());
        }
        let of_sends = self.convert_sends(&mut content);
        let request = call::import(replaces, &serialize(&content));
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
        let is_edited = content.is_edited;
        let mut unreadable = None;
        let failed = content
            .dead_letters
            .iter_mut()
            .filter_map(SavedDeadLetter::send_mut);
        for send in content
            .send_state
            .iter_mut()
            .flat_map(|it| &mut it.sends)
            .chain(failed)
            .filter(|send| !send.deletes())
        {
            let receiver = self.shared.types.get(&kind_of(&send.actor_type));
            match receiver.map(|it| it.hosting().convert_call(&send.call, is_edited)) {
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

    /// Why each of these states is unreadable. A host checks those whose type this node lacks.
    pub(super) async fn check_states(
        &self,
        states: Vec<SavedState>,
    ) -> Result<Vec<Option<String>>, String> {
        let mut reasons = self.check_hosted_states(&states).await;
        let mut types = self.view().hosts;
        types.retain(|name, hosts| {
            let is_of_type = |state: &SavedState| kind_of(&state.actor_type) == kind_of(name);
            !hosts.contains(self.name()) && states.iter().any(is_of_type)
        });
        let query = NodeQuery::CheckStates(states);
        for host in BTreeSet::from_iter(types.values().filter_map(|hosts| hosts.first())) {
            let reply = timeout(self.shared.config.call_timeout, query.ask(self, host)).await;
            let of_host: Vec<Option<String>> = reply
                .unwrap_or_else(|elapsed| Err(elapsed.to_string()))
                .map_err(|reason| format!("{host} has not checked the states: {reason}"))?;
            for (reason, other) in reasons.iter_mut().zip(of_host) {
                *reason = reason.take().or(other);
            }
        }
        Ok(reasons)
    }

    /// Like [`check_states`](Self::check_states), for the types of this node.
    pub(in crate::node::admin) async fn check_hosted_states(
        &self,
        states: &[SavedState],
    ) -> Vec<Option<String>> {
        let mut reasons = Vec::new();
        for saved in states {
            let hosted = self.shared.types.get(&kind_of(&saved.actor_type));
            let checked = hosted.map(|hosted| hosted.hosting().check_import(saved));
            reasons.push(checked.and_then(Result::err));
            tokio::task::yield_now().await;
        }
        reasons
    }

    /// Waits until the lines of an import that began in the epoch `since` are durable.
    pub(super) async fn sync_import(&self, since: Epoch) -> Result<TransferReply, String> {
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

    /// Gives each of these actors the request that ends its import.
    pub(super) async fn end_imports(
        &self,
        actors: &[(String, String)],
        end: Request,
    ) -> Result<TransferReply, String> {
        check_batch(actors.len())?;
        let ends = actors
            .iter()
            .map(|(actor_type, key)| self.end_import(actor_type, key, end.clone()));
        Ok(TransferReply::Imported(join_all(ends).await))
    }

    /// Deletes a page that its actor does not have: the import has left that actor alone. In
    /// restore mode the command does that, without activating the actor.
    async fn end_import(&self, actor_type: &str, name: &str, end: Request) -> Imported {
        let key = Key::new(kind_of(actor_type), name);
        let is_restoring = self.shared.members.conditions().is_restoring();
        if is_page(key.kind()) && !is_restoring && Key::check(name).is_ok() {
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
        outcome(self.ask_imported(actor_type, name, end).await)
    }

    /// Resumes all actors that imports have left paused, and returns their number.
    pub(in crate::node::admin) async fn resume_imported(&self) -> Result<usize, CallError> {
        let (count, failures) = self.ask_each(end_of_pause).await?;
        if let Some((_, error)) = failures.first_error {
            return Err(error);
        }
        lock(&self.shared.stats.backup_status).set_restored(None, false, self.shared.lease.now());
        Ok(count)
    }

    /// Whether this page exists, and neither the history nor a table of its actor has it.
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
        if found
            .archived
            .is_some_and(|run| run.id.key(last.page()) == *page)
        {
            return Ok(false);
        }
        let request = Maintenance::HasTablePage(page.clone()).request();
        Ok(!self.ask::<bool>(actor.borrowed(), request).await?)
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
            CallError::Full if self.shared.members.conditions().is_restoring() => {
                Imported::Refused(FULL_IN_RESTORE_MODE.to_owned())
            }
            CallError::Full => Imported::Refused(error.to_string()),
            CallError::Damaged => Imported::Refused(LOST.to_owned()),
            _ if error.is_temporary() => Imported::Later(error.to_string()),
            _ => Imported::Refused(error.to_string()),
        })
    }
}

/// The outcome for an actor that has answered whether it existed.
fn outcome(existed: Result<bool, Imported>) -> Imported {
    match existed {
        Ok(true) => Imported::Existed,
        Ok(false) => Imported::New,
        Err(outcome) => outcome,
    }
}

/// The request that starts the paused work of an actor. None if it has none.
fn end_of_pause(listed: &ListedBackup) -> Option<Request> {
    let backup = Backup::read(&listed.data, listed.ver).ok()?;
    import_pause::resumption(&backup)?;
    Some(match backup.is_held() {
        true => call::end_hold(),
        false => call::resume(),
    })
}

/// Checks the size of an imported actor, and that the shell has paused its timers.
fn check_content(content: &SavedContent) -> Result<(), String> {
    if content.approx_bytes() > CONTENT_BYTES_MAX {
        return Err(format!("it has more than {CONTENT_BYTES_MAX} bytes"));
    } else if content.has_timers() && !content.is_paused {
        return Err("it has timers, which this shell cannot pause; import with the shell of a later release".to_owned());
    } else if content.is_deleted() && !content.tables.is_empty() {
        return Err("it is deleted, and has tables; remove those".to_owned());
    }
    Ok(())
}

pub(super) fn check_batch(actors: usize) -> Result<(), String> {
    match actors {
        0..=BATCH_ACTORS_MAX => Ok(()),
        _ => Err(format!(
            "got {actors} actors at once; expected at most {BATCH_ACTORS_MAX}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_imported_only_if_the_shell_can_pause_them() {
        let mut content = SavedContent::default();
        assert_eq!(check_content(&content), Ok(()));
        content.timers.push(crate::saved::SavedTimer {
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
