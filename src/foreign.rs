//! Makes a typed call from a plain value, and names its errors. The doors for HTTP and for Erlang both call servers through this module.

mod loose;

use rmpv::Value;
use serde::Serialize;

use crate::encoding;
use crate::error::{CallError, Outcome};
use crate::gen_server::GenServer;
use crate::gen_server::handle::Server;

pub(crate) use loose::read;

/// How often a call with an id is sent again if its answer gets lost with a node.
const RESENDS_MAX: usize = 2;

/// Why a call from another language has no answer.
#[derive(Debug)]
pub enum Unanswered {
    /// The value is no call of that server type, for this reason. Nothing was sent.
    BadCall(String),
    /// The call was sent.
    Call(CallError),
}

/// Reads a call of that server type.
pub fn call_of<G: GenServer>(call: &mut Value) -> Result<G::Call, Unanswered> {
    let bad = |reason| Unanswered::BadCall(format!("this is no call of '{}': {reason}", G::NAME));
    read(call).map_err(bad)
}

/// Calls a server, and returns its answer as it was written.
pub async fn call<G: GenServer>(server: &Server<G>, mut call: Value) -> Result<Value, Unanswered> {
    let mut resends = if server.has_id() { RESENDS_MAX } else { 0 };
    loop {
        let typed = call_of::<G>(&mut call)?;
        match server.call(|_| typed).await {
            Err(CallError::Lost) if resends > 0 => resends -= 1,
            answer => return answer.map_err(Unanswered::Call),
        }
    }
}

/// A value in MessagePack, as nodes write states and answers.
pub fn packed(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    encoding::append(value, &mut bytes).map(|()| bytes)
}

/// A word for programs. It never changes.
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

/// The word for an outcome. It never changes.
pub fn word(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::NotDone => "not_done",
        Outcome::Unknown => "unknown",
        Outcome::Done => "done",
    }
}
