//! The error of a call that has reached its actor's node: how a handler's error becomes one, and
//! its serialized form. Nodes exchange that form, and dedup windows store it.
//!
//! ```text
//!   kind, with its text or its nodes   [cause]
//! ```
//!
//! Every release reads the kind, which decides the outcome and whether a retry helps. The cause
//! narrows it down to a variant of [`CallError`]. A release that does not know the cause skips it,
//! so a new variant needs only a new cause.

use std::error::Error;
use std::iter::successors;

use serde::{Deserialize, Serialize};

use crate::error::{AnswerError, CallError, Crash};
use crate::protocol::codec;
use crate::protocol::types::NodeName;

/// The length, in characters, to which the reason for a handler's failure or crash is truncated,
/// since clients can cause long ones.
pub(crate) const REASON_MAX: usize = 1024;

/// How many sources of an error are examined.
const SOURCES_MAX: usize = 100;

/// No byte follows the kind. After a text, that means that 0.2.19 or an earlier release wrote it.
const NO_CAUSE: u8 = 0;
/// The kind says everything.
const PLAIN: u8 = 1;
const TOO_LARGE: u8 = 2;
const INVALID: u8 = 3;
const SUPERSEDED: u8 = 4;
const FAILURE_FORGOTTEN: u8 = 5;
const DISK_FAILED: u8 = 6;
const REPAIRING: u8 = 7;
const RESTORING: u8 = 8;
const DAMAGED: u8 = 9;
const OTHER_RELEASE: u8 = 10;

/// Appends the serialized form of an error.
pub(crate) fn write(error: CallError, to: &mut Vec<u8>) {
    let StoredFailure { kind, cause } = error.into();
    codec::write(&kind, to).expect("a failure is serializable");
    // A kind with a struct ends with the input, so no byte can follow it.
    if cause != PLAIN || matches!(kind, StoredKind::Failed(_) | StoredKind::Codec(_)) {
        to.push(cause);
    }
}

/// Deserializes an error. None if only a later release knows its kind.
pub(crate) fn read(mut bytes: &[u8]) -> Option<CallError> {
    let kind = codec::take(&mut bytes).ok()?;
    let cause = bytes.first().copied().unwrap_or(NO_CAUSE);
    Some(StoredFailure { kind, cause }.into())
}

struct StoredFailure {
    kind: StoredKind,
    cause: u8,
}

/// The state did not change, unless the answer was forgotten.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum StoredKind {
    Crashed(Crash),
    Failed(String),
    Codec(String),
    /// The call was carried out, but its answer has been evicted from the dedup window.
    Forgotten,
    Transient(Transient),
}

/// A retry may succeed, so the actor does not remember such a failure as the call's outcome.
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

impl From<CallError> for StoredFailure {
    fn from(error: CallError) -> Self {
        use StoredKind::{Codec, Crashed, Failed, Forgotten};
        let transient = StoredKind::Transient;
        let (kind, cause) = match error {
            CallError::Crashed(crash) => (Crashed(crash), PLAIN),
            CallError::Failed(reason) => (Failed(reason), PLAIN),
            CallError::TooLarge(reason) => (Failed(reason), TOO_LARGE),
            CallError::Invalid(reason) => (Failed(reason), INVALID),
            CallError::Superseded => (Failed(error.to_string()), SUPERSEDED),
            CallError::FailureForgotten => (Failed(FORGOTTEN_TEXT.to_owned()), FAILURE_FORGOTTEN),
            CallError::Codec(reason) => (Codec(reason), PLAIN),
            CallError::Answer(AnswerError::Forgotten) => (Forgotten, PLAIN),
            // Only the node of a caller finds these.
            CallError::Key(_)
            | CallError::Answer(_)
            | CallError::Abandoned
            | CallError::IdReused { .. } => (Failed(error.to_string()), PLAIN),
            CallError::Unknown { timeout_ms } => {
                (transient(Transient::Unknown { timeout_ms }), PLAIN)
            }
            CallError::Lost => (transient(Transient::Lost), PLAIN),
            CallError::Loop => (transient(Transient::Loop), PLAIN),
            CallError::Alone => (transient(Transient::Alone), PLAIN),
            CallError::Suspended(nodes) => (transient(Transient::Suspended(nodes)), PLAIN),
            CallError::DiskFailed(nodes) => (transient(Transient::Suspended(nodes)), DISK_FAILED),
            CallError::Repairing => (transient(Transient::Suspended(Vec::new())), REPAIRING),
            CallError::Restoring => (transient(Transient::Suspended(Vec::new())), RESTORING),
            CallError::OtherCookie(nodes) => (transient(Transient::OtherCookie(nodes)), PLAIN),
            CallError::PossibleLoss(nodes) => (transient(Transient::PossibleLoss(nodes)), PLAIN),
            CallError::Damaged => (transient(Transient::PossibleLoss(Vec::new())), DAMAGED),
            CallError::Leaving => (transient(Transient::Leaving), PLAIN),
            CallError::Overloaded => (transient(Transient::Overloaded), PLAIN),
            CallError::Full => (transient(Transient::Full), PLAIN),
            CallError::NotHosted => (transient(Transient::NotHosted), PLAIN),
            CallError::OtherRelease => (transient(Transient::NotHosted), OTHER_RELEASE),
        };
        Self { kind, cause }
    }
}

impl From<StoredFailure> for CallError {
    fn from(StoredFailure { kind, cause }: StoredFailure) -> Self {
        let cause = match &kind {
            StoredKind::Failed(text) | StoredKind::Codec(text) if cause == NO_CAUSE => {
                cause_in_text(text)
            }
            _ => cause,
        };
        match (kind, cause) {
            (StoredKind::Crashed(crash), _) => Self::Crashed(crash),
            (StoredKind::Failed(reason) | StoredKind::Codec(reason), TOO_LARGE) => {
                Self::TooLarge(reason)
            }
            (StoredKind::Failed(reason), INVALID) => Self::Invalid(reason),
            (StoredKind::Failed(_), SUPERSEDED) => Self::Superseded,
            (StoredKind::Failed(_), FAILURE_FORGOTTEN) => Self::FailureForgotten,
            (StoredKind::Failed(reason), _) => Self::Failed(reason),
            (StoredKind::Codec(reason), _) => Self::Codec(reason),
            (StoredKind::Forgotten, _) => Self::Answer(AnswerError::Forgotten),
            (StoredKind::Transient(transient), cause) => match (transient, cause) {
                (Transient::Unknown { timeout_ms }, _) => Self::Unknown { timeout_ms },
                (Transient::Lost, _) => Self::Lost,
                (Transient::Loop, _) => Self::Loop,
                (Transient::Alone, _) => Self::Alone,
                (Transient::Suspended(nodes), DISK_FAILED) => Self::DiskFailed(nodes),
                (Transient::Suspended(_), REPAIRING) => Self::Repairing,
                (Transient::Suspended(_), RESTORING) => Self::Restoring,
                (Transient::Suspended(nodes), _) => Self::Suspended(nodes),
                (Transient::OtherCookie(nodes), _) => Self::OtherCookie(nodes),
                (Transient::PossibleLoss(_), DAMAGED) => Self::Damaged,
                (Transient::PossibleLoss(nodes), _) => Self::PossibleLoss(nodes),
                (Transient::Leaving, _) => Self::Leaving,
                (Transient::Overloaded, _) => Self::Overloaded,
                (Transient::Full, _) => Self::Full,
                (Transient::NotHosted, OTHER_RELEASE) => Self::OtherRelease,
                (Transient::NotHosted, _) => Self::NotHosted,
            },
        }
    }
}

/// The text by which release 0.2.19 marks a [`CallError::FailureForgotten`].
const FORGOTTEN_TEXT: &str = "the reason is forgotten, many calls came since";

/// The cause of a failure that has only a text: it comes from release 0.2.19, or that has stored
/// it. Only the end is compared, since a key or a handler's own words may come first.
///
/// A node of 0.2.19 reads our failures in the same way. So our size limits keep these endings for
/// as long as it can be a peer.
fn cause_in_text(text: &str) -> u8 {
    const SIZE_LIMITS: [&str; 10] = [
        " bytes, and the limit is 4194304",
        " bytes, and the limit is 13369344",
        " bytes, and the limit is 262144; split it",
        " bytes; emit the rest in a later call",
        " bytes, and the limit is 65536; split it",
        " bytes; edit the rest in a later call",
        "; remove rows, or spread them over several actors",
        "; send a key in place of the data",
        " an outbox holds; send the rest in a later call",
        "; let a job fetch its data with a call",
    ];
    if SIZE_LIMITS.iter().any(|ending| text.ends_with(ending)) {
        TOO_LARGE
    } else if text == FORGOTTEN_TEXT {
        FAILURE_FORGOTTEN
    } else {
        PLAIN
    }
}

/// The error of a call whose handler has returned `error`. `given` are the latest errors that the
/// handler has got from this crate.
///
/// A temporary error and a size limit keep their variant. Any other error is the handler's own.
pub(crate) fn of_handler_error(
    error: &(dyn Error + 'static),
    given: impl IntoIterator<Item = CallError>,
) -> CallError {
    let source = sources(error).find_map(|source| source.downcast_ref::<CallError>().cloned());
    let source = source.or_else(|| given.into_iter().find(|given| repeats(error, given)));
    let text = match error.downcast_ref::<CallError>() {
        Some(CallError::Failed(reason) | CallError::TooLarge(reason)) => reason.clone(),
        _ => error.to_string(),
    };
    let text = text.chars().take(REASON_MAX).collect();
    match source {
        Some(source) if source.is_temporary() => source,
        Some(CallError::TooLarge(_)) => CallError::TooLarge(text),
        _ => CallError::Failed(text),
    }
}

/// Whether a handler's error passes on one that the handler was given.
///
/// A program may keep only the text of an error, as `anyhow` and `format!` do. If that made a
/// temporary error permanent, sends and timers would be dead letters. So this looks for the text of
/// that very value, whatever its wording is.
pub(crate) fn repeats(error: &(dyn Error + 'static), given: &CallError) -> bool {
    let given = given.to_string();
    sources(error).any(|source| source.to_string().contains(&given))
}

/// An error, and its sources.
fn sources<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |error| Error::source(*error)).take(SOURCES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_text(kind: fn(String) -> StoredKind, text: &str, cause: u8) -> CallError {
        let kind = kind(text.to_owned());
        StoredFailure { kind, cause }.into()
    }

    #[test]
    fn only_a_failure_without_a_cause_is_judged_by_its_text() {
        let text = "the state of 'a': 4194400 bytes, and the limit is 4194304";
        for kind in [StoredKind::Failed, StoredKind::Codec] {
            assert_eq!(
                of_text(kind, text, NO_CAUSE),
                CallError::TooLarge(text.to_owned())
            );
            assert_eq!(of_text(kind, text, PLAIN).http_status(), 500);
        }
        let forgotten = of_text(StoredKind::Failed, FORGOTTEN_TEXT, NO_CAUSE);
        assert_eq!(forgotten, CallError::FailureForgotten);
    }

    #[test]
    fn a_cause_of_a_later_release_leaves_the_kind() {
        let later = of_text(StoredKind::Failed, "why", 99);
        assert_eq!(later, CallError::Failed("why".to_owned()));
    }

    #[test]
    fn a_handler_passes_on_temporary_errors_and_size_limits_even_as_text() {
        let too_large = CallError::TooLarge("a row".to_owned());
        for given in [CallError::Restoring, too_large] {
            assert_eq!(of_handler_error(&given, None), given);
            let text: Box<dyn Error> = format!("paying: {given}").into();
            let passed = of_handler_error(&*text, [CallError::Lost, given.clone()]);
            assert_eq!(passed.http_status(), given.http_status());
            let own = of_handler_error(&*text, None);
            assert_eq!(own, CallError::Failed(text.to_string()));
        }
    }
}
