//! Names nodes in the message of an error.

use crate::log::unlinked;
use crate::protocol::types::NodeName;

/// The full names, since nodes on different hosts often share a short one.
pub(crate) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> String {
    as_strs(nodes).join(", ")
}

pub(crate) fn as_strs<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> Vec<&'a str> {
    nodes.into_iter().map(NodeName::as_str).collect()
}

/// Describes whom a node waits for, why, and what to do about it.
pub(crate) fn waits_for(names: &[NodeName]) -> String {
    unlinked::waits_for(&as_strs(names)).to_string()
}
