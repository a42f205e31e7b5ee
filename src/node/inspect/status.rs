//! Finds the problems of the cluster that may have no alarm, and makes its status.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::inspect::{
    ClusterStatus, Listing, MethodStats, NodeFigures, NodeSummary, OnNode, TopOrder,
};
use crate::node::Node;
use crate::protocol::types::NodeName;
use crate::vitals::{Alarm, Vitals};

/// A job or a send of this age is a problem.
const OLD_AFTER: Duration = Duration::from_secs(30);

/// An actor is hot if so many requests wait, and its handlers have recently taken so long.
const HOT_QUEUE: u64 = 10;
const HOT_HANDLER_US: u64 = 1_000_000;

/// A method whose calls wait so long in their mailboxes, on average, is a problem.
const LONG_WAIT_MS: u64 = 100;

/// The facts that a node adds to its vitals for the status.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeHealth {
    state: String,
    release: String,
    application_release: String,
    problems: Vec<String>,
    /// The methods with recent calls.
    methods: Vec<MethodStats>,
}

pub(super) fn health(node: &Node) -> NodeHealth {
    let mut methods = node.method_stats();
    methods.retain(|method| method.recent != Default::default());
    NodeHealth {
        state: format!("{:?}", node.view().status).to_lowercase(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        application_release: node.application_release().to_owned(),
        problems: problems_of_node(node),
        methods,
    }
}

/// The names of the missing members.
pub(super) fn missing(node: &Node) -> Vec<NodeName> {
    let members = node.missing_members().into_iter();
    members.map(|member| NodeName::new(&*member.node)).collect()
}

pub(super) fn merge(
    asked: &Node,
    vitals: Listing<OnNode<Vitals>>,
    health: Listing<OnNode<NodeHealth>>,
    alarms: Vec<OnNode<Alarm>>,
) -> ClusterStatus {
    let mut by_node = BTreeMap::from_iter(health.items.into_iter().map(|row| (row.node, row.item)));
    let methods = MethodStats::merge(by_node.values().flat_map(|node| node.methods.clone()));
    let mut problems = Vec::from_iter(methods.iter().filter_map(problem_of_method));
    problems.extend(by_node.values().flat_map(|node| node.problems.clone()));

    let serving = vitals.items.iter().filter(|row| row.item.is_ready).count();
    let mut nodes = Vec::new();
    for OnNode { node, item } in vitals.items {
        let health = by_node.remove(&node);
        nodes.push(summary(node, &item, health));
    }
    let missing = missing(asked);
    for silent in vitals.unanswered {
        let state = match missing.contains(&silent.node) {
            true => "missing",
            false => "unreachable",
        };
        nodes.push(NodeSummary {
            node: silent.node,
            state: state.to_owned(),
            figures: None,
        });
    }
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    let is_complete = serving == nodes.len() && health.unanswered.is_empty();
    ClusterStatus {
        node: asked.name().clone(),
        epoch: asked.view().epoch.0,
        is_healthy: is_complete && alarms.is_empty() && problems.is_empty(),
        serving,
        nodes,
        alarms,
        problems,
        unanswered: health.unanswered,
    }
}

/// A node of release 0.2.18 has only its vitals.
fn summary(node: NodeName, vitals: &Vitals, health: Option<NodeHealth>) -> NodeSummary {
    let health = health.unwrap_or_else(|| NodeHealth {
        state: if vitals.is_ready {
            "serving"
        } else {
            "unready"
        }
        .to_owned(),
        ..NodeHealth::default()
    });
    NodeSummary {
        node,
        state: health.state,
        figures: Some(NodeFigures {
            release: health.release,
            application_release: health.application_release,
            active_actors: vitals.awake,
            actors: vitals.awake + vitals.at_rest + vitals.kept,
            memory_bytes: vitals.memory_used,
            memory_max_bytes: vitals.memory_max,
            disk_behind_ms: vitals.disk_behind_ms,
            disk_sync_ms: vitals.disk_sync_ms,
        }),
    }
}

fn problems_of_node(node: &Node) -> Vec<String> {
    let is_old = |since: SystemTime| since.elapsed().is_ok_and(|age| age >= OLD_AFTER);
    let mut hot = node.shared.top_actors(TopOrder::Queue, TopOrder::LIMIT_MAX);
    hot.retain(|actor| actor.queue >= HOT_QUEUE && actor.handler_us >= HOT_HANDLER_US);
    let mut jobs = node.jobs();
    let failing = jobs.extract_if(.., |job| job.last_error.is_some()).count();
    jobs.retain(|job| is_old(job.since));
    let mut sends = node.waiting_sends();
    sends.retain(|pair| pair.reason.is_some() || is_old(pair.since));
    let stuck = sends.iter().map(|pair| pair.count as usize).sum();
    let counts = [
        (hot.len(), "hot actor", "actor top"),
        (node.slow_handlers().len(), "slow handler", "handler list"),
        (failing, "failing job", "job list"),
        (jobs.len(), "long-running job", "job list"),
        (stuck, "stuck send", "send list"),
    ];
    let name = node.name();
    let describe = |(count, what, command): (usize, &str, &str)| {
        let plural = if count == 1 { "" } else { "s" };
        (count > 0).then(|| format!("{name} has {count} {what}{plural}; see '{command}'"))
    };
    counts.into_iter().filter_map(describe).collect()
}

fn problem_of_method(stats: &MethodStats) -> Option<String> {
    let recent = &stats.recent;
    let counts = [
        (recent.failures, "failed"),
        (recent.timeouts, "timed out"),
        (recent.overloads, "refused for overload"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let mut facts = Vec::from_iter(counts.map(|(count, what)| format!("{count} {what}")));
    let wait_ms = recent.mailbox_us / recent.calls.max(1) / 1_000;
    if wait_ms >= LONG_WAIT_MS {
        facts.push(format!("{wait_ms} ms in the mailbox on average"));
    }
    let command = match recent.failures {
        0 => "actor top",
        _ => "method list",
    };
    let name = format!("{}.{}", stats.actor_type, stats.method);
    let facts = facts.join(", ");
    (!facts.is_empty())
        .then(|| format!("calls of {name} in the last minute: {facts}; see '{command}'"))
}
