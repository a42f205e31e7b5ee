//! The tables of one actor while one request uses them. A session takes them from the node's cache,
//! loads those that are missing, checks the limits of each edit, and prepares the next version.
//!
//! Its drop puts the tables back, with their pending edits. The next session finds out from its
//! backup whether those were committed. So a failed request needs no further step.

use std::any::Any;
use std::mem::{replace, take};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::call::CallTransport;
use crate::call::tables::TableLease;
use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::protocol::defect::Planted;
use crate::protocol::history::EditContext;
use crate::protocol::sends::{QueuedSend, SendState};
use crate::protocol::tables::{
    COPIES_BYTES_MAX, ENTRY_OVERHEAD_BYTES, EditsOutcome, KeyChange, LoadedJournal, RowId,
    StoredTable, TableCommit,
};
use crate::protocol::types::{Key, is_page};
use crate::stored::departures::{self, DepartedValue};
use crate::util::discard::discard;
use crate::util::sync::lock;

use super::load::{TableFailure, TableLoad, table_error};
use super::maps::LoadedTable;
use super::table_type::{TableList, TableType};

/// The most bytes that one call adds to the journals of its actor.
const CALL_BYTES_MAX: usize = 192 * 1024;

/// How often and how long a load waits for memory. Its caller then gets an error.
const RESERVE_INTERVAL: Duration = Duration::from_millis(50);
const RESERVE_TRIES: u32 = 100;

/// An unreadable table is not loaded again for this multiple of the time that its load has taken.
const UNREADABLE_PAUSE_FACTOR: u64 = 10;

/// The memory of an empty table in the cache, in bytes.
const TABLE_OVERHEAD_BYTES: usize = 1024;

/// The tables of one actor, for one request.
pub(crate) struct TableSession {
    actor: Key,
    transport: Arc<dyn CallTransport>,
    /// The tables of the backup, and its sends to pages.
    stored: Vec<StoredTable>,
    outbox: Vec<QueuedSend>,
    is_importing: bool,
    state: Mutex<SessionState>,
}

/// The next tables of an actor.
pub(crate) struct PreparedTables {
    pub(crate) next: Vec<StoredTable>,
    pub(crate) sends: Vec<QueuedSend>,
    /// Whether the journals have new entries.
    pub(crate) is_append: bool,
    /// Whether those entries only remove or rewrite rows, and so free memory in the end.
    pub(crate) frees_memory: bool,
}

pub(super) struct SessionState {
    lease: TableLease,
    /// A table keeps its place in this list until the session ends.
    pub(super) tables: Vec<LoadedTable>,
    unreadable: Vec<UnreadableTable>,
    /// The tables as they were before the request cleared them, each with its place.
    cleared: Vec<(usize, LoadedTable)>,
    /// The place of a table that is rewritten, and the number up to which.
    rewrite: Option<(usize, u64)>,
    edit_count: usize,
    edited_bytes: usize,
    failure: Option<TableFailure>,
    pub(super) unknown_fields: UnknownFieldEdits,
}

/// What the edits of a request have done to fields that this release does not know.
#[derive(Default)]
pub(super) struct UnknownFieldEdits {
    /// A replaced row whose fields had no place in the new one.
    pub(super) unplaced: Option<UnkeptField>,
    /// A cleared table that had such fields. Any inserted row may be one of its own.
    pub(super) cleared: Option<UnkeptField>,
    /// The changed and removed rows that had such fields.
    pub(super) departures: Vec<DepartedValue>,
    /// The table of the latest such edit.
    pub(super) table: Option<&'static str>,
}

/// An unknown field that a write would lose.
#[derive(Clone)]
pub(crate) struct UnkeptField {
    /// None for one of the state.
    pub(crate) table: Option<&'static str>,
    pub(crate) reason: String,
}

/// What the cache keeps of an actor.
#[derive(Default)]
struct CachedTables {
    tables: Vec<LoadedTable>,
    unreadable: Vec<UnreadableTable>,
}

/// A revision whose load has failed, and would fail again.
struct UnreadableTable {
    revision: u64,
    until_ms: u64,
    failure: TableFailure,
}

impl TableSession {
    /// Begins a session on the tables and the send state of an actor's backup.
    pub(crate) fn new(
        actor: &Key,
        transport: &Arc<dyn CallTransport>,
        stored: &[StoredTable],
        send_state: &SendState,
    ) -> Box<Self> {
        let (lease, cached) = transport.tables().take(actor);
        let cached = cached.and_then(|cached| cached.downcast::<CachedTables>().ok());
        let CachedTables { tables, unreadable } = cached.map(|cached| *cached).unwrap_or_default();
        let to_pages = send_state
            .outbox
            .iter()
            .filter(|send| is_page(send.to.kind()));
        let session = Box::new(Self {
            actor: actor.clone(),
            transport: Arc::clone(transport),
            stored: stored.to_vec(),
            outbox: to_pages.cloned().collect(),
            is_importing: send_state.is_importing(),
            state: Mutex::new(SessionState {
                lease,
                tables: Vec::new(),
                unreadable,
                cleared: Vec::new(),
                rewrite: None,
                edit_count: 0,
                edited_bytes: 0,
                failure: None,
                unknown_fields: UnknownFieldEdits::default(),
            }),
        });
        // A rollback runs user code. If that panics, the table is lost, and the lease still ends.
        for mut table in tables {
            let LoadedTable {
                name,
                journal,
                maps,
            } = &mut table;
            let undo = |journal: &_, entry, change| maps.undo(journal, entry, change);
            match journal.settle(session.stored(name), undo) {
                EditsOutcome::Committed | EditsOutcome::Failed => session.lock().tables.push(table),
                EditsOutcome::Superseded => discard(table),
            }
        }
        session
    }

    /// Loads a table unless it is in memory, and returns its place. `is_nested` is whether another
    /// handler waits for this one.
    pub(crate) async fn open(
        &self,
        list: TableList,
        table: TableType,
        is_nested: bool,
    ) -> Result<usize, CallError> {
        let place = {
            let mut state = self.lock();
            state.lease.is_nested = is_nested;
            state.place_of(table.name())
        };
        match place {
            Some(place) => Ok(place),
            None => (self.load(list, table).await).map_err(|failure| self.fail(failure)),
        }
    }

    /// Whether the edits have touched a row with unknown fields.
    pub(crate) fn has_met_unknown_fields(&self) -> bool {
        self.lock().unknown_fields.table.is_some()
    }

    /// Checks that the request loses no unknown field of a row, and has moved none of these structs
    /// of its state. `state` is that before and after the request, without unknown fields.
    pub(crate) fn check_unknown_fields(
        &self,
        of_state: &[DepartedValue],
        state: [&[u8]; 2],
    ) -> Result<(), UnkeptField> {
        let session = self.lock();
        let mut before = Vec::new();
        let mut after = Vec::new();
        for LoadedTable { journal, maps, .. } in &session.tables {
            let known = |row| maps.known_row(journal.entry(row));
            for (entry, change) in journal.pending_edits() {
                before.extend(change.replaced().map(known));
                after.extend(matches!(change, KeyChange::Put(_)).then(|| known(entry)));
            }
        }
        let edits = &session.unknown_fields;
        let cleared = edits.cleared.as_ref().filter(|_| !after.is_empty());
        if let Some(field) = edits.unplaced.as_ref().or(cleared) {
            return Err(field.clone());
        }
        let [before, after] = [(&before, state[0]), (&after, state[1])].map(|(rows, state)| {
            rows.iter()
                .map(Vec::as_slice)
                .chain([state])
                .collect::<Vec<_>>()
        });
        let departures = [&edits.departures, of_state].concat();
        departures::check(&departures, &before, &after).map_err(|reason| UnkeptField {
            table: edits.table,
            reason,
        })
    }

    /// Why the last table could not be opened, or else why an edit was rejected.
    pub(crate) fn failure(&self) -> Option<TableFailure> {
        self.lock().failure.clone()
    }

    /// How many edits the request has made.
    pub(crate) fn edit_count(&self) -> usize {
        self.lock().edit_count
    }

    /// Lets the next version take a step towards a journal without the dead and outdated entries up
    /// to this number. Returns false if there are none.
    pub(crate) fn rewrite(&self, place: usize, until: u64) -> bool {
        let mut state = self.lock();
        let LoadedTable { name, journal, .. } = &state.tables[place];
        let stored = self.stored(name);
        let is_needed = stored.is_some_and(|stored| journal.needs_rewrite(stored, until));
        state.rewrite = is_needed.then_some((place, until));
        is_needed
    }

    /// The tables with the edits of the request. None if it has made none.
    pub(crate) fn prepare(
        &self,
        cx: EditContext<'_>,
        is_memory_short: bool,
    ) -> Option<PreparedTables> {
        let state = &mut *self.lock();
        let is_changed = |place: &usize| {
            state.tables[*place].journal.has_edits()
                || state.cleared.iter().any(|(cleared, _)| cleared == place)
                || state
                    .rewrite
                    .is_some_and(|(rewritten, _)| rewritten == *place)
        };
        let changed = Vec::from_iter((0..state.tables.len()).filter(is_changed));
        let copies_bytes_max = COPIES_BYTES_MAX.checked_div(changed.len())?;
        let mut prepared = PreparedTables {
            next: self.stored.clone(),
            sends: Vec::new(),
            is_append: false,
            frees_memory: true,
        };
        for place in changed {
            let LoadedTable { name, journal, .. } = &mut state.tables[place];
            let commit = TableCommit {
                name,
                random: self.transport.random() as u64,
                copies_bytes_max,
                rewrite_until: state.rewrite.map_or(0, |(_, until)| until),
                is_memory_short,
                cx,
            };
            let (next, mut sends) = journal.prepare(self.stored(name), commit);
            prepared.sends.append(&mut sends);
            prepared.is_append |= next.is_some();
            prepared.frees_memory &= next.is_none() || !journal.has_edits() || journal.shrinks();
            // A table that keeps its place in the backup makes a small patch.
            let before = prepared.next.iter().position(|table| table.name == *name);
            let replaced = before.map_or(prepared.next.len()..prepared.next.len(), |at| at..at + 1);
            prepared.next.splice(replaced, next);
        }
        (prepared.next != self.stored).then_some(prepared)
    }

    /// Ends the session, since the backup now has these tables. That frees the cleared ones.
    pub(crate) fn end(mut self: Box<Self>, committed: &[StoredTable]) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !state.cleared.is_empty() {
            discard(take(&mut state.cleared));
        }
        self.stored = committed.to_vec();
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SessionState> {
        lock(&self.state)
    }

    /// Makes an edit in the table at this place, and returns the id of its entry.
    ///
    /// # Errors
    /// The edit would exceed a limit. Nothing has changed.
    pub(super) fn edit(
        &self,
        state: &mut SessionState,
        place: usize,
        entry: &[u8],
        change: KeyChange,
    ) -> Result<RowId, CallError> {
        let LoadedTable {
            name, ref journal, ..
        } = state.tables[place];
        let edited_bytes = state.edited_bytes + entry.len() + ENTRY_OVERHEAD_BYTES;
        if edited_bytes > CALL_BYTES_MAX {
            let reason =
                format!("one call may edit {CALL_BYTES_MAX} bytes; edit the rest in a later call");
            return Err(state.reject(name, CallError::TooLarge(reason)));
        }
        let next_bytes = journal.size_after(entry.len(), change).counted_bytes();
        let growth = next_bytes.saturating_sub(journal.size().counted_bytes());
        let (bytes, bytes_max) = (
            self.counted_bytes(state) + growth,
            state.lease.actor_bytes_max,
        );
        if growth > 0 && bytes > bytes_max {
            let reason = format!(
                "the tables of this actor would have {bytes} bytes, and the limit is {bytes_max}; remove rows, or spread them over several actors"
            );
            return Err(state.reject(name, CallError::TooLarge(reason)));
        }
        state.edit_count += 1;
        state.edited_bytes = edited_bytes;
        Ok(state.tables[place].journal.edit(entry, change))
    }

    /// Waits until the node has this much further memory for the tables of the actor.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<(), CallError> {
        for _ in 0..RESERVE_TRIES {
            let reserved = self.lock().lease.try_reserve(bytes);
            if reserved != Err(CallError::Overloaded) {
                return reserved;
            }
            self.transport.sleep(RESERVE_INTERVAL).await;
        }
        Err(CallError::Overloaded)
    }

    /// Records a failure for the runtime, and returns the error for the handler.
    pub(super) fn fail(&self, failure: TableFailure) -> CallError {
        self.lock().failure.insert(failure).error.clone()
    }

    fn stored(&self, name: &str) -> Option<&StoredTable> {
        self.stored.iter().find(|table| table.name == name)
    }

    /// The size of the rows of all tables, with the edits.
    fn counted_bytes(&self, state: &SessionState) -> u64 {
        let unloaded = self.stored.iter();
        let unloaded = unloaded.filter(|table| state.place_of(&table.name).is_none());
        let loaded = state.tables.iter().map(|table| table.journal.size());
        let sizes = loaded.chain(unloaded.map(|table| table.size));
        sizes.fold(0, |sum, size| size.counted_bytes().saturating_add(sum))
    }

    /// Lists the table that this one may have been renamed from. An unmarked table may have been
    /// removed from the program long ago, so it fails no call.
    fn check_rename(&self, list: TableList, name: &str) -> Result<(), TableFailure> {
        let Some((old, reason)) = list.renamed(&self.stored, name) else {
            return Ok(());
        };
        let item = UnreadableItem::new(UnreadableKind::Table, &self.actor, &old.name);
        let seen = ReadFailure::not_retried(self.transport.now_ms(), &reason);
        self.transport.unreadable().record(item, seen);
        if !old.is_marked {
            return Ok(());
        }
        let is_mixed = self
            .transport
            .conditions()
            .mixed
            .contains(&self.actor.kind());
        let error = if is_mixed {
            CallError::OtherRelease
        } else {
            CallError::Codec(reason.clone())
        };
        let unreadable = Some(reason.into());
        Err(TableFailure { error, unreadable })
    }

    fn load(
        &self,
        list: TableList,
        table: TableType,
    ) -> BoxFuture<'_, Result<usize, TableFailure>> {
        Box::pin(async move {
            self.check_rename(list, table.name())?;
            let stored = self.stored(table.name());
            let mut table = LoadedTable {
                name: table.name(),
                journal: LoadedJournal::new(stored, Planted::NONE),
                maps: list.new_maps(table),
            };
            if let Some(stored) = stored
                && let Err(failure) = self.replay(stored, &mut table).await
            {
                discard(table);
                return Err(failure);
            }
            let mut state = self.lock();
            // The handler may have opened the table twice at once.
            let place = state.place_of(table.name).unwrap_or_else(|| {
                state.tables.push(table);
                state.tables.len() - 1
            });
            state.count_memory(0);
            Ok(place)
        })
    }

    /// Fills a new table from its journal, and records if it is unreadable.
    async fn replay(
        &self,
        stored: &StoredTable,
        table: &mut LoadedTable,
    ) -> Result<(), TableFailure> {
        let transport = &*self.transport;
        if let Some(failure) = self.lock().known_failure(stored, transport.now_ms()) {
            return Err(failure);
        }
        // After many removals, the early pages may have far more rows than are left in the end.
        let of_journal = usize::try_from(stored.journal.bytes()).unwrap_or(usize::MAX);
        self.reserve(table.memory_for(stored.size).max(of_journal))
            .await?;
        transport.tables().loads.fetch_add(1, Relaxed);
        let load = TableLoad {
            transport,
            actor: &self.actor,
            stored,
            outbox: &self.outbox,
            is_importing: self.is_importing,
        };
        let count = |table: &LoadedTable| {
            self.lock()
                .count_memory(table.memory_for(table.journal.size()));
        };
        let began_ms = transport.now_ms();
        let loaded = load.run(table, count).await;
        let now_ms = transport.now_ms();
        let item = UnreadableItem::new(UnreadableKind::Table, &self.actor, &stored.name);
        match &loaded {
            Ok(()) => transport.unreadable().remove(item),
            Err(failure) => {
                if let Some(reason) = &failure.unreadable {
                    let seen = ReadFailure::not_retried(now_ms, reason);
                    transport.unreadable().record(item, seen);
                    self.lock().unreadable.push(UnreadableTable {
                        revision: stored.revision,
                        until_ms: now_ms
                            + UNREADABLE_PAUSE_FACTOR * now_ms.saturating_sub(began_ms),
                        failure: failure.clone(),
                    });
                }
            }
        }
        loaded
    }
}

impl SessionState {
    /// Removes all rows of the table at this place.
    pub(super) fn clear(&mut self, place: usize) {
        let table = &mut self.tables[place];
        let empty = LoadedTable {
            name: table.name,
            journal: LoadedJournal::new(None, Planted::NONE),
            maps: table.maps.emptied(),
        };
        let before = replace(table, empty);
        self.edit_count += usize::from(before.journal.size().rows > 0);
        if self.cleared.iter().all(|(cleared, _)| *cleared != place) {
            self.cleared.push((place, before));
        }
    }

    /// Tells the cache the memory of the tables, and of one with these bytes that is being loaded.
    pub(super) fn count_memory(&mut self, loading_bytes: usize) {
        let bytes = self.memory_bytes() + loading_bytes;
        self.lease.set_bytes(bytes);
    }

    /// Records why an edit of this table is rejected, and returns the error for the handler. Why a
    /// table could not be opened matters more, and stays.
    pub(super) fn reject(&mut self, name: &str, error: CallError) -> CallError {
        let error = table_error(name, error);
        let is_rejection =
            |failure: &TableFailure| failure.unreadable.is_none() && !failure.error.is_temporary();
        if self.failure.as_ref().is_none_or(is_rejection) {
            self.failure = Some(error.clone().into());
        }
        error
    }

    fn memory_bytes(&self) -> usize {
        let cleared = self.cleared.iter().map(|(_, table)| table);
        let tables = self.tables.iter().chain(cleared);
        let bytes =
            tables.map(|table| TABLE_OVERHEAD_BYTES + table.memory_for(table.journal.size()));
        bytes.sum::<usize>() + self.unreadable.len() * TABLE_OVERHEAD_BYTES
    }

    fn place_of(&self, name: &str) -> Option<usize> {
        self.tables.iter().position(|table| table.name == name)
    }

    fn known_failure(&mut self, stored: &StoredTable, now_ms: u64) -> Option<TableFailure> {
        self.unreadable.retain(|known| now_ms < known.until_ms);
        let mut known = self.unreadable.iter();
        let known = known.find(|known| known.revision == stored.revision)?;
        Some(known.failure.clone())
    }
}

impl Drop for TableSession {
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        for (place, before) in take(&mut state.cleared) {
            state.tables[place] = before;
        }
        let is_empty =
            |table: &mut LoadedTable| self.stored.iter().all(|stored| stored.name != table.name);
        state.tables.extract_if(.., is_empty).for_each(discard);
        let bytes = state.memory_bytes();
        let cached = CachedTables {
            tables: take(&mut state.tables),
            unreadable: take(&mut state.unreadable),
        };
        let cached = (bytes > 0).then(|| Box::new(cached) as Box<dyn Any + Send>);
        let counted_bytes = StoredTable::counted_bytes(&self.stored);
        state.lease.put_back(cached, bytes, counted_bytes);
    }
}
