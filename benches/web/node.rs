//! The measured program: that of the README, with a typed API, a larger state and a table.
//!
//! It is an executable of its own, since that of the benchmarks has another allocator.

// This is what the feature `mimalloc` installs. Enabling that would build the library again.
#[cfg(not(feature = "mimalloc"))]
#[path = "../../src/allocator.rs"]
#[allow(unused_imports, reason = "its tests do not run here")]
mod allocator;

use std::collections::BTreeMap;

use axum::Router;
use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};
use statekeeper::http::{Access, Denial, Grant, TypedApi};
use statekeeper::{CallError, Context, Table, TableIndex};

#[derive(Default, Serialize, Deserialize)]
struct Player {
    points: i64,
    profile: Profile,
}

#[derive(Default, Serialize, Deserialize)]
struct Profile {
    name: String,
    email: String,
    joined_at: u64,
    settings: BTreeMap<String, bool>,
    friends: Vec<String>,
    inventory: Vec<Item>,
}

#[derive(Serialize, Deserialize)]
struct Item {
    id: u64,
    name: String,
    count: u32,
    acquired_at: u64,
}

#[statekeeper::actor(name = "player")]
impl Player {
    #[public]
    fn set_profile(&mut self, profile: Profile) {
        self.profile = profile;
    }

    #[public]
    fn reward(&mut self, amount: i64) -> i64 {
        self.points += amount;
        self.points
    }
}

const LISTINGS: Table<i64, Listing> = Table::new("listings");
const BY_PRICE: TableIndex<Listing, i64> = TableIndex::new("by_price", |listing| listing.price);

#[derive(Serialize, Deserialize)]
struct Listing {
    id: i64,
    price: i64,
    seller: String,
    title: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Market;

#[statekeeper::actor(name = "market", tables(LISTINGS))]
impl Market {
    #[public]
    async fn add(&mut self, cx: &Context<Self>, listings: Vec<Listing>) -> Result<(), CallError> {
        let mut table = cx.table(LISTINGS).await?;
        for listing in listings {
            table.insert(listing.id, &listing)?;
        }
        Ok(())
    }

    #[public]
    async fn page(&self, cx: &Context<Self>, from: i64) -> Result<Vec<Listing>, CallError> {
        let by_price = cx.table(LISTINGS).await?.index(BY_PRICE).await?;
        let rows = by_price.range(from..).take(50);
        Ok(rows.map(|(_, listing)| listing).collect())
    }
}

/// Names a caller for each request. Neither system signs its users in.
async fn authorize(access: Access) -> Result<Grant, Denial> {
    access.key().map(Grant::to).ok_or(Denial::Forbidden)
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        let api = TypedApi::new("/actors")
            .authorize(authorize)
            .expose::<Player>()
            .expose_state::<Player>()
            .expose::<Market>();
        Ok(App::new(options)
            .register(Player::actor())
            .register(Market::actor())
            .routes_with_api(api, |_, api| Router::new().nest_service("/actors", api)))
    })
}
