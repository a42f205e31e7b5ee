//! The two static files of the HTTP API: the dashboard and the OpenAPI document.
//!
//! The dashboard is served as one document, since behind a load balancer a second request may reach
//! another release. Its scripts are ES modules for the type checker, and are joined into one for
//! the browser. So each import takes one line and renames nothing, and top-level names are unique.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::Request;
use axum::http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;

const OPENAPI: &str = include_str!("../openapi.json");
const MARKUP: &str = include_str!("index.html");
const STYLE: &str = include_str!("style.css");

/// Each module imports only from those before it.
const MODULES: &str = concat!(
    include_str!("format.js"),
    include_str!("dom.js"),
    include_str!("api.js"),
    include_str!("nodes.js"),
    include_str!("capacity.js"),
    include_str!("charts.js"),
    include_str!("demo.js"),
    include_str!("places.js"),
    include_str!("activity.js"),
    include_str!("problems.js"),
    include_str!("actor.js"),
    include_str!("call.js"),
    include_str!("main.js"),
);

static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let lines = MODULES.split_inclusive('\n');
    lines.filter(|line| !line.starts_with("import ")).collect()
});

/// The dashboard's document. It contains no data of the cluster.
#[derive(Clone, Copy)]
pub(super) struct Dashboard {
    pub(super) has_demo: bool,
}

impl Dashboard {
    pub(super) fn routes(self) -> Router {
        let description = async || ([(CONTENT_TYPE, "application/json")], OPENAPI);
        Router::new()
            .route("/", get(move || std::future::ready(self)))
            .route("/openapi.json", get(description))
    }

    /// Whether a browser opens the dashboard with this request.
    pub(super) fn is_opened_by(request: &Request) -> bool {
        let accepted = || request.headers().get(ACCEPT)?.to_str().ok();
        request.uri().path() == "/" && accepted().is_some_and(|types| types.contains("text/html"))
    }

    /// Becomes the body of a response with the status 401. The dashboard removes the token from its
    /// address, so a reload or a link has none. Its script still has the token, or asks for it.
    pub(super) fn replace_body(self, refusal: Response) -> Response {
        let (mut head, _) = refusal.into_parts();
        let (own_head, body) = self.into_response().into_parts();
        head.headers.extend(own_head.headers);
        Response::from_parts(head, body)
    }
}

/// With this content security policy, the browser uses only the document's own script and style,
/// parses no string as markup, loads nothing from elsewhere, and shows nothing in a frame.
impl IntoResponse for Dashboard {
    fn into_response(self) -> Response {
        let nonce = format!("{:032x}", rand::random::<u128>());
        let policy = format!(
            "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; connect-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
        );
        let style = format!("<style nonce=\"{nonce}\">{STYLE}");
        let script = format!(
            "<script type=\"module\" nonce=\"{nonce}\" data-demo=\"{}\">{}",
            self.has_demo, *SCRIPT
        );
        let styled = MARKUP.replacen("<style>", &style, 1);
        let document = styled.replacen("<script>", &script, 1);
        ([(CONTENT_SECURITY_POLICY, policy)], Html(document)).into_response()
    }
}
