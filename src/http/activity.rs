//! The read-only views below `/cluster`: methods, top actors, jobs, sends, and one actor. They need
//! no quorum. None has a state, an event or the arguments of a call.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::future::{join, join5};
use serde::{Deserialize, Serialize};
use statekeeper::inspect::{Listing, MethodStats, OnNode, TopActor, TopOrder, TypeInfo};
use statekeeper::{Inspector, JobInfo, Node, WaitingSends};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::cache::ViewCache;
use super::guard::TokenScope;
use super::problem::{Problem, answer};
use super::visibility::KeyVisibility;

/// The timeout for a member's reply.
const ASK_MAX: Duration = Duration::from_secs(1);
const CACHE_TTL: Duration = Duration::from_millis(1_500);
/// The limit on the top actors, the jobs and the sends in a response.
const ROWS_MAX: usize = 50;
/// The concurrency limit of `/cluster/actor`, which has no cache. A further request waits for
/// [`ASK_MAX`], and is then refused.
const INSPECTIONS_MAX: usize = 4;

struct ActivityApi {
    node: Node,
    exposed: Vec<&'static str>,
    activity: ViewCache<ClusterActivity>,
    /// One for each order.
    tops: [ViewCache<Listing<TopActor>>; TopOrder::ALL.len()],
    inspections: Semaphore,
}

#[derive(Clone, Serialize)]
struct ClusterActivity {
    /// The Unix time of this node. A browser's clock may differ.
    at_ms: u64,
    types: Listing<TypeInfo>,
    methods: Listing<MethodStats>,
    top: Listing<TopActor>,
    jobs: Listing<OnNode<JobInfo>>,
    sends: Listing<OnNode<WaitingSends>>,
}

#[derive(Deserialize)]
struct TopParameters {
    #[serde(default)]
    by: TopOrder,
}

#[derive(Deserialize)]
struct ActorParameters {
    #[serde(rename = "type")]
    actor_type: String,
    key: String,
}

pub(super) fn routes(node: &Node, exposed: Vec<&'static str>) -> Router {
    let api = ActivityApi {
        node: node.clone(),
        exposed,
        activity: ViewCache::new(CACHE_TTL),
        tops: TopOrder::ALL.map(|_| ViewCache::new(CACHE_TTL)),
        inspections: Semaphore::new(INSPECTIONS_MAX),
    };
    Router::new()
        .route("/cluster/activity", get(activity))
        .route("/cluster/top", get(top))
        .route("/cluster/actor", get(actor))
        .with_state(Arc::new(api))
}

async fn activity(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
) -> Response {
    let mut activity = api.activity().await;
    let visibility = KeyVisibility::new(scope, &api.exposed, &activity.types.items);
    visibility.mask_methods(&mut activity.methods.items);
    visibility.mask_top(&mut activity.top.items);
    visibility.mask_jobs(activity.jobs.items.iter_mut().map(|row| &mut row.item));
    visibility.mask_sends(activity.sends.items.iter_mut().map(|row| &mut row.item));
    answer(&activity)
}

async fn top(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
    query: Result<Query<TopParameters>, QueryRejection>,
) -> Result<Response, Problem> {
    let order = query.map_err(Problem::bad)?.by;
    let (mut top, activity) = join(api.top(order), api.activity()).await;
    KeyVisibility::new(scope, &api.exposed, &activity.types.items).mask_top(&mut top.items);
    Ok(answer(&top))
}

async fn actor(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
    query: Result<Query<ActorParameters>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(ActorParameters { actor_type, key }) = query.map_err(Problem::bad)?;
    let types = api.activity().await.types;
    let visibility = KeyVisibility::new(scope, &api.exposed, &types.items);
    // Any answer would confirm a guessed key.
    if !visibility.shows(&actor_type) {
        return Err(Problem::forbidden(format_args!(
            "this token sees no actors of the type '{actor_type}'; use the command 'actor show'"
        )));
    }
    let permit = timeout(ASK_MAX, api.inspections.acquire()).await;
    let _permit = permit.map_err(|_| Problem::busy("inspections of actors in progress"))?;
    let details = api.inspector().actor(&actor_type, &key).await;
    let mut details = details.map_err(Problem::bad)?;
    visibility.mask_jobs(&mut details.jobs);
    visibility.mask_sends(&mut details.sends);
    Ok(answer(&details))
}

impl ActivityApi {
    fn inspector(&self) -> Inspector<'_> {
        self.node.inspect().timeout(ASK_MAX)
    }

    async fn top(&self, order: TopOrder) -> Listing<TopActor> {
        let refresh = self.inspector().top(order, ROWS_MAX);
        self.tops[order as usize].get(refresh).await
    }

    async fn activity(&self) -> ClusterActivity {
        self.activity.get(Box::pin(self.collect())).await
    }

    async fn collect(&self) -> ClusterActivity {
        let inspector = self.inspector();
        let (types, methods, top, jobs, sends) = join5(
            inspector.types(),
            inspector.methods(),
            self.top(TopOrder::Time),
            inspector.jobs(),
            inspector.sends(),
        )
        .await;
        ClusterActivity {
            at_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            types,
            methods,
            top,
            jobs: first_rows(jobs),
            sends: first_rows(sends),
        }
    }
}

fn first_rows<T>(mut listing: Listing<T>) -> Listing<T> {
    let excess = listing.items.len().saturating_sub(ROWS_MAX);
    listing.omitted = listing.omitted.saturating_add(excess);
    listing.items.truncate(ROWS_MAX);
    listing
}
