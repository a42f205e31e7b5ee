//! The exported form of a table. Its journal is exported like a history.

use serde::{Deserialize, Serialize};

use super::history::SavedHistory;
use crate::protocol::codec::is_default;
use crate::protocol::history::{Retention, StoredHistory};
use crate::protocol::tables::{StoredTable, TableSize};
use crate::protocol::types::Key;

/// A table of an exported actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedTable {
    /// Its name.
    pub name: String,
    /// How many rows the replay of its journal gives.
    pub rows: u64,
    /// The size of those rows.
    pub bytes: u64,
    /// Its edits. Each event is `[key, row]`, or `[key]` for a removal.
    pub journal: SavedHistory,
    /// Whether a release after 0.2.19 has edited it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_marked: bool,
}

impl SavedTable {
    pub(super) fn of(table: &StoredTable, actor: &Key) -> Result<Self, String> {
        Ok(Self {
            name: table.name.to_string(),
            rows: table.size.rows,
            bytes: table.size.bytes,
            journal: SavedHistory::of(&table.journal, actor)?,
            is_marked: table.is_marked,
        })
    }

    /// The table for an import, with a random revision. An error is a text for the user.
    pub(crate) fn into_stored(self, actor: &Key, random: u64) -> Result<StoredTable, String> {
        let Self {
            name,
            rows,
            bytes,
            journal,
            is_marked,
        } = self;
        Key::check(&name).map_err(|reason| format!("bad name of a table: {reason}"))?;
        let journal = journal.into_stored(actor);
        let journal = journal.map_err(|reason| format!("the table '{name}': {reason}"))?;
        let entries = journal.end.number() - journal.floor.number();
        if !(1..=entries).contains(&rows) {
            return Err(format!(
                "the table '{name}' cannot have {rows} rows; correct that number, or remove the table if it is empty"
            ));
        }
        Ok(StoredTable {
            name: name.into(),
            revision: random.max(1),
            size: TableSize { rows, bytes },
            journal: StoredHistory {
                retention: Retention::UNLIMITED,
                ..journal
            },
            is_marked,
            later: Default::default(),
        })
    }
}
