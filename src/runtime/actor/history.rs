//! Prepares the changes of an actor's history for the commit, and answers its readers. The rules
//! are in `protocol/src/history/`.

use std::time::Duration;

use futures_util::future::join_all;
use smol_str::SmolStr;

use crate::call;
use crate::error::CallError;
use crate::log::{one_line, warn};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Request, history_reply};
use crate::protocol::history::{
    EXPIRY_TIMER, EditContext, HistoryEdit, HistoryQuery, PAGE_BYTES, StoredHistory,
};
use crate::protocol::sends::{Committed, QueuedSend, SendChange};
use crate::protocol::shard::{Backup, HistoryChange, StateChange, TimerChange};
use crate::protocol::timer::StoredTimer;
use crate::protocol::types::Key;

use super::activation::Instance;
use super::done::Done;
use super::hosting::Hosting;
use super::live::Live;
use crate::runtime::sends::outbox::{self, send_state_of};
use crate::runtime::this_node::ThisNode;

/// How long a step of a split waits for its pages. The actor's calls wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// After how many milliseconds a step of a split is repeated if it has got no page.
const SPLIT_RETRY_MS: u64 = 10_000;

/// An actor whose history or tables are edited.
#[derive(Clone, Copy)]
pub(super) struct HistoryEditor<'a> {
    pub(super) hosting: &'a Hosting,
    pub(super) backup: &'a Backup,
    pub(super) instance: &'a Instance,
    pub(super) this_node: &'a ThisNode,
}

impl Live {
    pub(super) fn editor<'a>(
        &'a self,
        hosting: &'a Hosting,
        instance: &'a Instance,
        this_node: &'a ThisNode,
    ) -> HistoryEditor<'a> {
        HistoryEditor {
            hosting,
            backup: &self.backup,
            instance,
            this_node,
        }
    }
}

impl<'a> HistoryEditor<'a> {
    /// Adds the edit of the expiry timer. If the oldest segment must be split, this reads its last
    /// pages.
    pub(super) async fn trim(self, done: &mut Done) -> Result<(), CallError> {
        let history = self.backup.history();
        let keys = history.map_or(Vec::new(), StoredHistory::pages_to_split);
        let read = async |key: &Key| {
            let (transport, query) = (&self.this_node.transport, HistoryQuery::Recent);
            let asked = transport.ask(
                key.borrowed(),
                Request::of_history(query),
                Some(READ_TIMEOUT),
            );
            call::read_history_slice(&asked?.outcome().await?)
        };
        // A page that is only late must not be taken for a lost one.
        let slices = join_all(keys.iter().map(read)).await;
        let slices: Result<Vec<_>, _> = slices.into_iter().collect();
        let pages = slices.into_iter().flatten().flat_map(|it| it.pages);
        self.edit(done, HistoryEdit::Trim(pages.collect()))
    }

    /// Adds the deletion of the history and the tables, if the request deletes the actor.
    #[inline]
    pub(super) fn delete_with_actor(self, done: &mut Done) -> Result<(), CallError> {
        if !matches!(done.change.state, StateChange::Deleted) {
            return Ok(());
        }
        if self.backup.history().is_some() {
            self.edit(done, HistoryEdit::Replace(StoredHistory::default()))?;
        }
        self.replace_tables(done, Vec::new(), Vec::new())
    }

    /// Adds an edit of the history to the result of a request.
    ///
    /// # Errors
    /// New events cannot be stored now.
    pub(super) fn edit(self, done: &mut Done, edit: HistoryEdit) -> Result<(), CallError> {
        let cx = self.context();
        let now_ms = cx.now_ms;
        let is_append = matches!(edit, HistoryEdit::Append(..));
        let (is_trim, none) = (
            matches!(edit, HistoryEdit::Trim(_)),
            StoredHistory::default(),
        );
        let before = self.backup.history().unwrap_or(&none);
        let mut next = before.clone();
        let sends = next.edit(edit, cx);
        let send_change = self.send_change(done, sends, is_append)?;
        let mut change = HistoryChange::of(self.backup, next, send_change, is_append);
        let next = &change.next;
        let oversized = next.oversized();
        // The split of a segment frees it later. So its steps are admitted while memory is short,
        // and so is the event that brings the new limits.
        let is_split = is_trim || next.retention != before.retention;
        let of_split = oversized.or(before.oversized()).filter(|_| is_split);
        change.freed +=
            of_split.map_or(0, |it| usize::try_from(it.bytes).unwrap_or(usize::MAX / 4));
        let is_stuck = is_trim && next.segments == before.segments;
        let split_ms = oversized.map(|_| now_ms + if is_stuck { SPLIT_RETRY_MS } else { 0 });
        // An append leaves an earlier timer alone. Any other edit replaces the timer.
        let is_set = |due: &u64| {
            let mut timers = self.backup.timers().iter().filter(|_| is_append);
            timers.any(|it| it.name == EXPIRY_TIMER && it.due <= *due)
        };
        let due = next.expiry_ms().into_iter().chain(split_ms).min();
        if let Some(due) = due.filter(|it| !is_set(it)) {
            done.change.timers.push(TimerChange::Set(StoredTimer {
                name: SmolStr::new_static(EXPIRY_TIMER),
                ..StoredTimer::new(due, u64::MAX, Blob::EMPTY)
            }));
        }
        done.change.history = Some(Box::new(change));
        Ok(())
    }

    /// The context for an edit of the history or of a journal.
    pub(super) fn context(self) -> EditContext<'a> {
        EditContext {
            actor: (self.hosting.name, self.instance.key.name()),
            is_on_disk: self.hosting.is_on_disk,
            outbox: &send_state_of(self.backup).outbox,
            now_ms: self.this_node.transport.now_ms(),
            page_bytes: PAGE_BYTES,
            planted: Planted::NONE,
        }
    }

    /// The change that queues these sends to pages.
    ///
    /// # Errors
    /// The request appends, and the outbox or the node has no capacity for its pages.
    pub(super) fn send_change(
        self,
        done: &Done,
        mut sends: Vec<QueuedSend>,
        is_append: bool,
    ) -> Result<SendChange, CallError> {
        if sends.is_empty() {
            return Ok(SendChange::None);
        }
        let send_state = send_state_of(self.backup);
        if is_append {
            let handles_send =
                matches!(&done.change.send_change, SendChange::Commit(it) if it.mark.is_some());
            self.admit_pages(&sends, handles_send)?;
        }
        let at = (self.instance, self.this_node);
        let stream = outbox::stamp(&mut sends, true, at, send_state);
        Ok(SendChange::Commit(Box::new(Committed {
            sends,
            stream,
            ..Committed::default()
        })))
    }

    fn admit_pages(self, sends: &[QueuedSend], handles_send: bool) -> Result<(), CallError> {
        let key = &self.instance.key;
        let send_state = send_state_of(self.backup);
        let waiting = &self.this_node.memory.waiting_pages;
        let is_admitted = send_state.has_capacity(sends, handles_send)
            && waiting.admit(key, &send_state.outbox, sends, send_state.is_importing());
        // The courier may have receipts that free capacity. It also corrects the count of the pages
        // if the commit fails.
        if is_admitted || !send_state.outbox.is_empty() {
            self.this_node.transport.wake_courier(key, false);
        }
        if is_admitted {
            return Ok(());
        }
        if let Some(suppressed) = self.this_node.throttles.sends.pass() {
            let (node, key) = (&self.this_node.name, one_line(&self.instance.logged_key()));
            warn!(%node, %key, suppressed, "a call that emits events or edits a table is not carried out: too many pages wait to be archived; 'alarm list' and 'send list' show what they wait for");
        }
        Err(CallError::Overloaded)
    }
}

/// Answers a serialized query, as the owner does from its snapshot.
pub(super) fn answer(backup: &Backup, query: &[u8]) -> Result<Done, CallError> {
    let query = codec::read(query).map_err(|_| CallError::OtherRelease)?;
    let outbox = || &send_state_of(backup).outbox;
    let slice = backup
        .history()
        .map(|it| it.answer(query, outbox, Planted::NONE));
    let reply = history_reply(&slice.unwrap_or_default()).ok_or(CallError::OtherRelease)?;
    Ok(Done::plain(reply, StateChange::None))
}
