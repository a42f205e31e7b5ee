//! The peers to which this node has an authenticated connection.

use std::collections::BTreeMap;

use super::interface::Effect;
use super::validate::LINKS_MAX;
use crate::types::{Member, NodeId, NodeName};

/// The linked incarnations, at most [`LINKS_MAX`]. Several incarnations of one name can be linked
/// briefly.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LinkedPeers(BTreeMap<NodeId, Member>);

impl LinkedPeers {
    /// Adds a link from the node `me` to `peer`, and closes the links to earlier incarnations of
    /// the peer. Returns false if it closes the new link instead.
    pub(super) fn add(&mut self, me: &NodeId, peer: &Member, out: &mut Vec<Effect>) -> bool {
        let id = &peer.id;
        if id == me || (self.0.len() >= LINKS_MAX && !self.contains(id)) {
            out.push(Effect::Hangup(id.clone()));
            return false;
        }
        let earlier = self.incarnations_of(&id.name).filter(|linked| *linked < id);
        out.extend(earlier.cloned().map(Effect::Hangup));
        self.0.insert(id.clone(), peer.clone());
        true
    }

    pub(super) fn remove(&mut self, id: &NodeId) {
        self.0.remove(id);
    }

    pub(super) fn get(&self, id: &NodeId) -> Option<&Member> {
        self.0.get(id)
    }

    pub(super) fn contains(&self, id: &NodeId) -> bool {
        self.0.contains_key(id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &NodeId> {
        self.0.keys()
    }

    pub(super) fn incarnations_of(&self, name: &NodeName) -> impl Iterator<Item = &NodeId> {
        let id = |incarnation| NodeId {
            name: name.clone(),
            incarnation,
        };
        self.0.range(id(0)..=id(u64::MAX)).map(|(id, _)| id)
    }

    /// Whether any incarnation of `name` is linked.
    pub(super) fn has_name(&self, name: &NodeName) -> bool {
        self.incarnations_of(name).next().is_some()
    }
}
