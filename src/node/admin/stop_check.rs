//! Checks whether a given member may stop, with both the data and the service safe.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::requests::peers::NodeQuery;
use super::stop_error::StopCheckError;
use crate::error::Failure;
use crate::info::ViewInfo;
use crate::inspect::UnansweredNode;
use crate::log::one_line;
use crate::node::Node;
use crate::node::alarms::members;
use crate::node::unreadable::Unreadable;
use crate::protocol::types::{Epoch, Key, NodeName, is_page};
use crate::protocol::view::SERVING_MIN;
use crate::saved::kind_of;
use crate::vitals::{AlarmKind, Vitals};

/// The timeout for a member's vitals.
const VITALS_TIMEOUT: Duration = Duration::from_secs(3);

/// The disks have at least this long for the latest changes.
const FLUSH_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// The pause between two checks.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A sample has so many actors of each type, and at most so many that a node lists as unreadable.
const SAMPLED_PER_TYPE: usize = 32;
const SAMPLED_LISTED_MAX: usize = 256;

/// The timeout for a member's reading of a sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The alarms of a member that cannot take over the share of another.
const NO_HEADROOM: [AlarmKind; 3] = [
    AlarmKind::NoFailoverRoom,
    AlarmKind::MemoryFull,
    AlarmKind::DiskFull,
];

impl Node {
    /// Waits until `node` (a short or full name) may stop without harm to the data or the service.
    /// Any member can answer for any other. These are the conditions:
    ///
    /// - All copies are in place, and on the disks of the members that have one, as for
    ///   [`wait_safe`](Self::wait_safe). Only the disk of `node` itself may have failed, and it is
    ///   not the last working one.
    /// - At least two other members remain, and they host all actor types. If each member has a
    ///   copy of every actor, as three do with two backups, one copy is missing during the stop.
    /// - Each of them answers now, is not leaving, and has the memory and the disk space to take
    ///   over.
    /// - Those that have started after `node` can read what it can, in a sample of each actor type.
    ///   They list what they cannot read. This condition comes last, and is not waited for.
    ///
    /// The check runs at least once, so it can exceed `max_wait` by some seconds. It reserves
    /// nothing: stop one node at a time. An unknown node may be restarting, so the check waits for
    /// it too.
    ///
    /// # Errors
    /// See [`StopCheckError`].
    #[doc(alias = "rolling restart")]
    pub async fn ok_to_stop(&self, node: &str, max_wait: Duration) -> Result<(), StopCheckError> {
        let began = Instant::now();
        loop {
            let view = self.view();
            let node = self.full_name(node, &view.members)?;
            if view.has_stepped_out && view.members == [node.clone()] {
                return Ok(());
            }
            let error = if view.serves_all() && !view.members.contains(&node) {
                let missing = self.missing_members();
                let stopped = self.stopped_members();
                if missing.iter().any(|member| member.node == node)
                    || stopped.iter().any(|member| member.node == node)
                {
                    return Ok(());
                }
                Failure::Unknown(node).into()
            } else {
                let remaining = max_wait.saturating_sub(began.elapsed());
                let check = async {
                    self.check_without(&node, &view).await?;
                    if !self.flush(remaining.max(FLUSH_TIMEOUT_MIN)).await {
                        return Err("the disks lack the latest changes; look for a slow disk in 'cluster status', and ask again".to_owned());
                    }
                    let unreadable = self.only_readable_by(&node, &view).await?;
                    // A member may have failed meanwhile.
                    self.check_without(&node, &view).await.map(|()| unreadable)
                };
                match Box::pin(check).await {
                    Ok(None) => return Ok(()),
                    Ok(Some((member, item))) => {
                        let item = Box::new(item);
                        return Err(StopCheckError::Unreadable { node, member, item });
                    }
                    Err(reason) => StopCheckError::NotSafe { node, reason },
                }
            };
            if began.elapsed() >= max_wait || self.is_leaving() {
                return Err(error);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Checks that enough members would serve writes after this node has left for good.
    pub(crate) fn check_leave(&self) -> Result<(), String> {
        let view = self.view();
        let failed = self.shared.disk.failed();
        let is_absent = |name: &NodeName| {
            view.leaving.contains(name) || view.waiting_for.contains(name) || failed.contains(name)
        };
        let others = view.members.iter().filter(|name| *name != self.name());
        let remaining = others.filter(|name| !is_absent(name)).count();
        // A node that is in no cluster has a view of its own, with the first epoch.
        if remaining >= SERVING_MIN || view.epoch == Epoch(1) {
            return Ok(());
        }
        Err(format!(
            "the cluster needs {SERVING_MIN} nodes to serve, and this would leave {remaining} that can take writes; nothing was done; first solve the problems in 'cluster status' or add a node, or type 'node leave --force'"
        ))
    }

    /// The warning that goes with a successful [`wait_safe`](Self::wait_safe), if the next stop
    /// could end the service.
    pub(in crate::node) fn stop_warning(&self) -> Option<String> {
        self.shared.net()?;
        let view = self.view();
        let last_host = || {
            view.members
                .iter()
                .find_map(|member| last_host(&view, member))
        };
        let reason = self
            .too_few(&view)
            .or_else(|| Some(members::missing(&self.shared, &view)?.to_string()))
            .or_else(last_host)?;
        Some(format!(
            "the data is safe, but {reason}; ask 'node ok-to-stop NODE' before you stop a node"
        ))
    }

    /// Checks that the members of `view` can go on without `node`.
    async fn check_without(&self, node: &NodeName, view: &ViewInfo) -> Result<(), String> {
        // This comes first, since too few members may never have all copies.
        if let Some(reason) = self.too_few(view) {
            return Err(reason);
        }
        if let Some(reason) = self.unsafe_reason(Some(node)) {
            return Err(format!("{reason}; see 'alarm list', and ask again"));
        }
        if let Some(reason) = last_host(view, node) {
            return Err(reason);
        }
        let mut disks = self.disks();
        disks.retain(|disk| disk.behind.is_some() && !disk.is_given_up);
        if disks.iter().map(|disk| &disk.node).eq([node]) {
            return Err("it has the last working disk; first add a node with a disk".to_owned());
        }
        // The view still has a member that has just died, so each must answer.
        let others = view.members.iter().filter(|member| *member != node);
        let others = others.cloned().collect();
        let inspector = self.inspect().timeout(VITALS_TIMEOUT);
        let vitals = inspector.vitals_from(others).await;
        if let Some(UnansweredNode { node, .. }) = vitals.unanswered.first() {
            return Err(format!(
                "{node} does not answer; see whether it runs and can be reached, and ask again"
            ));
        }
        let mut replies = vitals.items.iter();
        replies.try_for_each(|reply| check_member(&reply.node, &reply.item, view))
    }

    /// An item that `node` can read, with a member that has started later and cannot. What neither
    /// can read does not count, or no fix could be deployed.
    async fn only_readable_by(
        &self,
        node: &NodeName,
        view: &ViewInfo,
    ) -> Result<Option<(NodeName, Unreadable)>, String> {
        let conditions = self.shared.members.conditions();
        let members = conditions.members.iter();
        let own = members.clone().find(|member| member.name == *node);
        let later =
            members.filter(|member| own.is_some_and(|own| member.incarnation > own.incarnation));
        let later: Vec<_> = later.map(|member| &member.name).collect();
        if later.is_empty() || !conditions.guards_stored_values() {
            return Ok(None);
        }
        let query = NodeQuery::ReadSample(self.sample(node, view).await?);
        let reads: Vec<_> = later
            .iter()
            .map(|member| self.ask_to_read(member, &query))
            .collect();
        let failed = try_join_all(reads).await?;
        if failed.iter().all(Vec::is_empty) {
            return Ok(None);
        }
        let of_node = self.ask_to_read(node, &query).await?;
        let is_readable = |item: &Unreadable| {
            of_node.iter().all(|own| {
                (&own.actor_type, &own.key, own.kind, &own.name)
                    != (&item.actor_type, &item.key, item.kind, &item.name)
            })
        };
        Ok(later.into_iter().zip(failed).find_map(|(member, items)| {
            Some((member.clone(), items.into_iter().find(is_readable)?))
        }))
    }

    /// The hashes of some actors of each type that `node` hosts.
    async fn sample(&self, node: &NodeName, view: &ViewInfo) -> Result<Vec<u64>, String> {
        let listed = self
            .inspect()
            .timeout(VITALS_TIMEOUT)
            .unreadable()
            .await
            .items;
        let mut hashes = Vec::new();
        for (actor_type, hosts) in &view.hosts {
            let kind = kind_of(actor_type);
            if is_page(kind) || !hosts.contains(node) {
                continue;
            }
            let names = self.names_of(actor_type, "");
            let keys = names.page("", SAMPLED_PER_TYPE).await;
            let keys = keys.map_err(|error| format!("its actors cannot be listed: {error}"))?;
            let listed = listed
                .iter()
                .filter(|listed| listed.item.actor_type == *actor_type);
            let listed = listed
                .map(|listed| &listed.item.key)
                .take(SAMPLED_LISTED_MAX);
            hashes.extend(
                keys.iter()
                    .chain(listed)
                    .map(|key| Key::new(kind, key.as_str()).hash()),
            );
        }
        Ok(hashes)
    }

    async fn ask_to_read(
        &self,
        member: &NodeName,
        query: &NodeQuery,
    ) -> Result<Vec<Unreadable>, String> {
        let reply = timeout(SAMPLE_TIMEOUT, query.ask(self, member)).await;
        let reply = reply.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        reply.map_err(|why| {
            format!("{member} has not read a sample of the actors: {why}; ask again")
        })
    }

    /// The reason and the advice, if the cluster can spare no member.
    fn too_few(&self, view: &ViewInfo) -> Option<String> {
        let remaining = view.members.len() - 1;
        (remaining < SERVING_MIN).then(|| {
            let remedy = match self.missing_members().first() {
                Some(member) => format!("start {}, which is missing, or add a node", member.node),
                None => "start a stopped node, or add one".to_owned(),
            };
            format!("the cluster needs {SERVING_MIN} nodes to serve, and a stop would leave {remaining}; first {remedy}")
        })
    }
}

/// Checks that `member` can take over now.
fn check_member(member: &NodeName, vitals: &Vitals, view: &ViewInfo) -> Result<(), String> {
    if !vitals.is_ready {
        return Err(format!(
            "{member} is leaving, or does not serve; ask again when it has left or serves"
        ));
    }
    if vitals.epoch != view.epoch.0 {
        return Err("the view changes; ask again".to_owned());
    }
    let mut alarms = vitals.alarms.iter();
    match alarms.find(|alarm| NO_HEADROOM.contains(&alarm.kind)) {
        Some(alarm) => Err(format!(
            "{member} has the alarm {}: {}",
            alarm.kind.name(),
            one_line(&alarm.text)
        )),
        None => Ok(()),
    }
}

/// The reason and the advice, if only `node` hosts some actor type.
fn last_host(view: &ViewInfo, node: &NodeName) -> Option<String> {
    let mut types = view.hosts.iter();
    let (actor_type, _) = types.find(|(_, hosts)| hosts.iter().eq([node]))?;
    Some(format!(
        "only {node} hosts the type '{}'; first start another node that hosts it",
        one_line(actor_type)
    ))
}
