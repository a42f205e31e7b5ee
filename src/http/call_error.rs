//! Lets a route of axum return a [`CallError`]. Only the crate that defines the error can implement
//! the trait, so this file is a module of the library's root, and not one of `http`.

use axum::response::{IntoResponse, Response};
use statekeeper::CallError;

/// The problem details that the [typed API](crate::guide::typed_api#errors) responds with, for
/// axum 0.8. Needs the feature `http`.
impl IntoResponse for CallError {
    fn into_response(self) -> Response {
        statekeeper::http::problem_for_users(self)
    }
}
