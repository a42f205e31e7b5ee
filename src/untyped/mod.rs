//! Makes a typed call from an untyped value, and maps its errors to stable codes. The HTTP API, the
//! Erlang listener and the shell call actors through this module. `hash.rs` hashes a call for its
//! fingerprint.

mod hash;

use futures_util::stream::BoxStream;
use rmpv::Value;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::call::{self, Maintenance, NO_ANSWER};
use crate::encoding;
use crate::error::{CallError, Outcome};
use crate::gen_server::GenServer;
use crate::gen_server::handle::{Server, decode_reply};
use crate::protocol::blob::Blob;
use crate::protocol::dedup::Fingerprint;

pub use crate::lenient::convert;
pub(crate) use crate::lenient::read;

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

/// A reply that is not deserialized yet.
#[derive(Debug)]
pub struct EncodedReply(Blob);

impl EncodedReply {
    /// Deserializes it.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        decode_reply(&self.0)
    }

    /// Whether the handler has refused, so that its changes were rolled back.
    pub fn is_refusal(&self) -> bool {
        call::is_refusal(&self.0)
    }
}

/// Who makes a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Privilege {
    /// A client outside the cluster, which may make only the [public](GenServer::PUBLIC_CALLS)
    /// calls.
    Client,
    /// Like a `Client`, but others may have the same id. So the actor takes each use of that id for
    /// another call.
    Anonymous,
    /// An operator at the admin shell, who may make every call.
    Operator,
}

/// Whether some calls of that type are not public.
pub const fn is_restricted<G: GenServer>() -> bool {
    G::PUBLIC_CALLS.is_public.is_some()
}

/// A handle whose calls may change no actor, not even through the calls of their handlers.
pub fn read_only<G: GenServer>(actor: Server<G>) -> Server<G> {
    actor.read_only()
}

/// Whether a call was carried out, and its handler has no answer for it.
pub fn has_no_answer(error: &CallError) -> bool {
    matches!(error, CallError::Answer(reason) if reason == NO_ANSWER)
}

/// Deserializes a call of that actor type. If its calls are restricted, a reason could reveal the
/// names and the arguments of those that are not public, so such refusals have one text. While the
/// members run different releases, another of them may know the call.
fn call_of<G: GenServer>(
    actor: &Server<G>,
    call: &mut Value,
    by: Privilege,
) -> Result<G::Call, Unanswered> {
    let filter = G::PUBLIC_CALLS
        .is_public
        .filter(|_| by != Privilege::Operator);
    let is_secret =
        filter.is_some() && !name_of(call).is_some_and(|it| G::PUBLIC_CALLS.variants.contains(&it));
    let reason = match read(call) {
        Ok(call) if filter.is_none_or(|is_public| is_public(&call)) => return Ok(call),
        Err(reason) if !is_secret => reason,
        _ => "the call is unknown, or its values do not fit".to_owned(),
    };
    let may_be_new = filter.is_some() || encoding::is_unknown_variant(&reason);
    if may_be_new && actor.is_mixed() {
        return Err(Unanswered::Call(CallError::NotHosted));
    }
    Err(Unanswered::BadCall(format!(
        "this is not a valid call of '{}': {reason}",
        G::NAME
    )))
}

/// The name of the variant, in each form that a call can have.
fn name_of(call: &Value) -> Option<&str> {
    match call {
        Value::Map(pairs) if pairs.len() == 1 => pairs[0].0.as_str(),
        Value::Array(items) => items.first()?.as_str(),
        name => name.as_str(),
    }
}

/// Calls an actor, and returns its reply as an untyped value.
pub async fn call<G: GenServer>(
    actor: &Server<G>,
    mut call: Value,
    by: Privilege,
) -> Result<Value, Unanswered> {
    match call_of(actor, &mut call, by) {
        Ok(typed) => {
            let reply = send(actor, typed).await?;
            reply.read().map_err(Unanswered::Call)
        }
        Err(refusal) => Err(unless_executed(actor, refusal).await),
    }
}

/// [Follows](Server::follow) a public read.
pub fn follow<G: GenServer>(
    actor: &Server<G>,
    mut call: Value,
) -> Result<BoxStream<'static, Result<EncodedReply, CallError>>, Unanswered> {
    actor.key().map_err(Unanswered::Call)?;
    let typed = call_of(actor, &mut call, Privilege::Client)?;
    let copy = encoding::copier(&typed).map_err(Unanswered::BadCall)?;
    Ok(actor.follow_with(copy, |reply| Ok(EncodedReply(reply))))
}

/// Reads the state together with the node's other followers. It includes the `needed` version, or
/// without one all that was written until now.
#[cfg(feature = "http-parts")]
pub async fn shared_state<G: GenServer>(
    actor: &Server<G>,
    needed: Option<call::Version>,
) -> Result<Option<G::State>, CallError> {
    actor.shared_state(needed).await
}

/// A call that this node does not know may be the retry of one that has run through an upgraded
/// node. Its outcome is then unknown here.
async fn unless_executed<G: GenServer>(actor: &Server<G>, refusal: Unanswered) -> Unanswered {
    if !actor.has_id() || !matches!(refusal, Unanswered::Call(CallError::NotHosted)) {
        return refusal;
    }
    let lookup = actor.ask::<IgnoredAny>(Maintenance::Lookup.request());
    let error = lookup.await.err().filter(CallError::is_temporary);
    Unanswered::Call(error.unwrap_or(CallError::Lost))
}

/// Calls an actor. Also returns whether the outcome is that of another call with the same id.
/// `call` is dropped at once, since it may be many times as large as the typed call.
pub fn call_detecting_reuse<G: GenServer>(
    mut actor: Server<G>,
    mut call: Value,
    by: Privilege,
) -> impl Future<Output = (Result<EncodedReply, Unanswered>, bool)> {
    let typed = fingerprinted_call(&mut actor, &mut call, by);
    async move {
        match typed {
            Ok(typed) => (send(&actor, typed).await, actor.is_id_reused()),
            Err(refusal) => (Err(unless_executed(&actor, refusal).await), false),
        }
    }
}

/// Deserializes a call for this handle. If the handle has an id, the actor will notice whether
/// another call had it.
pub fn fingerprinted_call<G: GenServer>(
    actor: &mut Server<G>,
    call: &mut Value,
    by: Privilege,
) -> Result<G::Call, Unanswered> {
    let typed = call_of(actor, call, by)?;
    if by == Privilege::Anonymous {
        actor.set_fingerprint(Fingerprint::new(rand::random(), rand::random()));
    } else if actor.has_id()
        // A call that cannot be serialized fails when it is sent.
        && let Ok(decoded) = packed(&typed).and_then(|bytes| encoding::read(&bytes))
    {
        let [as_sent, decoded] = [&*call, &decoded].map(|it| hash::of(it) as u32);
        actor.set_fingerprint(Fingerprint::new(as_sent, decoded));
    }
    Ok(typed)
}

async fn send<G: GenServer>(actor: &Server<G>, call: G::Call) -> Result<EncodedReply, Unanswered> {
    let resends = if actor.has_id() { RESENDS_MAX } else { 0 };
    let outcome = actor.call_encoded(call, resends).await;
    outcome.map(EncodedReply).map_err(Unanswered::Call)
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
