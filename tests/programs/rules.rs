//! The application of the table of rules against interfaces. It sets no option.

use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};
use statekeeper::http::{IdempotencyKey, TypedApi};
use statekeeper::{BoxError, CallError, Context, Node, Server};

#[derive(Default, Serialize, Deserialize)]
struct Till(u64);

#[statekeeper::actor(name = "till")]
impl Till {
    #[public]
    fn deposit(
        &mut self,
        amount: u64,
        #[serde(default)] tags: Vec<String>,
        #[serde(default)] dry_run: bool,
    ) -> u64 {
        self.0 += u64::from(!dry_run) * (amount + tags.len() as u64);
        self.0
    }

    #[public]
    fn balance(&self) -> u64 {
        self.0
    }

    #[public]
    fn fail(&mut self, cx: &Context<Self>, panics: bool) -> Result<u64, BoxError> {
        assert!(!panics, "{} has panicked", cx.key());
        Err(format!("{} has no card", cx.key()).into())
    }

    fn refund(&mut self) -> u64 {
        std::mem::take(&mut self.0)
    }
}

async fn ask(till: Server<TillActor>, call: TillCall) -> Result<Json<u64>, CallError> {
    till.call(|_| call).await.map(Json)
}

/// A route that uses the header `Idempotency-Key`, as the manual shows.
async fn own_route(
    State(node): State<Node>,
    Path(key): Path<String>,
    id: IdempotencyKey,
    Json(call): Json<TillCall>,
) -> Result<Json<u64>, CallError> {
    ask(node.actor::<TillActor>(&key).with_id(id.id("till")), call).await
}

/// A call from Rust, with its result as JSON. The id `none` stands for no id.
async fn from_rust(
    State(node): State<Node>,
    Path((key, id)): Path<(String, String)>,
    Json(call): Json<TillCall>,
) -> Json<Result<u64, String>> {
    let till = node.actor::<TillActor>(&key);
    let till = if id == "none" { till } else { till.with_id(id) };
    Json(
        ask(till, call)
            .await
            .map(|reply| reply.0)
            .map_err(|error| error.to_string()),
    )
}

fn main() -> std::process::ExitCode {
    app::main(async |options| {
        let api = TypedApi::new("/actors").expose::<Till>().allow_all();
        let app = App::new(options).register(Till::actor()).expose::<Till>();
        Ok(app.routes_with_api(api, |node, api| {
            Router::new()
                .route("/own/{key}", post(own_route))
                .route("/rust/{key}/{id}", post(from_rust))
                .nest_service("/actors", api)
                .with_state(node)
        }))
    })
}
