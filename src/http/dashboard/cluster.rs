//! The dashboard's backend: `/cluster`, an overview of all members with their vitals, and the
//! routes that kill and start nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::info::status_name;
use crate::vitals::StoppedMember;
use crate::{CallCounts, Node, NodeName, Vitals};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::super::exposed::ExposedTypes;
use super::super::guard::TokenScope;
use super::super::problem::{Problem, answer};
use super::cache::TtlCache;
use super::visibility::mask_alarms;

/// The timeout for a member to report its vitals. The dashboard must keep updating while one hangs.
const VITALS_TIMEOUT: Duration = Duration::from_millis(400);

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
    types: ExposedTypes,
    switches: Option<Arc<dyn Switches>>,
    start: Instant,
    overview: TtlCache<ClusterOverview>,
}

#[derive(Clone, Serialize)]
struct ClusterOverview {
    node: NodeName,
    release: &'static str,
    status: &'static str,
    epoch: u64,
    time_ms: u64,
    types: Vec<&'static str>,
    callable_types: Vec<&'static str>,
    is_read_only: bool,
    timed_bounds_us: Vec<u64>,
    nodes: Vec<NodeOverview>,
}

#[derive(Clone, Serialize)]
struct NodeOverview {
    name: NodeName,
    is_member: bool,
    is_leaving: bool,
    /// Its state, if it has stopped or stepped out.
    stopped: Option<&'static str>,
    switch: Option<&'static str>,
    vitals: Option<Vitals>,
}

#[derive(Deserialize)]
struct NodePath {
    node_name: String,
    #[serde(default)]
    player_name: String,
}

pub(in super::super) fn routes(
    node: &Node,
    types: &ExposedTypes,
    switches: Option<Arc<dyn Switches>>,
) -> Router {
    let cluster = ClusterApi {
        node: node.clone(),
        types: types.clone(),
        switches,
        start: Instant::now(),
        overview: TtlCache::new(CACHE_TTL),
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
    let mut overview = cluster.overview.get(cluster.collect()).await;
    if scope != TokenScope::Full {
        overview.is_read_only = true;
        overview.types = cluster.types.without_secret_keys().names();
        overview.callable_types.clear();
    }
    for vitals in overview.nodes.iter_mut().flat_map(|node| &mut node.vitals) {
        mask_alarms(scope, &mut vitals.alarms);
    }
    answer(&overview)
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

    async fn collect(&self) -> ClusterOverview {
        let (view, switched) = (self.node.view(), self.switched());
        let time_ms = self.start.elapsed().as_millis() as u64;
        let missing = self.node.missing_members().into_iter();
        let missing = Vec::from_iter(missing.map(|member| member.node));
        let stopped = self.node.stopped_members();
        let others = view
            .waiting_for
            .iter()
            .chain(&missing)
            .chain(stopped.iter().map(|member| &member.node))
            .chain(switched.iter().map(|(name, _)| name));
        let names: BTreeSet<&NodeName> = view.members.iter().chain(others).collect();
        let describe = async |name: &NodeName| {
            let is_member = view.members.contains(name);
            let vitals = match is_member {
                true => timeout(VITALS_TIMEOUT, self.node.vitals_of(name))
                    .await
                    .ok()
                    .flatten(),
                false => None,
            };
            let runs = switched
                .iter()
                .find(|(it, _)| it == name)
                .map(|(_, runs)| runs);
            NodeOverview {
                name: name.clone(),
                is_member,
                is_leaving: view.leaving.contains(name),
                stopped: stopped
                    .iter()
                    .find(|member| member.node == *name)
                    .map(StoppedMember::state),
                switch: runs.map(|runs| if *runs { "kill" } else { "start" }),
                vitals,
            }
        };
        let bounds = CallCounts::TIMES.iter().map(|time| time.as_micros() as u64);
        ClusterOverview {
            node: self.node.name().clone(),
            release: env!("CARGO_PKG_VERSION"),
            status: status_name(view.status),
            epoch: view.epoch.0,
            time_ms,
            types: self.types.names(),
            callable_types: self.types.callable_names(),
            is_read_only: false,
            timed_bounds_us: bounds.collect(),
            nodes: join_all(names.into_iter().map(&describe)).await,
        }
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
