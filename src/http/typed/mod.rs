//! The typed API: a route for each public method, for the users of an application.
//!
//! | file | job |
//! | --- | --- |
//! | `access.rs` | what the authorization function sees and decides |
//! | `interface.rs`, `schemas.rs` | the public methods of an actor type, and their schemas |
//! | `types.rs` | what the application has exposed of a type |
//! | `path.rs` | finds the actor and the operation of a request |
//! | `respond.rs` | authorizes a request, and executes it |
//! | `reply.rs` | the JSON of a reply or a refusal |
//! | `stream.rs` | the expiry of a stream, and the application's task beside it |
//! | `subscriptions.rs` | many streams on one connection |
//! | `openapi.rs` | the OpenAPI document |
//! | `typescript.rs`, `client.ts` | the types of the TypeScript client, and its code |

pub(super) mod access;
pub(super) mod interface;
#[cfg(feature = "openapi")]
mod openapi;
mod path;
mod reply;
mod respond;
#[cfg(feature = "openapi")]
mod schemas;
mod stream;
mod subscriptions;
mod types;
#[cfg(feature = "openapi")]
mod typescript;

use std::fmt;
use std::sync::Arc;

use crate::untyped::IdComparison;
use crate::{ActorType, GenServer, History, Node};
use axum::http::HeaderValue;

use self::access::{Access, Denial, Grant};
use self::interface::HasInterface;
use self::path::TypeTable;
use self::respond::{AccessPolicy, TypedResponder};
use self::types::{EventRoutes, TypeRoutes};
use super::actors::{ActorsApi, CallRules};
use super::exposed::{ExposedTypes, Exposure};
use super::guard::RequestLimits;
use super::service::Service;
use super::shares::ApiLimits;

/// A builder for an API that you can give to your users: a route for each public method, such as
/// `POST /actors/wallet/ann/deposit`. It has no token and none of the operator's routes, and allows
/// nothing until you [authorize](Self::authorize) it. See [the
/// guide](crate::guide::typed_api).
///
/// ```
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Wallet;
/// # #[statekeeper::actor(name = "wallet")]
/// # impl Wallet { #[public] fn deposit(&mut self) {} }
/// use statekeeper::http::{Access, Denial, Grant, TypedApi};
///
/// /// Your authentication layer adds this to the request.
/// #[derive(Clone)]
/// struct User(String);
///
/// async fn authorize(access: Access) -> Result<Grant, Denial> {
///     match access.request().extensions.get() {
///         Some(User(name)) if access.key() == Some(name) => Ok(Grant::to(name)),
///         Some(_) => Err(Denial::Forbidden),
///         None => Err(Denial::Unauthenticated),
///     }
/// }
///
/// fn routes(node: &statekeeper::Node) -> axum::Router {
///     let api = TypedApi::new("/actors").expose::<Wallet>().authorize(authorize);
///     axum::Router::new().nest_service("/actors", api.service(node))
/// }
/// # fn main() {}
/// ```
///
/// Each `GET` also has a `HEAD`, which is authorized alike and opens no stream.
///
/// # Limits
///
/// Each typed API has its own count for each [limit](crate::guide::limits). One named caller
/// can take half of the concurrent requests and streams, and two thirds of the connections. An
/// anonymous client has no such share. Nor is there one of the rate limit, the concurrent listings,
/// the time of an actor, the memory for large bodies and reads, or the authorization functions that
/// run at once.
///
/// The log names a limit that refuses, once a minute. It has the reason for a 500, a 413 or
/// `not_hosted` at most once a second.
#[doc(alias = "OpenAPI", alias = "REST", alias = "authorization")]
#[must_use]
pub struct TypedApi {
    path: String,
    types: TypeTable,
    policy: AccessPolicy,
    challenge: Option<HeaderValue>,
    limits: ApiLimits,
    rules: CallRules,
    is_strict: bool,
    has_subscriptions: bool,
    #[cfg(feature = "openapi")]
    amendments: Vec<openapi::Amendment>,
}

impl TypedApi {
    /// An API without routes. `path` is where your router nests it. The paths of the OpenAPI
    /// document begin with it.
    pub fn new(path: &str) -> Self {
        Self {
            path: path.trim_end_matches('/').to_owned(),
            types: TypeTable::new(),
            policy: AccessPolicy::Nothing,
            challenge: None,
            limits: ApiLimits::default(),
            rules: CallRules::default(),
            is_strict: false,
            has_subscriptions: false,
            #[cfg(feature = "openapi")]
            amendments: Vec::new(),
        }
    }

    /// Adds `POST TYPE/KEY/METHOD` for each public method of that type, and a `GET` for each read.
    /// With `Accept: text/event-stream`, that `GET` follows the read, unless `application/json` has
    /// a higher weight. Changes within 20 ms are coalesced, and a reply does not wait for the
    /// disks. A change of another actor that the read calls causes no event.
    ///
    /// # Values
    ///
    /// Arguments and replies have the values that they would have with `axum::Json`, through any
    /// node. So an absent field differs from `null`, and a `deserialize_with` applies once. A float
    /// that is not finite becomes `null`, and a reply with structs or tuples as the keys of a map
    /// gives the status 500. The differences are:
    ///
    /// - Arguments are also [converted](super::Http::expose) if that is exact. A variant's name
    ///   matches in any case and with any underscores, even with `#[serde(other)]`.
    /// - An argument cannot be a `RawValue`. Use `serde_json::Value`.
    /// - Your serde code runs several times, on the node that gets the request and on the owner,
    ///   also on invalid values. So give it no side effects.
    /// - A refusal is deserialized to compute its status. If that fails, the status is 409.
    /// - A reply with a unit struct or a 128-bit integer passes through its type again, if its JSON
    ///   exceeds 4 MiB or the owner lacks the feature `http`.
    ///
    /// # Queries
    ///
    /// | argument | query |
    /// | --- | --- |
    /// | number, string, variant without fields | `limit=10`, `text=tea`, `order=newest` |
    /// | boolean | `true`, `on` or `1`; `false`, `off` or `0` |
    /// | list | `tags=a&tags=b`, `tags[]=a` or `tags[0]=a`. A comma separates nothing. |
    /// | absent | no parameter, or `limit=`, unless the type accepts an empty string |
    /// | struct with `#[serde(flatten)]` | each field by its own name |
    ///
    /// Use `POST` for any other argument, and for one called `key` if the actor's key is in the
    /// query. An `untagged` enum gets the status 422 there, unless its first variant takes the
    /// string.
    ///
    /// Each query parameter counts as an argument, and a `POST` has none. So a layer must remove a
    /// token that clients send there. Inside `flatten`, `tag` and `untagged`, the `field` of a
    /// problem may be shorter or absent.
    pub fn expose<A: ActorType<Actor: HasInterface>>(self) -> Self {
        self.with::<A>(|it| it.has_methods = true)
    }

    /// Like [`expose`](Self::expose), and makes the calls and deletions of that type
    /// [durable](crate::Server::durable).
    pub fn expose_durable<A: ActorType<Actor: HasInterface>>(self) -> Self {
        self.expose::<A>().with::<A>(|it| it.is_durable = true)
    }

    /// Adds `GET TYPE/KEY` for the whole state, and `GET TYPE/KEY/-/changes` to follow it.
    pub fn expose_state<A: ActorType<Actor: HasInterface>>(self) -> Self {
        self.with::<A>(|it| it.has_state = true)
    }

    /// Adds `GET TYPE/KEY/-/events` for a stream of events, and `GET TYPE/KEY/-/history` for pages.
    pub fn expose_events<A: ActorType<Actor: HasInterface + History>>(self) -> Self {
        self.with::<A>(|it| it.events = Some(EventRoutes::of::<A::Actor>()))
    }

    /// Adds `GET TYPE`, which lists keys. Each listing scans the keys of all nodes.
    pub fn expose_keys<A: ActorType<Actor: HasInterface>>(self) -> Self {
        self.with::<A>(|it| it.has_listing = true)
    }

    /// Adds `DELETE TYPE/KEY`.
    pub fn expose_deletion<A: ActorType<Actor: HasInterface>>(self) -> Self {
        self.with::<A>(|it| it.has_deletion = true)
    }

    /// Adds `POST /-/subscriptions`, by which the TypeScript client follows many streams on one
    /// connection. Its body lists their paths and queries below the API's path. The arguments of a
    /// read may be JSON instead:
    ///
    /// ```json
    /// [{"path": "/room/lobby/-/events?after=0"}, {"path": "/room/lobby/users", "arguments": {}}]
    /// ```
    ///
    /// - Each subscription is authorized and counted like the `GET` of its path, with the headers
    ///   and extensions of this request. Your layers and proxies see only this request, so a rule
    ///   for a path belongs in the [authorization function](Self::authorize).
    /// - The response has the server-sent events of all. Each name begins with the index of its
    ///   subscription, as in `0/message` or `1/reply`.
    /// - The last event of a subscription is `end`. If it has failed, a `problem` comes before.
    /// - The `id` of an event is its position. That of a value is a version which the value
    ///   includes, as a text that sorts by age. `unchanged` gives the last value a later one.
    /// - A call or a read of the state with `Accept: application/json; with=version` gets a version
    ///   that includes it, in the header `Actor-Version`, unless that takes long. With the
    ///   parameter `only=read`, the `POST` of a read is restricted like its `GET`.
    pub fn expose_subscriptions(mut self) -> Self {
        self.has_subscriptions = true;
        self
    }

    /// Sets the function that allows or denies each request. It runs before the body is read, and
    /// before any actor is contacted. After ten seconds the request gets the status 503. So does a
    /// request while as many of these functions run as there may be concurrent requests, or three
    /// quarters of that for its actor.
    pub fn authorize<F>(mut self, authorize: impl Fn(Access) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Grant, Denial>> + Send + 'static,
    {
        self.policy = AccessPolicy::Function(Box::new(move |it| Box::pin(authorize(it))));
        self
    }

    /// Allows every request, instead of an authorization function. Use it only behind a layer that
    /// admits nothing but your own services: all clients share their idempotency keys, and streams
    /// do not expire.
    pub fn allow_all(mut self) -> Self {
        self.policy = AccessPolicy::Everything;
        self
    }

    /// Sets the header `WWW-Authenticate` of each response with the status 401, for users who sign
    /// in by another scheme than the default, `Bearer`.
    #[doc(alias = "WWW-Authenticate")]
    pub fn challenge(mut self, challenge: HeaderValue) -> Self {
        self.challenge = Some(challenge);
        self
    }

    /// Sets the rate limit of all users together, in requests per second: see
    /// [`Http::rate_max`](super::Http::rate_max). Denied requests do not count.
    pub fn rate_max(mut self, requests: u32) -> Self {
        self.limits.rate_max = Some(requests.max(1));
        self
    }

    /// Sets the limit on concurrent requests, of which one named caller may take half:
    /// see [`Http::requests_max`](super::Http::requests_max).
    pub fn requests_max(mut self, requests: usize) -> Self {
        self.limits.requests_max = Some(requests.max(1));
        self
    }

    /// Sets the limit on concurrent streams: see [`Http::streams_max`](super::Http::streams_max).
    /// One named caller may take half of it.
    pub fn streams_max(mut self, streams: usize) -> Self {
        self.limits.streams_max = Some(streams.max(1));
        self
    }

    /// Ignores unknown arguments and query parameters, and accepts integers in place of strings,
    /// for all types: see [`GenServer::LENIENT_CALLS`].
    pub fn lenient(mut self) -> Self {
        self.rules.is_lenient = true;
        self
    }

    /// Compares a request exactly with the first one that had its `Idempotency-Key`: see
    /// [`Http::refuse_reused_keys`](super::Http::refuse_reused_keys).
    pub fn refuse_reused_keys(mut self) -> Self {
        if !self.is_strict {
            self.rules.id_comparison = IdComparison::Decoded;
        }
        self
    }

    /// Adds two rules to the defaults:
    ///
    /// - A read stores no absent actor, even if its type is
    ///   [created by reads](GenServer::CREATED_BY_READS). Nor do the reads that its method makes.
    /// - A retry must have the same names and values as the first request with its
    ///   `Idempotency-Key`. Only the order of the names may differ.
    pub fn strict(mut self) -> Self {
        self.is_strict = true;
        self.rules.id_comparison = IdComparison::AsSent;
        self
    }

    /// Applies the flags of `app::main`. A limit that the application has set stays.
    pub(crate) fn with_flags(
        mut self,
        is_durable: bool,
        limits: ApiLimits,
        refuses_reuse: bool,
    ) -> Self {
        for routes in self.types.values_mut() {
            routes.is_durable |= is_durable;
        }
        self.limits = self.limits.or(limits);
        if refuses_reuse {
            self.refuse_reused_keys()
        } else {
            self
        }
    }

    /// Changes the OpenAPI document after it is generated, for example to set its title, or to add
    /// your security scheme and your own routes. Needs the feature `openapi`.
    #[cfg(feature = "openapi")]
    pub fn amend_openapi(
        mut self,
        amend: impl Fn(&mut serde_json::Value) + Send + Sync + 'static,
    ) -> Self {
        self.amendments.push(Box::new(amend));
        self
    }

    /// The OpenAPI 3.1 document of these routes, even without a node. Needs the feature `openapi`.
    ///
    /// - A type without the option `openapi` has its routes here, with any JSON as its values.
    /// - A parameter takes `#[schemars(..)]`, but only the method can enforce such a constraint.
    /// - A type that travels both ways has one schema, which admits both forms. `schemars` cannot
    ///   see what `serialize_with` writes, so say it with `#[schemars(with = "..")]`.
    /// - `u32`, `u64`, `usize` and `isize` have the format `int64`. Generators have no format for
    ///   `u128` and `i128`.
    /// - The `GET` of a read has its scalar arguments, and its optional lists of scalars. If the
    ///   read requires another argument, the document has only its `POST`.
    /// - An operation's id is `TYPE_METHOD`, and a schema has the name of its Rust type. If two
    ///   share a name, the later one gets a number, as in `Status2`, and a warning is logged. That
    ///   number may change when you expose more. So rename the method, or give the type
    ///   `#[schemars(rename = "..")]`. Keep schema names in ASCII.
    #[cfg(feature = "openapi")]
    #[must_use]
    pub fn openapi(&self) -> serde_json::Value {
        let mut document = openapi::document(&self.path, &self.types);
        self.amendments
            .iter()
            .for_each(|amend| amend(&mut document));
        document
    }

    /// The source of a [TypeScript client](crate::guide::browser_client) for these routes, as one
    /// file without dependencies. Needs the feature `openapi`.
    ///
    /// The types are those of the [OpenAPI document](Self::openapi), in the namespace `Types`. In
    /// their names, `_` replaces what is no letter or digit of ASCII, and stands before a name that
    /// begins with no capital letter.
    #[cfg(feature = "openapi")]
    #[must_use]
    pub fn typescript(&self) -> String {
        typescript::client(&self.path, &self.types)
    }

    /// Builds the service, which your router must nest. Like any handle, it keeps the node running.
    pub fn service(self, node: &Node) -> Service {
        let mut exposed = ExposedTypes::default();
        for routes in self.types.values() {
            let is_durable = routes.is_durable;
            (routes.add_to)(&mut exposed, Exposure::Typed { is_durable });
        }
        Service::of(Arc::new(TypedResponder {
            actors: ActorsApi::new(node, exposed, &self.limits, self.rules),
            types: self.types,
            policy: self.policy,
            challenge: self.challenge,
            is_strict: self.is_strict,
            has_subscriptions: self.has_subscriptions,
            authorizations: self.limits.requests(node),
            limits: RequestLimits::new(node, &self.limits),
        }))
    }

    fn with<A: ActorType<Actor: HasInterface>>(
        mut self,
        add: impl FnOnce(&mut TypeRoutes),
    ) -> Self {
        let routes = self.types.entry(A::Actor::NAME);
        add(routes.or_insert_with(TypeRoutes::of::<A::Actor>));
        self
    }
}

impl fmt::Debug for TypedApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedApi")
            .field("path", &self.path)
            .field("types", &self.types.keys())
            .finish_non_exhaustive()
    }
}
