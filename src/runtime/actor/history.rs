//! Prepares the changes of an actor's history for the commit, and answers its readers. The rules
//! are in `protocol/src/history/`.

use smol_str::SmolStr;

use crate::call::{self, CallFailure, Transient};
use crate::gen_server::GenServer;
use crate::log::{one_line, warn};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::defect::Planted;
use crate::protocol::engine::history_reply;
use crate::protocol::history::{EXPIRY_TIMER, EditContext, HistoryEdit, PAGE_BYTES, StoredHistory};
use crate::protocol::sends::{Committed, SendChange};
use crate::protocol::shard::{Backup, HistoryChange, StateChange, TimerChange};
use crate::protocol::snapshot::StoredTimer;

use super::activation::Instance;
use super::done::Done;
use crate::runtime::sends::outbox::{self, send_state_of};
use crate::runtime::this_node::ThisNode;

/// An actor whose history is edited.
#[derive(Clone, Copy)]
pub(super) struct HistoryEditor<'a> {
    pub(super) backup: &'a Backup,
    pub(super) instance: &'a Instance,
    pub(super) this_node: &'a ThisNode,
}

impl HistoryEditor<'_> {
    /// Adds an edit of the history to the result of a request.
    ///
    /// # Errors
    /// New events cannot be stored now.
    pub(super) fn edit<G: GenServer>(
        self,
        done: &mut Done,
        edit: HistoryEdit,
    ) -> Result<(), CallFailure> {
        self.edit_of((G::NAME, G::ON_DISK), done, edit)
    }

    /// Adds the deletion of the history, if the request deletes the actor.
    #[inline]
    pub(super) fn delete_with_actor<G: GenServer>(
        self,
        done: &mut Done,
    ) -> Result<(), CallFailure> {
        match (&done.change.state, self.backup.history()) {
            (StateChange::Deleted, Some(_)) => {
                self.edit::<G>(done, HistoryEdit::Replace(StoredHistory::default()))
            }
            _ => Ok(()),
        }
    }

    fn edit_of(
        self,
        (actor_type, is_on_disk): (&str, bool),
        done: &mut Done,
        edit: HistoryEdit,
    ) -> Result<(), CallFailure> {
        let (send_state, now_ms) = (
            send_state_of(self.backup),
            self.this_node.transport.now_ms(),
        );
        let is_append = matches!(edit, HistoryEdit::Append(..));
        let mut next = self.backup.history().cloned().unwrap_or_default();
        let before = self.backup.history().map_or(0, StoredHistory::weight);
        let cx = EditContext {
            actor: (actor_type, self.instance.key.name()),
            is_on_disk,
            outbox: &send_state.outbox,
            now_ms,
            page_bytes: PAGE_BYTES,
            planted: Planted::NONE,
        };
        let mut sends = next.edit(edit, cx);
        if is_append {
            let handles_send =
                matches!(&done.change.send_change, SendChange::Commit(it) if it.mark.is_some());
            self.check_append(sends.is_empty() || send_state.has_capacity(&sends, handles_send))?;
        }
        let stream = outbox::stamp(
            &mut sends,
            true,
            (self.instance, self.this_node),
            send_state,
        );
        let send_change = match sends.is_empty() {
            true => SendChange::None,
            false => SendChange::Commit(Box::new(Committed {
                sends,
                stream,
                ..Committed::default()
            })),
        };
        // The sends of a deletion must leave also while memory is short.
        let of_sends = if is_append { send_change.growth() } else { 0 };
        let growth = (next.weight() + of_sends).saturating_sub(before);
        // An append leaves an earlier timer alone. Any other edit replaces the timer.
        let is_set = |due: &u64| {
            let mut timers = self.backup.timers().iter().filter(|_| is_append);
            timers.any(|it| it.name == EXPIRY_TIMER && it.due <= *due)
        };
        if let Some(due) = next.expiry_ms().filter(|it| !is_set(it)) {
            done.change.timers.push(TimerChange::Set(StoredTimer {
                name: SmolStr::new_static(EXPIRY_TIMER),
                ..StoredTimer::new(due, u64::MAX, Blob::EMPTY)
            }));
        }
        done.change.history = Some(Box::new(HistoryChange {
            next,
            send_change,
            growth,
        }));
        Ok(())
    }

    fn check_append(self, has_capacity: bool) -> Result<(), CallFailure> {
        if has_capacity {
            return Ok(());
        }
        let key = &self.instance.key;
        self.this_node.transport.wake_courier(key, false);
        if let Some(suppressed) = self.this_node.throttles.sends.pass() {
            let (node, key) = (&self.this_node.name, one_line(key.name()));
            warn!(%node, %key, suppressed, "a call that emits events is not carried out: its pages wait to be archived; 'sends' shows what they wait for");
        }
        Err(CallFailure::Transient(Transient::Overloaded))
    }
}

/// Answers a serialized query, as the owner does from its snapshot.
pub(super) fn answer(backup: &Backup, query: &[u8]) -> Result<Done, CallFailure> {
    let query = codec::read(query).map_err(|_| call::of_another_release())?;
    let outbox = || &send_state_of(backup).outbox;
    let slice = backup
        .history()
        .map(|it| it.answer(query, outbox, Planted::NONE));
    let reply = history_reply(&slice.unwrap_or_default()).ok_or_else(call::of_another_release)?;
    Ok(Done::plain(reply, StateChange::None))
}
