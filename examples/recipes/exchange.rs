//! Players who trade swords for gold. Either side may refuse, and nothing is lost or duplicated.
//!
//! The result only adds to the buyer's state, so it is also right if a later send of the seller
//! overtakes it.
//!
//! `buy_and_wait` returns the buyer's next decision. For several bids at a time, put an id into the
//! calls and the event, and wait for the event with that id. If the wait ends early, the bid may
//! still succeed. So give the call an id and keep the position of the events, and the client can
//! repeat both on any node.

use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context, Reply, Retention, SendResult};

#[derive(Serialize, Deserialize)]
pub struct Trader {
    pub gold: u64,
    pub swords: u64,
}

type Decision = Result<(), String>;

#[statekeeper::actor(name = "trader", event = Decision)]
impl Trader {
    const RETENTION: Retention = Retention::UNLIMITED.count(1_000);

    fn init() -> Self {
        let (gold, swords) = (100, 1);
        Self { gold, swords }
    }

    pub fn buy(&mut self, cx: &Context<Self>, seller: String, price: u64) -> Reply<(), String> {
        self.gold = self.gold.checked_sub(price).ok_or("no gold")?;
        let sale = cx.actor::<Self>(&seller).sell(price);
        Ok(sale.send_with_result(cx, |result| cx.me().decided(price, result))?)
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
        result: SendResult<Decision>,
    ) -> Result<u64, BoxError> {
        let decision = result.into_result().unwrap_or_else(|it| Err(it.reason));
        match decision {
            Ok(()) => self.swords = self.swords.checked_add(1).ok_or("too many swords")?,
            Err(_) => self.gold = self.gold.checked_add(price).ok_or("too much gold")?,
        }
        Ok(cx.emit(&decision)?)
    }
}

pub async fn buy_and_wait(buyer: &TraderClient, from: String, price: u64) -> Result<(), BoxError> {
    let mut events = buyer.events().stream(buyer.events().last(0).await?.end);
    buyer.buy(from, price).await??;
    Ok(events.try_next().await?.ok_or("the node stops")?.value?)
}
