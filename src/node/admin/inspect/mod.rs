//! Asks all nodes at once, and merges their replies. This needs no quorum, and each node that does
//! not answer is named.
//!
//! | file | job |
//! | --- | --- |
//! | `query.rs` | asks one node, and answers for it |
//! | `status.rs` | makes the status of the cluster |
//! | `run_job.rs` | ends the backoff of a job |
//! | `actor.rs` | describes an actor from its copies |

mod actor;
mod query;
mod run_job;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join3};
use futures_util::stream::{self, StreamExt};
use serde::de::DeserializeOwned;

use super::requests::peers::NodeQuery;
use crate::gen_server::GenServer;
use crate::inspect::work::{JobInfo, SlowHandler, WaitingSends};
use crate::inspect::{
    ActorDetails, ClusterActivity, ClusterStatus, LISTED_MAX, Listing, MethodStats, OnNode,
    TopActor, TopOrder, TypeInfo, UnansweredNode,
};
use crate::log::one_line;
use crate::protocol::types::{ActorKind, Key, NodeName};
use crate::vitals::{Alarm, AlarmKind, Vitals};

use crate::node::Node;
use crate::node::unreadable::Unreadable;

/// How long a node has for its reply, by default.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How many nodes get a query at a time, since each takes a connection. The others wait.
const ASKED_MAX: usize = 32;

/// The views of the whole cluster: see [`Node::inspect`].
#[derive(Clone, Copy, Debug)]
pub struct Inspector<'a> {
    node: &'a Node,
    timeout: Duration,
}

impl Node {
    /// The views of the whole cluster, for the shell and the dashboard.
    #[doc(hidden)]
    pub fn inspect(&self) -> Inspector<'_> {
        Inspector {
            node: self,
            timeout: TIMEOUT,
        }
    }

    /// Applies [`GenServer::redact`] to a state, with a sample call of each method.
    ///
    /// # Errors
    /// This node does not host the type, no sample call can be built, or the application panics.
    #[doc(hidden)]
    pub fn redact<G: GenServer>(&self, mut state: G::State) -> Result<G::State, String> {
        if !G::MAY_REDACT {
            return Ok(state);
        }
        let hosted = self.shared.types.get(&ActorKind::of(G::NAME));
        let hosted = hosted.ok_or("this node does not host its type")?;
        hosted.redact(&mut state)?;
        Ok(state)
    }

    /// The [`vitals`](Self::vitals) of any member. None if it cannot be reached. Each request
    /// opens a connection of its own, and blocks if the member hangs, so use a timeout.
    pub async fn vitals_of(&self, member: &NodeName) -> Option<Vitals> {
        NodeQuery::Vitals.ask(self, member).await.ok()
    }
}

impl Inspector<'_> {
    /// Sets how long a node has for its reply.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The nodes, their alarms, and the problems that may have no alarm.
    pub async fn status(self) -> ClusterStatus {
        self.status_with_activity().await.0
    }

    /// The status, and the listings in which its problems were found.
    pub(crate) async fn status_with_activity(self) -> (ClusterStatus, ClusterActivity) {
        let vitals = self.ask_all(NodeQuery::Vitals);
        let identities = self.ask_all(NodeQuery::Identity);
        let (vitals, identities, activity) = join3(vitals, identities, self.activity()).await;
        let alarms = alarms_in(&vitals.items);
        let status = status::merge(self.node, vitals, identities, alarms, &activity);
        (status, activity)
    }

    /// The listings in which problems are found, without secret keys.
    pub async fn activity(self) -> ClusterActivity {
        let top = self.top(TopOrder::Time, TopOrder::LIMIT_MAX);
        let load = join3(self.types(), self.methods(), top);
        let work = join3(self.slow_handlers(), self.jobs(), self.sends());
        let ((types, methods, top), (handlers, jobs, sends)) = Box::pin(join(load, work)).await;
        let mut activity = ClusterActivity {
            types,
            methods,
            top,
            handlers,
            jobs,
            sends,
        };
        activity.hide_secret_keys();
        activity
    }

    /// The alarms, the most severe first.
    pub async fn alarms(self) -> Listing<OnNode<Alarm>> {
        let vitals = self.ask_all(NodeQuery::Vitals).await;
        let alarms = alarms_in(&vitals.items);
        vitals.map(|_| alarms).truncated(LISTED_MAX)
    }

    /// The figures of each method, summed over the nodes.
    pub async fn methods(self) -> Listing<MethodStats> {
        let rows = self.list::<MethodStats>(NodeQuery::Methods).await;
        rows.map(|rows| MethodStats::merge(rows.into_iter().map(|row| row.item)))
            .truncated(LISTED_MAX)
    }

    /// The actors with the most load.
    pub async fn top(self, order: TopOrder, limit: usize) -> Listing<TopActor> {
        let rows = self.list::<TopActor>(NodeQuery::Top(order, limit)).await;
        let mut top = rows.map(|rows| rows.into_iter().map(|row| row.item).collect());
        order.rank(&mut top.items, limit, |actor| actor);
        top
    }

    /// The jobs: first those that have failed, and then the oldest.
    pub async fn jobs(self) -> Listing<OnNode<JobInfo>> {
        let mut rows = self.list::<JobInfo>(NodeQuery::Jobs).await;
        // The former owner of a passivated actor keeps its task until the backoff ends. So two
        // nodes may list a job: keep the latest attempt. A job that waits for another of its name
        // has another time.
        let id = |job: &JobInfo| {
            (
                job.actor_type.clone(),
                job.key.clone(),
                job.name.clone(),
                job.since,
            )
        };
        let mut seen = BTreeSet::new();
        rows = rows.sorted_by(|job| std::cmp::Reverse(job.attempt));
        rows.items.retain(|row| seen.insert(id(&row.item)));
        rows.sorted_by(|job| (job.last_error.is_none(), job.since))
            .truncated(LISTED_MAX)
    }

    /// The waiting sends: first those whose last try has failed, and then the oldest.
    pub async fn sends(self) -> Listing<OnNode<WaitingSends>> {
        let rows = self.list::<WaitingSends>(NodeQuery::Sends).await;
        rows.sorted_by(|sends| (sends.reason.is_none(), sends.since))
            .truncated(LISTED_MAX)
    }

    /// The slow handlers, the oldest first.
    pub async fn slow_handlers(self) -> Listing<OnNode<SlowHandler>> {
        let rows = self.list::<SlowHandler>(NodeQuery::SlowHandlers).await;
        rows.sorted_by(|handler| handler.since)
            .truncated(LISTED_MAX)
    }

    /// The items that the nodes cannot read, the oldest first.
    pub async fn unreadable(self) -> Listing<OnNode<Unreadable>> {
        let rows = self.list::<Unreadable>(NodeQuery::Unreadable).await;
        rows.sorted_by(|item| item.since).truncated(LISTED_MAX)
    }

    /// The actor types, sorted by name.
    pub async fn types(self) -> Listing<TypeInfo> {
        let rows = self.list::<TypeInfo>(NodeQuery::Types).await;
        rows.map(|rows| {
            let mut hosts = BTreeMap::<TypeInfo, Vec<NodeName>>::new();
            for row in rows {
                hosts.entry(row.item).or_default().push(row.node);
            }
            let with_hosts = |(info, hosts)| TypeInfo { hosts, ..info };
            hosts.into_iter().map(with_hosts).collect()
        })
    }

    /// Describes an actor. This neither activates it nor waits in its mailbox.
    ///
    /// # Errors
    /// The type is unknown, or the key is invalid.
    pub async fn actor(self, actor_type: &str, key: &str) -> Result<ActorDetails, String> {
        self.key_of(actor_type, key)?;
        let query = NodeQuery::Actor(actor_type.to_owned(), key.to_owned());
        let details = actor::merge(self.ask_all(query).await);
        Ok(ActorDetails {
            actor_type: actor_type.to_owned(),
            key: key.to_owned(),
            ..details
        })
    }

    fn key_of(self, actor_type: &str, key: &str) -> Result<Key, String> {
        let key = query::key_of(actor_type, key)?;
        let types = self.node.shared.type_names();
        if types.contains_key(&key.kind()) || actor_type.starts_with('#') {
            return Ok(key);
        }
        let name = one_line(actor_type);
        Err(format!("there is no actor type '{name}'; see 'type list'"))
    }

    /// Concatenates the lists of all nodes.
    async fn list<T: DeserializeOwned>(self, query: NodeQuery) -> Listing<OnNode<T>> {
        let replies = self.ask_all::<Listing<T>>(query).await;
        let mut all = Listing::of(Vec::new());
        all.unanswered = replies.unanswered;
        for OnNode { node, item: list } in replies.items {
            all.omitted = all.omitted.saturating_add(list.omitted);
            all.items.extend(OnNode::each(&node, list.items));
        }
        all
    }

    /// The reply of each member, and of each node that is awaited or missing. While the cluster
    /// starts, the running nodes are no members yet, so all linked ones are asked.
    async fn ask_all<T: DeserializeOwned>(self, query: NodeQuery) -> Listing<OnNode<T>> {
        let view = self.node.view();
        let awaits_cluster = view.awaits_cluster();
        let mut nodes = BTreeSet::from_iter(view.members.into_iter().chain(view.waiting_for));
        nodes.insert(self.node.name().clone());
        nodes.extend(status::missing(self.node));
        // Such a node still runs, and its alarms say what is wrong with its disk.
        let stopped = self.node.stopped_members().into_iter();
        nodes.extend(
            stopped
                .filter(|member| member.has_stepped_out)
                .map(|member| member.node),
        );
        if awaits_cluster && let Some(net) = self.node.shared.net() {
            nodes.extend(net.linked());
        }
        self.ask_each(nodes, query).await
    }

    pub(super) async fn vitals_from(self, nodes: BTreeSet<NodeName>) -> Listing<OnNode<Vitals>> {
        self.ask_each(nodes, NodeQuery::Vitals).await
    }

    async fn ask_each<T: DeserializeOwned>(
        self,
        nodes: BTreeSet<NodeName>,
        query: NodeQuery,
    ) -> Listing<OnNode<T>> {
        let missing = status::missing(self.node);
        let mut asked = Vec::new();
        for node in &nodes {
            // The block delays the start of the timeout until the node is asked.
            let reply = query.ask(self.node, node);
            asked.push(async move { tokio::time::timeout(self.timeout, reply).await });
        }
        let replies: Vec<_> = stream::iter(asked).buffered(ASKED_MAX).collect().await;
        let mut all = Listing::of(Vec::new());
        for (node, reply) in nodes.into_iter().zip(replies) {
            let reason = match reply {
                Ok(Ok(item)) => {
                    all.items.push(OnNode { node, item });
                    continue;
                }
                _ if missing.contains(&node) => "it is missing".to_owned(),
                Ok(Err(reason)) => reason,
                Err(_) => format!("it was silent for {:?}", self.timeout),
            };
            all.unanswered.push(UnansweredNode { node, reason });
        }
        all
    }
}

fn alarms_in(vitals: &[OnNode<Vitals>]) -> Vec<OnNode<Alarm>> {
    let mut alarms = Vec::new();
    for reply in vitals {
        alarms.extend(OnNode::each(&reply.node, reply.item.alarms.clone()));
    }
    let rank = |alarm: &Alarm| AlarmKind::ALL.iter().position(|kind| *kind == alarm.kind);
    alarms.sort_by_key(|row| rank(&row.item));
    alarms
}
