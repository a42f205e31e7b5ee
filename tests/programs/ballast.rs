//! The application of the tests of the memory budget. It has the system allocator and a plain
//! `app::main`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};
use statekeeper::{Answer, BoxError, Context, GenServer, History, ReplyTo, Retention};

/// An actor type that keeps so many events.
struct Item<const KEPT: u64>;

/// Each call replies with a number that the test can predict.
#[derive(Serialize, Deserialize)]
enum Call {
    /// Makes the state a text of this length.
    Put(usize, ReplyTo<usize>),
    /// Replies with the length of the text, plus all events and arrived sends.
    Read(ReplyTo<usize>),
    /// Like `Read`, with a text that it ignores.
    Upload(String, ReplyTo<usize>),
    /// Emits so many events of this length.
    Emit(usize, usize, ReplyTo<usize>),
    /// Makes so many sends of this length to the actor `receiver`.
    Send(usize, usize, ReplyTo<usize>),
    Receive(String),
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    text: String,
    events: usize,
    arrivals: Vec<()>,
}

impl<const KEPT: u64> History for Item<KEPT> {
    type Event = String;
    const RETENTION: Retention = Retention::UNLIMITED.count(KEPT);
}

impl<const KEPT: u64> GenServer for Item<KEPT> {
    const NAME: &'static str = "item";
    const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
    type State = State;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<State, BoxError> {
        Ok(State::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        state: &mut State,
    ) -> Result<Answer, BoxError> {
        let to = match call {
            Call::Read(to) | Call::Upload(_, to) => to,
            Call::Put(len, to) => {
                state.text = "x".repeat(len);
                to
            }
            Call::Emit(count, len, to) => {
                (0..count).try_for_each(|_| cx.emit(&"x".repeat(len)).map(drop))?;
                state.events += count;
                to
            }
            Call::Send(count, len, to) => {
                for _ in 0..count {
                    cx.send::<Self>("receiver", Call::Receive("x".repeat(len)))?;
                }
                to
            }
            Call::Receive(_) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
                // The state grows by a byte, so a full cluster needs its reserve for this.
                state.arrivals.push(());
                return Ok(Answer::NONE);
            }
        };
        to.reply(&(state.text.len() + state.events + state.arrivals.len()))
    }
}

fn hosting<const KEPT: u64>(app: App) -> App {
    app.register(Item::<KEPT>).expose::<Item<KEPT>>()
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        Ok(match std::env::var_os("SHORT_RETENTION") {
            Some(_) => hosting::<8>(App::new(options)),
            None => hosting::<1_000_000>(App::new(options)),
        })
    })
}
