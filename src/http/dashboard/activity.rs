//! The read-only routes below `/cluster`: problems, methods, top actors, jobs, sends, and one
//! actor. Only the redacted state needs a quorum. No route has the arguments of a call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::inspect::{
    ClusterActivity, ClusterStatus, Diagnosis, Listing, TopActor, TopOrder, TypeInfo,
};
use crate::{Inspector, NodeName};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::super::actors::ActorsApi;
use super::super::guard::TokenScope;
use super::super::problem::{Problem, answer};
use super::cache::TtlCache;
use super::visibility::KeyVisibility;

/// The timeout for a member's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
const CACHE_TTL: Duration = Duration::from_millis(1_500);
/// The limit on the top actors, the jobs and the sends in a response.
const ROWS_MAX: usize = 50;
/// The concurrency limit of `/cluster/actor`, which has no cache.
const INSPECTIONS_MAX: usize = 4;
/// How long a further request waits for a permit, before it is refused.
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(1);

struct ActivityApi {
    /// Redacts each state.
    actors: Arc<ActorsApi>,
    types: TtlCache<Listing<TypeInfo>>,
    activity: TtlCache<(ClusterStatus, ClusterActivity)>,
    /// One for each order.
    tops: [TtlCache<Listing<TopActor>>; TopOrder::ALL.len()],
    inspections: Semaphore,
}

#[derive(Serialize)]
struct DiagnosedActivity {
    /// As `cluster status` counts them.
    problem_count: usize,
    /// The state of each node in `cluster status`.
    states: BTreeMap<NodeName, String>,
    #[serde(flatten)]
    diagnosis: Diagnosis,
    #[serde(flatten)]
    activity: ClusterActivity,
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

pub(in super::super) fn routes(actors: &ActorsApi) -> Router {
    let api = ActivityApi {
        actors: actors.redacting(actors.types.clone()),
        types: TtlCache::new(CACHE_TTL),
        activity: TtlCache::new(CACHE_TTL),
        tops: TopOrder::ALL.map(|_| TtlCache::new(CACHE_TTL)),
        inspections: Semaphore::new(INSPECTIONS_MAX),
    };
    Router::new()
        .route("/cluster/activity", get(activity))
        .route("/cluster/top", get(top))
        .route("/cluster/actor", get(actor))
        .route("/cluster/state", get(state))
        .with_state(Arc::new(api))
}

async fn activity(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
) -> Response {
    let refresh = Box::pin(api.inspector().status_with_activity());
    let (status, mut activity) = api.activity.get(refresh).await;
    let visibility = KeyVisibility::new(scope, &api.actors.types, &activity.types.items);
    // The texts of the problems quote the lists, so the lists are masked first.
    visibility.mask_activity(&mut activity);
    let diagnosis = activity.diagnose(SystemTime::now());
    activity.top = activity.top.truncated(0);
    activity.handlers = activity.handlers.truncated(0);
    activity.jobs = activity.jobs.truncated(ROWS_MAX);
    activity.sends = activity.sends.truncated(ROWS_MAX);
    let states = status.nodes.into_iter().map(|row| (row.node, row.state));
    answer(&DiagnosedActivity {
        problem_count: status.problem_count,
        states: states.collect(),
        diagnosis,
        activity,
    })
}

async fn top(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
    query: Result<Query<TopParameters>, QueryRejection>,
) -> Result<Response, Problem> {
    let order = query.map_err(Problem::bad)?.by;
    let top = api.tops[order as usize].get(api.inspector().top(order, ROWS_MAX));
    let (mut top, visibility) = join(top, api.visibility(scope)).await;
    visibility.mask_top(&mut top.items);
    Ok(answer(&top))
}

async fn actor(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
    query: Result<Query<ActorParameters>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(ActorParameters { actor_type, key }) = query.map_err(Problem::bad)?;
    let visibility = api.check_page(scope, &actor_type).await?;
    let permit = timeout(PERMIT_WAIT_MAX, api.inspections.acquire()).await;
    let _permit = permit.map_err(|_| Problem::busy("inspections of actors in progress"))?;
    let details = api.inspector().actor(&actor_type, &key).await;
    let mut details = details.map_err(Problem::bad)?;
    visibility.mask_jobs(&mut details.jobs);
    visibility.mask_sends(&mut details.sends);
    visibility.mask_dead_letters(&mut details.dead_letters);
    Ok(answer(&details))
}

async fn state(
    State(api): State<Arc<ActivityApi>>,
    Extension(scope): Extension<TokenScope>,
    query: Result<Query<ActorParameters>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(ActorParameters { actor_type, key }) = query.map_err(Problem::bad)?;
    api.check_page(scope, &actor_type).await?;
    api.actors.read((&actor_type, &key), true).await
}

impl ActivityApi {
    fn inspector(&self) -> Inspector<'_> {
        self.actors.node.inspect().timeout(REPLY_TIMEOUT)
    }

    async fn visibility(&self, scope: TokenScope) -> KeyVisibility {
        let hosted = self.types.get(self.inspector().types()).await;
        KeyVisibility::new(scope, &self.actors.types, &hosted.items)
    }

    /// Refuses an actor's page if the token cannot list the keys of its type, since any answer
    /// would confirm a guessed key.
    async fn check_page(
        &self,
        scope: TokenScope,
        actor_type: &str,
    ) -> Result<KeyVisibility, Problem> {
        let visibility = self.visibility(scope).await;
        let is_exposed = self.actors.types.get(actor_type).is_ok();
        if visibility.shows(actor_type) || (is_exposed && scope == TokenScope::Full) {
            return Ok(visibility);
        }
        Err(Problem::forbidden(format_args!(
            "this token sees no actors of the type '{actor_type}'; use the command 'actor show'"
        )))
    }
}
