//! Players who trade swords for gold. Either side may refuse, and nothing is lost or duplicated.
//!
//! `buy` replies later, with the seller's decision. That only adds to the buyer's state, so it is
//! also right if a later send of the seller overtakes it.

use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context, Later, Pending, Reply, SendResult};

#[derive(Serialize, Deserialize)]
pub struct Trader {
    pub gold: u64,
    pub swords: u64,
}

type Decision = Result<(), String>;

#[statekeeper::actor(name = "trader")]
impl Trader {
    fn init() -> Self {
        let (gold, swords) = (100, 1);
        Self { gold, swords }
    }

    pub fn buy(&mut self, cx: &Context<Self>, from: String, gold: u64) -> Reply<Later<()>, String> {
        self.gold = self.gold.checked_sub(gold).ok_or("no gold")?;
        let (later, pending) = cx.later();
        let sale = cx.actor::<Self>(&from).sell(gold);
        sale.send_with_result(cx, |result| cx.me().decided(gold, pending, result))?;
        Ok(later)
    }

    fn sell(&mut self, price: u64) -> Result<(), String> {
        self.swords = self.swords.checked_sub(1).ok_or("sold out")?;
        self.gold = self.gold.checked_add(price).ok_or("too much gold")?;
        (price >= 30).then_some(()).ok_or("too low, bid 30".into())
    }

    fn decided(
        &mut self,
        cx: &Context<Self>,
        price: u64,
        pending: Pending<Decision>,
        result: SendResult<Decision>,
    ) -> Result<(), BoxError> {
        let decision = result.into_result().unwrap_or_else(|it| Err(it.reason));
        match decision {
            Ok(()) => self.swords = self.swords.checked_add(1).ok_or("too many swords")?,
            Err(_) => self.gold = self.gold.checked_add(price).ok_or("too much gold")?,
        }
        Ok(pending.reply(cx, &decision)?)
    }
}
