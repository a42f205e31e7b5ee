//! The dashboard's backend: `/cluster`, an overview of all members with their vitals, and the
//! routes that kill and start nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures_util::future::{BoxFuture, join_all};
use serde::Deserialize;
use serde_json::{Value, json};
use statekeeper::{CallCounts, Node, NodeName, Status};
use tokio::time::{Instant, timeout};

use super::cache::ViewCache;
use super::exposed::ExposedTypes;
use super::guard::TokenScope;
use super::problem::{Problem, answer};
use super::visibility::{HIDDEN_TEXT, KEYLESS_ALARMS};

/// The timeout for a member to report its vitals. The dashboard must keep updating while one hangs.
const ASK_MAX: Duration = Duration::from_millis(400);

/// How long the overview is cached.
const CACHE_TTL: Duration = Duration::from_millis(200);

/// Lets the dashboard kill, start and populate the other nodes of `--cluster`. Each error gives the
/// reason and a remedy.
pub trait Switches: Send + Sync {
    /// The nodes that can be controlled, and whether each runs.
    fn nodes(&self) -> Vec<(NodeName, bool)>;

    /// Kills a node, or starts it.
    fn switch<'a>(&'a self, node: &'a NodeName, on: bool) -> BoxFuture<'a, Result<(), String>>;

    /// Creates a player on that node unless it exists, so that the dashboard can show its failover.
    fn create<'a>(
        &'a self,
        node: &'a NodeName,
        player: &'a str,
    ) -> BoxFuture<'a, Result<(), String>>;
}

struct ClusterApi {
    node: Node,
    types: Vec<&'static str>,
    callable_types: Vec<&'static str>,
    switches: Option<Arc<dyn Switches>>,
    start: Instant,
    full: ViewCache<Value>,
    read_only: ViewCache<Value>,
}

#[derive(Deserialize)]
struct NodePath {
    node_name: String,
    #[serde(default)]
    player_name: String,
}

pub(super) fn routes(
    node: &Node,
    types: &ExposedTypes,
    switches: Option<Arc<dyn Switches>>,
) -> Router {
    let cluster = ClusterApi {
        node: node.clone(),
        types: types.names(),
        callable_types: types.callable_names(),
        switches,
        start: Instant::now(),
        full: ViewCache::new(CACHE_TTL),
        read_only: ViewCache::new(CACHE_TTL),
    };
    Router::new()
        .route("/cluster", get(show))
        .route(
            "/nodes/{node_name}/kill",
            post(async |cluster, path| switch(cluster, path, false).await),
        )
        .route(
            "/nodes/{node_name}/start",
            post(async |cluster, path| switch(cluster, path, true).await),
        )
        .route("/nodes/{node_name}/players/{player_name}", post(create))
        .with_state(Arc::new(cluster))
}

async fn show(
    State(cluster): State<Arc<ClusterApi>>,
    Extension(scope): Extension<TokenScope>,
) -> Response {
    let cache = match scope {
        TokenScope::Full => &cluster.full,
        TokenScope::ReadOnly | TokenScope::Metrics => &cluster.read_only,
    };
    answer(&cache.get(cluster.overview(scope)).await)
}

impl ClusterApi {
    fn switched(&self) -> Vec<(NodeName, bool)> {
        self.switches.iter().flat_map(|it| it.nodes()).collect()
    }

    /// The switches, and the full name of a node that they control.
    fn switches_of(&self, node: &str) -> Result<(Arc<dyn Switches>, NodeName), Problem> {
        let mut names = self.switched().into_iter().map(|(name, _)| name);
        let name = names.find(|name| name.as_str() == node || name.short() == node);
        self.switches.clone().zip(name).ok_or_else(|| {
            let detail =
                format!("'{node}' is not a child process that this node started with --cluster");
            Problem::new(StatusCode::NOT_FOUND, "no_switch", detail)
        })
    }

    async fn overview(&self, scope: TokenScope) -> Value {
        let is_read_only = scope != TokenScope::Full;
        let (view, switched) = (self.node.view(), self.switched());
        let time_ms = self.start.elapsed().as_millis() as u64;
        let missing = self.node.missing_members().into_iter();
        let missing = Vec::from_iter(missing.map(|member| NodeName::new(&*member.node)));
        let others = view
            .waiting_for
            .iter()
            .chain(&missing)
            .chain(switched.iter().map(|(name, _)| name));
        let names: BTreeSet<&NodeName> = view.members.iter().chain(others).collect();
        let describe = async |name: &NodeName| {
            let is_member = view.members.contains(name);
            let mut vitals = match is_member {
                true => timeout(ASK_MAX, self.node.vitals_of(name))
                    .await
                    .ok()
                    .flatten(),
                false => None,
            };
            for alarm in vitals.iter_mut().flat_map(|vitals| &mut vitals.alarms) {
                if is_read_only && !KEYLESS_ALARMS.contains(&alarm.kind) {
                    HIDDEN_TEXT.clone_into(&mut alarm.text);
                }
            }
            let runs = switched
                .iter()
                .find(|(it, _)| it == name)
                .map(|(_, runs)| runs);
            json!({
                "name": name.as_str(),
                "is_member": is_member,
                "is_leaving": view.leaving.contains(name),
                "switch": runs.map(|runs| if *runs { "kill" } else { "start" }),
                "vitals": vitals,
            })
        };
        let bounds = CallCounts::TIMES.iter().map(|time| time.as_micros() as u64);
        json!({
            "node": self.node.name().as_str(),
            "release": env!("CARGO_PKG_VERSION"),
            "status": status_name(view.status),
            "epoch": view.epoch.0,
            "time_ms": time_ms,
            "types": self.types,
            "callable_types": if is_read_only { &[] } else { &self.callable_types[..] },
            "is_read_only": is_read_only,
            "timed_bounds_us": Vec::from_iter(bounds),
            "nodes": join_all(names.into_iter().map(&describe)).await,
        })
    }
}

async fn switch(
    State(cluster): State<Arc<ClusterApi>>,
    path: Result<Path<NodePath>, PathRejection>,
    on: bool,
) -> Result<StatusCode, Problem> {
    let Path(of) = path.map_err(Problem::bad)?;
    let (switches, name) = cluster.switches_of(&of.node_name)?;
    // A client that disconnects must not leave a node half started.
    let switched = tokio::spawn(async move { switches.switch(&name, on).await }).await;
    done(switched.unwrap_or_else(|error| Err(error.to_string())))
}

async fn create(
    State(cluster): State<Arc<ClusterApi>>,
    path: Result<Path<NodePath>, PathRejection>,
) -> Result<StatusCode, Problem> {
    let Path(of) = path.map_err(Problem::bad)?;
    let (switches, name) = cluster.switches_of(&of.node_name)?;
    done(switches.create(&name, &of.player_name).await)
}

fn done(result: Result<(), String>) -> Result<StatusCode, Problem> {
    let failed = |detail| Problem::new(StatusCode::CONFLICT, "not_switched", detail);
    result.map(|()| StatusCode::NO_CONTENT).map_err(failed)
}

fn status_name(status: Status) -> &'static str {
    match status {
        Status::Alone => "alone",
        Status::Joining => "joining",
        Status::Serving => "serving",
        Status::Syncing => "syncing",
        Status::Refusing => "refusing",
        Status::Suspended => "suspended",
        Status::Leaving => "leaving",
    }
}
