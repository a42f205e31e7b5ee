//! A session is one actor. It holds any JSON, and deletes itself when it has not been touched for
//! its time to live (TTL).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::{Answer, BoxError, Context, GenServer, ReplyTo};

pub(crate) struct Session;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State {
    data: Value,
    /// None until the session is set.
    ttl_ms: Option<u32>,
}

/// Getting, deleting, counting and listing sessions needs no call: the HTTP API does that for every
/// type.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Set {
        data: Value,
        ttl_ms: u32,
        to: ReplyTo<()>,
    },
    /// Resets the time to live, and replies with the data.
    Touch(ReplyTo<Result<Value, Gone>>),
    Expire,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Gone {
    NoSession,
}

impl GenServer for Session {
    const NAME: &'static str = "session";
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
        let end = cx.timer("end");
        let ttl = |ms: u32| Duration::from_millis(ms.into());
        match (call, state.ttl_ms) {
            (Call::Set { data, ttl_ms, to }, _) => {
                end.after(ttl(ttl_ms), Call::Expire)?;
                (state.data, state.ttl_ms) = (data, Some(ttl_ms));
                to.reply(&())
            }
            // A timer may fire a moment late, and a touch must not revive the session in that
            // moment.
            (Call::Touch(to), Some(ttl_ms)) if !end.is_due() => {
                end.after(ttl(ttl_ms), Call::Expire)?;
                to.reply(&Ok(state.data.clone()))
            }
            // A refusal creates no actor.
            (Call::Touch(to), _) => to.refuse(Gone::NoSession),
            (Call::Expire, _) => {
                cx.delete();
                Ok(Answer::NONE)
            }
        }
    }
}
