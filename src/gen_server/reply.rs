//! What a handler returns: an answer, a refusal, or an error.

use std::error::Error;
use std::fmt;
use std::marker::PhantomData;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::call;
use crate::protocol::blob::Blob;

/// Any error of a handler. The `?` operator converts every error type to this.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The reply address of a call. It has no content, and only declares the type of the answer.
pub struct ReplyTo<T>(PhantomData<fn(T)>);

impl<T> ReplyTo<T> {
    /// No caller is waiting. Use this for a call that is [cast](crate::Server::cast).
    pub const NOBODY: Self = Self(PhantomData);
}

impl<T: Serialize> ReplyTo<T> {
    /// Answers the caller, once the handler has returned and the state is replicated.
    ///
    /// # Errors
    /// The answer cannot be serialized, or is too large.
    pub fn reply(self, answer: &T) -> Result<Answer, BoxError> {
        Ok(Answer {
            outcome: call::answered(answer)?,
            is_unchanged: false,
        })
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
        Ok(Answer {
            outcome: call::refused(&Err::<T, E>(error))?,
            is_unchanged: false,
        })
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
    pub(crate) is_unchanged: bool,
}

impl Answer {
    /// No answer: for calls that are [cast](crate::Server::cast).
    pub const NONE: Self = Self {
        outcome: Blob::EMPTY,
        is_unchanged: false,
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
}
