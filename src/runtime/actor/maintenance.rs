//! Carries out an operator's requests: discards what this release cannot read, stores a migrated
//! state, evicts stored replies, and ends a job's backoff. Each is one version of the actor, like a
//! handler's change. A client's deletion is here too, since it discards a state without reading it.

use crate::call::Maintenance;
use crate::call::unreadable::{UnreadableItem, UnreadableKind};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::codec;
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::jobs::JobChange;
use crate::protocol::sends::SendChange;
use crate::protocol::shard::{StateChange, TimerChange};
use crate::util::discard::discard;

use super::activation::Instance;
use super::done::Done;
use super::hosting::Hosting;
use super::live::{Live, unreadable_state};
use super::unreadable;
use crate::runtime::jobs::list::{end_backoff, type_of};
use crate::runtime::this_node::ThisNode;

/// Why a discarded send or job has failed.
pub(super) const DISCARDED: &str = "an operator has discarded it";

impl Live {
    /// Carries out a serialized [`Maintenance`].
    pub(super) async fn maintain(
        &mut self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        asked: &[u8],
    ) -> Result<Done, CallError> {
        match codec::read(asked).map_err(|_| CallError::OtherRelease)? {
            Maintenance::Discard(UnreadableKind::Table, name) => {
                self.editor(hosting, at.0, at.1).discard_table(&name).await
            }
            Maintenance::Discard(kind, name) => self.discard_item(hosting, at, kind, &name),
            Maintenance::Migrate(version) => self.migrate(hosting, at, version),
            Maintenance::DiscardSends(name, until_ms) => {
                let discard = SendChange::Discard(Box::new((name.into(), until_ms)));
                Ok(Done::answering(&true)?.with_send_change(discard))
            }
            // Only the replacement of a lost record has a state without bytes.
            Maintenance::DiscardLost(_) => match self.backup.state() {
                Some(state) if state.is_empty() => self.delete(hosting, at.0, at.1),
                Some(_) | None => Done::answering(&false),
            },
            Maintenance::EvictReplies(ids) => {
                self.backup.evict_replies(&ids);
                Done::answering(&())
            }
            Maintenance::RunJob(name) => {
                let change = end_backoff(at.1, &at.0.key, self.backup.jobs(), &name);
                let mut done = Done::answering(&change.as_ref().err())?;
                done.change.jobs.extend(change);
                Ok(done)
            }
            Maintenance::RewriteTable(name, until) => {
                self.editor(hosting, at.0, at.1)
                    .rewrite_table(&name, until)
                    .await
            }
            Maintenance::HasTablePage(page) => Done::answering(
                &self
                    .backup
                    .tables()
                    .iter()
                    .any(|table| table.has_page(&page)),
            ),
            Maintenance::RetryDeadLetters(ids) => self.retry_dead_letters(at, &ids),
            Maintenance::DiscardDeadLetters(ids) => {
                self.discard_dead_letters(hosting.name, at, &ids)
            }
            Maintenance::Lookup => Err(CallError::OtherRelease),
        }
    }

    /// Deletes the state without deserializing it, so that a corrupt state can be deleted too.
    pub(super) fn delete(
        &mut self,
        hosting: &Hosting,
        instance: &Instance,
        this_node: &ThisNode,
    ) -> Result<Done, CallError> {
        discard(self.state.take());
        this_node.unreadable.forget(&instance.key);
        let existed = self.backup.state().is_some();
        let mut done = Done::answering(&existed)?;
        // A send that has failed after the deletion has left a dead letter.
        if existed || !self.backup.dead_letters().is_empty() {
            done.change.state = StateChange::Deleted;
        }
        self.editor(hosting, instance, this_node)
            .delete_with_actor(&mut done)?;
        Ok(done)
    }

    /// A state or a timer is discarded only if it is unreadable. A job that can be read fails, so
    /// that its actor gets the `failed` call. One that has succeeded becomes a dead letter.
    fn discard_item(
        &mut self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        kind: UnreadableKind,
        name: &str,
    ) -> Result<Done, CallError> {
        self.prepare_for_failures(this_node);
        let timer = self.backup.timers().iter().find(|it| it.name == name);
        let timer = timer.filter(|it| it.name != EXPIRY_TIMER);
        let job = self.backup.jobs().0.iter().find(|it| it.name == name);
        let mut done = Done::answering(&true)?;
        match (kind, timer, job) {
            (UnreadableKind::Type | UnreadableKind::State, ..)
                if self.why_state_unreadable(hosting, at).is_some() =>
            {
                return self.delete(hosting, instance, this_node);
            }
            (UnreadableKind::Timer, Some(timer), _)
                if self.why_unreadable(hosting, at, &timer.call).is_some() =>
            {
                done.change.timers.push(TimerChange::Cancel(name.into()));
            }
            (UnreadableKind::Job, _, Some(job)) => {
                this_node.jobs.stop_job(&instance.key, job.id);
                let can_report =
                    type_of(hosting, job).is_ok_and(|it| (it.check)(&job.input).is_ok());
                done.change.jobs.push(if job.result.is_some() {
                    JobChange::Undeliverable(job.name.clone(), DISCARDED.to_owned())
                } else if can_report {
                    job.fail_permanently(DISCARDED)
                } else {
                    JobChange::End(job.id)
                });
                self.backup.set_tasks_outdated();
            }
            _ => return Done::answering(&false),
        }
        let item = UnreadableItem::new(kind, &instance.key, name);
        this_node.unreadable.remove(item);
        Ok(done)
    }

    /// Stores the state as this release writes it, if its schema version is at least `version`.
    /// Answers whether the state is up to date.
    fn migrate(
        &mut self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        version: u32,
    ) -> Result<Done, CallError> {
        let state = self.backup.state();
        let Some(state) = state.filter(|_| hosting.version >= version) else {
            return Done::answering(
                &state.is_none_or(|state| !encoding::is_earlier(state, version)),
            );
        };
        let decoded = hosting.handlers.read_state(state);
        let Ok(decoded) =
            decoded.map_err(|reason| unreadable::of_state(hosting, at, state, &reason))
        else {
            return Done::answering(&false);
        };
        let Some(migrated) = decoded.migrated().cloned() else {
            discard(decoded);
            return Done::answering(&true);
        };
        let checked = hosting.check(&decoded.value, &migrated, true);
        // The next call reloads the state from the backup.
        discard((decoded, self.state.take()));
        checked.map_err(|reason| unreadable_state(at.0, reason))?;
        let reply = Done::answering(&true)?.reply;
        Ok(Done::plain(reply, StateChange::State(migrated)))
    }
}
