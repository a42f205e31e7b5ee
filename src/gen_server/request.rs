//! The request that a client's method returns, and the ways to deliver it.

use std::fmt;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use serde::de::DeserializeOwned;

use crate::call::CallId;
use crate::error::CallError;
use crate::round_trip;

use super::handle::Server;
use super::send::Sent;
use super::send_result::SendResult;
use super::{Accepts, Context, GenServer};

/// A call of one actor, with its arguments. Nothing happens until it is delivered:
///
/// | write | to |
/// | --- | --- |
/// | `request.await` | call the actor, and get the output of `F` |
/// | [`request.cast()`](Self::cast) | call it at most once, without a reply |
/// | [`request.send(cx)`](Self::send) | call it exactly once, with the change of this handler |
/// | [`request.follow()`](Self::follow) | get the reply to a read after each change |
/// | [`cx.timer("end").after(delay, request)`](crate::Timer) | call this actor later |
/// | [`sent.or_else(request)`](Sent::or_else) | call this actor if a send fails |
/// | [`other.send_with_result(cx, \|result\| request)`](Self::send_with_result) | call this actor with the outcome of a send |
/// | [`request.into_call()`](Self::into_call) | end a [`Job`](crate::Job) with it |
///
/// The options, such as [`with_id`](Self::with_id), apply to a request that is awaited. A cast
/// takes only the id and the caller, `follow` only the timeout and the caller, and the other
/// deliveries none. `IS_READ` is whether the method takes `&self`. Where a `Future` is needed, as
/// for `tokio::spawn`, call [`into_future`](IntoFuture::into_future).
#[must_use = "a request does nothing until it is awaited, cast or sent"]
pub struct ActorRequest<G: GenServer, F, const IS_READ: bool> {
    actor: Server<G>,
    call: G::Call,
    /// Starts the call. It is a function pointer, so that `F` can be a future without a `Box`.
    start: fn(Server<G>, G::Call) -> F,
}

impl<G: GenServer> Server<G> {
    /// A request with this call, whose handler replies with a `T`. The methods of a client use
    /// this. Unlike [`call`](Self::call), it cannot check the type of the reply.
    pub fn request<T: DeserializeOwned, const IS_READ: bool>(
        &self,
        call: G::Call,
    ) -> ActorRequest<
        G,
        impl Future<Output = Result<T, CallError>> + Send + use<G, T, IS_READ>,
        IS_READ,
    > {
        ActorRequest {
            actor: self.clone(),
            call,
            start: |actor, call| async move {
                if !IS_READ {
                    actor.raw.check_may_write()?;
                }
                actor.call(|_| call).await
            },
        }
    }
}

impl<G: GenServer, F: Future, const IS_READ: bool> IntoFuture for ActorRequest<G, F, IS_READ> {
    type Output = F::Output;
    type IntoFuture = F;

    fn into_future(self) -> F {
        (self.start)(self.actor, self.call)
    }
}

impl<G: GenServer, F, const IS_READ: bool> ActorRequest<G, F, IS_READ> {
    /// Makes the call idempotent: see [`Server::with_id`].
    pub fn with_id(self, id: impl Into<CallId>) -> Self {
        self.through(|actor| actor.with_id(id))
    }

    /// Names the user for whom the call is made: see [`Server::with_caller`].
    pub fn with_caller(self, name: &str) -> Self {
        self.through(|actor| actor.with_caller(name))
    }

    /// Demands that the reply waits for the disks: see [`Server::durable`].
    pub fn durable(self) -> Self {
        self.through(Server::durable)
    }

    /// Lets the reply wait for no disk: see [`Server::write_behind`].
    pub fn write_behind(self) -> Self {
        self.through(Server::write_behind)
    }

    /// Retries the call for at most this time: see [`Server::retry_for`].
    pub fn retry_for(self, time: Duration) -> Self {
        self.through(|actor| actor.retry_for(time))
    }

    /// Sets the timeout of the call: see [`Server::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        self.through(|actor| actor.timeout(timeout))
    }

    /// Sends the call without waiting for it, at most once: see [`Server::cast`].
    ///
    /// # Errors
    /// See [`CallError`]. The call was not sent.
    pub fn cast(self) -> Result<(), CallError> {
        self.actor.cast(self.call)
    }

    /// Sends the call exactly once, if the running handler succeeds: see [`Context::send`].
    ///
    /// # Errors
    /// As for [`Context::send`].
    pub fn send<S: GenServer>(self, cx: &Context<S>) -> Result<Sent<'_, S>, CallError> {
        cx.send::<G>(&self.actor.raw.name, self.call)
    }

    /// Like [`send`](Self::send), and gives the sender the outcome. `on_result` builds the request
    /// that takes it, as in `|result| cx.me().decided(result)`. The receiver's later sends can
    /// [overtake the result](crate::guide::sends#the-result-of-a-send).
    ///
    /// # Errors
    /// As for [`Context::send_with_result`], or that request is for another actor.
    pub fn send_with_result<S: Accepts<C>, C, T>(
        self,
        cx: &Context<S>,
        on_result: impl FnOnce(SendResult<T>) -> C,
    ) -> Result<(), CallError>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let on_result = S::own_call(on_result(SendResult::PLACEHOLDER), cx.key())?;
        cx.send_with_result::<G, T>(&self.actor.raw.name, |_| self.call, |_| on_result)
    }

    /// A stream of replies: one now, and a new one after each change of the actor. See
    /// [`Server::follow`]. Only a read can be followed, since any other call would follow its own
    /// changes.
    pub fn follow<T: DeserializeOwned + Send + 'static>(
        self,
    ) -> BoxStream<'static, Result<T, CallError>>
    where
        F: Future<Output = Result<T, CallError>>,
        Self: ReadRequest,
    {
        match round_trip::copier(&self.call) {
            Ok(copy) => self.actor.follow(move |_| copy()),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    /// The call alone, without the key and the options.
    pub fn into_call(self) -> G::Call {
        self.call
    }

    /// Like [`into_call`](Self::into_call), for [`Accepts`].
    ///
    /// # Errors
    /// The request is not for the actor with this key.
    pub fn into_call_for(self, key: &str) -> Result<G::Call, CallError> {
        match self.actor.raw.name == key {
            true => Ok(self.call),
            false => Err(CallError::Key(
                "a timer, `or_else` or a result can only call its own actor; use `cx.me()`",
            )),
        }
    }

    fn through(self, change: impl FnOnce(Server<G>) -> Server<G>) -> Self {
        let actor = change(self.actor);
        Self { actor, ..self }
    }
}

/// The bound of [`ActorRequest::follow`]. It exists for its error message.
#[diagnostic::on_unimplemented(
    message = "only a read can be followed",
    note = "follow a method that takes `&self`"
)]
pub trait ReadRequest {}

#[diagnostic::do_not_recommend]
impl<G: GenServer, F> ReadRequest for ActorRequest<G, F, true> {}

impl<G: GenServer, F, const IS_READ: bool> fmt::Debug for ActorRequest<G, F, IS_READ> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActorRequest")
            .field("actor", &self.actor)
            .finish_non_exhaustive()
    }
}
