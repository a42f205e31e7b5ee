//! The liveness and readiness probes, `/healthz` and `/readyz`. They need no token, so their
//! responses contain no names.

use std::sync::Arc;
use std::time::Duration;

use crate::Node;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use futures_util::FutureExt;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::problem::{self, Problem};
use super::retry_after;

/// The liveness timeout: a node whose internal tasks take longer to respond counts as hung.
const RESPOND_MAX: Duration = Duration::from_secs(5);

/// How long a successful liveness check is cached. Unauthenticated clients must not be able to keep
/// the shards busy.
const CACHE_TTL: Duration = Duration::from_millis(500);

/// The paths of the liveness probe and the readiness probe.
pub(super) const PATHS: [&str; 2] = ["/healthz", "/readyz"];

/// The code of a failed probe, and of a call to a node that does not serve.
const NOT_SERVING: &str = "not_serving";

struct HealthProbes {
    node: Node,
    /// When the node's internal tasks last responded.
    responded: Mutex<Option<Instant>>,
}

pub(super) fn routes(node: &Node) -> Router {
    let health = HealthProbes {
        node: node.clone(),
        responded: Mutex::default(),
    };
    Router::new()
        .route(PATHS[0], get(alive))
        .route(PATHS[1], get(ready))
        .method_not_allowed_fallback(problem::no_method)
        .with_state(Arc::new(health))
}

async fn alive(State(health): State<Arc<HealthProbes>>) -> Result<&'static str, Problem> {
    let responds = async {
        let mut responded = health.responded.lock().await;
        if responded.is_none_or(|at| at.elapsed() > CACHE_TTL) {
            health.node.respond().await;
            *responded = Some(Instant::now());
        }
    };
    let has_ended = health.node.departed().now_or_never().is_some();
    match !has_ended && timeout(RESPOND_MAX, responds).await.is_ok() {
        true => Ok("alive\n"),
        false => Err(not_serving(
            "this node hangs, or has stopped; start it again",
        )),
    }
}

async fn ready(State(health): State<Arc<HealthProbes>>) -> Result<&'static str, Problem> {
    match health.node.is_ready() {
        true => {
            retry_after::end_outage(NOT_SERVING);
            Ok("ready\n")
        }
        false => Err(not_serving(
            "this node is leaving, or does not serve; ask another node; its command 'view' says why",
        )),
    }
}

fn not_serving(detail: &str) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, NOT_SERVING, detail)
}
