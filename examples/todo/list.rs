//! The actor: one list of entries.

use std::collections::BTreeMap;

use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

/// The longest title, in bytes.
const TITLE_MAX: usize = 1_000;
/// The limit on the entries of a list.
const ENTRIES_MAX: usize = 10_000;

/// One list of entries.
pub(crate) struct List;

/// The entries of a list, by their numbers.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct Entries {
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

/// The calls of a list.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// Replies with the number of the new entry.
    Add(Entry, ReplyTo<Result<u64, Refusal>>),
    /// The entries of a day, or all, by date.
    Entries(Option<Date>, ReplyTo<Vec<(u64, Entry)>>),
    Change(u64, Entry, ReplyTo<Result<(), Refusal>>),
    Delete(u64, ReplyTo<Result<(), Refusal>>),
}

impl GenServer for List {
    const NAME: &'static str = "todo.list";
    type State = Entries;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Entries, BoxError> {
        Ok(Entries::default())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        list: &mut Entries,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Add(entry, to) => to.reply_or_refuse(list.add(entry)),
            Call::Entries(date, to) => {
                let wanted =
                    |(_, entry): &(&u64, &Entry)| date.is_none_or(|date| entry.date == date);
                let wanted = list.entries.iter().filter(wanted);
                let mut wanted: Vec<_> = wanted.map(|(id, entry)| (*id, entry.clone())).collect();
                wanted.sort_by_key(|(id, entry)| (entry.date, *id));
                Ok(to.reply(&wanted)?.unchanged())
            }
            Call::Change(id, entry, to) => {
                to.reply_or_refuse(list.remove(id).and_then(|()| list.put(id, entry)))
            }
            Call::Delete(id, to) => to.reply_or_refuse(list.remove(id)),
        }
    }
}

/// A refusal rolls back the changes that these methods have made.
impl Entries {
    fn add(&mut self, entry: Entry) -> Result<u64, Refusal> {
        self.last += 1;
        self.put(self.last, entry).map(|()| self.last)
    }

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

    fn remove(&mut self, id: u64) -> Result<(), Refusal> {
        let removed = self.entries.remove(&id);
        removed.map(drop).ok_or(Refusal::NoSuchEntry)
    }
}
