//! Applies the state, the stored work, the dead letters, the history and the tables of an import to
//! an actor. No handler runs. A value that does not fit gets the conversions that its origin
//! allows. If those fail too, an exported actor keeps the value as it is, and any other line is
//! refused. An unreadable state of a known schema version replaces a readable one only if the
//! import allows it.

use crate::encoding;
use crate::encoding::origin::ValueOrigin;
use crate::error::CallError;
use crate::gen_server::send_result;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::dead_letters::{DeadLetters, FailedWork, StoredDeadLetter};
use crate::protocol::defect::Planted;
use crate::protocol::history::{HistoryEdit, PageOrder, Segment, StoredHistory};
use crate::protocol::jobs::{JobChange, JobTable, StoredJob};
use crate::protocol::sends::{QueuedSend, SendChange, SendState};
use crate::protocol::shard::{Backup, StateChange, TimerChange};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::{Epoch, Key, is_page};
use crate::saved::{SavedContent, SavedDeadLetter, SavedJob, SavedTimer, SavedWork};
use crate::util::discard::discard;

use super::activation::Instance;
use super::done::Done;
use super::hosting::Hosting;
use super::live::Live;
use super::unhosted::{NO_HOST, is_unhosted};
use super::unreadable;
use crate::runtime::jobs::list::type_of;
use crate::runtime::sends::outbox::send_state_of;
use crate::runtime::this_node::ThisNode;

/// The values of one actor that do not fit its type.
struct UnreadableValues {
    actor_type: &'static str,
    are_kept: bool,
    /// See [`SavedContent::is_edited`].
    are_edited: bool,
    /// Why the first of them does not fit.
    first: Option<String>,
}

impl UnreadableValues {
    /// Replaces a value by the one that fits, if there is one. `what` names it.
    fn fit(
        &mut self,
        what: impl FnOnce() -> String,
        value: &mut Blob,
        fit: impl FnOnce(&Blob, bool) -> Result<Blob, String>,
    ) -> Result<(), CallError> {
        match fit(value, self.are_edited)
            .map_err(|why| format!("{} does not fit '{}': {why}", what(), self.actor_type))
        {
            Ok(fitting) => *value = fitting,
            Err(reason) if self.are_kept => _ = self.first.get_or_insert(reason),
            Err(reason) => return Err(CallError::Codec(reason)),
        }
        Ok(())
    }
}

impl Live {
    /// Applies the content of an import, and answers whether the actor existed. If the content may
    /// keep unreadable values, the answer also has the reason for the first.
    pub(super) fn import(
        &mut self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        replaces: bool,
        content: &[u8],
    ) -> Result<Done, CallError> {
        let mut content: SavedContent =
            codec::read(content).map_err(|_| CallError::OtherRelease)?;
        let exists = exists(&instance.key, &self.backup, &content);
        let are_kept = content.keeps_unreadable;
        // The request may have passed its node's check before another command took over.
        let fenced = content.check_fence(&this_node.transport.conditions());
        fenced.map_err(CallError::Invalid)?;
        let is_restore = content.restore_epoch.is_some();
        let is_guarded = !content.allows_unreadable && content.state_version <= hosting.version;
        let answer = |unreadable: Option<String>| match are_kept {
            true => Done::answering(&(exists, unreadable)),
            false => Done::answering(&exists),
        };
        if is_unhosted(hosting) && !are_kept {
            return Err(CallError::NotHosted);
        } else if exists && !replaces {
            return answer(None);
        }
        let first = is_unhosted(hosting).then(|| NO_HOST.to_owned());
        let mut values = UnreadableValues {
            actor_type: hosting.name,
            are_kept,
            are_edited: content.is_edited,
            first,
        };
        if content.is_edited && this_node.transport.conditions().guards_stored_values() {
            for entry in content.entries_mut() {
                *entry = ValueOrigin::Outside.marked_copy(entry).into();
            }
        }
        let epoch = this_node.transport.conditions().epoch_of(instance.gen_);
        let history = content
            .history
            .take()
            .map(|it| it.into_stored(&instance.key));
        let history = history.transpose().map_err(CallError::Codec)?;
        let tables = std::mem::take(&mut content.tables).into_iter();
        let tables = tables
            .map(|table| table.into_stored(&instance.key, this_node.transport.random() as u64));
        let tables = tables
            .collect::<Result<Vec<_>, _>>()
            .map_err(CallError::Codec)?;
        let mut done = changes(hosting, &self.backup, content, epoch, &mut values)?;
        let unreadable_state = match (&values.first, &done.change.state) {
            (Some(_), StateChange::State(state)) => hosting.check_state(state).err(),
            _ => None,
        };
        let is_readable = |state: &Blob| hosting.check_state(state).is_ok();
        if let Some(reason) = &unreadable_state
            && is_guarded
            && self.backup.state().is_some_and(is_readable)
        {
            return Err(CallError::Codec(format!(
                "an unreadable state would replace a readable one: {reason}; correct it, delete \
                 the actor first, or add --allow-unreadable"
            )));
        }
        let editor = self.editor(hosting, instance, this_node);
        let journals = tables.iter().map(|table| &table.journal);
        // A whole restore replaces all pages too. A page cannot know which ones its actor keeps.
        let to_pages = match is_restore || is_page(instance.key.kind()) {
            true => Vec::new(),
            false => take_page_orders(&self.backup, &mut done, history.iter().chain(journals)),
        };
        if history.is_some() || self.backup.history().is_some() {
            editor.edit(&mut done, HistoryEdit::Replace(history.unwrap_or_default()))?;
        }
        editor.replace_tables(&mut done, tables, to_pages)?;
        if is_restore {
            self.backup.forget_client_ids();
            if let Some(history) = &mut done.change.history {
                history.send_change = SendChange::None;
            }
            if let Some(tables) = &mut done.change.tables {
                tables.send_change = SendChange::None;
            }
        }
        // The next call reloads the state from the backup.
        discard(self.state.take());
        this_node.unreadable.forget(&instance.key);
        if let (Some(reason), StateChange::State(state)) = (unreadable_state, &done.change.state) {
            unreadable::of_state(hosting, at, state, &reason);
        }
        let reply = answer(values.first)?.reply;
        Ok(Done { reply, ..done })
    }
}

/// The sends to pages that an import with these histories must make, with new numbers.
///
/// - The deletions in the outbox that it replaces, since nothing else knows of those pages.
/// - All orders in the imported outbox, which this removes from `done`. A page may have been stored
///   and deleted since the export, and its high-water mark would drop the old send as a duplicate.
fn take_page_orders<'a>(
    backup: &Backup,
    done: &mut Done,
    histories: impl Iterator<Item = &'a StoredHistory>,
) -> Vec<QueuedSend> {
    let segments = histories.flat_map(|history| &history.segments);
    let kept = Vec::from_iter(segments.map(Segment::pages));
    let mut sends = PageOrder::pending_deletions(&send_state_of(backup).outbox, &kept);
    if let SendChange::Import(imported) = &mut done.change.send_change {
        let is_to_page = |send: &mut QueuedSend| is_page(send.to.kind());
        sends.extend(imported.outbox.extract_if(.., is_to_page));
    }
    sends
}

/// Whether an actor exists for an import: it is no tombstone. A deleted
/// sender that was imported before exists too, or a repeated import would repeat its sends.
fn exists(key: &Key, backup: &Backup, content: &SavedContent) -> bool {
    // A deleted page keeps its marks for longer than its actor exists, and must come back with it.
    if is_page(key.kind()) && !content.is_deleted() {
        return backup.state().is_some();
    }
    let deleted = content.send_state.as_ref().filter(|it| it.is_deleted);
    let was_imported = |it: &SendState| deleted.is_some_and(|saved| saved.stream == it.stream);
    let is_in_use = |it: &SendState| it.is_pending() || was_imported(it);
    backup.state().is_some()
        || backup.send_state().is_some_and(is_in_use)
        || !backup.dead_letters().is_empty()
}

/// The changes that an import makes in this epoch. The reply is empty.
fn changes(
    hosting: &Hosting,
    backup: &Backup,
    mut content: SavedContent,
    epoch: Epoch,
    values: &mut UnreadableValues,
) -> Result<Done, CallError> {
    let is_deleted = content.is_deleted();
    let mut saved = content.send_state.take().unwrap_or_default();
    // The calls of the sends belong to the types of their receivers: see
    // `node/admin/transfer/import.rs`.
    for call in saved.sends.iter_mut().flat_map(|it| &mut it.or_else) {
        values.fit(
            || "an 'or_else' call".to_owned(),
            call,
            |call, is_edited| hosting.convert_call(call, is_edited),
        )?;
    }
    let imported = saved.into_stored(epoch, send_result::placeholder_in);
    let mut imported = imported.map_err(CallError::Codec)?;
    imported.is_paused = content.is_paused;
    // An actor that is not paused, and has never used sends, gets no send state.
    let send_change = match backup.send_state().is_none() && imported == SendState::default() {
        true => SendChange::None,
        false => SendChange::Import(Box::new(imported)),
    };
    let letters = content.dead_letters.into_iter();
    let letters = letters.map(|letter| dead_letter(hosting, letter, epoch, values));
    let letters = DeadLetters(letters.collect::<Result<_, _>>()?);
    let replaced = (!letters.is_empty() || !backup.dead_letters().is_empty())
        .then(|| Box::new(letters.clone()));
    if is_deleted {
        let mut deleted = Done::plain(Blob::EMPTY, StateChange::Deleted);
        deleted.change.dead_letters = replaced;
        return Ok(deleted.with_send_change(send_change));
    }
    let state = encoding::join_state(content.state_version, &content.state);
    let mut state = state.map_err(|error| error.about("the state"))?;
    values.fit(
        || "the state".to_owned(),
        &mut state,
        |state, is_edited| hosting.handlers.convert_state(state, is_edited),
    )?;
    let cancels = backup
        .timers()
        .iter()
        .map(|it| Ok(TimerChange::Cancel(it.name.clone())));
    let timers = content
        .timers
        .into_iter()
        .map(|it| timer(hosting, it, values).map(TimerChange::Set));
    let mut done =
        Done::plain(Blob::EMPTY, StateChange::State(state)).with_send_change(send_change);
    done.change.timers = cancels.chain(timers).collect::<Result<_, _>>()?;
    done.change.jobs = jobs(hosting, backup.jobs(), content.jobs, values)?;
    let next = backup.jobs().after(&done.change.jobs, Planted::NONE);
    next.check_limits(letters.jobs())?;
    done.change.dead_letters = replaced;
    Ok(done)
}

/// The changes that replace the jobs of an actor.
fn jobs(
    hosting: &Hosting,
    before: &JobTable,
    saved: Vec<SavedJob>,
    values: &mut UnreadableValues,
) -> Result<Vec<JobChange>, CallError> {
    let mut changes = Vec::from_iter(before.0.iter().map(|it| JobChange::Cancel(it.name.clone())));
    for saved in saved {
        let mut job = job(hosting, saved, values)?;
        // The number of an attempt that still runs must not be used again.
        job.attempt = job
            .attempt
            .max(before.get(job.id).map_or(0, |it| it.attempt));
        changes.push(JobChange::Put(Box::new(job)));
    }
    Ok(changes)
}

fn job(
    hosting: &Hosting,
    saved: SavedJob,
    values: &mut UnreadableValues,
) -> Result<StoredJob, CallError> {
    let mut job = saved.into_stored().map_err(CallError::Codec)?;
    let (found, what) = (type_of(hosting, &job), || format!("the job '{}'", job.name));
    values.fit(what, &mut job.input, |input, is_edited| {
        (found?.fit)(input, is_edited)
    })?;
    if let Some(result) = &mut job.result {
        values.fit(what, result, |call, is_edited| {
            hosting.convert_call(call, is_edited)
        })?;
    }
    Ok(job)
}

fn timer(
    hosting: &Hosting,
    saved: SavedTimer,
    values: &mut UnreadableValues,
) -> Result<StoredTimer, CallError> {
    let mut timer = saved.into_stored().map_err(CallError::Invalid)?;
    let what = || format!("the call of the timer '{}'", timer.name);
    values.fit(what, &mut timer.call, |call, is_edited| {
        hosting.convert_call(call, is_edited)
    })?;
    Ok(timer)
}

fn dead_letter(
    hosting: &Hosting,
    saved: SavedDeadLetter,
    epoch: Epoch,
    values: &mut UnreadableValues,
) -> Result<StoredDeadLetter, CallError> {
    // No import resumes a job in a dead letter. Instead, a paused actor retries none.
    let mut unpaused = |saved: Box<SavedJob>| {
        let mut job = Box::new(job(hosting, *saved, values)?);
        job.is_paused = false;
        Ok::<_, CallError>(job)
    };
    let work = match saved.work {
        SavedWork::Job(job, next) => {
            FailedWork::Job(unpaused(job)?, next.map(unpaused).transpose()?)
        }
        SavedWork::Timer(saved) => FailedWork::Timer(timer(hosting, saved, values)?),
        SavedWork::Send(send) => {
            let send = send.into_stored(epoch, send_result::placeholder_in);
            FailedWork::Send(send.map_err(CallError::Codec)?)
        }
    };
    Ok(StoredDeadLetter::new(work, &saved.error, saved.failed_ms))
}
