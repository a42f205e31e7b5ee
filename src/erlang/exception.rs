//! Maps a failed call from Erlang to the caller's exit reason.

use std::fmt::{self, Display};

use super::term::Term;
use crate::error::{CallError, Outcome};
use crate::untyped::{self, Unanswered};

/// The maximum length of an error text, in characters. The text may echo the caller's input.
const TEXT_MAX: usize = 2_000;

/// The reason why a call from Erlang failed. The caller exits, as if it had called a process that
/// crashed.
///
/// The `?` operator converts a [`CallError`] into an exception. The guide lists [the
/// reasons](crate::guide::erlang#errors) that the caller sees.
///
/// The reason describes only the call that failed. If your function has already changed something
/// else, `not_done` would mislead: return [`unknown`](Self::unknown) instead.
#[derive(Clone, PartialEq, Debug)]
pub struct Exception(pub(super) Cause);

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Cause {
    Exit(Term),
    Unknown,
    Undefined,
}

impl Exception {
    /// Makes the caller exit with this reason, like `exit(Reason)`.
    pub fn exit(reason: Term) -> Self {
        Self(Cause::Exit(reason))
    }

    /// The outcome is unknown, so the call may or may not have taken effect: `timeout`.
    pub fn unknown() -> Self {
        Self(Cause::Unknown)
    }

    /// The module has no such function: `undef`.
    pub fn undefined() -> Self {
        Self(Cause::Undefined)
    }

    /// The request was invalid, and nothing was done: `{not_done, bad_call, Text}`.
    pub fn bad_call(text: impl Display) -> Self {
        Self::with_outcome(Outcome::NotDone, "bad_call", text)
    }

    pub(super) fn of(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::BadCall {
                reason: text,
                has_list_for_string: true,
                ..
            } => Self::bad_call(format_args!(
                "{text}; send a string as a binary, such as <<\"abc\">>"
            )),
            Unanswered::BadCall { reason: text, .. } => Self::bad_call(text),
            Unanswered::Call(error) => error.into(),
        }
    }

    /// The call was executed, but its reply cannot be sent.
    pub(super) fn answer_lost(reason: impl Display) -> Self {
        CallError::unreadable_answer(reason).into()
    }

    /// Builds the exit reason `{Outcome, Code, Text}`.
    pub(super) fn with_outcome(outcome: Outcome, code: &str, text: impl Display) -> Self {
        let text: String = text.to_string().chars().take(TEXT_MAX).collect();
        let outcome = Term::atom(untyped::word(outcome));
        let reason = [outcome, Term::atom(code), Term::Binary(text.into())];
        Self::exit(Term::tuple(reason))
    }

    /// Whether the call was executed despite this exception.
    pub(super) fn is_done(&self) -> bool {
        let is_done = |word: &Term| word.is_atom(untyped::word(Outcome::Done));
        matches!(&self.0, Cause::Exit(Term::Tuple(reason)) if reason.first().is_some_and(is_done))
    }

    /// The exit reason as the log may show it. A tuple has only its first atoms, since the rest may
    /// quote a key or an argument.
    pub(super) fn logged_reason(&self) -> Term {
        match self.clone().into_reason() {
            Term::Tuple(reason) => {
                let atoms = reason
                    .into_iter()
                    .take_while(|it| matches!(it, Term::Atom(_)));
                Term::Tuple(atoms.collect())
            }
            reason => reason,
        }
    }

    /// Converts the exception into a process's exit reason.
    pub(super) fn into_reason(self) -> Term {
        match self.0 {
            Cause::Exit(reason) => reason,
            Cause::Unknown => Term::atom("timeout"),
            Cause::Undefined => Term::atom("undef"),
        }
    }
}

impl From<CallError> for Exception {
    fn from(error: CallError) -> Self {
        match error.outcome() {
            Outcome::Unknown if error.is_temporary() => Self::unknown(),
            outcome => Self::with_outcome(outcome, untyped::code(&error), error),
        }
    }
}

/// Formats the reason as an Erlang shell shows it.
impl Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clone().into_reason().fmt(f)
    }
}

impl std::error::Error for Exception {}
