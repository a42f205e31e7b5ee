//! An actor that polls a price periodically, and keeps polling after failures.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

/// A minute, in a real application.
const EVERY: Duration = Duration::from_millis(50);

pub struct Price;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Known {
    pub cents: Option<u64>,
    pub rounds: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Call {
    /// Starts the polling.
    Follow(ReplyTo<()>),
    Round,
    Show(ReplyTo<Known>),
}

/// Stands for a request to a web service, which may fail or even panic.
async fn fetch() -> Result<u64, BoxError> {
    static ASKED: AtomicU64 = AtomicU64::new(0);
    match ASKED.fetch_add(1, Relaxed) % 3 {
        0 => Ok(100),
        1 => Err("no connection".into()),
        _ => panic!("this is no price"),
    }
}

impl GenServer for Price {
    const NAME: &'static str = "price";
    type State = Known;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Known, BoxError> {
        Ok(Known::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        known: &mut Known,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Follow(to) => {
                cx.timer("rounds")
                    .every_from(UNIX_EPOCH, EVERY, Call::Round)?;
                to.reply(&())
            }
            Call::Round => {
                let fetched = tokio::time::timeout(Duration::from_secs(5), fetch());
                known.cents = Some(fetched.await??);
                known.rounds += 1;
                Ok(Answer::NONE)
            }
            Call::Show(to) => to.reply(known),
        }
    }
}
