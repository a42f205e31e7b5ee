//! The fields `sends` and `received` of an export line. As with `line.rs`, every later release must
//! read what this one writes.

use crate::protocol::sends::SendOptions;
use crate::protocol::types::RequestId;
use crate::saved::{SavedHighWaterMark, SavedSend};
use rmpv::Value;
use serde::{Deserialize, Serialize};

use crate::untyped::json;

/// An element of `sends`, with the type and the key of its receiver.
///
/// It has already been handled if the receiver has an entry in `received` with the sender's
/// `stream` and a higher `number`, or with the same `number` and an `outcome` other than
/// `announced`.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with type, key, number, made_ms and call"
)]
pub(super) struct ExportSend {
    #[serde(rename = "type")]
    actor_type: String,
    key: String,
    /// Its place in the sender's stream.
    number: u64,
    /// In milliseconds since 1970.
    made_ms: u64,
    call: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    or_else: Option<ExportOrElse>,
    /// Whether a failure leaves no dead letter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ignores_failure: bool,
    /// The hash of its id, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    caller: Option<String>,
    /// Whether the receiver is deleted, in place of handling the call.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deletes: bool,
}

/// It wraps the call, since null is a valid call.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with call")]
struct ExportOrElse {
    call: Value,
    /// Whether the result of the send replaces `{"statekeeper.unknown":null}` in the call.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    takes_result: bool,
}

/// An element of `received`: the latest send of a sender that may repeat it. The type, the key and
/// the stream are those of the sender.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with type, key, stream, number and outcome"
)]
pub(super) struct ExportHighWaterMark {
    #[serde(rename = "type")]
    actor_type: String,
    key: String,
    stream: ExportStream,
    number: u64,
    /// `accepted`, `refused`, or `announced` if the send is not handled yet.
    outcome: String,
    /// Only if the send wants one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    result: Option<Value>,
}

/// The id of a stream. It is written in hexadecimal, since some tools round large integers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct ExportStream(pub(super) u64);

impl ExportSend {
    pub(super) fn of(send: SavedSend) -> Result<Self, String> {
        let SendOptions {
            id,
            caller,
            deletes,
        } = *send.options.unwrap_or_default();
        let or_else = send.or_else.map(|call| json::of_packed(&call));
        Ok(Self {
            actor_type: send.actor_type,
            key: send.key,
            number: send.number,
            made_ms: send.made_ms,
            call: json::of_packed(&send.call)?,
            or_else: or_else.transpose()?.map(|call| ExportOrElse {
                call,
                takes_result: send.wants_result,
            }),
            ignores_failure: send.ignores_failure,
            id: id.map(|RequestId(id)| format!("{id:032x}")),
            caller: caller.map(Into::into),
            deletes,
        })
    }

    pub(super) fn into_saved(self) -> Result<SavedSend, String> {
        let wants_result = self.or_else.as_ref().is_some_and(|it| it.takes_result);
        let or_else = self.or_else.map(|it| json::packed(it.call));
        let id = self.id.map(|id| u128::from_str_radix(&id, 16)).transpose();
        let options = SendOptions {
            id: id
                .map_err(|_| "the id of a send must have 32 hexadecimal digits")?
                .map(RequestId),
            caller: self.caller.map(Into::into),
            deletes: self.deletes,
        };
        Ok(SavedSend {
            actor_type: self.actor_type,
            key: self.key,
            number: self.number,
            made_ms: self.made_ms,
            call: json::packed(self.call)?.into(),
            or_else: or_else.transpose()?.map(Into::into),
            wants_result,
            ignores_failure: self.ignores_failure,
            options: options.boxed(),
        })
    }
}

impl ExportHighWaterMark {
    pub(super) fn of(mark: SavedHighWaterMark) -> Result<Self, String> {
        let result = (!mark.result.is_empty()).then(|| json::of_packed(&mark.result));
        Ok(Self {
            actor_type: mark.actor_type,
            key: mark.key,
            stream: ExportStream(mark.stream),
            number: mark.number,
            outcome: mark.outcome,
            result: result.transpose()?,
        })
    }

    pub(super) fn into_saved(self) -> Result<SavedHighWaterMark, String> {
        let result = self.result.map(json::packed).transpose()?;
        Ok(SavedHighWaterMark {
            actor_type: self.actor_type,
            key: self.key,
            stream: self.stream.0,
            number: self.number,
            outcome: self.outcome,
            result: result.unwrap_or_default().into(),
        })
    }
}

impl From<ExportStream> for String {
    fn from(stream: ExportStream) -> Self {
        format!("{:016x}", stream.0)
    }
}

impl TryFrom<String> for ExportStream {
    type Error = &'static str;

    fn try_from(digits: String) -> Result<Self, Self::Error> {
        let id = u64::from_str_radix(&digits, 16).map(Self);
        id.map_err(|_| "a stream must have 16 hexadecimal digits")
    }
}
