//! The text of `cluster status`: the verdict, the nodes, and each problem with what to do next.

use statekeeper::Alarm;
use statekeeper::inspect::{ClusterStatus, NodeFigures, NodeSummary};

use super::format::unanswered;
use super::table::{Column, bytes, joined, millis, section, table};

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
    let mut problems = alarms(status);
    problems.extend(status.problems.iter().cloned());
    problems.extend(status.unanswered.iter().map(unanswered));
    let verdict = match problems.len() {
        0 if status.is_healthy => "no problems".to_owned(),
        0 => "'view' on a node shows what it waits for".to_owned(),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    let count = status.nodes.len();
    let mut lines = vec![
        format!("{} of {count} nodes serve; {verdict}", status.serving),
        String::new(),
    ];
    lines.extend(table(&status.nodes, NODES));
    let problems = problems.iter().map(|problem| format!("- {problem}"));
    lines.extend(section("problems", problems.collect()));
    lines
}

/// One line for each distinct alarm, with the nodes that have raised it.
fn alarms(status: &ClusterStatus) -> Vec<String> {
    let mut lines = Vec::new();
    for alarm in &status.alarms {
        let Alarm { kind, text, .. } = &alarm.item;
        let same = status.alarms.iter().filter(|row| row.item.text == *text);
        let nodes = joined(same.map(|row| &row.node));
        let line = format!("{text} (alarm {} on {nodes})", kind.name());
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

/// A figure of a node, which is empty if that has not answered.
fn cell<T: ToString>(row: &NodeSummary, figure: fn(&NodeFigures) -> Option<T>) -> String {
    joined(row.figures.as_ref().and_then(figure))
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
