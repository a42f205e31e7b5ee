//! A table, type-erased so that an actor type can list all of its own.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;

use crate::encoding;
use crate::protocol::history::HistoryPage;
use crate::protocol::tables::StoredTable;
use crate::protocol::types::Key;
use crate::stored::decoder::Decoder;
use crate::stored::shapes::{self, Shapes};

use super::definition::{Table, TableKey, TableRow};
use super::entry::JournalEntry;
use super::maps::{AnyMaps, TableMaps};

/// The most tables of an actor type. Each version of an actor copies the latest page of each.
const TABLES_MAX: usize = 8;

/// An entry of [`GenServer::TABLES`](crate::GenServer::TABLES).
#[derive(Clone, Copy)]
pub struct TableType {
    name: &'static str,
    pub(crate) version: u32,
    table: &'static dyn AnyTable,
}

/// What an actor type says about its tables.
#[derive(Clone, Copy)]
pub(crate) struct TableList {
    pub(crate) listed: &'static [TableType],
    /// See [`GenServer::DROPPED`](crate::GenServer::DROPPED).
    pub(crate) dropped: &'static [&'static str],
}

trait AnyTable: Any + Sync {
    fn new_maps(&self, dropped: &'static [&'static str]) -> Box<dyn AnyMaps>;
    fn shapes(&self) -> [Shapes; 2];
}

impl<K: TableKey, V: TableRow> AnyTable for Table<K, V> {
    fn new_maps(&self, dropped: &'static [&'static str]) -> Box<dyn AnyMaps> {
        Box::new(TableMaps::<K, V>::new(Decoder {
            dropped,
            ..self.rows
        }))
    }

    fn shapes(&self) -> [Shapes; 2] {
        [shapes::of::<K>(), shapes::of::<V>()]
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

    pub(crate) fn name(self) -> &'static str {
        self.name
    }

    /// The shapes of its keys, and of its rows.
    pub(crate) fn shapes(self) -> [Shapes; 2] {
        self.table.shapes()
    }

    /// Whether the table has these types of keys and rows.
    pub(super) fn is<K: TableKey, V: TableRow>(self) -> bool {
        <dyn Any>::is::<Table<K, V>>(self.table)
    }
}

impl TableList {
    /// The table with this name. An error is a text for the type's developer.
    pub(crate) fn find(self, name: &str) -> Result<TableType, String> {
        Key::check(name).map_err(|reason| format!("bad name: {reason}"))?;
        let found = self.listed.iter().find(|table| table.name == name);
        found.copied().ok_or_else(|| {
            "its actor type does not list it; add it to `tables(..)` in the attribute, or to `GenServer::TABLES`"
                .to_owned()
        })
    }

    /// Whether the program has removed the table with this name.
    pub(crate) fn has_dropped(self, name: &str) -> bool {
        self.dropped.contains(&name) && self.find(name).is_err()
    }

    /// If the table `empty` has no rows beside a stored one that the type neither lists nor has
    /// dropped: that table, and why it is unreadable.
    pub(crate) fn renamed<'a>(
        self,
        stored: &'a [StoredTable],
        empty: &str,
    ) -> Option<(&'a StoredTable, String)> {
        if stored.iter().any(|table| table.name == empty) {
            return None;
        }
        let unknown = stored.iter().filter(|table| {
            let name = table.name.as_str();
            self.listed.iter().all(|listed| listed.name != name) && !self.dropped.contains(&name)
        });
        let table = unknown.max_by_key(|table| table.is_marked)?;
        let old = &table.name;
        Some((
            table,
            format!(
                "this release lacks the table '{old}', and has '{empty}' without rows, which looks like a rename; write `Table::new(\"{old}\")`, or name '{old}' in `DROPPED`"
            ),
        ))
    }

    /// Checks that the latest rows of a table are readable, unless it is not listed or they have a
    /// later version. Those rows are in the backup of its actor, so this loads nothing.
    pub(crate) fn check_latest_rows(self, stored: &StoredTable) -> Result<(), String> {
        let Ok(table) = self.find(&stored.name) else {
            return Ok(());
        };
        let mut maps = self.new_maps(table);
        let mut later_keys = BTreeSet::new();
        let entries = stored.journal.recent.iter().flat_map(HistoryPage::events);
        for entry in entries.collect::<Vec<_>>().iter().rev() {
            let JournalEntry { key, row } = JournalEntry::parse(&entry.data)?;
            let is_live = later_keys.insert(key.bytes()) && row.is_some();
            if is_live && !encoding::is_later(&entry.data, table.version) {
                maps.check_row(&entry.data)?;
            }
        }
        Ok(())
    }

    pub(super) fn new_maps(self, table: TableType) -> Box<dyn AnyMaps> {
        table.table.new_maps(self.dropped)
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
