//! The routes that an actor type has in a typed API.

use std::sync::Arc;

use crate::History;
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::future::BoxFuture;

use super::super::actors::ActorsApi;
use super::super::events::{self, EventView};
use super::super::exposed::{ExposedTypes, Exposure};
use super::super::problem::Problem;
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
    pub(super) events: Option<ReadEventsFn>,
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
    /// Whether it asks for a stream, and not for a page.
    pub(super) is_stream: bool,
}

/// [`read_events`] for some actor type.
pub(super) type ReadEventsFn = fn(EventRead) -> BoxFuture<'static, Result<Response, Problem>>;

pub(super) fn read_events<G: History>(
    read: EventRead,
) -> BoxFuture<'static, Result<Response, Problem>> {
    Box::pin(async move {
        let caller = read.grant.share_holder();
        let view = EventView::mapped(read.grant.into_event_map::<G::Event>()?);
        let node = &read.actors.node;
        let actor = node.actor::<G>(&read.key);
        let events = if read.is_durable {
            actor.durable()
        } else {
            actor
        }
        .events();
        if !read.is_stream {
            return events::page(events, view, &read.request.uri).await;
        }
        let permit = read.actors.stream_permit(caller)?;
        events::follow(node, events, view, &read.request, permit).await
    })
}
