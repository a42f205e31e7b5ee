//! A web application whose page calls its actors through the typed API. Users sign in, and each
//! sees only their own notebook.
//!
//! `cargo run --example notes -F mimalloc -- --cluster 3`, and open `http://localhost:21580`.
//!
//! After a change of the API, write the page's client anew:
//!
//! ```sh
//! cargo run --example notes -F mimalloc -- --print-typescript > api.ts
//! deno transpile api.ts -o examples/notes/api.js
//! ```
//!
//! The example limits neither the attempts to sign in nor the number of accounts.
//!
//! The notes are rows of a table. To give the user `ann` 100,000 of them, type this into the shell:
//! `actor call notebook ann {"add_samples": {"count": 100000}}`.

mod login;
mod notebook;

use std::process::ExitCode;

use axum::Router;
use axum::middleware::map_response;
use axum::response::Html;
use axum::routing::{get, post};
use statekeeper::Node;
use statekeeper::app::{self, App};
use statekeeper::http::{Access, Denial, Grant, Service, TypedApi};

use crate::login::{Account, AuthSession, Session};
use crate::notebook::Notebook;

fn api() -> TypedApi {
    TypedApi::new("/actors")
        .expose::<Notebook>()
        .expose_state::<Notebook>()
        .expose_events::<Notebook>()
        .expose_deletion::<Notebook>()
        .expose_subscriptions()
        .authorize(authorize)
        .amend_openapi(|document| document["info"]["title"] = "Notes".into())
}

fn routes(node: Node, actors: Service) -> Router {
    let script = |source: &'static str| get(([("content-type", "text/javascript")], source));
    Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/page.js", script(include_str!("page.js")))
        .route("/api.js", script(include_str!("api.js")))
        .route("/me", get(login::me))
        .route("/sign-in", post(login::sign_in))
        .route("/sign-out", post(login::sign_out))
        .nest_service("/actors", actors)
        .layer(login::layer(node))
        .layer(map_response(login::explain_failure))
}

async fn authorize(access: Access) -> Result<Grant, Denial> {
    let session = access.request().extensions.get::<AuthSession>();
    let user = session.ok_or(Denial::Unauthenticated)?.user().await;
    let name = user.ok_or(Denial::Unauthenticated)?.name;
    match access.actor_type() {
        Notebook::NAME if access.key() == Some(&name) => Ok(Grant::to(name)),
        _ => Err(Denial::Forbidden),
    }
}

fn main() -> ExitCode {
    app::main(async |options| {
        let app = App::new(options).register(Notebook::actor());
        let app = app.register(Account::actor()).register(Session::actor());
        Ok(app.routes_with_api(api(), routes))
    })
}
