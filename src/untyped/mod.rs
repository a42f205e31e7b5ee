//! Makes calls from untyped values, and maps their errors to stable codes. The HTTP APIs, the
//! Erlang listener and the shell call actors through this module.
//!
//! | file | job |
//! | --- | --- |
//! | `decode.rs` | checks a call against its type, and makes the bytes that the actor reads |
//! | `method.rs` | the arguments of a request to the typed API |
//! | `query.rs` | the arguments in a query |
//! | `names.rs` | finds the names that a type ignores |
//! | `json.rs` | converts between MessagePack and JSON |
//! | `hash.rs` | hashes a call, for an exact comparison with the first use of its id |

mod decode;
mod hash;
pub(crate) mod json;
mod method;
mod names;
mod query;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use rmpv::Value;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use self::decode::{CallDecoder, DecodedCall};
use crate::call::{self, Maintenance};
use crate::encoding;
use crate::error::{CallError, Outcome};
use crate::gen_server::GenServer;
use crate::gen_server::handle::Server;
use crate::gen_server::raw_handle::{RawHandle, decode_reply};
use crate::lenient::mismatch::Mismatch;
use crate::protocol::blob::Blob;
use crate::protocol::dedup::CallHash;
use crate::protocol::engine::RequestKind;

pub use self::method::MethodRequest;
pub use crate::call::mode::CallMode;
pub use crate::lenient::{convert, wide_integer};

/// The retry limit for a call with an id whose reply is lost with a node.
const RESENDS_MAX: usize = 2;

/// Why a call from another language failed.
#[derive(Debug)]
pub enum Unanswered {
    /// The value is not a valid call of that actor type. Nothing was sent.
    BadCall {
        /// Why it is not valid.
        reason: String,
        /// The path of the bad argument of a method, if that is known.
        field: Option<String>,
        /// Whether it has a list in place of a string.
        has_list_for_string: bool,
    },
    /// The call was sent, and failed.
    Call(CallError),
}

/// A reply that is not deserialized yet.
#[derive(Debug)]
pub struct EncodedReply(Blob);

impl EncodedReply {
    /// Deserializes it.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        match self.json_and_packed() {
            Some((_, packed)) => encoding::read(packed).map_err(CallError::unreadable_answer),
            None => decode_reply(&self.0),
        }
    }

    /// Its MessagePack. Beside JSON, only an `Err` has any.
    pub fn packed(&self) -> Result<&[u8], CallError> {
        match self.json_and_packed() {
            Some((_, packed)) => Ok(packed),
            None => call::read_outcome(&self.0),
        }
    }

    /// The JSON that the actor has written for [`CallMode::JSON_REPLY`]. Of such replies, only an
    /// `Err` can also be [read](Self::read).
    pub fn json(&self) -> Option<&str> {
        Some(self.json_and_packed()?.0)
    }

    fn json_and_packed(&self) -> Option<(&str, &[u8])> {
        call::json_in(call::read_outcome(&self.0).ok()?)
    }

    /// Whether the handler has refused, so that its changes were rolled back.
    pub fn is_refusal(&self) -> bool {
        call::is_refusal(&self.0)
    }
}

/// A call from outside the cluster.
#[derive(Debug)]
pub enum UntypedCall {
    /// A value of the call type.
    Value(Value),
    /// A request to the typed API.
    Method(MethodRequest),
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

/// Fails the build of a program that lets clients call a type without `PUBLIC_CALLS`.
pub const fn assert_exposable<G: GenServer>() {
    const { G::PUBLIC_CALLS.assert_stated() }
}

/// How a request is compared with the first one that had its id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IdComparison {
    /// By its fingerprint: see [`Server::with_id`].
    #[default]
    Tolerant,
    /// Any difference between the deserialized calls counts too.
    Decoded,
    /// Any difference between the names and the values that the client has sent counts too.
    AsSent,
}

/// A handle whose calls have this mode.
pub fn with_mode<G: GenServer>(mut actor: Server<G>, mode: CallMode) -> Server<G> {
    actor.raw.mode = mode;
    if mode.contains(CallMode::READ_ONLY) {
        actor.raw.kind = RequestKind::Read;
    }
    actor
}

/// Checks and serializes a call for this handle.
fn encode<G: GenServer>(
    actor: &mut Server<G>,
    call: UntypedCall,
    by: Privilege,
    comparison: IdComparison,
) -> Result<Vec<u8>, Unanswered> {
    let is_client = by != Privilege::Operator;
    let check = CallCheck {
        actor_type: G::NAME,
        decoder: CallDecoder::of::<G>(actor.raw.mode.contains(CallMode::LENIENT)),
        explained: (is_client && is_restricted::<G>()).then_some(G::PUBLIC_CALLS.variants),
    };
    check.encode(&mut actor.raw, call, by, comparison)
}

/// Decides whether a caller may make a call, and what it learns otherwise.
struct CallCheck {
    actor_type: &'static str,
    decoder: CallDecoder,
    /// If the caller may make only public calls: the variants whose arguments are no secret.
    explained: Option<&'static [&'static str]>,
}

impl CallCheck {
    fn encode(
        &self,
        actor: &mut RawHandle,
        call: UntypedCall,
        by: Privilege,
        comparison: IdComparison,
    ) -> Result<Vec<u8>, Unanswered> {
        let comparison = if actor.has_id() {
            comparison
        } else {
            IdComparison::Tolerant
        };
        let (call, mut call_hash) = self.decode(actor, call, comparison)?;
        actor
            .mode
            .set(CallMode::OF_CLIENT, by != Privilege::Operator);
        if actor.mode.contains(CallMode::LENIENT) && !actor.checks_requests() {
            actor.mode.remove(CallMode::LENIENT);
        }
        if call.is_read {
            actor.kind = RequestKind::Read;
        }
        if by == Privilege::Anonymous {
            call_hash = Some(unique_hash());
        }
        if let Some(call_hash) = call_hash {
            actor.set_call_hash(call_hash);
        }
        let bytes = self.decoder.exact_bytes(call);
        bytes.map_err(|reason| Unanswered::Call(CallError::Codec(reason)))
    }

    fn decode(
        &self,
        actor: &RawHandle,
        call: UntypedCall,
        comparison: IdComparison,
    ) -> Result<(DecodedCall, Option<CallHash>), Unanswered> {
        let (value, request) = match call {
            UntypedCall::Value(value) => (Some(value), None),
            UntypedCall::Method(mut request) => (request.take_call(), Some(request)),
        };
        let method = request.as_ref().map(|request| request.method);
        let name = method
            .or_else(|| name_of(value.as_ref()?))
            .unwrap_or_default();
        let is_explained = self
            .explained
            .is_none_or(|variants| variants.contains(&name));
        let is_exact = comparison != IdComparison::Tolerant;
        let hash_as_sent = value.as_ref().filter(|_| is_exact).map(hash::of);
        let decoded = match &request {
            Some(request) => request.decode(self.decoder, value),
            None => self.decoder.read(&mut value.unwrap_or(Value::Nil)),
        };
        let decoded = decoded.and_then(|call| names::refuse_unknown(self.decoder, call));
        let call = match decoded {
            Ok(call) if call.is_public || self.explained.is_none() => call,
            Err(mismatch) if is_explained => {
                return Err(self.refusal(actor, Some(mismatch), method.is_some()));
            }
            _ => return Err(self.refusal(actor, None, false)),
        };
        let call_hash = hash_as_sent.map(|as_sent| {
            // A type can serialize different calls alike, such as an absent field and null.
            let decoded = match comparison {
                IdComparison::AsSent => encoding::read(&call.as_sent).ok(),
                IdComparison::Decoded | IdComparison::Tolerant => call.serialized_value(),
            };
            CallHash::new(
                as_sent as u32,
                decoded.as_ref().map_or(as_sent, hash::of) as u32,
            )
        });
        Ok((call, call_hash))
    }

    /// If the calls are restricted, a reason could reveal the names and the arguments of those that
    /// are not public, so such refusals have one text. While the members run different releases,
    /// another of them may know the call or its argument.
    fn refusal(
        &self,
        actor: &RawHandle,
        mismatch: Option<Mismatch>,
        is_of_method: bool,
    ) -> Unanswered {
        let reason = match &mismatch {
            Some(mismatch) => mismatch.to_string(),
            None => "the call is unknown, or its values do not fit".to_owned(),
        };
        let may_be_new =
            self.explained.is_some() || mismatch.as_ref().is_some_and(Mismatch::is_unknown_name);
        if may_be_new && actor.is_mixed() {
            return Unanswered::Call(CallError::OtherRelease);
        }
        Unanswered::BadCall {
            reason: format!(
                "this is not a valid call of '{}': {reason}",
                self.actor_type
            ),
            has_list_for_string: mismatch.as_ref().is_some_and(Mismatch::is_list_for_string),
            field: mismatch
                .filter(|_| is_of_method)
                .and_then(|mismatch| mismatch.argument()),
        }
    }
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
    call: Value,
    by: Privilege,
) -> Result<Value, Unanswered> {
    let reply = call_encoded(
        actor.clone(),
        UntypedCall::Value(call),
        by,
        IdComparison::Tolerant,
    );
    reply.await?.read().map_err(Unanswered::Call)
}

/// A hash that makes each later try with the same id count as another call.
fn unique_hash() -> CallHash {
    CallHash::new(rand::random(), rand::random())
}

/// [Deletes](Server::delete) an actor.
#[cfg(feature = "http")]
pub async fn delete<G: GenServer>(mut actor: Server<G>, by: Privilege) -> Result<bool, CallError> {
    if by == Privilege::Anonymous {
        actor.raw.set_call_hash(unique_hash());
    }
    actor.delete().await
}

/// [Casts](Server::cast) a public call.
pub fn cast<G: GenServer>(
    mut actor: Server<G>,
    call: Value,
    comparison: IdComparison,
) -> Result<(), Unanswered> {
    let call = encode(
        &mut actor,
        UntypedCall::Value(call),
        Privilege::Client,
        comparison,
    )?;
    actor.raw.cast_encoded(&call).map_err(Unanswered::Call)
}

/// The replies to a followed read. Each includes the version beside it.
pub type FollowedReplies = BoxStream<'static, Result<(call::Version, EncodedReply), CallError>>;

/// [Follows](Server::follow) a public read.
pub fn follow<G: GenServer>(
    mut actor: Server<G>,
    call: UntypedCall,
) -> Result<FollowedReplies, Unanswered> {
    actor.raw.key().map_err(Unanswered::Call)?;
    let call = encode(&mut actor, call, Privilege::Client, IdComparison::Tolerant)?;
    let replies = actor.raw.follow_encoded(call);
    Ok(replies
        .map_ok(|(version, reply)| (version, EncodedReply(reply)))
        .boxed())
}

/// Reads the state together with the node's other followers. It includes the `needed` version, or
/// without one all that was written until now.
#[cfg(feature = "http")]
pub async fn shared_state<G: GenServer>(
    actor: &Server<G>,
    needed: Option<call::Version>,
) -> Result<Option<G::State>, CallError> {
    actor.shared_state(needed).await
}

/// A call that this node does not know may be the retry of one that has run through an upgraded
/// node. Its outcome is then unknown here.
async fn unless_executed(actor: &RawHandle, refusal: Unanswered) -> Unanswered {
    if !actor.has_id() || !matches!(refusal, Unanswered::Call(CallError::OtherRelease)) {
        return refusal;
    }
    let lookup = actor.ask::<IgnoredAny>(Maintenance::Lookup.request());
    let error = lookup.await.err().filter(CallError::is_temporary);
    Unanswered::Call(error.unwrap_or(CallError::Lost))
}

/// Calls an actor, and returns its serialized reply. Drops `call` at once, since it may be many
/// times as large as the typed call.
pub fn call_encoded<G: GenServer>(
    mut actor: Server<G>,
    call: UntypedCall,
    by: Privilege,
    comparison: IdComparison,
) -> impl Future<Output = Result<EncodedReply, Unanswered>> {
    let call = encode(&mut actor, call, by, comparison);
    async move { send(&actor.raw, call).await }
}

async fn send(
    actor: &RawHandle,
    call: Result<Vec<u8>, Unanswered>,
) -> Result<EncodedReply, Unanswered> {
    let call = match call {
        Ok(call) => call,
        Err(refusal) => return Err(unless_executed(actor, refusal).await),
    };
    let resends = if actor.has_id() { RESENDS_MAX } else { 0 };
    let outcome = actor.call_encoded(call, resends).await;
    outcome.map(EncodedReply).map_err(Unanswered::Call)
}

/// Serializes a value to MessagePack, as nodes do with states and replies.
pub fn packed(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    encoding::append(value, &mut bytes).map_err(|error| error.reason())?;
    Ok(bytes)
}

/// Deserializes what [`packed`] has serialized.
pub fn unpacked<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    encoding::read(bytes)
}

/// The machine-readable code of an error. Codes never change.
pub fn code(error: &CallError) -> &'static str {
    match error {
        CallError::Alone
        | CallError::Suspended(_)
        | CallError::DiskFailed(_)
        | CallError::Repairing
        | CallError::Restoring
        | CallError::Damaged
        | CallError::OtherCookie(_)
        | CallError::PossibleLoss(_)
        | CallError::Leaving => "not_serving",
        CallError::Crashed(_) => "crashed",
        CallError::Failed(_)
        | CallError::FailureForgotten
        | CallError::Invalid(_)
        | CallError::Superseded => "failed",
        CallError::IdReused { .. } => "key_reused",
        CallError::Loop => "loop",
        CallError::Unknown { .. } | CallError::Lost => "unknown_outcome",
        CallError::Abandoned => "abandoned",
        CallError::Overloaded => "overloaded",
        CallError::Full => "full",
        CallError::Key(_) => "bad_request",
        CallError::NotHosted | CallError::OtherRelease => "not_hosted",
        CallError::TooLarge(_) => "too_large",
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
