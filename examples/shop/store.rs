//! The actor of the backends: one store with its items and orders. Its node is the active backend,
//! and the others are standbys.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The name of the store.
pub(crate) const STORE: &str = "store";

/// How many recent orders are remembered, to deduplicate those that a customer sends again.
const ORDERS_MAX: usize = 10_000;

/// The store.
#[derive(Serialize, Deserialize)]
pub(crate) struct Store {
    items: BTreeMap<u32, Item>,
    /// The numbers of the last orders, the oldest first.
    orders: VecDeque<u64>,
    /// Preserves the fields that later releases add.
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

/// Something to buy.
#[derive(Clone, Serialize, Deserialize, PartialEq, Debug)]
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) cents: u32,
    pub(crate) left: u32,
}

/// Why an order is refused.
#[derive(Clone, Copy, Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    SoldOut,
    NoSuchItem,
}

#[statekeeper::actor(name = "shop.store")]
impl Store {
    fn init() -> Self {
        let item = |(id, (name, cents, left)): (u32, (&str, u32, u32))| {
            let name = name.to_owned();
            (id, Item { name, cents, left })
        };
        let items = [
            ("A mug", 890, 500),
            ("A poster", 1_250, 40),
            ("The last lamp", 4_900, 1),
        ];
        Self {
            items: (1..).zip(items).map(item).collect(),
            orders: VecDeque::new(),
            unknown: BTreeMap::new(),
        }
    }

    /// All items, by their numbers.
    pub(crate) fn all(&self) -> &BTreeMap<u32, Item> {
        &self.items
    }

    pub(crate) fn show(&self, item: u32) -> Option<Item> {
        self.items.get(&item).cloned()
    }

    /// Buys one piece of an item. Idempotent: the same order buys once, however often it is sent.
    pub(crate) fn buy(&mut self, item: u32, order: u64) -> Result<(), Refusal> {
        if self.orders.contains(&order) {
            return Ok(());
        }
        let item = self.items.get_mut(&item).ok_or(Refusal::NoSuchItem)?;
        item.left = item.left.checked_sub(1).ok_or(Refusal::SoldOut)?;
        if self.orders.len() == ORDERS_MAX {
            self.orders.pop_front();
        }
        self.orders.push_back(order);
        Ok(())
    }
}
