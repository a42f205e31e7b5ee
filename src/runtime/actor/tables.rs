//! Prepares the changes of an actor's tables for the commit, and carries out an operator's requests
//! about them. The rules are in `protocol/src/tables/`.

use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::gen_server::table::session::TableSession;
use crate::protocol::history::EditContext;
use crate::protocol::sends::QueuedSend;
use crate::protocol::shard::{Backup, TablesChange};
use crate::protocol::tables::{StoredTable, TABLE_PAGE_BYTES};

use super::activation::Instance;
use super::done::Done;
use super::history::HistoryEditor;
use super::unhosted::is_unhosted;
use crate::runtime::sends::outbox::send_state_of;
use crate::runtime::this_node::ThisNode;

/// Begins a session on the tables of a backup.
pub(super) fn begin(
    backup: &Backup,
    instance: &Instance,
    this_node: &ThisNode,
) -> Box<TableSession> {
    let send_state = send_state_of(backup);
    TableSession::new(
        &instance.key,
        &this_node.transport,
        backup.tables(),
        send_state,
    )
}

impl HistoryEditor<'_> {
    /// Adds the edits of a session to the result of its request.
    ///
    /// # Errors
    /// The edits cannot be stored now.
    pub(super) fn edit_tables(
        self,
        done: &mut Done,
        session: Box<TableSession>,
    ) -> Result<(), CallError> {
        let is_memory_short = self.this_node.memory.is_any_member_short();
        let cx = EditContext {
            page_bytes: TABLE_PAGE_BYTES,
            ..self.context()
        };
        let Some(prepared) = session.prepare(cx, is_memory_short) else {
            return Ok(());
        };
        let send_change = self.send_change(done, prepared.sends, prepared.is_append)?;
        let mut change =
            TablesChange::of_tables(self.backup, prepared.next, send_change, prepared.is_append);
        if prepared.frees_memory {
            change.freed = change.freed.max(change.growth);
        }
        done.change.tables = Some(Box::new(change));
        done.tables = Some(session);
        Ok(())
    }

    /// Replaces the tables as a whole. A deletion replaces them with none. `sends` are further
    /// orders to pages.
    pub(super) fn replace_tables(
        self,
        done: &mut Done,
        next: Vec<StoredTable>,
        mut sends: Vec<QueuedSend>,
    ) -> Result<(), CallError> {
        let before = self.backup.tables();
        if before.is_empty() && next.is_empty() && sends.is_empty() {
            return Ok(());
        }
        for table in before {
            sends.append(&mut table.deletions(&next, self.context()));
        }
        let send_change = self.send_change(done, sends, false)?;
        let change = TablesChange::of_tables(self.backup, next, send_change, false);
        done.change.tables = Some(Box::new(change));
        self.this_node.transport.tables().forget(&self.instance.key);
        Ok(())
    }

    /// Takes one step of the rewrite of a journal up to this number. Answers whether that was over.
    pub(super) async fn rewrite_table(self, name: &str, until: u64) -> Result<Done, CallError> {
        if self.backup.tables().iter().all(|table| table.name != name) {
            return Done::answering(&true);
        }
        if self.hosting.handlers.tables().has_dropped(name) {
            let mut done = Done::answering(&false)?;
            return self.remove_table(&mut done, name).map(|()| done);
        }
        let session = begin(self.backup, self.instance, self.this_node);
        let place = self.open(&session, name).await?.map_err(CallError::Codec)?;
        let mut done = Done::answering(&!session.rewrite(place, until))?;
        self.edit_tables(&mut done, session)?;
        Ok(done)
    }

    /// Removes a table if it is unreadable, and answers whether it was.
    pub(super) async fn discard_table(self, name: &str) -> Result<Done, CallError> {
        let is_stored = self.backup.tables().iter().any(|table| table.name == name);
        let session = begin(self.backup, self.instance, self.this_node);
        if !is_stored || self.open(&session, name).await?.is_ok() {
            return Done::answering(&false);
        }
        drop(session);
        let mut done = Done::answering(&true)?;
        self.remove_table(&mut done, name).map(|()| done)
    }

    fn remove_table(self, done: &mut Done, name: &str) -> Result<(), CallError> {
        let mut next = self.backup.tables().to_vec();
        next.retain(|table| table.name != name);
        self.replace_tables(done, next, Vec::new())?;
        self.this_node.unreadable.remove(self.item_of(name));
        Ok(())
    }

    /// Returns the place of a stored table in the session, or why it is unreadable.
    ///
    /// # Errors
    /// The table cannot be loaded now.
    async fn open(
        self,
        session: &TableSession,
        name: &str,
    ) -> Result<Result<usize, String>, CallError> {
        if is_unhosted(self.hosting) {
            return Err(CallError::NotHosted);
        }
        let list = self.hosting.handlers.tables();
        let reason = match list.find(name) {
            Ok(table) => match session.open(list, table, false).await {
                Ok(place) => return Ok(Ok(place)),
                Err(error) => {
                    let reason = session.failure().and_then(|failure| failure.unreadable);
                    reason.ok_or(error)?.into()
                }
            },
            Err(reason) => {
                let reason = reason + "; or name it in `DROPPED`, to remove its rows";
                let seen = ReadFailure::not_retried(self.this_node.transport.now_ms(), &reason);
                self.this_node.unreadable.record(self.item_of(name), seen);
                reason
            }
        };
        Ok(Err(format!("the table '{name}': {reason}")))
    }

    fn item_of(self, name: &str) -> UnreadableItem {
        UnreadableItem::new(UnreadableKind::Table, &self.instance.key, name)
    }
}
