//! An auction whose bids wait for a wallet, a timer, a job or another call.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use statekeeper::{
    BoxError, CallError, Context, JobContext, JobFailure, Later, Pending, Refusal, Reply,
    SendResult,
};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Declined {
    Zero,
    TooPoor,
}

impl Refusal for Declined {
    fn http_status(&self) -> u16 {
        402
    }
}

/// The cents that a bidder has reserved. It has 100.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Purse(pub(crate) u64);

#[statekeeper::actor(name = "purse")]
impl Purse {
    fn reserve(&mut self, cents: u64) -> Result<u64, Declined> {
        self.0 += cents;
        (self.0 <= 100).then_some(self.0).ok_or(Declined::TooPoor)
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Auction {
    /// How often a method that replies later has run.
    pub(crate) runs: u64,
    pub(crate) waiting: Vec<Pending<String>>,
    pub(crate) failure: Option<String>,
}

#[statekeeper::actor(name = "auction", openapi)]
impl Auction {
    /// Replies with all that the bidder has reserved.
    #[public]
    pub(crate) fn bid(
        &mut self,
        cx: &Context<Self>,
        bidder: String,
        cents: u64,
    ) -> Reply<Later<u64>, Declined> {
        self.runs += 1;
        let (later, pending) = cx.later();
        if cents == 0 {
            return Err(Declined::Zero.into());
        }
        let reserve = cx.actor::<Purse>(&bidder).reserve(cents);
        reserve.send_with_result(cx, |result| cx.me().reserved(pending, result))?;
        Ok(later)
    }

    /// Has the types of `bid`, and replies at once.
    #[public]
    fn bid_now(&mut self, bidder: String, cents: u64) -> Reply<u64, Declined> {
        Ok(cents + bidder.len() as u64)
    }

    fn reserved(
        &mut self,
        cx: &Context<Self>,
        pending: Pending<Result<u64, Declined>>,
        result: SendResult<Result<u64, Declined>>,
    ) -> Result<(), CallError> {
        pending.reply(cx, &result.into_result()?)
    }

    /// Waits for `close`, for at most this time.
    #[public]
    pub(crate) fn winner(&mut self, cx: &Context<Self>, within_ms: u64) -> Later<String> {
        self.runs += 1;
        let (later, pending) = cx.later_within(Duration::from_millis(within_ms));
        self.waiting.push(pending);
        later
    }

    /// Replies to all that wait. It keeps their handles, so a further call replies again.
    #[public]
    pub(crate) fn close(&mut self, cx: &Context<Self>, name: String) -> Reply<(), Declined> {
        for pending in &self.waiting {
            pending.reply(cx, &name)?;
        }
        match &*name {
            "" => return Err(Declined::Zero.into()),
            "deleter" => cx.delete(),
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn give(
        &mut self,
        cx: &Context<Self>,
        to: Pending<String>,
    ) -> Result<(), CallError> {
        to.reply(cx, &"given".to_owned())
    }

    /// Passes its handle through a timer and a job, or else uses it at once.
    pub(crate) fn appraise(
        &mut self,
        cx: &Context<Self>,
        is_quick: bool,
    ) -> Result<Later<String>, CallError> {
        self.runs += 1;
        let (later, pending) = cx.later();
        if is_quick {
            pending.reply(cx, &"quick".to_owned())?;
        } else {
            let timer = cx.timer(self.runs.to_string());
            timer.after(Duration::from_millis(20), cx.me().begin(self.runs, pending))?;
        }
        Ok(later)
    }

    fn begin(
        &mut self,
        cx: &Context<Self>,
        run: u64,
        to: Pending<String>,
    ) -> Result<(), CallError> {
        cx.job(run.to_string()).start(AskExpertJob { to }).map(drop)
    }

    /// A job may wait for a later reply.
    #[job(result = appraised, attempts = 100, lost_nodes = 100)]
    async fn ask_expert(cx: &JobContext<Self>, to: Pending<String>) -> Result<u64, BoxError> {
        let bid = cx.actor::<Self>("expert").bid(format!("{to:?}"), 7);
        Ok(bid.with_id(cx.id()).await?.unwrap_or_default())
    }

    fn appraised(
        &mut self,
        cx: &Context<Self>,
        to: Pending<String>,
        result: Result<u64, JobFailure>,
    ) -> Result<(), CallError> {
        to.reply(cx, &format!("worth {}", result?))
    }

    /// Asks another auction in both ways that could deadlock.
    pub(crate) async fn pry(&mut self, cx: &Context<Self>) -> Result<String, CallError> {
        let winner = || cx.actor::<Self>("other").winner(1_000);
        winner().send_with_result(cx, |result| cx.me().pried(result))?;
        Ok(winner().await.unwrap_or_else(|error| error.to_string()))
    }

    fn pried(&mut self, result: SendResult<String>) {
        self.failure = result.into_result().err().map(|failure| failure.reason);
    }
}
