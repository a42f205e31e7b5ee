//! The routes of the page, and a stand-in for a load balancer: it gives all requests to one node,
//! until that is killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{Html, IntoResponse};
use axum::routing::{get, post};
use statekeeper::testing::Cluster;
use statekeeper::{BoxError, Node};

use super::answer::{Question, Service};

const NODES: usize = 3;

struct Balancer {
    cluster: Cluster,
    current: AtomicUsize,
}

type Nodes = State<Arc<Balancer>>;

impl Balancer {
    fn node(&self) -> Node {
        self.cluster.node(self.current.load(SeqCst) % NODES)
    }
}

/// Starts the nodes. The service takes `delay` for each word.
pub(crate) async fn start(delay: Duration) -> Result<Router, BoxError> {
    let node = move |config| Node::builder(config).register(Question::actor(Service(delay)));
    let cluster = Cluster::start(NODES, node).await?;
    let current = AtomicUsize::new(0);
    let head = include_str!("../head.html").replace("TITLE", "Answers");
    let page = Html(head + include_str!("page.html"));
    Ok(Router::new()
        .route("/", get(page))
        .route("/questions/{id}", get(follow).post(ask))
        .route("/kill", post(kill))
        .with_state(Arc::new(Balancer { cluster, current })))
}

async fn ask(State(nodes): Nodes, Path(id): Path<String>) -> impl IntoResponse {
    let question = nodes.node().actor::<Question>(&id);
    let asked = question.ask().await;
    asked.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

async fn follow(State(nodes): Nodes, Path(id): Path<String>, request: Parts) -> impl IntoResponse {
    let node = nodes.node();
    let events = node.actor::<Question>(&id).events();
    statekeeper::http::event_stream(&node, events, &request).await
}

/// Kills and restarts the node that has got the requests so far.
async fn kill(State(nodes): Nodes) -> impl IntoResponse {
    let node = nodes.current.fetch_add(1, SeqCst) % NODES;
    let restart = async {
        nodes.cluster.restart(node).await?;
        nodes.cluster.ready().await
    };
    let killed = restart.await.map(|()| format!("Node {node} was killed."));
    killed.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}
