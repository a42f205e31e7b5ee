//! A session is one actor. It holds any JSON, and deletes itself when it has not been touched for
//! its time to live (TTL).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::{CallError, Context, Reply};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Session {
    data: Value,
    /// None until the session is set.
    ttl_ms: Option<u32>,
}

#[derive(Serialize, Deserialize)]
enum Gone {
    NoSession,
}

impl statekeeper::Refusal for Gone {}

/// Getting, counting and listing sessions needs no method: the HTTP API does that for every type.
#[statekeeper::actor(name = "session")]
impl Session {
    const SECRET_KEYS: bool = true;

    #[public(backend)]
    fn set(&mut self, cx: &Context<Self>, data: Value, ttl_ms: u32) -> Result<(), CallError> {
        (self.data, self.ttl_ms) = (data, Some(ttl_ms));
        let ttl = Duration::from_millis(ttl_ms.into());
        cx.timer("end").after(ttl, cx.me().end())
    }

    /// Resets the time to live, and replies with the data.
    #[public(backend)]
    fn touch(&mut self, cx: &Context<Self>) -> Reply<&Value, Gone> {
        // A timer may fire a moment late, and a touch must not revive the session in that moment.
        let ttl_ms = self.ttl_ms.filter(|_| !cx.timer("end").is_due());
        // A refusal creates no actor.
        self.set(cx, self.data.clone(), ttl_ms.ok_or(Gone::NoSession)?)?;
        Ok(&self.data)
    }

    /// Deletes the session, and replies whether it was set.
    #[public(backend)]
    fn end(&mut self, cx: &Context<Self>) -> bool {
        cx.delete();
        self.ttl_ms.is_some()
    }
}
