//! The reasons why a node may not stop.

use crate::error::Failure;
use crate::node::unreadable::Unreadable;
use crate::protocol::types::NodeName;

/// Why [`Node::ok_to_stop`](crate::Node::ok_to_stop) has failed. The check changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StopCheckError {
    /// Several nodes have that name, or no member has had it during the wait.
    #[error(transparent)]
    Name(#[from] Failure),
    /// The node must keep running.
    #[error("do not stop {node} now: {reason}")]
    #[non_exhaustive]
    NotSafe {
        /// The node in question.
        node: NodeName,
        /// The cause and the advice. The text is for people, and may change.
        reason: String,
    },
    /// The node may stop, but a rollout should not go on: a member that has started after it cannot
    /// read something that it can. That is usual in a rollback, and a mistake in an upgrade.
    #[error(
        "do not stop {node} now: {member} has started after it, and cannot read {item}; roll {member} back, or add --allow-unreadable if this is a rollback"
    )]
    #[non_exhaustive]
    Unreadable {
        /// The node in question.
        node: NodeName,
        /// The member that cannot read the item.
        member: NodeName,
        /// The item.
        item: Box<Unreadable>,
    },
}
