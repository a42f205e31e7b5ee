use statekeeper_protocol::types::{ClusterId, Epoch, NodeId};
use statekeeper_protocol::view::View;

use super::Verdict;

/// C1 of `docs/internals/ARCHITECTURE.md`, no split brain: nodes with the same seed list never form
/// two clusters. While one cluster answers clients, no other has two members.
pub fn installed(node: &NodeId, view: &View, leased: &[(ClusterId, Epoch, &NodeId)]) -> Verdict {
    let other = leased.iter().find(|(line, ..)| *line != view.cluster);
    match other {
        Some((line, _, other)) if view.members.len() > 1 => Err(format!(
            "two clusters: {node} is in {}, and {other} answers in {line}",
            view.cluster
        )),
        Some(_) | None => Ok(()),
    }
}
