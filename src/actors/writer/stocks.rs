//! Sorts the entries of a store into a stock for each shard.

use crate::actors::part::part_of;
use crate::disk::Entry;
use crate::protocol::PARTS;
use crate::protocol::engine::Stock;
use crate::protocol::types::KeyRef;

/// The stocks, by the index of their shard.
pub(super) struct Stocks(pub(super) Vec<Stock>);

impl Stocks {
    pub(super) fn new() -> Self {
        Self(vec![Stock::default(); PARTS])
    }

    /// Takes the next entry of one store.
    pub(super) fn take(&mut self, entry: &Entry<'_>) {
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
    pub(super) fn merge(&mut self, other: Self) {
        for (stock, other) in self.0.iter_mut().zip(other.0) {
            stock.merge(other);
        }
    }
}
