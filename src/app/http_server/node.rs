//! The node that an HTTP server belongs to. A server can run before its node has started, or
//! without one.

use std::sync::OnceLock;

use crate::Node;
use crate::http_stats::HttpStats;

/// The node of a server, once it has one.
#[derive(Default)]
pub(crate) struct HttpServerNode {
    node: OnceLock<Node>,
    /// Without a node, these only limit the rate of the log lines.
    own_stats: HttpStats,
}

impl HttpServerNode {
    /// Sets the node. Only the first one counts.
    pub(crate) fn set(&self, node: &Node) {
        self.node.get_or_init(|| node.clone());
    }

    pub(super) fn get(&self) -> Option<&Node> {
        self.node.get()
    }

    pub(super) fn stats(&self) -> &HttpStats {
        self.get().map_or(&self.own_stats, Node::http_stats)
    }
}
