//! The text of `cluster status`: the verdict, the nodes, and each problem with what to do next.

use crate::info::STEPPED_OUT;
use crate::inspect::{ClusterProblem, ClusterStatus, NodeFigures, NodeSummary};
use crate::log::one_line;
use crate::vitals::{Alarm, AlarmKind, StoppedMember};

use super::table::{Column, joined, section, table};
use super::units::{bytes, millis};

const NODES: &[Column<NodeSummary>] = &[
    ("NODE", |row| row.node.to_string()),
    ("STATE", |row| row.state.clone()),
    ("ACTIVE", |row| cell(row, |node| Some(node.active_actors))),
    ("ACTORS", |row| cell(row, |node| Some(node.actors))),
    ("MEMORY", |row| cell(row, memory)),
    ("DISK LAG", |row| {
        cell(row, |node| node.disk_behind_ms.map(millis))
    }),
    ("FSYNC", |row| {
        cell(row, |node| node.disk_sync_ms.map(millis))
    }),
    ("RELEASE", |row| cell(row, release)),
];

pub(super) fn text(status: &ClusterStatus) -> Vec<String> {
    let verdict = match status.problem_count {
        0 => "no problems".to_owned(),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    let notices = match status.notices.len() {
        0 => String::new(),
        1 => ", 1 notice".to_owned(),
        count => format!(", {count} notices"),
    };
    let count = status.nodes.len();
    let mut lines = vec![
        format!(
            "{} of {count} nodes serve; {verdict}{notices}",
            status.serving
        ),
        String::new(),
    ];
    lines.extend(table(&status.nodes, NODES));
    lines.extend(status.unanswered.iter().map(ToString::to_string));
    lines.extend([String::new(), format!("writes are {}", status.durability)]);
    lines.extend(restore_points(status));
    let mut problems = alarms(status);
    let is_stopped =
        |row: &&NodeSummary| status.stopped.iter().any(|member| member.node == row.node);
    let others = status.nodes.iter().filter(|row| !is_stopped(row));
    problems.extend(others.filter_map(node_problem));
    problems.extend(stopped_without_alarm(status).map(|member| format!("- {}", member.finding())));
    if problems.is_empty() && status.serving < count {
        problems.push("- a node is shutting down, or has just been lost; ask again".to_owned());
    }
    let item = |problem: &ClusterProblem| format!("- {}", problem.text);
    problems.extend(status.problems.iter().map(item));
    lines.extend(section("problems", problems));
    lines.extend(section(
        "notices",
        status.notices.iter().map(item).collect(),
    ));
    lines
}

/// One line for each repository.
fn restore_points(status: &ClusterStatus) -> Vec<String> {
    let line = |age_ms: Option<u64>| match age_ms.map(millis) {
        Some(age) => format!("last restore point: {age} ago"),
        None => "no restore point".to_owned(),
    };
    let named = status
        .repositories
        .iter()
        .filter(|repository| !repository.location.is_empty());
    let mut lines: Vec<String> = named
        .map(|repository| {
            let (age, location) = (
                repository.restore_point_age_ms,
                one_line(&repository.location),
            );
            format!("{} in {location} (id {})", line(age), repository.id)
        })
        .collect();
    if lines.is_empty() && status.restore_point_age_ms.is_some() {
        lines.push(line(status.restore_point_age_ms));
    }
    lines
}

/// The stopped members that no alarm describes. While no node is missing, the alarm
/// `member_missing` is about the oldest one.
fn stopped_without_alarm(status: &ClusterStatus) -> impl Iterator<Item = &StoppedMember> {
    let mut kinds = status.alarms.iter().map(|row| row.item.kind);
    let has_alarm = kinds.any(|kind| kind == AlarmKind::MemberMissing);
    let is_any_missing = status.nodes.iter().any(|row| row.state == "missing");
    let described = usize::from(has_alarm && !is_any_missing);
    status.stopped.iter().skip(described)
}

/// The line for a node that does not serve. A missing one has its alarm instead.
fn node_problem(NodeSummary { node, state, .. }: &NodeSummary) -> Option<String> {
    let advice = match state.as_str() {
        "serving" | "syncing" | "missing" => return None,
        STEPPED_OUT => "it returns by itself once its disk works",
        "unreachable" => "see whether it runs and can be reached",
        "leaving" => "wait until it has stopped",
        _ => "if that lasts, its alarm says why",
    };
    Some(format!("- {node} is {state}; {advice}"))
}

/// One line for each distinct alarm, with the nodes that have raised it.
fn alarms(status: &ClusterStatus) -> Vec<String> {
    let mut lines = Vec::new();
    for alarm in &status.alarms {
        let Alarm { kind, text, .. } = &alarm.item;
        let same = status.alarms.iter().filter(|row| row.item.text == *text);
        let nodes = joined(same.map(|row| &row.node));
        let line = format!("- {nodes}: alarm {}: {text}", kind.name());
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

/// A figure of a node, which is empty if that has not answered.
fn cell<T: ToString>(row: &NodeSummary, figure: fn(&NodeFigures) -> Option<T>) -> String {
    let value = row.figures.as_ref().and_then(figure);
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn memory(node: &NodeFigures) -> Option<String> {
    let used = bytes(node.memory_bytes);
    Some(match node.memory_max_bytes {
        Some(budget) => format!("{used}/{}", bytes(budget)),
        None => used,
    })
}

fn release(node: &NodeFigures) -> Option<String> {
    Some(match &*node.application_release {
        "" => node.release.clone(),
        own => format!("{own} ({})", node.release),
    })
}
