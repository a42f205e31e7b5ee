//! Makes the status of the cluster from the replies of its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::inspect::{
    ClusterActivity, ClusterStatus, Diagnosis, Listing, NodeFigures, NodeSummary, OnNode,
};
use crate::node::Node;
use crate::protocol::types::NodeName;
use crate::vitals::{Alarm, AlarmKind, Vitals};

/// The facts that a node adds to its vitals for the status.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InspectedNode {
    state: String,
    release: String,
    application_release: String,
}

pub(super) fn identity(node: &Node) -> InspectedNode {
    InspectedNode {
        state: node.view().state_name().to_owned(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        application_release: node.application_release().to_owned(),
    }
}

/// The names of the missing members.
pub(super) fn missing(node: &Node) -> Vec<NodeName> {
    let members = node.missing_members().into_iter();
    members.map(|member| member.node).collect()
}

pub(super) fn merge(
    asked: &Node,
    vitals: Listing<OnNode<Vitals>>,
    identities: Listing<OnNode<InspectedNode>>,
    alarms: Vec<OnNode<Alarm>>,
    activity: &ClusterActivity,
) -> ClusterStatus {
    let identities = identities.items.into_iter();
    let mut by_node = BTreeMap::from_iter(identities.map(|row| (row.node, row.item)));
    let Diagnosis { problems, notices } = activity.diagnose(SystemTime::now());
    let mut unanswered = vitals.unanswered.clone();
    unanswered.extend(activity.unanswered().cloned());
    unanswered.sort_by(|one, other| one.node.cmp(&other.node));
    unanswered.dedup_by(|one, other| one.node == other.node);
    let mut unhealthy = BTreeSet::from_iter(unanswered.iter().map(|row| row.node.clone()));

    let serving = vitals.items.iter().filter(|row| row.item.is_ready).count();
    let own = asked.vitals();
    // During an upgrade, only the nodes of 0.2.19 may know of a point.
    let ages = vitals.items.iter().map(|row| row.item.restore_point_age_ms);
    let restore_point_age_ms = own
        .restore_point_age_ms
        .or(ages.flatten().min().filter(|_| own.repositories.is_empty()));
    let mut nodes = Vec::new();
    for OnNode { node, item } in vitals.items {
        if !item.is_ready {
            unhealthy.insert(node.clone());
        }
        let identity = by_node.remove(&node);
        nodes.push(summary(node, &item, identity));
    }
    let missing = missing(asked);
    for silent in vitals.unanswered {
        let state = match missing.contains(&silent.node) {
            true => "missing",
            false => "unreachable",
        };
        unhealthy.insert(silent.node.clone());
        nodes.push(NodeSummary {
            node: silent.node,
            state: state.to_owned(),
            figures: None,
        });
    }
    let stopped = asked.stopped_members();
    for member in &stopped {
        let (node, state) = (member.node.clone(), member.state().to_owned());
        unhealthy.insert(node.clone());
        match nodes.iter_mut().find(|row| row.node == node) {
            Some(row) if row.figures.is_some() => {}
            Some(row) => row.state = state,
            None => nodes.push(NodeSummary {
                node,
                state,
                figures: None,
            }),
        }
    }
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    let problem_count = unhealthy.len()
        + alarm_count(&alarms, !missing.is_empty() || !stopped.is_empty())
        + problems.len();
    ClusterStatus {
        node: asked.name().clone(),
        epoch: asked.view().epoch.0,
        is_healthy: problem_count == 0,
        problem_count,
        serving,
        durability: asked.view().durability,
        stopped,
        restore_point_age_ms,
        repositories: own.repositories,
        nodes,
        alarms,
        problems,
        notices,
        unanswered,
    }
}

/// `identity` is None if the node has answered only the query for its vitals.
fn summary(node: NodeName, vitals: &Vitals, identity: Option<InspectedNode>) -> NodeSummary {
    let identity = identity.unwrap_or_else(|| InspectedNode {
        state: if vitals.is_ready {
            "serving"
        } else {
            "not ready"
        }
        .to_owned(),
        ..InspectedNode::default()
    });
    NodeSummary {
        node,
        state: identity.state,
        figures: Some(NodeFigures {
            release: identity.release,
            application_release: identity.application_release,
            active_actors: vitals.awake,
            actors: vitals.awake + vitals.at_rest + vitals.kept,
            memory_bytes: vitals.memory_used,
            memory_max_bytes: vitals.memory_max,
            disk_behind_ms: vitals.disk_behind_ms,
            disk_sync_ms: vitals.disk_sync_ms,
        }),
    }
}

/// Counts each kind of alarm once. A missing or a stopped member has counted as a node already.
fn alarm_count(alarms: &[OnNode<Alarm>], lacks_members: bool) -> usize {
    let mut kinds = BTreeSet::from_iter(alarms.iter().map(|row| row.item.kind.name()));
    if lacks_members {
        kinds.remove(AlarmKind::MemberMissing.name());
    }
    kinds.len()
}
