//! The description of an actor type for the typed API: its public methods, and their schemas.

use std::fmt;
use std::marker::PhantomData;

use crate::GenServer;
#[cfg(feature = "openapi")]
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::reply::ReplyFormat;
#[cfg(feature = "openapi")]
use super::schemas::{MethodSchemas, TypeSchemas};

/// An actor type that a [typed API](crate::http::TypedApi) can expose. The attribute
/// [`actor`](crate::guide::actors) implements it. For a `GenServer`, list the methods
/// yourself, as in `Interface::new("An account.").method(PublicMethod::<i64>::write("take"))`.
///
/// Each method must also pass [`GenServer::PUBLIC_CALLS`]. A public call that is not listed gets no
/// route, like a method with `#[public(backend)]`. **The client gets the handler's whole reply**,
/// even if the type of the [`PublicMethod`] has fewer fields.
#[diagnostic::on_unimplemented(
    note = "a `GenServer` lists its public methods in `impl statekeeper::http::HasInterface`"
)]
pub trait HasInterface: GenServer {
    /// The methods that get routes.
    fn interface() -> Interface;
}

/// The public methods of an actor type. With the feature `openapi`, it can also have the schemas
/// of the state and the events. The document allows any JSON where a schema is missing.
#[derive(Default)]
#[must_use]
pub struct Interface {
    #[cfg_attr(
        not(feature = "openapi"),
        allow(dead_code, reason = "only the document shows it")
    )]
    pub(super) about: &'static str,
    pub(super) methods: Vec<ErasedMethod>,
    #[cfg(feature = "openapi")]
    pub(super) schemas: TypeSchemas,
}

impl Interface {
    /// An interface without methods. `about` describes the type in the OpenAPI document.
    pub fn new(about: &'static str) -> Self {
        Self {
            about,
            ..Self::default()
        }
    }

    /// Adds a method.
    pub fn method<T, E>(mut self, method: PublicMethod<T, E>) -> Self {
        self.methods.push(method.0);
        self
    }

    /// Sets the schema of the state. Needs the feature `openapi`.
    #[cfg(feature = "openapi")]
    pub fn state_schema<S: JsonSchema>(mut self) -> Self {
        self.schemas.set_state::<S>();
        self
    }

    /// Sets the schema of the events. Needs the feature `openapi`.
    #[cfg(feature = "openapi")]
    pub fn event_schema<E: JsonSchema>(mut self) -> Self {
        self.schemas.set_event::<E>();
        self
    }
}

impl fmt::Debug for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.methods.iter().map(|it| it.name);
        f.debug_list().entries(names).finish()
    }
}

/// A method that replies with a `T`, and may refuse with an `E`. Its name is that of a variant of
/// the [call](GenServer::Call), in any case and with any underscores. The variant must have named
/// fields, which are the arguments.
#[must_use]
pub struct PublicMethod<T, E = ()>(ErasedMethod, PhantomData<fn(T, E)>);

pub(super) struct ErasedMethod {
    pub(super) name: &'static str,
    pub(super) is_read: bool,
    pub(super) about: &'static str,
    pub(super) format: ReplyFormat,
    #[cfg(feature = "openapi")]
    pub(super) schemas: MethodSchemas,
}

impl<T: Serialize + DeserializeOwned> PublicMethod<T> {
    /// A method that may change the actor. Its route is a `POST`.
    pub fn write(name: &'static str) -> Self {
        let method = ErasedMethod {
            name,
            is_read: false,
            about: "",
            format: ReplyFormat::plain::<T>(),
            #[cfg(feature = "openapi")]
            schemas: MethodSchemas::default(),
        };
        Self(method, PhantomData)
    }

    /// A method that changes nothing. It also has a `GET`, which pages of other sites can send.
    pub fn read(name: &'static str) -> Self {
        let mut method = Self::write(name);
        method.0.is_read = true;
        method
    }

    /// Declares that the reply is a `Result<T, E>`. `status` chooses the status of an `Err`, as
    /// [`Refusal::http_status`](crate::Refusal::http_status) does.
    pub fn refusal<E>(mut self, status: fn(&E) -> u16) -> PublicMethod<T, E>
    where
        E: Serialize + DeserializeOwned + 'static,
    {
        self.0.format = ReplyFormat::with_refusal::<T, E>(status);
        PublicMethod(self.0, PhantomData)
    }
}

impl<T, E> PublicMethod<T, E> {
    /// Describes the method in the OpenAPI document. The first paragraph is its summary.
    pub fn about(mut self, text: &'static str) -> Self {
        self.0.about = text;
        self
    }

    /// Gives the document the schemas of the reply and the refusal, and those of the arguments:
    /// the fields of the struct `A`. Call it after [`refusal`](Self::refusal).
    /// Needs the feature `openapi`.
    #[cfg(feature = "openapi")]
    pub fn schemas<A: JsonSchema>(mut self) -> Self
    where
        T: JsonSchema,
        E: JsonSchema,
    {
        self.0.schemas = MethodSchemas::of::<A, T, E>();
        self
    }
}

impl<T, E> fmt::Debug for PublicMethod<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PublicMethod").field(&self.0.name).finish()
    }
}
