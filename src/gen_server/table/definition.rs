//! The definitions of tables and of their indexes.

use std::fmt;
use std::marker::PhantomData;
use std::panic::Location;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::super::reply::BoxError;
use crate::stored::decoder::{Decoder, StoredValue};

/// A table: an ordered map from `K` to `V` that each actor of a type has beside its state. A write
/// stores only the rows that it changes, so a table can be far larger than a state. A handler opens
/// it with [`Context::table`](crate::Context::table). See [tables](crate::guide::tables).
///
/// ```
/// use statekeeper::{BoxError, Context, Table};
///
/// const SCORES: Table<String, u64> = Table::new("scores");
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct League;
///
/// #[statekeeper::actor(name = "league", tables(SCORES))]
/// impl League {
///     async fn score(&mut self, cx: &Context<Self>, player: String) -> Result<u64, BoxError> {
///         let mut scores = cx.table(SCORES).await?;
///         let total = scores.get(&player).unwrap_or(0) + 1;
///         scores.insert(player, &total)?;
///         Ok(total)
///     }
/// }
/// ```
///
/// Keys and rows are serialized like [states](crate::GenServer::State). The keys are in the order
/// of their `Ord`.
///
/// # Memory
///
/// Each copy of a table's journal takes about twice its rows, unless it is offloaded. After a large
/// removal it shrinks only with the next edits, or with the command `type migrate`. A loaded table
/// takes its rows, about 80 bytes for each, and about 50 more for each index. Strings in keys and
/// indexes add their own.
///
/// A load unloads the least recently used tables to get its memory. An actor with 1 MiB of loaded
/// rows is not rebalanced.
///
/// If the metric `table_loads_total` keeps rising, the busy tables do not fit: add memory or nodes.
#[doc(alias = "map", alias = "collection", alias = "storage")]
pub struct Table<K, V> {
    pub(super) name: &'static str,
    pub(super) rows: Decoder<V>,
    key: PhantomData<fn() -> K>,
}

/// An index of a table with the rows `V`: it orders them by a function of each row. A handler opens
/// it with [`TableHandle::index`](crate::TableHandle::index).
///
/// ```
/// # use statekeeper::TableIndex;
/// # struct Ticket { assignee: String, priority: u8 }
/// const BY_ASSIGNEE: TableIndex<Ticket, (String, u8)> =
///     TableIndex::new("by_assignee", |ticket| (ticket.assignee.clone(), ticket.priority));
/// ```
///
/// An index is only in memory, and is built at its first use. So a release can add, change or
/// remove one without a migration.
///
/// Floats are not `Ord`, so index an integer such as cents. For the rows whose tuple begins with a
/// value, take a `range` from the least such tuple on, with `take_while`. The rank of a row is
/// `before(row).iter().count()`, which takes a step for each earlier row. A page costs the same in
/// a table of any size.
#[doc(alias = "secondary index")]
pub struct TableIndex<V, I> {
    pub(super) id: IndexId,
    pub(super) value_of: fn(&V) -> I,
}

/// Identifies an index. The place of its definition tells apart two that have one name by mistake.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexId {
    pub(super) name: &'static str,
    place: &'static Location<'static>,
}

/// The bounds of a table's key. Each type that has them implements this trait.
pub trait TableKey: Ord + Clone + Serialize + DeserializeOwned + Send + 'static {}

impl<K: Ord + Clone + Serialize + DeserializeOwned + Send + 'static> TableKey for K {}

/// The bounds of a table's row. Each type that has them implements this trait.
pub trait TableRow: Serialize + DeserializeOwned + 'static {}

impl<V: Serialize + DeserializeOwned + 'static> TableRow for V {}

impl<K: TableKey, V: TableRow> Table<K, V> {
    /// The table with this name. The rows are stored under the name, so it must not change.
    pub const fn new(name: &'static str) -> Self {
        let rows = Decoder::new(&[]);
        let key = PhantomData;
        Self { name, rows, key }
    }

    /// Sets the schema version of the rows, which is 0 by default. Rows of an earlier version go
    /// through `migrate`, like a state through [`GenServer::migrate`](crate::GenServer::migrate).
    /// Keys are not migrated. A migrated row may have 128 KiB with its key. If one is larger, the
    /// whole table is [unreadable](crate::guide::tables#unreadable-tables).
    ///
    /// Rows are migrated twice at each load, and both results must be equal. That ends once the
    /// command `type migrate` has rewritten the journals. It also drops overwritten and removed
    /// rows, so run it before you erase deleted data.
    ///
    /// Raise [`GenServer::VERSION`](crate::GenServer::VERSION) too. An actor that has written a new
    /// row then stays on the nodes that can read it. With a lower `VERSION` than that of a table,
    /// the program does not compile.
    #[must_use]
    pub const fn version(
        mut self,
        version: u32,
        migrate: fn(u32, StoredValue<'_>) -> Result<V, BoxError>,
    ) -> Self {
        self.rows.version = version;
        self.rows.migrate = migrate;
        self
    }
}

impl<V, I> TableIndex<V, I> {
    /// The index that orders the rows by `value_of`, and rows with equal values by their keys. The
    /// function must depend only on the row. The name is for error messages.
    #[track_caller]
    pub const fn new(name: &'static str, value_of: fn(&V) -> I) -> Self {
        let place = Location::caller();
        let id = IndexId { name, place };
        Self { id, value_of }
    }
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<V, I> Clone for TableIndex<V, I> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V, I> Copy for TableIndex<V, I> {}

impl<K, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.name).finish()
    }
}

impl<V, I> fmt::Debug for TableIndex<V, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TableIndex").field(&self.id.name).finish()
    }
}
