//! Makes a typed call from an untyped value, and maps its errors to stable codes. The HTTP API, the
//! Erlang listener and the shell call actors through this module. `lenient.rs` deserializes the
//! call.

mod lenient;

use rmpv::Value;
use serde::Serialize;

use crate::call::NO_ANSWER;
use crate::encoding;
use crate::error::{CallError, Outcome};
use crate::gen_server::GenServer;
use crate::gen_server::handle::Server;

pub(crate) use lenient::read;

/// The retry limit for a call with an id whose reply is lost with a node.
const RESENDS_MAX: usize = 2;

/// Why a call from another language failed.
#[derive(Debug)]
pub enum Unanswered {
    /// The value is not a valid call of that actor type, for this reason. Nothing was sent.
    BadCall(String),
    /// The call was sent, and failed.
    Call(CallError),
}

/// Who makes a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Privilege {
    /// A client outside the cluster, which may make only the [public](GenServer::PUBLIC_CALLS)
    /// calls.
    Client,
    /// An operator at the admin shell, who may make every call.
    Operator,
}

/// Whether some calls of that type are not public.
pub const fn is_restricted<G: GenServer>() -> bool {
    G::PUBLIC_CALLS.0.is_some()
}

/// Whether a call was carried out, and its handler has no answer for it.
pub fn has_no_answer(error: &CallError) -> bool {
    matches!(error, CallError::Answer(reason) if reason == NO_ANSWER)
}

/// Deserializes a call of that actor type. If its calls are restricted, all refusals have one text:
/// a reason would reveal the names and the arguments of the calls that are not public.
pub fn call_of<G: GenServer>(call: &mut Value, by: Privilege) -> Result<G::Call, Unanswered> {
    let filter = G::PUBLIC_CALLS.0.filter(|_| by == Privilege::Client);
    let reason = match (read(call), filter) {
        (Ok(call), _) if filter.is_none_or(|is_public| is_public(&call)) => return Ok(call),
        (Err(reason), None) => reason,
        _ => "the call is unknown, or its values do not fit".to_owned(),
    };
    Err(Unanswered::BadCall(format!(
        "this is not a valid call of '{}': {reason}",
        G::NAME
    )))
}

/// Calls an actor, and returns its reply as an untyped value.
pub async fn call<G: GenServer>(
    server: &Server<G>,
    mut call: Value,
    by: Privilege,
) -> Result<Value, Unanswered> {
    let mut resends = if server.has_id() { RESENDS_MAX } else { 0 };
    loop {
        let typed = call_of::<G>(&mut call, by)?;
        match server.call(|_| typed).await {
            Err(CallError::Lost) if resends > 0 => resends -= 1,
            answer => return answer.map_err(Unanswered::Call),
        }
    }
}

/// Serializes a value to MessagePack, as nodes do with states and replies.
pub fn packed(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    encoding::append(value, &mut bytes).map(|()| bytes)
}

/// The machine-readable code of an error. Codes never change.
pub fn code(error: &CallError) -> &'static str {
    match error {
        CallError::Alone
        | CallError::Suspended(_)
        | CallError::OtherCookie(_)
        | CallError::PossibleLoss(_)
        | CallError::Leaving => "not_serving",
        CallError::Crashed(_) => "crashed",
        CallError::Failed(_) => "failed",
        CallError::Loop => "loop",
        CallError::Unknown { .. } | CallError::Lost => "unknown_outcome",
        CallError::Overloaded => "overloaded",
        CallError::Full => "full",
        CallError::Key(_) => "bad_request",
        CallError::NotHosted => "not_hosted",
        CallError::Codec(_) => "unreadable",
        CallError::Answer(_) => "answer_lost",
    }
}

/// The machine-readable name of an outcome. These names never change.
pub fn word(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::NotDone => "not_done",
        Outcome::Unknown => "unknown",
        Outcome::Done => "done",
    }
}
