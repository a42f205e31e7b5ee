//! An actor whose state is a total. A call adds to it, or has a script for the handler to follow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, CallError, Context, GenServer, ReplyTo, Server, Version};

use super::Res;
use super::gate::Gate;

/// The actor type. Its clones share their fields with the test.
#[derive(Clone, Default)]
pub(crate) struct Counter {
    pub(crate) gate: Arc<Gate>,
    /// Whether `init` fails.
    pub(crate) refuses_new: Arc<AtomicBool>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// Replies with the new total.
    Add(u64, ReplyTo<u64>),
    /// Like `Add`, but the reply also has a text of this length.
    AddPadded(u64, usize, ReplyTo<(u64, String)>),
    /// Adds one, and replies with the version of the new state.
    Change(ReplyTo<Version>),
    /// Follows a script, and replies with the new total.
    Run(Vec<Step>, ReplyTo<u64>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    Add(u64),
    Delete,
    Fail,
    Panic(String),
    Sleep(Duration),
    /// Does nothing with this text.
    Ballast(String),

    /// Counts as an arrival at the gate, and continues at once.
    Arrive,
    /// Arrives at the gate, and waits until it is open.
    Wait,
    /// Arrives at the gate, and fails with a temporary error if it is closed.
    TryToPass,

    /// Gives a script to the counter with this key: by a call, a cast or a send.
    CallTo(String, Vec<Step>),
    CastTo(String, Vec<Step>),
    SendTo(String, Vec<Step>),
    /// Waits until the counter with this key exists.
    AwaitActor(String),

    /// Sets a timer for a script.
    After(Duration, Vec<Step>),
    At(SystemTime, Vec<Step>),
    Every(Duration, Vec<Step>),
}

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Call;

    async fn init(&self, cx: &Context<Self>) -> Res<u64> {
        match self.refuses_new.load(SeqCst) {
            true => Err(format!("{} is nobody", cx.key()).into()),
            false => Ok(0),
        }
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Call, total: &mut u64) -> Res<Answer> {
        self.handle(cx, call, total).await
    }
}

impl Counter {
    /// The handler, also for types that differ from this one only in their constants.
    pub(crate) async fn handle<G: GenServer<Call = Call>>(
        &self,
        cx: &Context<G>,
        call: Call,
        total: &mut u64,
    ) -> Res<Answer> {
        match call {
            Call::Add(number, to) => {
                *total += number;
                to.reply(total)
            }
            Call::AddPadded(number, len, to) => {
                *total += number;
                to.reply(&(*total, "x".repeat(len)))
            }
            Call::Change(to) => {
                *total += 1;
                to.reply(&cx.version())
            }
            Call::Run(steps, to) => {
                for step in steps {
                    self.take(cx, step, total).await?;
                }
                to.reply(total)
            }
        }
    }

    async fn take<G: GenServer<Call = Call>>(
        &self,
        cx: &Context<G>,
        step: Step,
        total: &mut u64,
    ) -> Res {
        match step {
            Step::Add(number) => *total += number,
            Step::Delete => cx.delete(),
            Step::Fail => return Err("the script says so".into()),
            Step::Panic(message) => panic!("{message}"),
            Step::Sleep(time) => tokio::time::sleep(time).await,
            Step::Ballast(_) => {}
            Step::Arrive => _ = self.gate.arrive(),
            Step::Wait => self.gate.pass().await,
            Step::TryToPass if self.gate.arrive() => {}
            Step::TryToPass => return Err(CallError::Overloaded.into()),
            Step::CallTo(key, steps) => _ = run(&cx.actor::<G>(&key), steps).await?,
            Step::CastTo(key, steps) => cx.actor::<G>(&key).cast(script(steps))?,
            Step::SendTo(key, steps) => _ = cx.send::<G>(&key, script(steps))?,
            Step::AwaitActor(key) => while cx.actor::<G>(&key).state().await?.is_none() {},
            Step::After(delay, steps) => cx.send_after(delay, script(steps))?,
            Step::At(time, steps) => cx.timer("at").at(time, script(steps))?,
            Step::Every(period, steps) => cx.timer("every").every(period, script(steps))?,
        }
        Ok(())
    }
}

/// A call for whose reply nobody waits.
pub(crate) fn script(steps: impl Into<Vec<Step>>) -> Call {
    Call::Run(steps.into(), ReplyTo::NOBODY)
}

pub(crate) async fn run<G: GenServer<Call = Call>>(
    counter: &Server<G>,
    steps: impl Into<Vec<Step>>,
) -> Result<u64, CallError> {
    counter.call(|to| Call::Run(steps.into(), to)).await
}

/// Adding zero is a read, which creates the counter if it does not exist.
pub(crate) async fn add<G: GenServer<Call = Call>>(
    counter: &Server<G>,
    number: u64,
) -> Result<u64, CallError> {
    counter.call(|to| Call::Add(number, to)).await
}

/// A counter with a deliberate bug: its total is in the memory of its node, and not in its state.
#[derive(Default)]
pub(crate) struct Forgetful(AtomicU64);

impl GenServer for Forgetful {
    const NAME: &'static str = "forgetful";
    type State = ();
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(&self, _: &Context<Self>, call: Call, (): &mut ()) -> Res<Answer> {
        match call {
            Call::Add(number, to) => to.reply(&(self.0.fetch_add(number, SeqCst) + number)),
            _ => Err("it can only add".into()),
        }
    }
}
