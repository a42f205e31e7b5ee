//! A table, type-erased so that an actor type can list all of its own.

use std::any::Any;
use std::fmt;

use crate::protocol::types::Key;

use super::definition::{Table, TableKey, TableRow};
use super::maps::{AnyMaps, TableMaps};

/// The most tables of an actor type. Each version of an actor copies the latest page of each.
const TABLES_MAX: usize = 8;

/// An entry of [`GenServer::TABLES`](crate::GenServer::TABLES).
#[derive(Clone, Copy)]
pub struct TableType(&'static dyn AnyTable);

trait AnyTable: Any + Sync {
    fn name(&self) -> &'static str;
    fn new_maps(&self) -> Box<dyn AnyMaps>;
}

impl<K: TableKey, V: TableRow> AnyTable for Table<K, V> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn new_maps(&self) -> Box<dyn AnyMaps> {
        Box::new(TableMaps::<K, V>::new(self.rows))
    }
}

impl TableType {
    /// The entry for this table.
    pub const fn of<K: TableKey, V: TableRow>(table: &'static Table<K, V>) -> Self {
        Self(table)
    }

    /// The table with this name among those of an actor type. An error is a text for its developer.
    pub(crate) fn find(tables: &[Self], name: &str) -> Result<Self, String> {
        if tables.len() > TABLES_MAX {
            return Err(format!(
                "an actor type may have {TABLES_MAX} tables; merge some, with an enum as their key"
            ));
        }
        Key::check(name).map_err(|reason| format!("bad name: {reason}"))?;
        let mut named = tables.iter().filter(|table| table.name() == name);
        match (named.next(), named.next()) {
            (Some(table), None) => Ok(*table),
            (Some(_), Some(_)) => Err("two tables have this name; give each its own".to_owned()),
            (None, _) => Err(
                "its actor type does not list it; add it to `tables(..)` in the attribute, or to `GenServer::TABLES`"
                    .to_owned(),
            ),
        }
    }

    pub(crate) fn name(self) -> &'static str {
        self.0.name()
    }

    pub(super) fn new_maps(self) -> Box<dyn AnyMaps> {
        self.0.new_maps()
    }

    /// Whether the table has these types of keys and rows.
    pub(super) fn is<K: TableKey, V: TableRow>(self) -> bool {
        <dyn Any>::is::<Table<K, V>>(self.0)
    }
}

impl fmt::Debug for TableType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TableType").field(&self.name()).finish()
    }
}
