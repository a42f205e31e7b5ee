//! The argument and the result of the authorization function of a typed API.

use std::any::{Any, type_name};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::{ActorType, CallError, GenServer, Node};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;

use super::super::log::{LoggedRoute, log_failure, without_handlers_text};
use super::super::problem::Problem;
use super::super::shares::ShareHolder;

/// How long a stream lasts, unless its grant says otherwise.
const STREAM_TIME: Duration = Duration::from_secs(5 * 60);

/// A request to a [typed API](crate::http::TypedApi), as its authorization function sees it.
/// The type, the key and the action are decoded, and are exactly those that a grant would reach. So
/// decide by them, and not by the URI.
pub struct Access {
    pub(super) node: Node,
    pub(super) request: Arc<Parts>,
    pub(super) actor_type: &'static str,
    pub(super) key: Option<String>,
    pub(super) action: Action,
}

impl Access {
    /// The node that was asked, for example to read a session from an actor.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The request without its body. Its extensions have what your layers have added, such as the
    /// user who is signed in.
    pub fn request(&self) -> &Parts {
        &self.request
    }

    /// The name of the actor type.
    pub fn actor_type(&self) -> &'static str {
        self.actor_type
    }

    /// The key of the actor. A [listing](Action::List) has none.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// The operation that the request asks for.
    pub fn action(&self) -> &Action {
        &self.action
    }

    /// The method that the request calls or follows, as a value that the compiler checks. It is
    /// None for any other action, and for an actor of another type than `A`.
    ///
    /// The result is also None if the `POST` of a read asks for [`Write`](Action::Write). So a read
    /// that you grant by this value can change no actor.
    pub fn method_of<A: ActorType<Actor: HasMethods>>(&self) -> Option<MethodOf<A>> {
        if self.actor_type != A::Actor::NAME {
            return None;
        }
        let mut methods = A::Actor::METHODS.iter();
        methods.find_map(|(action, method)| (*action == self.action).then_some(*method))
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The request has credentials.
        f.debug_struct("Access")
            .field("actor_type", &self.actor_type)
            .field("key", &self.key)
            .field("action", &self.action)
            .finish_non_exhaustive()
    }
}

/// What a request to a typed API asks for.
///
/// Under a grant for [`Read`](Self::Read), the method's own calls can only read, at any depth. A
/// method with `&mut self`, a cast and a deletion fail without running. A call to a `GenServer`
/// runs, and is rolled back if it has changed anything. If the read returns that error, its status
/// is 500. A `GET` is always restricted in this way, even with `allow_all`.
///
/// A handle from `cx.actor` stays restricted for as long as you keep it. Calls through a [`Node`]
/// are not restricted, whether a layer, the authorization function or a spawned task makes them.
/// Neither is `init`. It runs again after a read that fails, refuses or stores nothing, so let it
/// use sends, or calls with an id.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Call the method of this name, which takes `&self`. It can change no actor, not even through
    /// its own calls.
    Read(&'static str),
    /// Call the method of this name, which may change the actor. The `POST` of a read asks for this
    /// too, after `Read`: if it is granted, the read may call the writes of other actors.
    Write(&'static str),
    /// Read the whole state.
    State,
    /// Follow the whole state.
    Changes,
    /// Read or follow the events.
    Events,
    /// List the keys that begin with this prefix. The prefix `ann` also lists `anna`.
    List(String),
    /// Delete the actor.
    Delete,
}

/// The enum of the methods that a typed API serves for the actor type `A`: see
/// [`Access::method_of`]. The method `add_note` is the variant `AddNote`, whatever its stored name.
pub type MethodOf<A> = <<A as ActorType>::Actor as HasMethods>::Method;

/// An actor type whose methods an authorization function can name with [`MethodOf`]. The attribute
/// [`actor`](crate::guide::actors) implements it.
pub trait HasMethods: GenServer {
    /// An enum with a variant for each method that has a route.
    type Method: Copy;
    /// Each variant, with the action that calls its method.
    const METHODS: &'static [(Action, Self::Method)];
}

/// A function that hides or changes events.
pub(super) type EventMap<E> = Box<dyn Fn(E) -> Option<E> + Send + Sync>;

/// The decision to allow a request.
#[must_use]
pub struct Grant {
    pub(super) caller: Option<String>,
    pub(super) stream_time: Duration,
    /// Whether the request may change no actor.
    pub(super) is_read_only: bool,
    /// The mutex only keeps a grant `Sync`.
    pub(super) while_open: Option<Mutex<BoxFuture<'static, ()>>>,
    /// An [`EventMap`].
    event_map: Option<Box<dyn Any + Send + Sync>>,
}

impl Grant {
    /// Allows the request for the user of this name. The method reads the name with
    /// [`Context::caller`](crate::Context::caller). Each name has its own idempotency keys,
    /// so no two users may share one.
    pub fn to(caller: impl Into<String>) -> Self {
        Self {
            caller: Some(caller.into()),
            ..Self::anonymous()
        }
    }

    /// Allows the request without a name. Anonymous clients share their idempotency keys, so none
    /// gets a stored reply: a call or a deletion with a key that was used before gets the status
    /// 422, and is not executed.
    pub fn anonymous() -> Self {
        Self {
            caller: None,
            stream_time: STREAM_TIME,
            is_read_only: false,
            while_open: None,
            event_map: None,
        }
    }

    /// Ends a stream after this time, instead of five minutes. A browser's `EventSource` then
    /// reconnects, is authorized again, and misses no event.
    #[doc(alias = "expiry")]
    pub fn expires_in(mut self, time: Duration) -> Self {
        self.stream_time = time;
        self
    }

    /// If the request opens a stream, runs `task` beside it, and drops `task` when the stream
    /// closes. Any other request never polls it. Nothing is dropped if the node crashes, so let
    /// what the task announces expire: see [who is
    /// online](crate::guide::typed_api#who-is-online). A second call replaces the first.
    ///
    /// The task may change actors, even if the grant is for a read.
    #[doc(alias = "presence", alias = "on_connect", alias = "on_disconnect")]
    pub fn while_open(mut self, task: impl Future<Output = ()> + Send + 'static) -> Self {
        self.while_open = Some(Mutex::new(Box::pin(task)));
        self
    }

    /// Shows this reader what `map` returns in the place of each event, in streams and in pages.
    /// None leaves the event out. If the actor's events are not of the type `E`, a request for them
    /// fails with the status 500. A second call replaces the first.
    ///
    /// The numbers of the events show the reader how many were hidden. After 100 hidden events in a
    /// row, a stream has the event `skipped`, which only moves the position at which the client
    /// resumes. `last` and `limit` count hidden events too, so a page may be empty before the end.
    /// The history has ended when a page's `start` equals its `end`.
    #[doc(alias = "filter")]
    pub fn map_events<E: 'static>(
        mut self,
        map: impl Fn(E) -> Option<E> + Send + Sync + 'static,
    ) -> Self {
        let map: EventMap<E> = Box::new(map);
        self.event_map = Some(Box::new(map));
        self
    }

    pub(super) fn share_holder(&self) -> Option<ShareHolder> {
        self.caller.as_deref().map(ShareHolder::caller)
    }

    pub(super) fn into_event_map<E: 'static>(self) -> Result<EventMap<E>, Problem> {
        match self.event_map.map(|it| it.downcast()) {
            None => Ok(Box::new(Some)),
            Some(Ok(map)) => Ok(*map),
            Some(Err(_)) => {
                let kind = type_name::<E>();
                let detail = format!("give `Grant::map_events` a function for `{kind}`");
                Err(Problem::new(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "failed",
                    detail,
                ))
            }
        }
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant")
            .field("caller", &self.caller)
            .finish_non_exhaustive()
    }
}

/// The decision to deny a request. The actor is not contacted, so the response does not reveal
/// whether it exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Denial {
    /// Nobody is signed in: the status 401.
    Unauthenticated,
    /// This user may not do that: the status 403.
    Forbidden,
    /// No decision is possible now, and the client should try again: the status 503.
    Unavailable,
}

/// `?` on a call in an authorization function gives [`Unavailable`](Denial::Unavailable). A call
/// with an invalid key, which a client may have sent, gives [`Forbidden`](Denial::Forbidden).
impl From<CallError> for Denial {
    fn from(error: CallError) -> Self {
        if let CallError::Key(_) = error {
            return Self::Forbidden;
        }
        if !error.is_temporary() {
            let reason = format!(
                "a call of its authorization function: {}",
                without_handlers_text(&error)
            );
            log_failure(&LoggedRoute::without_key("a typed API"), &reason);
        }
        Self::Unavailable
    }
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Unauthenticated => {
                let detail = "this request needs a user; sign in, and send it again";
                Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", detail)
            }
            Denial::Forbidden => {
                Self::forbidden("you may not do this; this try has changed nothing")
            }
            Denial::Unavailable => {
                let detail = "the authorization function cannot decide now; try again";
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail)
            }
        }
    }
}

/// Lets a route of your own deny a request with the same response. A 401 names the scheme `Bearer`.
/// For another, return `([("www-authenticate", "Cookie")], denial)`.
impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        Problem::from(self).concealed().into_response()
    }
}
