//! The serialized outcome of a call: an answer, or the reason why there is none.

use serde::Serialize;

use crate::encoding;
use crate::error::{AnswerError, CallError};
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::history::HistorySlice;
use crate::protocol::later_replies::ReplyTicket;
use crate::protocol::sends::SendReply;

/// The first byte of an outcome: the answer follows.
const ANSWERED: u8 = 0;
/// The reason for the failure follows.
const FAILED: u8 = 1;
/// The outcome of another call with the same id follows. Release 0.2.19 reads this byte only in
/// the reply to a request with a call hash.
const REUSED: u8 = 2;
/// The handler has deferred its reply. The ticket and the deadline follow. This is even, since a
/// dedup window takes an odd first byte for a failure.
const DEFERRED: u8 = 4;
/// An outcome follows whose handler has not asked for its caller. Only followers get this.
const SHARED: u8 = 6;

/// The prefix of a refusal: the answer follows. These bytes encode the failure `Failed("refused")`.
/// So an actor that has forgotten the answer still reports that the call was not carried out.
const REFUSED: &[u8] = b"\x01\x01\x07refused";

/// This byte encloses the JSON at the front of an answer: see [`with_json`]. It begins no value of
/// MessagePack, and UTF-8 never has it.
const JSON: u8 = 0xc1;

/// Serializes the outcome of a call that was answered.
pub(crate) fn answered(answer: &impl Serialize) -> Result<Blob, CallError> {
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
pub(crate) fn refused(answer: &impl Serialize) -> Result<Blob, CallError> {
    encoding::collect(|to| {
        to.extend(REFUSED);
        encoding::append(answer, to)
    })
}

/// The same outcome with the JSON of its answer, unless that is too large. An `Err` also keeps its
/// MessagePack, from which the typed API computes the status.
pub(crate) fn with_json(outcome: &[u8], json: &[u8]) -> Option<Blob> {
    let answer = read_outcome(outcome).ok()?;
    let with_json = encoding::collect(|to| {
        to.extend(&outcome[..outcome.len() - answer.len()]);
        to.push(JSON);
        to.extend(json);
        to.push(JSON);
        if encoding::variant_name(answer) == Some("Err") {
            to.extend(answer);
        }
        Ok(())
    });
    with_json.ok()
}

/// Splits an answer of [`with_json`] into its JSON and its MessagePack, which may be empty.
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

/// The text or the variant of the refusal in this outcome. None for any other value.
pub(crate) fn name_of_refusal(outcome: &[u8]) -> Option<&str> {
    // MessagePack begins an `Err` with these bytes.
    let refusal = outcome[REFUSED.len()..].strip_prefix(b"\x81\xa3Err");
    refusal.and_then(encoding::variant_name)
}

/// Serializes the outcome of a call that failed.
pub(crate) fn failed(error: CallError) -> Blob {
    let mut bytes = vec![FAILED];
    super::failure::write(error, &mut bytes);
    // After these bytes, a cause would be taken for the answer of a refusal.
    if bytes.starts_with(REFUSED) {
        bytes.truncate(REFUSED.len());
    }
    bytes.into()
}

/// Marks an outcome as that of another call, whose id the request has reused.
pub(crate) fn reused(first: &[u8]) -> Blob {
    [&[REUSED], first].concat().into()
}

/// Serializes the outcome of a call whose reply comes later, before this Unix time.
pub(crate) fn deferred(ticket: ReplyTicket, deadline_ms: u64) -> Blob {
    let mut bytes = vec![DEFERRED];
    codec::write(&(ticket, deadline_ms), &mut bytes).expect("numbers can be serialized");
    bytes.into()
}

/// The ticket and the deadline in an outcome of [`deferred`].
#[inline]
pub(crate) fn deferral_in(outcome: &[u8]) -> Option<(ReplyTicket, u64)> {
    codec::read(outcome.strip_prefix(&[DEFERRED])?).ok()
}

/// Marks an outcome as the same for all callers.
pub(crate) fn with_shared_mark(outcome: &[u8]) -> Blob {
    [&[SHARED], outcome].concat().into()
}

/// The outcome after that mark. None if it has no mark.
pub(crate) fn without_shared_mark(marked: &Blob) -> Option<Blob> {
    Some(marked.slice(marked.strip_prefix(&[SHARED])?))
}

/// The failure in an outcome, if it is one.
pub(crate) fn failure(outcome: &[u8]) -> Option<CallError> {
    let stored = if is_refusal(outcome) {
        REFUSED
    } else {
        outcome
    };
    super::failure::read(stored.strip_prefix(&[FAILED])?)
}

/// Parses an outcome, and returns the serialized answer.
pub(crate) fn read_outcome(outcome: &[u8]) -> Result<&[u8], CallError> {
    match outcome.split_first() {
        Some((&ANSWERED, answer)) => Ok(answer),
        Some(_) if is_refusal(outcome) => Ok(&outcome[REFUSED.len()..]),
        Some((&SHARED, outcome)) if !outcome.starts_with(&[SHARED]) => read_outcome(outcome),
        Some((&REUSED, first)) => Err(CallError::IdReused {
            was_applied: !first.starts_with(&[FAILED]),
        }),
        Some((&FAILED, _)) => Err(failure(outcome)
            .unwrap_or_else(|| CallError::unreadable_answer("another release wrote it"))),
        Some(_) | None => Err(CallError::Answer(AnswerError::NotGiven)),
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
    codec::read(&slice).map_err(|_| CallError::OtherRelease)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_reaches_the_client_as_an_error() {
        let answer = answered(&5).expect("it is written");
        assert_eq!(read_outcome(&answer).map(encoding::read), Ok(Ok(5)));
        let failed = failed(CallError::Failed("no stock".to_owned()));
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
        let plain = CallError::Failed("refused".to_owned());
        assert_eq!(read_outcome(&failed(plain.clone())), Err(plain.clone()));
        assert_eq!(failure(&refusal), Some(plain));
    }

    #[test]
    fn a_stored_answer_with_json_keeps_its_bytes() {
        let answer = with_json(&answered(&5).unwrap(), b"5").unwrap();
        assert_eq!(*answer, *b"\0\xc15\xc1");
        let refusal = with_json(&refused(&Err::<(), _>(7)).unwrap(), br#"{"Err":7}"#).unwrap();
        assert!(is_refusal(&refusal));
        let expected = (r#"{"Err":7}"#, &b"\x81\xa3Err\x07"[..]);
        assert_eq!(json_in(read_outcome(&refusal).unwrap()), Some(expected));
    }
}
