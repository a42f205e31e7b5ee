//! The routes that an actor type has in a typed API.

use std::sync::Arc;

use crate::{Events, History};
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::future::BoxFuture;

use super::super::actors::ActorsApi;
use super::super::events::{self, EventView};
use super::super::exposed::{ExposedTypes, Exposure};
use super::super::problem::Problem;
use super::super::sse::SseFrames;
use super::access::Grant;
use super::interface::{ErasedMethod, HasInterface, Interface};
use crate::call::key_privacy::KeyPrivacy;

/// The path segment before the routes that are no methods. No method can have this name.
pub(super) const BUILT_IN: &str = "-";

/// The routes that the application has exposed for one actor type.
pub(super) struct TypeRoutes {
    pub(super) interface: Interface,
    pub(super) add_to: fn(&mut ExposedTypes, Exposure),
    pub(super) is_durable: bool,
    pub(super) key_privacy: KeyPrivacy,
    pub(super) has_methods: bool,
    pub(super) has_state: bool,
    pub(super) has_listing: bool,
    pub(super) has_deletion: bool,
    pub(super) events: Option<EventRoutes>,
}

impl TypeRoutes {
    /// A type without routes.
    pub(super) fn of<G: HasInterface>() -> Self {
        Self {
            interface: G::interface(),
            add_to: ExposedTypes::add::<G>,
            is_durable: false,
            key_privacy: KeyPrivacy::of_type(G::SECRET_KEYS, G::LOG_KEYS),
            has_methods: false,
            has_state: false,
            has_listing: false,
            has_deletion: false,
            events: None,
        }
    }

    /// The methods that have routes.
    pub(super) fn methods(&self) -> impl Iterator<Item = &ErasedMethod> {
        self.interface.methods.iter().filter(|_| self.has_methods)
    }
}

/// A granted request for events.
pub(super) struct EventRead {
    pub(super) actors: Arc<ActorsApi>,
    pub(super) key: String,
    pub(super) request: Arc<Parts>,
    pub(super) grant: Grant,
    pub(super) is_durable: bool,
}

type EventReadFn<T> = fn(EventRead) -> BoxFuture<'static, Result<T, Problem>>;

/// The operations on the events of some actor type.
#[derive(Clone, Copy)]
pub(super) struct EventRoutes {
    pub(super) page: EventReadFn<Response>,
    pub(super) follow: EventReadFn<SseFrames>,
}

impl EventRoutes {
    pub(super) fn of<G: History>() -> Self {
        Self {
            page: |read| Box::pin(read.page::<G>()),
            follow: |read| Box::pin(read.follow::<G>()),
        }
    }
}

impl EventRead {
    async fn page<G: History>(self) -> Result<Response, Problem> {
        let events = self.events::<G>();
        let view = EventView::mapped(self.grant.into_event_map::<G::Event>()?);
        events::page(events, view, &self.request.uri).await
    }

    async fn follow<G: History>(self) -> Result<SseFrames, Problem> {
        let (events, caller) = (self.events::<G>(), self.grant.share_holder());
        let view = EventView::mapped(self.grant.into_event_map::<G::Event>()?);
        let permit = self.actors.stream_permit(caller)?;
        events::follow(&self.actors.node, events, view, &self.request, permit).await
    }

    fn events<G: History>(&self) -> Events<G::Event> {
        let actor = self.actors.node.actor::<G>(&self.key);
        match self.is_durable {
            true => actor.durable().events(),
            false => actor.events(),
        }
    }
}
