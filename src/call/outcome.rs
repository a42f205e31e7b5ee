//! The serialized outcome of a call: an answer, or the reason why there is none.

use std::error::Error;
use std::iter::successors;

use serde::{Deserialize, Serialize};

use crate::encoding;
use crate::error::{CallError, Crash};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::history::HistorySlice;
use crate::protocol::sends::SendReply;
use crate::protocol::types::NodeName;

/// The reason in [`CallError::Answer`] for a handler that has returned no answer.
pub(crate) const NO_ANSWER: &str = "the handler gave none";

/// The first byte of an outcome: the answer follows.
const ANSWERED: u8 = 0;
/// The reason for the failure follows.
const FAILED: u8 = 1;
/// The outcome of another call with the same id follows. Only a request with a fingerprint gets
/// this, so its node knows the byte.
const REUSED: u8 = 2;

/// The prefix of a refusal: the answer follows. These bytes encode the failure `Failed("refused")`.
/// So an actor that has forgotten the answer still reports that the call was not carried out.
const REFUSED: &[u8] = b"\x01\x01\x07refused";

/// This byte encloses the JSON at the front of an answer: see [`with_json`]. It begins no value of
/// MessagePack, and UTF-8 never has it.
const JSON: u8 = 0xc1;

/// The length, in characters, to which the reason for a handler's failure or crash is truncated,
/// since clients can cause long ones.
pub(crate) const REASON_MAX: usize = 1024;

/// How many sources of an error are examined.
const CAUSES_MAX: usize = 100;

/// Why a call has no answer, although it reached its actor's node. The state did not change, unless
/// the answer was forgotten.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum CallFailure {
    /// The actor crashed on the call.
    Crashed(Crash),
    /// The handler returned an error.
    Failed(String),
    /// The call, the answer or the state cannot be serialized or deserialized.
    Codec(String),
    /// The call was carried out, but its answer has been evicted from the dedup window.
    Forgotten,
    /// The handler failed because it could not reach another actor.
    Transient(Transient),
}

/// A transient failure of a handler. A retry may succeed, so the actor does not remember it as the
/// call's outcome.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Transient {
    Unknown { timeout_ms: u64 },
    Lost,
    Loop,
    Alone,
    Suspended(Vec<NodeName>),
    OtherCookie(Vec<NodeName>),
    PossibleLoss(Vec<NodeName>),
    Leaving,
    Overloaded,
    Full,
    NotHosted,
}

impl Transient {
    /// None if a retry of the call would fail as well.
    fn of(error: &CallError) -> Option<Self> {
        Some(match error {
            CallError::Unknown { timeout_ms } => Self::Unknown {
                timeout_ms: *timeout_ms,
            },
            CallError::Lost => Self::Lost,
            CallError::Loop => Self::Loop,
            CallError::Alone => Self::Alone,
            CallError::Suspended(nodes) => Self::Suspended(nodes.clone()),
            CallError::OtherCookie(nodes) => Self::OtherCookie(nodes.clone()),
            CallError::PossibleLoss(nodes) => Self::PossibleLoss(nodes.clone()),
            CallError::Leaving => Self::Leaving,
            CallError::Overloaded => Self::Overloaded,
            CallError::Full => Self::Full,
            CallError::NotHosted => Self::NotHosted,
            CallError::Crashed(_)
            | CallError::Failed(_)
            | CallError::Key(_)
            | CallError::Codec(_)
            | CallError::Answer(_) => return None,
        })
    }

    /// The error that the client gets.
    fn error(self) -> CallError {
        match self {
            Self::Unknown { timeout_ms } => CallError::Unknown { timeout_ms },
            Self::Lost => CallError::Lost,
            Self::Loop => CallError::Loop,
            Self::Alone => CallError::Alone,
            Self::Suspended(nodes) => CallError::Suspended(nodes),
            Self::OtherCookie(nodes) => CallError::OtherCookie(nodes),
            Self::PossibleLoss(nodes) => CallError::PossibleLoss(nodes),
            Self::Leaving => CallError::Leaving,
            Self::Overloaded => CallError::Overloaded,
            Self::Full => CallError::Full,
            Self::NotHosted => CallError::NotHosted,
        }
    }
}

impl CallFailure {
    /// The failure for a handler that returned this error. `last` is the error of its last failed
    /// call to another actor.
    ///
    /// Some error types hide their source, such as `anyhow::Error` and a transparent error of
    /// `thiserror`. They still include its text, so that is matched instead.
    pub(crate) fn of_handler<'a>(
        error: &'a (dyn Error + 'static),
        last: Option<CallError>,
    ) -> Self {
        let text = error.to_string();
        let mut causes = causes(error).filter_map(|cause| cause.downcast_ref::<CallError>());
        let shown = last.filter(|last| text.contains(&last.to_string()));
        match causes.next().or(shown.as_ref()).and_then(Transient::of) {
            Some(transient) => Self::Transient(transient),
            None => Self::Failed(text.chars().take(REASON_MAX).collect()),
        }
    }
}

/// An error, and its sources.
pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |error| Error::source(*error)).take(CAUSES_MAX)
}

/// Serializes the outcome of a call that was answered.
pub(crate) fn answered(answer: &impl Serialize) -> Result<Blob, String> {
    encoding::collect(|to| {
        to.push(ANSWERED);
        encoding::append(answer, to)
    })
}

/// Whether an outcome is the answer `()`, which MessagePack writes as nil.
pub(crate) fn is_unit(outcome: &[u8]) -> bool {
    outcome == [ANSWERED, 0xc0]
}

/// Serializes the outcome of a call that was refused with this answer.
pub(crate) fn refused(answer: &impl Serialize) -> Result<Blob, String> {
    encoding::collect(|to| {
        to.extend(REFUSED);
        encoding::append(answer, to)
    })
}

/// The same outcome with the JSON of its answer, unless that is too large. An `Err` also keeps its
/// MessagePack, from which the typed API computes the status.
pub(crate) fn with_json(outcome: &[u8], json: &str) -> Option<Blob> {
    let answer = read_outcome(outcome).ok()?;
    let with_json = encoding::collect(|to| {
        to.extend(&outcome[..outcome.len() - answer.len()]);
        to.push(JSON);
        to.extend(json.as_bytes());
        to.push(JSON);
        if encoding::variant_name(answer) == Some("Err") {
            to.extend(answer);
        }
        Ok(())
    });
    with_json.ok()
}

/// Splits an answer of [`with_json`] into its JSON and its MessagePack, which may be empty.
#[cfg(any(feature = "erlang", feature = "http"))]
pub(crate) fn json_in(answer: &[u8]) -> Option<(&str, &[u8])> {
    let tail = answer.strip_prefix(&[JSON])?;
    // This is several times faster than `utf8_chunks`.
    let end = str::from_utf8(tail).err()?.valid_up_to();
    let json = str::from_utf8(&tail[..end]).ok()?;
    Some((json, tail[json.len()..].strip_prefix(&[JSON])?))
}

/// Whether [`refused`] produced the outcome.
pub(crate) fn is_refusal(outcome: &[u8]) -> bool {
    outcome.len() > REFUSED.len() && outcome.starts_with(REFUSED)
}

/// Serializes the outcome of a call that failed.
pub(crate) fn failed(failure: &CallFailure) -> Blob {
    let mut bytes = vec![FAILED];
    codec::write(failure, &mut bytes).expect("a failure is serializable");
    bytes.into()
}

/// Marks an outcome as that of another call, whose id the request has reused.
pub(crate) fn reused(first: &[u8]) -> Blob {
    [&[REUSED], first].concat().into()
}

/// The outcome that [`reused`] has marked. None if there is no such marker.
pub(crate) fn of_first_use(outcome: &Blob) -> Option<Blob> {
    Some(outcome.slice(outcome.strip_prefix(&[REUSED])?))
}

/// The failure in an outcome, if it is one.
pub(crate) fn failure(outcome: &[u8]) -> Option<CallFailure> {
    match outcome.split_first() {
        Some((&FAILED, reason)) => codec::read(reason).ok(),
        Some(_) | None => None,
    }
}

/// Parses an outcome, and returns the serialized answer.
pub(crate) fn read_outcome(outcome: &[u8]) -> Result<&[u8], CallError> {
    match outcome.split_first() {
        Some((&ANSWERED, answer)) => Ok(answer),
        Some(_) if is_refusal(outcome) => Ok(&outcome[REFUSED.len()..]),
        Some((&FAILED, reason)) => match codec::read(reason) {
            Ok(failure) => Err(error_of(failure)),
            Err(_) => Err(CallError::Answer("another release wrote it".to_owned())),
        },
        Some(_) | None => Err(CallError::Answer(NO_ANSWER.to_owned())),
    }
}

/// The reply in the result of a courier's request, or why there is none.
pub(crate) fn read_send_reply(outcome: Result<Blob, CallError>) -> Result<SendReply, String> {
    let outcome = outcome.map_err(|error| error.to_string())?;
    SendReply::read(&outcome).ok_or_else(|| match read_outcome(&outcome) {
        Ok(_) => "another release answered".to_owned(),
        Err(error) => error.to_string(),
    })
}

/// The reply in the outcome of a query of a history.
pub(crate) fn read_history_slice(outcome: &[u8]) -> Result<HistorySlice, CallError> {
    let slice: Blob = encoding::read(read_outcome(outcome)?).map_err(CallError::Codec)?;
    codec::read(&slice).map_err(|_| CallError::Codec("another release answered".to_owned()))
}

/// The error that the client gets.
pub(crate) fn error_of(failure: CallFailure) -> CallError {
    match failure {
        CallFailure::Crashed(crash) => CallError::Crashed(crash),
        CallFailure::Failed(reason) => CallError::Failed(reason),
        CallFailure::Codec(reason) => CallError::Codec(reason),
        CallFailure::Forgotten => {
            CallError::Answer("the actor keeps only its latest answers".to_owned())
        }
        CallFailure::Transient(reason) => reason.error(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_reaches_the_client_as_an_error() {
        let answer = answered(&5).expect("it is written");
        assert_eq!(read_outcome(&answer).map(encoding::read), Ok(Ok(5)));
        let failed = failed(&CallFailure::Failed("no stock".to_owned()));
        assert_eq!(
            read_outcome(&failed),
            Err(CallError::Failed("no stock".to_owned()))
        );
        assert!(matches!(read_outcome(&[]), Err(CallError::Answer(_))));
    }

    #[test]
    fn a_refusal_is_an_answer_for_who_knows_it_and_a_failure_for_all_others() {
        let refusal = refused(&5).expect("it is written");
        assert_eq!(read_outcome(&refusal).map(encoding::read), Ok(Ok(5)));
        let plain = CallFailure::Failed("refused".to_owned());
        assert!(read_outcome(&failed(&plain)).is_err());
        assert_eq!(failure(&refusal), Some(plain));
    }

    #[test]
    fn a_stored_answer_with_json_keeps_its_bytes() {
        let answer = with_json(&answered(&5).unwrap(), "5").unwrap();
        assert_eq!(*answer, *b"\0\xc15\xc1");
        let refusal = with_json(&refused(&Err::<(), _>(7)).unwrap(), r#"{"Err":7}"#).unwrap();
        assert!(is_refusal(&refusal));
        let expected = (r#"{"Err":7}"#, &b"\x81\xa3Err\x07"[..]);
        assert_eq!(json_in(read_outcome(&refusal).unwrap()), Some(expected));
    }

    #[test]
    fn a_transient_error_reaches_the_client_unchanged() {
        let names = vec![NodeName::new("a@h")];
        for error in [
            CallError::Unknown { timeout_ms: 7 },
            CallError::Lost,
            CallError::Loop,
            CallError::Alone,
            CallError::Suspended(names.clone()),
            CallError::OtherCookie(names.clone()),
            CallError::PossibleLoss(names),
            CallError::Leaving,
            CallError::Overloaded,
            CallError::Full,
            CallError::NotHosted,
        ] {
            let failure = failed(&CallFailure::of_handler(&error, None));
            assert!(error.is_temporary() && error.http_status() > 500);
            assert_eq!(read_outcome(&failure), Err(error));
        }
    }
}
