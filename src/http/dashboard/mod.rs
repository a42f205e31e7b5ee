//! The dashboard's document and its backend.
//!
//! | file | job |
//! | --- | --- |
//! | `assets/` | the markup, the style and the scripts |
//! | `cluster.rs` | the nodes, and their switches |
//! | `activity.rs` | problems, methods, top actors, jobs, sends, and one actor |
//! | `visibility.rs` | the keys and the errors that a token sees there |
//! | `cache.rs` | the cache of the members' replies |
//!
//! The dashboard is served as one document, since behind a load balancer a second request may reach
//! another release. Its scripts are ES modules for the type checker, and are joined into one for
//! the browser. So an import renames nothing, and top-level names are unique.
//!
//! An actor's page never waits in the mailbox, but activates a passivated actor of an exposed type.
//! Links contain no token.

pub(super) mod activity;
mod cache;
pub(super) mod cluster;
mod visibility;

use axum::extract::Request;
use axum::http::header::{ACCEPT, CONTENT_SECURITY_POLICY};
use axum::response::{Html, IntoResponse, Response};

const MARKUP: &str = include_str!("assets/index.html");
const STYLE: &str = include_str!("assets/style.css");

/// Each module imports only from those before it.
const MODULES: &str = concat!(
    include_str!("assets/format.js"),
    include_str!("assets/dom.js"),
    include_str!("assets/route.js"),
    include_str!("assets/api.js"),
    include_str!("assets/cluster.js"),
    include_str!("assets/nodes.js"),
    include_str!("assets/capacity.js"),
    include_str!("assets/charts.js"),
    include_str!("assets/demo.js"),
    include_str!("assets/places.js"),
    include_str!("assets/activity.js"),
    include_str!("assets/problems.js"),
    include_str!("assets/actor.js"),
    include_str!("assets/call.js"),
    include_str!("assets/main.js"),
);

/// The dashboard's document. It contains no data of the cluster.
#[derive(Clone, Copy)]
pub(super) struct Dashboard {
    pub(super) has_demo: bool,
}

impl Dashboard {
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
        let code = without_imports(MODULES);
        let script = format!(
            "<script type=\"module\" nonce=\"{nonce}\" data-demo=\"{}\">{code}",
            self.has_demo
        );
        let styled = MARKUP.replacen("<style>", &style, 1);
        let document = styled.replacen("<script>", &script, 1);
        ([(CONTENT_SECURITY_POLICY, policy)], Html(document)).into_response()
    }
}

fn without_imports(modules: &str) -> String {
    let mut pieces = modules.split("\nimport ");
    let first = pieces.next();
    let others = pieces.filter_map(|piece| Some(piece.split_once(';')?.1));
    first.into_iter().chain(others).collect()
}
