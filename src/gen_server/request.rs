//! The request that a client's method returns, and the ways to deliver it.

use std::fmt;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use serde::de::DeserializeOwned;

use crate::call::CallId;
use crate::error::CallError;
use crate::protocol::sends::SendOptions;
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
/// An option that the delivery cannot honour fails with [`CallError::Invalid`], which names it:
///
/// | delivery | [`with_id`](Self::with_id) | [`with_caller`](Self::with_caller) | [`timeout`](Self::timeout) | [`retry_for`](Self::retry_for), [`durable`](Self::durable) |
/// | --- | --- | --- | --- | --- |
/// | `await` | yes | yes | yes | yes |
/// | `cast`, `send`, `send_with_result` | yes | yes | | |
/// | `follow` | | yes | yes | |
/// | the others | | | | |
///
/// [`write_behind`](Self::write_behind) only permits something, so it is never an error. Nor are
/// the timeout, the retries and the durability of a client, which are for the calls that it awaits.
///
/// `IS_READ` is whether the method takes `&self`. Where a `Future` is needed, as for
/// `tokio::spawn`, call [`into_future`](IntoFuture::into_future).
#[must_use = "a request does nothing until it is awaited, cast or sent"]
pub struct ActorRequest<G: GenServer, F, const IS_READ: bool> {
    actor: Server<G>,
    call: G::Call,
    /// The options that the request has itself, and not from its client.
    options: RequestOptions,
    /// Starts the call. It is a function pointer, so that `F` can be a future without a `Box`.
    start: fn(Server<G>, G::Call) -> F,
}

bitflags::bitflags! {
    /// The options that a delivery may lack. Each is named after its method.
    #[derive(Clone, Copy)]
    struct RequestOptions: u8 {
        const WITH_ID = 1;
        const WITH_CALLER = 2;
        const TIMEOUT = 4;
        const RETRY_FOR = 8;
        const DURABLE = 16;
    }
}

impl RequestOptions {
    /// The options of a request that nobody awaits.
    const UNAWAITED: Self = Self::WITH_ID.union(Self::WITH_CALLER);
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
            options: RequestOptions::empty(),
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
        self.through(RequestOptions::WITH_ID, |actor| actor.with_id(id))
    }

    /// Names the user for whom the call is made: see [`Server::with_caller`].
    pub fn with_caller(self, name: &str) -> Self {
        self.through(RequestOptions::WITH_CALLER, |actor| actor.with_caller(name))
    }

    /// Demands that the reply waits for the disks: see [`Server::durable`].
    pub fn durable(self) -> Self {
        self.through(RequestOptions::DURABLE, Server::durable)
    }

    /// Lets the reply wait for no disk: see [`Server::write_behind`].
    pub fn write_behind(self) -> Self {
        self.through(RequestOptions::empty(), Server::write_behind)
    }

    /// Retries the call for at most this time: see [`Server::retry_for`].
    pub fn retry_for(self, time: Duration) -> Self {
        self.through(RequestOptions::RETRY_FOR, |actor| actor.retry_for(time))
    }

    /// Sets the timeout of the call: see [`Server::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        self.through(RequestOptions::TIMEOUT, |actor| actor.timeout(timeout))
    }

    /// Sends the call without waiting for it, at most once: see [`Server::cast`].
    ///
    /// # Errors
    /// See [`CallError`]. The call was not sent.
    pub fn cast(self) -> Result<(), CallError> {
        self.check(RequestOptions::UNAWAITED, "a cast")?;
        self.actor.cast(self.call)
    }

    /// Sends the call exactly once, if the running handler succeeds: see [`Context::send`].
    ///
    /// With an [id](Self::with_id), the receiver runs only the first send or call that has it. A
    /// further one gets its outcome, also from another sender or with other arguments. A send that
    /// has failed does not use up its id. Without an id, a send is not repeated either.
    ///
    /// # Errors
    /// As for [`Context::send`].
    pub fn send<S: GenServer>(self, cx: &Context<S>) -> Result<Sent<'_, S>, CallError> {
        let options = self.send_options()?;
        Ok(cx
            .send::<G>(&self.actor.raw.name, self.call)?
            .with_options(options))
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
        let options = self.send_options()?;
        let sent = cx.send_for_result::<G>(&self.actor.raw.name, &self.call, &on_result)?;
        sent.with_options(options);
        Ok(())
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
        let allowed = RequestOptions::WITH_CALLER | RequestOptions::TIMEOUT;
        let checked = self.check(allowed, "`follow`");
        match checked.and_then(|()| round_trip::copier(&self.call)) {
            Ok(copy) => self.actor.follow(move |_| copy()),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    /// The call alone, without the key.
    ///
    /// # Panics
    /// If the request has an option, or its client an id or a caller. The call would lose it.
    #[track_caller]
    pub fn into_call(self) -> G::Call {
        if let Err(error) = self.check(RequestOptions::empty(), "`into_call`") {
            panic!("{}", error.reason());
        }
        self.call
    }

    /// Like [`into_call`](Self::into_call), for [`Accepts`].
    ///
    /// # Errors
    /// The request is not for the actor with this key, or has an option.
    pub fn into_call_for(self, key: &str) -> Result<G::Call, CallError> {
        if self.actor.raw.name != key {
            return Err(CallError::Key(
                "a timer, `or_else` or a result can only call its own actor; use `cx.me()`",
            ));
        }
        self.check(RequestOptions::empty(), "a timer, `or_else` or a result")?;
        Ok(self.call)
    }

    /// Fails if the request has an option that is not `allowed` for that delivery. The id and the
    /// caller of its client count too.
    fn check(&self, allowed: RequestOptions, delivery: &str) -> Result<(), CallError> {
        let mut options = self.options;
        options.set(RequestOptions::WITH_ID, self.actor.raw.once.is_some());
        options.set(RequestOptions::WITH_CALLER, self.actor.raw.caller.is_some());
        let Some((name, _)) = options.difference(allowed).iter_names().next() else {
            return Ok(());
        };
        let name = name.to_lowercase();
        Err(CallError::Invalid(format!(
            "{delivery} cannot honour the option `{name}`; remove it from the request"
        )))
    }

    fn send_options(&self) -> Result<SendOptions, CallError> {
        self.check(RequestOptions::UNAWAITED, "a send")?;
        Ok(self.actor.raw.send_options())
    }

    fn through(self, option: RequestOptions, change: impl FnOnce(Server<G>) -> Server<G>) -> Self {
        Self {
            actor: change(self.actor),
            options: self.options | option,
            ..self
        }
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
