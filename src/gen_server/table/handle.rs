//! The API with which a handler reads and edits a table.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use crate::encoding::hidden_null::has_hidden_null;
use crate::error::CallError;
use crate::protocol::sends::SendState;
use crate::protocol::tables::{KeyChange, LoadedJournal, ROW_BYTES_MAX};
use crate::round_trip;

use super::super::{Context, GenServer, tables};
use super::definition::{Table, TableKey, TableRow};
use super::entry;
use super::load::table_error;
use super::maps::TableMaps;
use super::reader;
use super::rows::{RangeCursor, Rows};
use super::session::{TableSession, UnkeptField};
use super::table_type::TableType;

/// An open [`Table`] of this actor: see [`Context::table`].
///
/// Edits take effect with the handler's other changes, or not at all. Until then the handler sees
/// them, through all its handles. Each read deserializes its rows, so a changed row must be
/// [inserted](Self::insert) again.
pub struct TableHandle<'a, K, V> {
    pub(super) session: &'a TableSession,
    pub(super) place: usize,
    types: PhantomData<fn() -> (K, V)>,
}

impl<G: GenServer> Context<G> {
    /// Opens one of this actor's [tables](crate::guide::tables). A new table is empty.
    ///
    /// This waits only if the table is not in this node's memory: after a failover, a move or a
    /// long pause. The actor's other calls then wait too.
    ///
    /// # Errors
    /// The actor type does not [list](GenServer::TABLES) the table, or it is
    /// [unreadable](crate::guide::tables#unreadable-tables). A temporary error means that its pages
    /// did not answer, or that the node has no memory for it. Return each of these errors, so that
    /// timers, sends and jobs wait for the table.
    ///
    /// A lost page gives [`CallError::Damaged`]. A row that cannot be deserialized gives
    /// [`CallError::Codec`], or [`CallError::OtherRelease`] if a later release has written it.
    pub async fn table<K: TableKey, V: TableRow>(
        &self,
        table: Table<K, V>,
    ) -> Result<TableHandle<'_, K, V>, CallError> {
        const { TableType::check(G::TABLES, G::VERSION) };
        let listed = tables::<G>()
            .find(table.name)
            .and_then(|listed| match listed.is::<K, V>() {
                _ if self.is_replay => Err("a crash file has no tables".to_owned()),
                true => Ok(listed),
                false => Err("another table has this name; give each its own".to_owned()),
            });
        let listed =
            listed.map_err(|reason| table_error(table.name, CallError::Invalid(reason)))?;
        let begin = || TableSession::new(&self.key, self.transport(), &[], &SendState::default());
        let session = self.tables.get_or_init(begin);
        Ok(TableHandle {
            session,
            place: session
                .open(tables::<G>(), listed, !self.waiting.is_empty())
                .await?,
            types: PhantomData,
        })
    }
}

impl<'a, K: TableKey, V: TableRow> TableHandle<'a, K, V> {
    /// The row with this key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.with(|journal, maps| {
            let entry = journal.entry(*maps.keys.get(key)?);
            Some(entry::read_again::<K, V>(entry).1)
        })
    }

    /// Whether a row has this key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.with(|_, maps| maps.keys.contains_key(key))
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.with(|_, maps| maps.keys.len())
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The rows with their keys, in the order of the keys.
    pub fn iter(&self) -> Rows<'a, K, V> {
        self.range(..)
    }

    /// The rows whose keys are in this range, in their order. `rev` gives the opposite order. A
    /// range whose start is after its end is empty.
    pub fn range(&self, keys: impl RangeBounds<K>) -> Rows<'a, K, V> {
        let mut cursor = RangeCursor::new(keys.start_bound().cloned(), keys.end_bound().cloned());
        Rows::new(self.session, self.place, move |journal, maps, side| {
            cursor.step(journal, &maps.keys, side)
        })
    }

    /// Adds a row, or replaces the one with this key. If the serialized row is the same as before,
    /// nothing is written.
    ///
    /// # Errors
    /// The row cannot be serialized, or does not survive a round trip. Or the row, the edits of
    /// this call or the actor's tables would exceed their [limit](crate::guide::tables#limits). The
    /// table is then unchanged.
    #[doc(alias = "put", alias = "upsert", alias = "update")]
    pub fn insert(&mut self, key: K, row: &V) -> Result<(), CallError> {
        let (name, version) = {
            let table = &self.session.lock().tables[self.place];
            (table.name, table.maps.version())
        };
        let entry = entry::write(version, &key, row, ROW_BYTES_MAX);
        let entry = entry.map_err(|error| self.session.lock().reject(name, error))?;
        let unfit = |reason| table_error(name, CallError::Codec(reason));
        // A row that cannot be read would make the whole table unreadable.
        let read_back =
            || entry::read::<K, V>(&entry).map_err(|why| unfit(format!("a row: {why}")));
        let again = read_back()?;
        if again.0 != key {
            return Err(unfit(
                "a key is read back as another; change its type".to_owned(),
            ));
        }
        if cfg!(debug_assertions) || has_hidden_null(row, &entry) {
            let checked = round_trip::check_state(row, &entry, read_back()?.1, drop);
            checked.map_err(|reason| unfit(format!("a row: {reason}")))?;
        }
        let state = &mut *self.session.lock();
        let (journal, maps) = state.tables[self.place].typed::<K, V>();
        let replaced = maps.keys.get(&key).copied();
        let mut entry = entry;
        if let Some(replaced) = replaced.filter(|_| maps.loss_reason.is_some()) {
            let edits = &mut state.unknown_fields;
            let table = Some(name);
            edits.table = table;
            let entries = (journal.entry(replaced), &entry);
            match reader::keep_unknown(maps.decoder, entries, &mut edits.departures) {
                Ok(merged) => entry = merged,
                Err(reason) => edits.unplaced = Some(UnkeptField { table, reason }),
            }
        }
        if replaced.is_some_and(|replaced| *journal.entry(replaced) == *entry) {
            return Ok(());
        }
        let id = self
            .session
            .edit(state, self.place, &entry, KeyChange::Put(replaced))?;
        let (journal, maps) = state.tables[self.place].typed();
        maps.put(journal, again, id, replaced);
        Ok(())
    }

    /// Removes the row with this key, and returns it. This works also at the limit of the actor's
    /// tables, and while the cluster is [full](CallError::Full).
    ///
    /// # Errors
    /// The edits of this call would exceed their [limit](crate::guide::tables#limits). A removal
    /// counts with its key. The table is then unchanged.
    #[doc(alias = "delete")]
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Result<Option<V>, CallError>
    where
        K: Borrow<Q>,
    {
        let state = &mut *self.session.lock();
        let name = state.tables[self.place].name;
        let (journal, maps) = state.tables[self.place].typed::<K, V>();
        let Some(removed) = maps.keys.get(key).copied() else {
            return Ok(None);
        };
        let (key, row) = entry::read_again(journal.entry(removed));
        let tombstone = entry::tombstone_of(journal.entry(removed));
        let may_have_unknown = maps.loss_reason.as_ref();
        let departure =
            may_have_unknown.and_then(|_| reader::removal(maps.decoder, journal.entry(removed)));
        let change = KeyChange::Remove(Some(removed));
        self.session.edit(state, self.place, &tombstone, change)?;
        if let Some(departure) = departure {
            state.unknown_fields.departures.push(departure);
            state.unknown_fields.table = Some(name);
        }
        let (_, maps) = state.tables[self.place].typed::<K, V>();
        maps.remove(&key, &row);
        Ok(Some(row))
    }

    /// Removes all rows, however many there are.
    #[doc(alias = "truncate")]
    pub fn clear(&mut self) {
        let state = &mut *self.session.lock();
        let table = &mut state.tables[self.place];
        if let Some(reason) = table.typed::<K, V>().1.loss_reason.clone() {
            let table = Some(table.name);
            state.unknown_fields.cleared = Some(UnkeptField { table, reason });
            state.unknown_fields.table = table;
        }
        state.clear(self.place);
    }

    pub(super) fn with<T>(
        &self,
        work: impl FnOnce(&LoadedJournal, &mut TableMaps<K, V>) -> T,
    ) -> T {
        let mut state = self.session.lock();
        let (journal, maps) = state.tables[self.place].typed();
        work(journal, maps)
    }
}

impl<'a, K: TableKey, V: TableRow> IntoIterator for &TableHandle<'a, K, V> {
    type Item = (K, V);
    type IntoIter = Rows<'a, K, V>;

    fn into_iter(self) -> Rows<'a, K, V> {
        self.iter()
    }
}

impl<K, V> fmt::Debug for TableHandle<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableHandle").finish_non_exhaustive()
    }
}
