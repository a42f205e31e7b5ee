//! An actor that has all that an export holds: a balance, timers, sends, a job and events. Tests
//! write the names of its calls into lines of JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, CallError, Context, GenServer, History, Job, JobContext, JobFailure, JobType, ReplyTo,
    Retention, Server,
};

use super::Res;

/// The key of the account that refuses every `Receive`.
const CLOSED: &str = "0";
const HOUR: Duration = Duration::from_secs(3_600);

/// The actor type. An account begins with a balance of zero.
#[derive(Clone)]
pub(crate) struct Account;

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Add(i64, ReplyTo<i64>),
    /// Adds one after this many milliseconds.
    AddLater(u64, ReplyTo<i64>),
    /// Pays one to this account, by a send, a cast or a call.
    Send(String),
    Cast(String),
    Ask(String),
    /// Pays one by a send, and takes it back if the receiver refuses.
    Pay(String, ReplyTo<()>),
    Receive(i64),
    Emit(ReplyTo<()>),
    /// Starts a job that never ends.
    Start(ReplyTo<()>),
}

#[derive(Serialize, Deserialize)]
struct Endless;

impl Job for Endless {
    const NAME: &'static str = "endless";
    type Actor = Account;

    async fn run(self, _: &Account, _: &JobContext<Account>) -> Res<Call> {
        std::future::pending().await
    }

    fn failed(self, _: JobFailure) -> Call {
        Call::Add(0, ReplyTo::NOBODY)
    }
}

impl History for Account {
    type Event = ();
    const RETENTION: Retention = Retention::UNLIMITED.age(HOUR);
}

impl GenServer for Account {
    const JOBS: &'static [JobType<Self>] = &[JobType::of::<Endless>()];
    const NAME: &'static str = "account";
    type State = i64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<i64> {
        Ok(0)
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, balance: &mut i64) -> Res<Answer> {
        let credit = || Call::Add(1, ReplyTo::NOBODY);
        if let Call::Send(_) | Call::Cast(_) | Call::Ask(_) | Call::Pay(..) = call {
            *balance -= 1;
        }
        match call {
            Call::Add(amount, to) => {
                *balance += amount;
                return to.reply(balance);
            }
            Call::AddLater(ms, to) => {
                cx.send_after(Duration::from_millis(ms), credit())?;
                return to.reply(balance);
            }
            Call::Send(key) => _ = cx.send::<Self>(&key, credit())?,
            Call::Cast(key) => cx.actor::<Self>(&key).cast(credit())?,
            Call::Ask(key) => _ = add(&cx.actor::<Self>(&key), 1).await?,
            Call::Pay(key, to) => {
                cx.send::<Self>(&key, Call::Receive(1))?.or_else(credit())?;
                return to.reply(&());
            }
            Call::Receive(_) if cx.key() == CLOSED => return Err("it is closed".into()),
            Call::Receive(amount) => *balance += amount,
            Call::Emit(to) => {
                cx.emit(&())?;
                return to.reply(&());
            }
            Call::Start(to) => {
                cx.job("endless").start(Endless)?;
                return to.reply(&());
            }
        }
        Ok(Answer::NONE)
    }
}

/// Adding zero reads the balance, and creates the account if it does not exist.
pub(crate) async fn add(account: &Server<Account>, amount: i64) -> Result<i64, CallError> {
    account.call(|to| Call::Add(amount, to)).await
}
