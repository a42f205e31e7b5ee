//! Reads the store and the previous ones into a stock for each shard, for a cold start.

use super::{Thread, log_damage};
use crate::actors::journal::TARGET;
use crate::actors::messages::Loaded;
use crate::actors::part::part_of;
use crate::disk::{Contents, Entry, Error, read_store};
use crate::log::warn;
use crate::protocol::PARTS;
use crate::protocol::engine::Stock;
use crate::protocol::types::KeyRef;

impl Thread {
    /// Reads all records into a stock for each part.
    pub(super) fn load(&mut self) -> Option<Box<Loaded>> {
        // The stocks do not have these records, so no part would ever remove them.
        self.lacks_records |= !self.unwritten.is_empty();
        self.unwritten.clear();
        if self.clear().is_err() {
            self.store.note_refusal(true);
        }
        match self.read() {
            Ok(loaded) => Some(Box::new(loaded)),
            Err(error) => {
                warn!(target: TARGET, node = %self.node, "{error}; the records of this node do not count");
                None
            }
        }
    }

    /// Reads the store and the previous ones. A replacement that the disk has refused counts as done.
    fn read(&mut self) -> Result<Loaded, Error> {
        let (mut stocks, mut previous) = (Stocks::new(), Stocks::new());
        let mut contents = Contents::default();
        let dirs = match &self.to_clear {
            Some((note, sets_aside)) => {
                contents.found.note.clone_from(note);
                contents.found.has_refused = true;
                match sets_aside {
                    true => Vec::new(),
                    false => self.store.previous(true)?,
                }
            }
            None => {
                contents = self.store.read(|entry| stocks.take(entry))?;
                self.store.previous(false)?
            }
        };
        for dir in dirs {
            // A removal speaks only of its own store.
            let mut own = Stocks::new();
            let old = read_store(&dir, |entry| own.take(entry))?;
            if contents.add_previous(&old) {
                previous.merge(own);
            }
        }
        for damage in &contents.damage {
            if !self.logged.contains(damage) {
                log_damage(&self.node, damage);
            }
        }
        self.logged.clone_from(&contents.damage);
        Ok(Loaded::new(contents, stocks.0, previous.0))
    }
}

/// The stocks, by the index of their shard.
struct Stocks(Vec<Stock>);

impl Stocks {
    fn new() -> Self {
        Self(vec![Stock::default(); PARTS])
    }

    /// Takes the next entry of one store.
    fn take(&mut self, entry: &Entry<'_>) {
        match *entry {
            Entry::Record {
                kind,
                name,
                gen_,
                ver,
                data,
            } => {
                if let Some(key) = KeyRef::read(kind, name) {
                    self.0[part_of(key)].put(&key.to_key(), gen_, ver, data);
                }
            }
            Entry::Removal { kind, name } => {
                if let Some(key) = KeyRef::read(kind, name) {
                    self.0[part_of(key)].remove(&key.to_key());
                }
            }
            Entry::Note(_) => {}
        }
    }

    /// Adds the records of another store, and keeps the later of two copies.
    fn merge(&mut self, other: Self) {
        for (stock, other) in self.0.iter_mut().zip(other.0) {
            stock.merge(other);
        }
    }
}
