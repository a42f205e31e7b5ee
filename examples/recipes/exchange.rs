//! Players who trade items for gold. Either side may refuse, and nothing is lost or duplicated.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

pub struct Trader;

#[derive(Serialize, Deserialize)]
pub struct Bag {
    pub gold: u64,
    /// Each item, with the lowest price that its owner accepts.
    pub items: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Call {
    /// Bids for an item: the seller, the item and the price.
    Buy(String, String, u64, ReplyTo<Result<(), String>>),
    /// The bid, with its gold: the buyer, the item and the price.
    Sell(String, String, u64, ReplyTo<Result<(), String>>),
    Deliver(String, u64),
    Refund(u64),
}

impl GenServer for Trader {
    const NAME: &'static str = "trader";
    type State = Bag;
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Result<Bag, BoxError> {
        let items = BTreeMap::from([(format!("{}'s sword", cx.key()), 30)]);
        Ok(Bag { gold: 100, items })
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        bag: &mut Bag,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Buy(_, _, price, to) if price > bag.gold => return to.refuse("no gold".into()),
            Call::Buy(seller, item, price, to) => {
                bag.gold -= price;
                let bid = Call::Sell(cx.key().into(), item, price, ReplyTo::NOBODY);
                cx.send::<Trader>(&seller, bid)?
                    .or_else(Call::Refund(price))?;
                return to.reply(&Ok(()));
            }
            Call::Sell(buyer, item, price, to) => {
                // A refusal rolls the removal back.
                if bag.items.remove(&item).is_none_or(|lowest| price < lowest) {
                    return to.refuse("not for sale at that price".into());
                }
                bag.gold += price;
                cx.send::<Trader>(&buyer, Call::Deliver(item, price))?;
            }
            Call::Deliver(item, price) => _ = bag.items.insert(item, price),
            Call::Refund(price) => bag.gold += price,
        }
        Ok(Answer::NONE)
    }
}
