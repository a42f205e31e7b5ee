//! What a handler returns: an answer, a refusal, or an error.

use std::error::Error;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::call::{self, mode::CallMode};
use crate::encoding::hidden_null::has_hidden_null;
use crate::protocol::blob::Blob;
use crate::round_trip;

/// Any error of a handler. The `?` operator converts every error type to this.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The reply address of a call. It has no content, and only declares the type of the answer.
pub struct ReplyTo<T>(PhantomData<fn(T)>);

impl<T> ReplyTo<T> {
    /// No caller is waiting. Use this for a call that is [cast](crate::Server::cast).
    pub const NOBODY: Self = Self(PhantomData);
}

impl<T: Serialize> ReplyTo<T> {
    /// Answers the caller, once the handler has returned and the state is replicated and on disk.
    ///
    /// # Errors
    /// The answer cannot be serialized, or is too large.
    pub fn reply(self, answer: &T) -> Result<Answer, BoxError> {
        Ok(Answer::new(call::answered(answer)?, answer))
    }
}

impl<T: Serialize, E: Serialize> ReplyTo<Result<T, E>> {
    /// Answers with `Err(error)`, and rolls back the handler's changes: the state and the timers
    /// are as before, no cast is sent, and an actor that did not exist is not created. Only its
    /// calls to other actors are not undone.
    ///
    /// The handler must return the result. If the serialized state has changed, the next call
    /// reloads it from the backup. In contrast, `reply(&Err(error))` keeps the changes: a count of
    /// wrong passwords, for example. A change of nothing but a `#[serde(skip)]` field is not rolled
    /// back. See [errors](crate::guide::errors).
    ///
    /// # Errors
    /// The answer cannot be serialized, or is too large.
    #[doc(alias = "rollback")]
    pub fn refuse(self, error: E) -> Result<Answer, BoxError> {
        let refusal = Err::<T, E>(error);
        Ok(Answer::new(call::refused(&refusal)?, &refusal))
    }

    /// [Replies](Self::reply) with an `Ok`, and [refuses](Self::refuse) with an `Err`. So the
    /// function that computes the result can return early with `?` in the middle of a change.
    ///
    /// # Errors
    /// The answer cannot be serialized, or is too large.
    pub fn reply_or_refuse(self, result: Result<T, E>) -> Result<Answer, BoxError> {
        match result {
            Ok(_) => self.reply(&result),
            Err(error) => self.refuse(error),
        }
    }
}

impl<T: Serialize + DeserializeOwned> ReplyTo<T> {
    /// In a debug build, logs a warning if the caller would read this answer as another value.
    /// `answer` is a `T`, or a borrowed form of it. The attribute `actor` checks each reply so.
    pub fn check_round_trip(self, answer: &impl Serialize) {
        if cfg!(debug_assertions) && !CallMode::current().contains(CallMode::JSON_REPLY) {
            round_trip::warn_of_change::<T>(answer);
        }
    }
}

impl<T> Clone for ReplyTo<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for ReplyTo<T> {}

impl<T> fmt::Debug for ReplyTo<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplyTo")
    }
}

impl<T> Serialize for ReplyTo<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_unit()
    }
}

impl<'de, T> Deserialize<'de> for ReplyTo<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // A later release may serialize something here.
        IgnoredAny::deserialize(from).map(|_| Self::NOBODY)
    }
}

/// What a handler returns. Only a [`ReplyTo`] makes an answer, so the compiler checks its type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    pub(crate) outcome: Blob,
    /// The answer for a client of the typed API.
    json: Option<Vec<u8>>,
    pub(crate) is_unchanged: bool,
    /// Whether a caller in Rust would read a `Some` of it as `None`.
    pub(crate) has_hidden_null: bool,
}

impl Answer {
    /// No answer: for calls that are [cast](crate::Server::cast).
    pub const NONE: Self = Self {
        outcome: Blob::EMPTY,
        json: None,
        is_unchanged: false,
        has_hidden_null: false,
    };

    /// Declares that the handler has not changed the state. This makes reads of large states fast:
    /// otherwise the whole state is serialized after each call, to detect a change.
    ///
    /// Debug builds check each such answer, and the call fails if the state has changed. Release
    /// builds check the 1st, 2nd, 4th, 8th … answer of an actor type on a node. An undetected
    /// change is replicated only with the next change.
    #[must_use]
    pub fn unchanged(mut self) -> Self {
        self.is_unchanged = true;
        self
    }

    fn new(outcome: Blob, answer: &impl Serialize) -> Self {
        Self {
            has_hidden_null: has_hidden_null(answer, &outcome),
            json: json_of(answer, outcome.len()),
            outcome,
            is_unchanged: false,
        }
    }

    /// The outcome for a call in this mode. A handler may return a copy of an earlier answer, which
    /// was made in another mode.
    #[inline]
    pub(crate) fn into_outcome(self, mode: CallMode) -> Blob {
        let json = self.json.filter(|_| mode.contains(CallMode::JSON_REPLY));
        let with_json = json.and_then(|json| call::with_json(&self.outcome, &json));
        with_json.unwrap_or(self.outcome)
    }
}

/// The JSON of an answer, if its client wants that. Only the handler's own value gives the exact
/// JSON, since MessagePack has no form of its own for a unit struct or a 128-bit integer.
#[cfg(feature = "http")]
fn json_of(answer: &impl Serialize, packed_bytes: usize) -> Option<Vec<u8>> {
    if !CallMode::current().contains(CallMode::JSON_REPLY) {
        return None;
    }
    let mut json = Vec::with_capacity(2 * packed_bytes);
    serde_json::to_writer(&mut json, answer).ok()?;
    Some(json)
}

/// Without this feature, the client's node converts the MessagePack.
#[cfg(not(feature = "http"))]
fn json_of(_: &impl Serialize, _: usize) -> Option<Vec<u8>> {
    None
}
