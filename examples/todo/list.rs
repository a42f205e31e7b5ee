//! The actor: one list of entries.

use std::collections::BTreeMap;

use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The longest title, in bytes.
const TITLE_MAX: usize = 1_000;
/// The limit on the entries of a list.
const ENTRIES_MAX: usize = 10_000;

/// The entries of a list, by their numbers.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct List {
    last: u64,
    entries: BTreeMap<u64, Entry>,
    /// Preserves the fields that later releases add.
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

/// Something to do.
#[derive(Clone, Serialize, Deserialize, PartialEq, Debug)]
pub(crate) struct Entry {
    pub(crate) date: Date,
    pub(crate) title: String,
}

/// Why a list refuses a call.
#[derive(Serialize, Deserialize, Debug)]
pub(crate) enum Refusal {
    BadTitle,
    Full,
    NoSuchEntry,
}

/// A refusal rolls back the changes that a method has made.
#[statekeeper::actor(name = "todo.list")]
impl List {
    /// Replies with the number of the new entry.
    pub(crate) fn add(&mut self, entry: Entry) -> Result<u64, Refusal> {
        self.last += 1;
        self.put(self.last, entry).map(|()| self.last)
    }

    /// The entries of a day, or all, by date.
    pub(crate) fn entries(&self, date: Option<Date>) -> Vec<(u64, Entry)> {
        let all = self.entries.iter().map(|(id, entry)| (*id, entry.clone()));
        let mut wanted = Vec::from_iter(all.filter(|it| date.is_none_or(|day| it.1.date == day)));
        wanted.sort_by_key(|(id, entry)| (entry.date, *id));
        wanted
    }

    pub(crate) fn change(&mut self, id: u64, entry: Entry) -> Result<(), Refusal> {
        self.remove(id)?;
        self.put(id, entry)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Result<(), Refusal> {
        let removed = self.entries.remove(&id);
        removed.map(drop).ok_or(Refusal::NoSuchEntry)
    }
}

impl List {
    fn put(&mut self, id: u64, entry: Entry) -> Result<(), Refusal> {
        if entry.title.trim().is_empty() || entry.title.len() > TITLE_MAX {
            return Err(Refusal::BadTitle);
        }
        if self.entries.len() >= ENTRIES_MAX {
            return Err(Refusal::Full);
        }
        self.entries.insert(id, entry);
        Ok(())
    }
}
