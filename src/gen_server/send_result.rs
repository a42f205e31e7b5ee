//! The result of a send, and its serialized forms.
//!
//! The sender stores the call that takes the result with a placeholder in it. The receiver
//! serializes the result, and the settlement replaces the one by the other. That works on the bytes
//! alone, since a MessagePack value does not depend on what surrounds it.

use serde::{Deserialize, Serialize};

use crate::call::{self, REASON_MAX};
use crate::encoding;
use crate::encoding::origin::ValueOrigin;
use crate::protocol::blob::Blob;
use crate::protocol::sends::{ByteRange, RESULT_BYTES_MAX};

/// A serialized [`StoredResult::Unknown`].
const PLACEHOLDER: &[u8] = b"\x81\xb3statekeeper.unknown\xc0";

/// The first bytes of a serialized [`StoredResult::Ok`]. The reply follows.
const OK: &[u8] = b"\x81\xa2Ok";

/// The outcome of a send whose call has a [`ReplyTo<T>`](crate::ReplyTo): see
/// [`Context::send_with_result`](crate::Context::send_with_result).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SendResult<T>(StoredResult<T>);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum StoredResult<T> {
    Ok(T),
    Err(String),
    #[serde(rename = "statekeeper.unknown")]
    Unknown(()),
}

/// Why a send has no reply. Its receiver has not changed, unless the outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
#[non_exhaustive]
pub struct SendFailure {
    /// The error or the panic of the receiver's handler, or another cause. The text is for people.
    pub reason: String,
    /// Whether the send may have taken effect. This happens if an earlier request with its id was
    /// applied and its reply is gone, or if the result was removed from the lines of an import.
    pub is_unknown: bool,
}

impl<T> SendResult<T> {
    pub(super) const PLACEHOLDER: Self = Self(StoredResult::Unknown(()));

    /// The receiver's reply, as [`Server::call`](crate::Server::call) would return it. So a
    /// [refusal](crate::ReplyTo::refuse) is `Ok(Err(_))`.
    ///
    /// # Errors
    /// The send has [failed](crate::guide::sends#when-a-send-fails) without a refusal.
    pub fn into_result(self) -> Result<T, SendFailure> {
        let (reason, is_unknown) = match self.0 {
            StoredResult::Ok(reply) => return Ok(reply),
            StoredResult::Err(reason) => (reason, false),
            StoredResult::Unknown(()) => ("the outcome of the send is unknown".to_owned(), true),
        };
        Err(SendFailure { reason, is_unknown })
    }
}

/// Makes a reply into a result, so that a test can call the handler that takes it.
impl<T> From<T> for SendResult<T> {
    fn from(reply: T) -> Self {
        Self(StoredResult::Ok(reply))
    }
}

/// The place of the placeholder in a serialized call.
pub(crate) fn placeholder_in(call: &[u8]) -> Result<ByteRange, String> {
    let windows = call.windows(PLACEHOLDER.len()).zip(0..);
    let mut starts = windows.filter(|it| it.0 == PLACEHOLDER).map(|it| it.1);
    match (starts.next(), starts.next()) {
        (Some(start), None) => Ok((start, start + PLACEHOLDER.len() as u32)),
        // A call that is nothing but the result has its mark in the header of the placeholder.
        _ if call == ValueOrigin::Own.marked_copy(PLACEHOLDER) => Ok((0, call.len() as u32)),
        _ => Err("the call that takes the result of a send must contain its `SendResult` once, unchanged".to_owned()),
    }
}

/// The serialized result for a handler's answer or refusal.
///
/// # Errors
/// The handler has given no answer, or one that is too large. The send then fails.
pub(crate) fn of_outcome(outcome: &[u8]) -> Result<Blob, String> {
    let reply = call::read_outcome(outcome);
    let reply = reply.map_err(|_| "its handler gave no answer, but the sender wants one")?;
    match OK.len() + reply.len() {
        ..=RESULT_BYTES_MAX => Ok([OK, reply].concat().into()),
        len => Err(format!(
            "its result has {len} bytes, and the limit is {RESULT_BYTES_MAX}; reply with a key in place of the data"
        )),
    }
}

/// The serialized result for a send whose id an earlier request with this outcome had.
pub(crate) fn of_duplicate(outcome: &[u8]) -> Blob {
    of_outcome(outcome).unwrap_or_else(|_| PLACEHOLDER.into())
}

/// The serialized result for a send that has failed.
pub(crate) fn of_failure(reason: &str) -> Blob {
    // A character takes up to four bytes.
    let failure = StoredResult::<()>::Err(reason.chars().take(REASON_MAX / 2).collect());
    encoding::write(&failure).expect("a short text can be serialized")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::round_trip::write_checked;

    #[test]
    fn the_constants_are_the_serialized_variants() {
        let written = |it: SendResult<u8>| encoding::write(&it).expect("it is serialized");
        assert_eq!(&*written(SendResult::PLACEHOLDER), PLACEHOLDER);
        assert_eq!(&*written(7.into()), [OK, &[7]].concat());
        assert!(of_failure(&"\u{10000}".repeat(RESULT_BYTES_MAX)).len() <= RESULT_BYTES_MAX);
    }

    #[test]
    fn the_placeholder_is_found_in_a_marked_call() {
        let result = SendResult::<u8>::PLACEHOLDER;
        let place = |call: Result<Blob, _>| placeholder_in(&call.expect("it is serialized"));
        let len = PLACEHOLDER.len() as u32;
        assert_eq!(place(write_checked(&result)), Ok((0, len + 2)));
        assert_eq!(place(write_checked(&(7, result))), Ok((4, len + 4)));
    }
}
