//! The application of the tests of upgrades. The variable `RELEASE` selects its release.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::routing::get;
use statekeeper::app::{self, App};
use statekeeper::http::event_stream;
use statekeeper::{History, Node};
use statekeeper_harness::wallet::{first, later};

fn hosting<G: History>(app: App, wallet: G) -> App {
    let live = async |State(node): State<Node>, Path(key): Path<String>, request: Parts| {
        event_stream(&node, node.actor::<G>(&key).events(), &request).await
    };
    let routes = move |node| {
        Router::new()
            .route("/live/{key}", get(live))
            .with_state(node)
    };
    app.register(wallet).expose::<G>().routes(routes)
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        let app = App::new(options);
        Ok(match &*std::env::var("RELEASE").unwrap_or_default() {
            "1" => hosting(app, first::Wallet),
            "2" => hosting(app, later::Wallet::<2>),
            "3" => hosting(app, later::Wallet::<3>),
            _ => app,
        })
    })
}
