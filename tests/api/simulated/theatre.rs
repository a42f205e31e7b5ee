//! Test actors: a hall that charges a purse, in correct and in buggy ways.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use statekeeper::testing::{Sim, Simulation};
use statekeeper::{Answer, Context, GenServer, ReplyTo, Server};

use super::{HOUR, MINUTE, Res};

pub(super) fn theatre() -> Simulation {
    Simulation::new().register(|| Hall).register(|| Purse)
}

pub(super) fn hall(sim: &Sim, key: &str) -> Server<Hall> {
    sim.actor::<Hall>(key).retry_for(MINUTE)
}

pub(super) fn purse(sim: &Sim) -> Server<Purse> {
    sim.actor::<Purse>("ann").retry_for(MINUTE)
}

/// Its state is the total that it has paid.
pub(super) struct Purse;

#[derive(Serialize, Deserialize)]
pub(super) enum Money {
    Charge(u64, ReplyTo<u64>),
    Paid(ReplyTo<u64>),
}

impl GenServer for Purse {
    const NAME: &'static str = "purse";
    type State = u64;
    type Call = Money;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, _: &Context<Self>, call: Money, paid: &mut u64) -> Res<Answer> {
        match call {
            Money::Charge(price, to) => {
                *paid += price;
                to.reply(paid)
            }
            Money::Paid(to) => to.reply(paid),
        }
    }
}

/// Its state counts the paid tickets, or the firings of its timer.
pub(super) struct Hall;

/// How the hall gets its money.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum By {
    CallWithId,
    CallWithoutId,
    /// The retries share an id, but a handler that runs again creates a new one.
    Retries,
    Cast,
    Timer,
    /// If the purse does not answer, the handler does not set the timer again.
    ForgottenTimer,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Buy(u64, By, ReplyTo<()>),
    Collect(u64, By),
    Count(ReplyTo<u64>),
    /// Asks another hall for its count.
    Ask(String, ReplyTo<u64>),
    Every(Duration, ReplyTo<()>),
    Round,
    /// Makes many calls, and ignores their results.
    Linger(ReplyTo<()>),
    Now(ReplyTo<SystemTime>),
    Yield(ReplyTo<()>),
    Sleep(ReplyTo<()>),
    Panic(ReplyTo<()>),
}

impl GenServer for Hall {
    const NAME: &'static str = "hall";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, count: &mut u64) -> Res<Answer> {
        let (purse, charge) = (cx.actor::<Purse>("ann"), |to| Money::Charge(25, to));
        match call {
            Call::Buy(order, by, to) => {
                match by {
                    By::CallWithId => _ = purse.with_id(order).call(charge).await?,
                    By::CallWithoutId => _ = purse.call(charge).await?,
                    By::Retries => _ = purse.retry_for(MINUTE).call(charge).await?,
                    By::Cast => purse.cast(charge(ReplyTo::NOBODY))?,
                    By::Timer | By::ForgottenTimer => cx
                        .timer(format!("bill {order}"))
                        .after(HOUR, Call::Collect(order, by))?,
                }
                *count += u64::from(!matches!(by, By::Timer | By::ForgottenTimer));
                to.reply(&())
            }
            Call::Collect(order, by) => {
                match purse.with_id(order).call(charge).await {
                    Ok(_) => *count += 1,
                    Err(_) if by == By::ForgottenTimer => {}
                    Err(error) => return Err(error.into()),
                }
                Ok(Answer::NONE)
            }
            Call::Count(to) => to.reply(count),
            Call::Ask(other, to) => to.reply(&cx.actor::<Hall>(&other).call(Call::Count).await?),
            Call::Every(period, to) => {
                cx.timer("round").every(period, Call::Round)?;
                to.reply(&())
            }
            Call::Round => {
                *count += 1;
                Ok(Answer::NONE)
            }
            Call::Linger(to) => {
                for _ in 0..40 {
                    let _ = purse.call(charge).await;
                }
                to.reply(&())
            }
            Call::Now(to) => to.reply(&cx.now()),
            Call::Yield(to) => {
                tokio::task::yield_now().await;
                to.reply(&())
            }
            Call::Sleep(to) => {
                tokio::time::sleep(HOUR).await;
                to.reply(&())
            }
            Call::Panic(_) => panic!("the roof leaks"),
        }
    }
}
