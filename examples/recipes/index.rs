//! Listings, and an index that finds them by price. Sends keep the index right.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, CallError, Context};

/// The number of index actors. It must not change while they have entries.
pub const PARTITIONS: u32 = 16;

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
        // A listing always sends to the same partition, so its latest update arrives last.
        let index = cx.actor::<Index>(&partition_of(cx.key()));
        let update = index.update(cx.key().into(), self.0.clone());
        update.send(cx)?.or_else(cx.me().not_indexed())?;
        if self.0.is_none() {
            cx.delete();
        }
        Ok(())
    }

    fn not_indexed(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        let minute = Duration::from_secs(60);
        cx.timer("reindex").after(minute, cx.me().reindex())
    }
}

/// One partition of the index.
#[derive(Default, Serialize, Deserialize)]
pub struct Index(BTreeMap<String, Entry>);

/// Listings with their keys, the highest price first.
pub type Found = Vec<(String, Entry)>;

#[statekeeper::actor(name = "listings_by_price")]
impl Index {
    fn update(&mut self, key: String, entry: Option<Entry>) {
        match entry {
            Some(entry) => self.0.insert(key, entry),
            None => self.0.remove(&key),
        };
    }

    /// Finds at most that many listings with these prices.
    fn find(&self, prices: RangeInclusive<u64>, limit: usize) -> Found {
        let found = self.0.iter().filter(|it| prices.contains(&it.1.price));
        let found = found.map(|(key, entry)| (key.clone(), entry.clone()));
        highest(found.collect(), limit)
    }
}

/// Asks all partitions, and merges their replies. `index` is `|key| node.actor::<Index>(key)`.
pub async fn find(
    index: impl Fn(&str) -> IndexClient,
    prices: RangeInclusive<u64>,
    limit: usize,
) -> Result<Found, CallError> {
    let ask = |partition: u32| {
        let request = index(&partition.to_string()).find(prices.clone(), limit);
        request.into_future()
    };
    let replies = try_join_all((0..PARTITIONS).map(ask)).await?;
    Ok(highest(replies.concat(), limit))
}

/// The ten listings with the highest prices.
pub async fn top_ten(index: impl Fn(&str) -> IndexClient) -> Result<Found, CallError> {
    find(index, 0..=u64::MAX, 10).await
}

fn highest(mut found: Found, limit: usize) -> Found {
    found.sort_by_cached_key(|(key, entry)| (Reverse(entry.price), key.clone()));
    found.truncate(limit);
    found
}

/// The hash is the same in every release, which that of the standard library is not.
fn partition_of(key: &str) -> String {
    let step = |hash: u32, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
    (key.bytes().fold(0, step) % PARTITIONS).to_string()
}
