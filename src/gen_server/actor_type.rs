//! How an actor type is registered, and how its name leads to a handle. The attribute `actor` of
//! `crates/macros/` implements [`ActorType`] and [`HasClient`] beside [`GenServer`].

use std::sync::Arc;

use super::handle::Server;
use super::{Context, GenServer};

/// The type argument of `node.actor::<Counter>(key)`: a struct with
/// [methods](crate::guide::actors), or any [`GenServer`].
pub trait ActorType {
    /// The `GenServer` that handles the calls.
    type Actor: GenServer;
    /// The handle through which an actor is called.
    type Client: From<Server<Self::Actor>>;
}

impl<G: GenServer> ActorType for G {
    type Actor = G;
    type Client = Server<G>;
}

/// A [`GenServer`] whose calls are the methods of a client. Its contexts have
/// [`me`](crate::Context::me).
pub trait HasClient: GenServer {
    /// The client.
    type Client: From<Server<Self>>;
}

/// A builder that hosts actor types: `App`, [`NodeBuilder`](crate::NodeBuilder) or
/// [`Simulation`](crate::testing::Simulation). With this trait, one function lists the types for
/// the program and for its tests: see [testing](crate::guide::testing).
pub trait ActorRegistry: Sized {
    /// Registers an actor type: see [`NodeBuilder::register`](crate::NodeBuilder::register).
    #[must_use]
    fn register<G: GenServer>(self, actor: G) -> Self;

    /// Registers a type with very many actors: see
    /// [`NodeBuilder::register_shared`](crate::NodeBuilder::register_shared).
    #[must_use]
    fn register_shared<G: GenServer>(self, actor: G) -> Self {
        self.register(actor)
    }
}

impl<G: GenServer> Context<G> {
    /// A handle to another actor, of any type. A client's [request](crate::ActorRequest) that is
    /// awaited, cast or sent follows the rules of `call`, `cast` and `send` below.
    ///
    /// A [`call`](Server::call) is sent once the state that this handler began with is replicated
    /// and on disk, without waiting for the handler to end. If the handler then fails, the call has
    /// still been carried out. So use [`send`](Self::send) for an effect that must happen in both
    /// actors or in neither. A call that would deadlock, because it returns to an actor that waits
    /// for it, fails with [`Loop`](crate::CallError::Loop). A [`cast`](Server::cast) waits in the
    /// same way for the state after this call, and is not sent if the handler fails.
    pub fn actor<A: ActorType>(&self, key: &str) -> A::Client {
        let mut actor = Server::new(self.transport(), key);
        actor.raw.handler = Some(Arc::clone(self.handler()));
        actor.raw.mode = self.mode;
        actor.into()
    }
}

impl<G: HasClient> Context<G> {
    /// The client of this actor. Give its requests to a timer, to `or_else`, or to a send as its
    /// result. Awaiting one would deadlock, and so fails.
    pub fn me(&self) -> G::Client {
        self.actor::<G>(self.key()).into()
    }
}
