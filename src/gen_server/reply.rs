//! What a handler returns: an answer, a refusal, or an error.

use std::error::Error;
use std::fmt;
use std::marker::PhantomData;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::call;
use crate::protocol::blob::Blob;

/// Any error of a handler. The operator `?` makes one of every error type.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The way back to the caller. It takes no room in a call: it only says which type the answer has.
pub struct ReplyTo<T>(PhantomData<fn(T)>);

impl<T> ReplyTo<T> {
    /// Nobody waits: for a call that is [cast](crate::Server::cast).
    pub const NOBODY: Self = Self(PhantomData);
}

impl<T: Serialize> ReplyTo<T> {
    /// Answers the caller, once the handler has returned and the state is backed up.
    ///
    /// # Errors
    /// The answer cannot be written, or is too long.
    pub fn reply(self, answer: &T) -> Result<Answer, BoxError> {
        Ok(Answer {
            outcome: call::answered(answer)?,
            is_unchanged: false,
        })
    }
}

impl<T: Serialize, E: Serialize> ReplyTo<Result<T, E>> {
    /// Answers with `Err(error)`, and takes back what the handler did: the state and the timers are as before, no cast leaves, and a
    /// server that did not exist does not come into being. Only its calls to other servers stay done.
    ///
    /// The handler must return the result. The next call reads the state from the backup, as after an error. In contrast,
    /// `reply(&Err(error))` keeps the changes: a count of wrong passwords, for example. See [errors](crate::guide::errors).
    ///
    /// # Errors
    /// The answer cannot be written, or is too long.
    pub fn refuse(self, error: E) -> Result<Answer, BoxError> {
        Ok(Answer {
            outcome: call::refused(&Err::<T, E>(error))?,
            is_unchanged: false,
        })
    }

    /// [Replies](Self::reply) with an `Ok`, and [refuses](Self::refuse) with an `Err`. So the function that makes the result can leave
    /// with `?` in the middle of a change.
    ///
    /// # Errors
    /// The answer cannot be written, or is too long.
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
        // A later release may write something here.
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

    /// Says that the handler has not changed the state. This makes reads of large states fast: otherwise the whole state is
    /// written after each call, to see whether it has changed.
    ///
    /// Debug builds check each such answer, and the call fails if the state has changed. Release builds check the 1st, 2nd, 4th,
    /// 8th … of a server type on a node: a change that nobody notices is backed up only with the next one.
    #[must_use]
    pub fn unchanged(mut self) -> Self {
        self.is_unchanged = true;
        self
    }
}
