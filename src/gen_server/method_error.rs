//! The error type with which a method both refuses and fails.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call;
use crate::error::CallError;

use super::BoxError;
use super::history::event::HistoryError;
use super::job::JobFailure;
use super::send_result::SendFailure;
use super::timeout::TimedOut;

/// The return type of a method that may both refuse and fail. Its caller gets a `Result<T, E>`.
///
/// `?` makes a refusal of an `E`, and a failure of the error of a call, a send, a table, an event,
/// a timer, a job or a timeout. Both roll the method's changes back. See
/// [errors](crate::guide::errors).
///
/// Return a refusal with `Err(refusal.into())`. If it implements `Error`, callers can write
/// `.await??`. In a plain `Result`, an error of your own that is named `CallError` refuses if it
/// can be serialized, and fails otherwise.
///
/// A refusal that has left the serialized state unchanged does not deserialize it. So the actor
/// keeps a change of what is not serialized, such as a `#[serde(skip)]` field.
pub type Reply<T, E> = Result<T, MethodError<E>>;

/// Marks an error of your domain, so that `?` and `into` make it the refusal of a [`Reply`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a refusal",
    note = "add `impl statekeeper::Refusal for {Self} {{}}`"
)]
pub trait Refusal: Serialize + DeserializeOwned {
    /// The status with which the [typed API](crate::guide::typed_api#refusals) responds. Any number
    /// outside of 400 to 499 counts as the default, 409.
    fn http_status(&self) -> u16 {
        409
    }
}

impl Refusal for String {}

/// The error of a [`Reply`].
#[derive(Debug)]
#[non_exhaustive]
pub enum MethodError<E> {
    /// The caller gets `Ok(Err(refusal))`.
    Refused(E),
    /// The caller gets a [`CallError`], as for the error of any handler.
    Failed(BoxError),
}

impl<E> MethodError<E> {
    /// Makes a failure of any other error, as in `text.parse().map_err(MethodError::failed)?`.
    pub fn failed(error: impl Into<BoxError>) -> Self {
        Self::Failed(error.into())
    }

    /// Separates the result that the caller gets from a failure.
    ///
    /// # Errors
    /// The method has failed.
    pub fn split<T>(reply: Reply<T, E>) -> Result<Result<T, E>, BoxError>
    where
        E: Refusal,
    {
        match reply {
            Ok(value) => Ok(Ok(value)),
            Err(Self::Refused(refusal)) => Ok(Err(refusal)),
            Err(Self::Failed(error)) => Err(error),
        }
    }
}

impl<E: Refusal> From<E> for MethodError<E> {
    fn from(refusal: E) -> Self {
        Self::Refused(refusal)
    }
}

impl From<&str> for MethodError<String> {
    fn from(refusal: &str) -> Self {
        Self::Refused(refusal.to_owned())
    }
}

macro_rules! failures {
    ($($error:ty),*) => { $(
        impl<E> From<$error> for MethodError<E> {
            fn from(error: $error) -> Self {
                Self::failed(error)
            }
        }
    )* };
}

failures!(
    BoxError,
    CallError,
    HistoryError,
    JobFailure,
    SendFailure,
    TimedOut
);

macro_rules! handler_errors {
    ($($error:ty),*) => { $(
        /// For `?` in a method that returns a [`CallError`].
        impl From<$error> for CallError {
            fn from(error: $error) -> Self {
                call::of_handler_error(&error, None)
            }
        }
    )* };
}

handler_errors!(HistoryError, JobFailure, SendFailure, TimedOut);

/// Lets the compiler decide whether an error that is named `CallError` refuses or fails. The
/// attribute `actor` sees only that name, which may be this crate's type or the application's.
#[doc(hidden)]
pub mod error_role {
    use super::{BoxError, DeserializeOwned, Serialize};

    /// Tells whether `E` can be serialized. An inherent constant takes precedence over a trait's.
    #[derive(Debug)]
    pub struct ErrorProbe<E>(E);

    impl<E: Serialize + DeserializeOwned> ErrorProbe<E> {
        pub const REFUSES: bool = true;
    }

    pub trait FailsByDefault {
        const REFUSES: bool = false;
    }

    impl<E> FailsByDefault for ErrorProbe<E> {}

    /// The types of a method that has this error. `M` is the refusal for a missing actor, or `()`.
    pub trait ErrorRole<const REFUSES: bool, M>: Sized {
        type Refusal;
        /// The reply of an actor type that has no option `missing`.
        type Reply<T>;

        /// Separates the result that the caller gets from a failure.
        fn split<T>(result: Result<T, Self>) -> Result<Result<T, Self::Refusal>, BoxError>;
    }

    impl<E, M> ErrorRole<true, M> for E {
        type Refusal = E;
        type Reply<T> = Result<T, E>;

        fn split<T>(result: Result<T, E>) -> Result<Result<T, E>, BoxError> {
            Ok(result)
        }
    }

    impl<E: Into<BoxError>, M> ErrorRole<false, M> for E {
        type Refusal = M;
        type Reply<T> = T;

        fn split<T>(result: Result<T, E>) -> Result<Result<T, M>, BoxError> {
            result.map(Ok).map_err(Into::into)
        }
    }
}
