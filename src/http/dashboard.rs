//! The two static files of the HTTP API: the dashboard and the OpenAPI document.

use axum::Router;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse};
use axum::routing::get;

const DASHBOARD: &str = include_str!("dashboard.html");
const OPENAPI: &str = include_str!("openapi.json");

pub(super) fn routes(has_demo: bool) -> Router {
    let description = async || ([(CONTENT_TYPE, "application/json")], OPENAPI);
    Router::new()
        .route("/", get(move || dashboard(has_demo)))
        .route("/openapi.json", get(description))
}

/// Serves the dashboard with a content security policy: the browser runs only its own script, loads
/// nothing from elsewhere, and never shows it in a frame.
async fn dashboard(has_demo: bool) -> impl IntoResponse {
    let nonce = format!("{:032x}", rand::random::<u128>());
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'unsafe-inline'; img-src data:; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'"
    );
    let script = format!("<script nonce=\"{nonce}\" data-demo=\"{has_demo}\">");
    let dashboard = DASHBOARD.replacen("<script>", &script, 1);
    ([(CONTENT_SECURITY_POLICY, policy)], Html(dashboard))
}
