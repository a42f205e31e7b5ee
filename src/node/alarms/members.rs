//! The cause of the alarm about missing members.

use crate::info::ViewInfo;
use crate::runtime::shared::Shared;

/// The description and the advice, if a member is missing.
pub(in crate::node) fn missing(shared: &Shared, view: &ViewInfo) -> Option<String> {
    let missing = shared.members.missing();
    let names = Vec::from_iter(missing.iter().map(|member| member.node.as_str()));
    let (is, it) = match names.len() {
        0 => return None,
        1 => ("is", "it"),
        _ => ("are", "them"),
    };
    // During an outage, `forget` abandons data.
    let otherwise = match view.status.answers() && view.missing_nodes().is_empty() {
        true => format!(
            ", replace {it}, or type 'forget {}' to go on with fewer nodes",
            names.join(" ")
        ),
        false => ", or follow the other alarms".to_owned(),
    };
    Some(format!(
        "{} {is} missing, so the cluster has {} of {} nodes; start {it} again{otherwise}",
        names.join(", "),
        view.members.len(),
        view.members.len() + names.len()
    ))
}
