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
pub struct TableType {
    name: &'static str,
    version: u32,
    table: &'static dyn AnyTable,
}

trait AnyTable: Any + Sync {
    fn new_maps(&self) -> Box<dyn AnyMaps>;
}

impl<K: TableKey, V: TableRow> AnyTable for Table<K, V> {
    fn new_maps(&self) -> Box<dyn AnyMaps> {
        Box::new(TableMaps::<K, V>::new(self.rows))
    }
}

impl TableType {
    /// The entry for this table.
    pub const fn of<K: TableKey, V: TableRow>(table: &'static Table<K, V>) -> Self {
        Self {
            name: table.name,
            version: table.rows.version,
            table,
        }
    }

    /// Checks the tables of an actor type with this schema version, while the program compiles.
    pub(super) const fn check(mut tables: &[Self], version: u32) {
        assert!(
            tables.len() <= TABLES_MAX,
            "an actor type may have eight tables; merge some, with an enum as their key"
        );
        while let [table, later @ ..] = tables {
            assert!(
                table.version <= version,
                "a table has a higher version than its actor type; raise `VERSION` too"
            );
            let mut others = later;
            while let [other, remaining @ ..] = others {
                assert!(
                    !other
                        .name
                        .as_bytes()
                        .eq_ignore_ascii_case(table.name.as_bytes()),
                    "two tables of an actor type have one name, apart from its case; give each its own"
                );
                others = remaining;
            }
            tables = later;
        }
    }

    /// The table with this name among those of an actor type. An error is a text for its developer.
    pub(crate) fn find(tables: &[Self], name: &str) -> Result<Self, String> {
        Key::check(name).map_err(|reason| format!("bad name: {reason}"))?;
        let found = tables.iter().find(|table| table.name == name);
        found.copied().ok_or_else(|| {
            "its actor type does not list it; add it to `tables(..)` in the attribute, or to `GenServer::TABLES`"
                .to_owned()
        })
    }

    pub(crate) fn name(self) -> &'static str {
        self.name
    }

    pub(super) fn new_maps(self) -> Box<dyn AnyMaps> {
        self.table.new_maps()
    }

    /// Whether the table has these types of keys and rows.
    pub(super) fn is<K: TableKey, V: TableRow>(self) -> bool {
        <dyn Any>::is::<Table<K, V>>(self.table)
    }
}

impl fmt::Debug for TableType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TableType").field(&self.name()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: TableType = TableType::of(&Table::<u8, u8>::new("first"));
    const LATER: TableType =
        TableType::of(&Table::<u8, u8>::new("later").version(2, |_, stored| stored.read()));

    #[test]
    #[should_panic(expected = "raise `VERSION` too")]
    fn a_table_may_not_be_later_than_its_actor_type() {
        TableType::check(&[FIRST, LATER], 1);
    }

    #[test]
    #[should_panic(expected = "have one name")]
    fn each_table_needs_its_own_name() {
        TableType::check(&[FIRST, LATER, FIRST], 2);
    }
}
