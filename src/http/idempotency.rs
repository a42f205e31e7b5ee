//! The header `Idempotency-Key`, which gives a call its id.

use crate::CallId;
use crate::call::id_stamp;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Response, StatusCode};
use axum::response::IntoResponse;

use super::problem::Problem;

/// The size limit of an `Idempotency-Key`, in bytes.
pub(super) const ID_MAX: usize = 255;

/// An extractor of axum 0.8 for the header `Idempotency-Key`, in your own routes. A malformed
/// header gets the status 400.
///
/// ```
/// # use statekeeper::http::IdempotencyKey;
/// # use statekeeper::{CallError, GenServer, Node};
/// # async fn close<Cart: GenServer>(node: Node, user: &str, key: IdempotencyKey)
/// # -> Result<bool, CallError> {
/// node.actor::<Cart>("shared").with_id(key.id((user, "close"))).delete().await
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct IdempotencyKey(CallId);

impl IdempotencyKey {
    /// The id of a call. A request without the header gets a new one.
    ///
    /// Put the user and the operation into `scope`, as in `key.id((user, "vote"))`. One user
    /// could otherwise get the reply to the equal call of another.
    pub fn id(self, scope: impl Into<CallId>) -> CallId {
        CallId::from(("statekeeper: route", scope, self.0)).with_stamp(self.0.stamp())
    }
}

impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = Response<axum::body::Body>;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        let id = id_of(&request.headers).map_err(IntoResponse::into_response)?;
        let generate = || CallId::from(rand::random::<u128>()).with_stamp(Some(id_stamp()));
        Ok(Self(id.unwrap_or_else(generate)))
    }
}

/// The request id from the `Idempotency-Key`. Some clients send the key in double quotes, as the
/// header's draft standard requires.
pub(super) fn id_of(headers: &HeaderMap) -> Result<Option<CallId>, Problem> {
    let Some(value) = headers.get("idempotency-key") else {
        return Ok(None);
    };
    let key = value.to_str().unwrap_or_default().trim_matches('"');
    if key.is_empty() || key.len() > ID_MAX {
        let detail = format!("an Idempotency-Key has 1 to {ID_MAX} characters of ASCII");
        return Err(Problem::bad(detail));
    }
    Ok(Some(key.into()))
}

/// Anonymous clients share their keys, so this may be a retry or the call of another client. The
/// response reveals nothing about the first call.
pub(super) fn anonymous_key_reused() -> Problem {
    let detail = "an earlier request had this Idempotency-Key, and may have been applied; \
                  this try was not executed, and an anonymous client gets no stored reply; check the effect with a read";
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "key_reused", detail).with_unknown_outcome()
}
