use std::collections::BTreeMap;

use statekeeper_protocol::types::{ClusterId, Epoch, Key, NodeId};
use statekeeper_protocol::view::View;

use super::Verdict;

/// I1' of `docs/internals/ARCHITECTURE.md`: at most one node owns a key in an epoch, until it
/// passivates the actor. Only a node that hosts the actor type owns it.
#[derive(Debug, Default)]
pub struct OneOwner {
    owners: BTreeMap<(ClusterId, Epoch, Key), NodeId>,
}

impl OneOwner {
    pub fn owns(&mut self, view: &View, key: &Key, node: &NodeId) -> Verdict {
        let member = view.members.iter().find(|member| member.id == *node);
        if member.is_some_and(|member| !member.hosts.has(key.kind())) {
            return Err(format!(
                "{node} owns {key:?}, whose actor type it does not host"
            ));
        }
        let at = (view.cluster, view.epoch, key.clone());
        let first = self.owners.entry(at).or_insert_with(|| node.clone());
        if first != node {
            let epoch = view.epoch;
            return Err(format!(
                "I1': {first} and {node} own {key:?} in epoch {epoch}"
            ));
        }
        Ok(())
    }

    /// The owner passivates the actor.
    pub fn passivates(&mut self, view: &View, key: &Key, node: &NodeId) {
        let at = (view.cluster, view.epoch, key.clone());
        if self.owners.get(&at) == Some(node) {
            self.owners.remove(&at);
        }
    }
}
