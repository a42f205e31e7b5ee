//! Finds the actor and the operation that a request to a typed API addresses.
//!
//! Each segment is decoded once, and nothing is normalized. The authorization and the operation get
//! the same result, so no spelling of a path can make them disagree.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::Node;
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use percent_encoding::percent_decode_str;

use super::super::actors::{KEY_IN_QUERY, ListQuery, key_in_query, not_utf8};
use super::super::idempotency::id_of;
use super::super::problem::{Problem, accepts_events};
use super::super::shares::ShareHolder;
use super::access::Action;
use super::interface::ErasedMethod;
use super::types::{BUILT_IN, EventRoutes, TypeRoutes};

/// The exposed types, by name.
pub(super) type TypeTable = BTreeMap<&'static str, TypeRoutes>;

/// What a request addresses.
pub(super) struct Endpoint<'a> {
    pub(super) kind: &'static str,
    pub(super) is_durable: bool,
    /// Empty for a listing.
    pub(super) key: Cow<'a, str>,
    /// Whether the query parameter `key` has the key.
    pub(super) is_key_in_query: bool,
    pub(super) operation: TypedOperation<'a>,
}

pub(super) enum TypedOperation<'a> {
    Call(&'a ErasedMethod),
    Stream(TypedStream<'a>),
    State,
    History(EventRoutes),
    List(ListQuery),
    Delete,
}

#[derive(Clone, Copy)]
pub(super) enum TypedStream<'a> {
    Replies(&'a ErasedMethod),
    Changes,
    Events(EventRoutes),
}

impl<'a> Endpoint<'a> {
    pub(super) fn of(
        node: &Node,
        types: &'a TypeTable,
        request: &'a Parts,
    ) -> Result<Self, Problem> {
        let mut segments = request.uri.path().split('/').skip(1);
        let mut next = || {
            let decoded = segments
                .next()
                .map(|it| percent_decode_str(it).decode_utf8());
            decoded.transpose().map_err(|_| not_utf8())
        };
        let (kind, key, tail) = (next()?, next()?, [next()?, next()?, next()?]);
        // The request is not authorized, so no actor may be asked whether it has seen the id.
        let of_other_release = || Problem::of_other_release(id_of(&request.headers).ok().flatten());
        let kind = kind.as_deref().unwrap_or_default();
        let (kind, routes) = match types.get_key_value(kind) {
            Some(found) => found,
            None if node.lacks_type_of_peer(kind) => return Err(of_other_release()),
            None => return Err(no_route()),
        };
        // The operations at this path, by their HTTP methods.
        let (mut get, mut post, mut delete) = (None, None, None);
        match (key.as_deref(), tail.each_ref().map(Option::as_deref)) {
            (None, _) if routes.has_listing => {
                let wanted =
                    Query::<ListQuery>::try_from_uri(&request.uri).map_err(Problem::bad)?;
                if wanted.here {
                    return Err(Problem::bad(
                        "only the operator's API has the parameter 'here'",
                    ));
                }
                get = Some(TypedOperation::List(wanted.0));
            }
            (None | Some(""), _) => {}
            (_, [None, ..]) => {
                get = routes.has_state.then_some(TypedOperation::State);
                delete = routes.has_deletion.then_some(TypedOperation::Delete);
            }
            (_, [Some(name), None, _]) => {
                let method = routes.methods().find(|it| it.name == name);
                // A private method gets the same response as a name that no release has.
                if method.is_none() && node.has_mixed_releases(kind) {
                    return Err(of_other_release());
                }
                get = method.filter(|it| it.is_read).map(|read| {
                    match accepts_events(&request.headers) {
                        true => TypedOperation::Stream(TypedStream::Replies(read)),
                        false => TypedOperation::Call(read),
                    }
                });
                post = method.map(TypedOperation::Call);
            }
            (_, [Some(BUILT_IN), Some("changes"), None]) => {
                get = routes
                    .has_state
                    .then_some(TypedOperation::Stream(TypedStream::Changes));
            }
            (_, [Some(BUILT_IN), Some("events"), None]) => {
                get = (routes.events.map(TypedStream::Events)).map(TypedOperation::Stream);
            }
            (_, [Some(BUILT_IN), Some("history"), None]) => {
                get = routes.events.map(TypedOperation::History);
            }
            _ => {}
        }
        let operation = choose(&request.method, [get, post, delete])?;
        let in_query = match key.as_deref() {
            Some(KEY_IN_QUERY) => key_in_query(&request.uri)?,
            _ => None,
        };
        Ok(Self {
            kind,
            is_durable: routes.is_durable,
            is_key_in_query: in_query.is_some(),
            key: in_query.map(Cow::Owned).or(key).unwrap_or_default(),
            operation,
        })
    }

    /// The actor, whose share the request takes. All listings of a type count as one actor.
    pub(super) fn share_holder(&self) -> ShareHolder {
        ShareHolder::actor(self.kind, &self.key)
    }

    /// The action, for the authorization function.
    pub(super) fn action(&self) -> Action {
        match &self.operation {
            TypedOperation::Call(method) if method.is_read => Action::Read(method.name),
            TypedOperation::Call(method) => Action::Write(method.name),
            TypedOperation::Stream(TypedStream::Replies(method)) => Action::Read(method.name),
            TypedOperation::State => Action::State,
            TypedOperation::Stream(TypedStream::Changes) => Action::Changes,
            TypedOperation::Stream(TypedStream::Events(_)) | TypedOperation::History(_) => {
                Action::Events
            }
            TypedOperation::List(wanted) => Action::List(wanted.prefix.clone()),
            TypedOperation::Delete => Action::Delete,
        }
    }
}

/// Takes the operation for this HTTP method, from those for `GET`, `POST` and `DELETE`. A `HEAD`
/// is a `GET` whose body the web server drops.
fn choose<T>(method: &Method, mut operations: [Option<T>; 3]) -> Result<T, Problem> {
    const METHODS: [&str; 3] = ["GET, HEAD", "POST", "DELETE"];
    let at = match *method {
        Method::GET | Method::HEAD => Some(0),
        Method::POST => Some(1),
        Method::DELETE => Some(2),
        _ => None,
    };
    at.and_then(|at| operations[at].take()).ok_or_else(|| {
        let allowed = METHODS.iter().zip(&operations).filter(|it| it.1.is_some());
        match Vec::from_iter(allowed.map(|it| *it.0)).join(", ") {
            none if none.is_empty() => no_route(),
            allowed => Problem::wrong_method(method).allowing(&allowed),
        }
    })
}

fn no_route() -> Problem {
    let detail = "there is nothing at this path; a method has the path TYPE/KEY/METHOD, and the events have TYPE/KEY/-/events, if they are exposed; for a key with '/', use TYPE/-/METHOD?key=KEY";
    Problem::new(StatusCode::NOT_FOUND, "no_route", detail)
}
