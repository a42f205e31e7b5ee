//! Listings, and an index that finds them by price. Sends keep the index right.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context, Table, TableIndex};

/// The key of the one index actor.
pub const ALL: &str = "all";

const ENTRIES: Table<String, Entry> = Table::new("entries");
const BY_PRICE: TableIndex<Entry, u64> = TableIndex::new("by_price", |entry| entry.price);

/// The fields of a listing that the index stores.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub price: u64,
    pub title: String,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Listing(Option<Entry>);

#[statekeeper::actor(name = "listing")]
impl Listing {
    /// Sets the entry. None deletes the listing.
    pub fn set(&mut self, cx: &Context<Self>, entry: Option<Entry>) -> Result<(), BoxError> {
        self.0 = entry;
        self.reindex(cx)
    }

    pub fn reindex(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        let index = cx.actor::<Index>(ALL);
        let update = index.update(cx.key().into(), self.0.clone());
        update.send(cx)?.or_else(cx.me().not_indexed())?;
        if self.0.is_none() {
            cx.delete();
        }
        Ok(())
    }

    fn not_indexed(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        let minute = Duration::from_secs(60);
        cx.timer("reindex").after(minute, cx.me().reindex())
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Index;

#[statekeeper::actor(name = "listings_by_price", tables(ENTRIES))]
impl Index {
    async fn update(
        &mut self,
        cx: &Context<Self>,
        key: String,
        entry: Option<Entry>,
    ) -> Result<(), CallError> {
        let mut entries = cx.table(ENTRIES).await?;
        match entry {
            Some(entry) => entries.insert(key, &entry),
            None => entries.remove(&key).map(drop),
        }
    }

    /// Finds at most that many listings with these prices, the highest price first.
    pub async fn find(
        &self,
        cx: &Context<Self>,
        prices: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(String, Entry)>, CallError> {
        let by_price = cx.table(ENTRIES).await?.index(BY_PRICE).await?;
        Ok(by_price.range(prices).rev().take(limit).collect())
    }
}
