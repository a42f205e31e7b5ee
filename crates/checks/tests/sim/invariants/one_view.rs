use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::types::{ClusterId, Epoch, NodeId};
use statekeeper_protocol::view::View;

use super::Verdict;

/// V1 of `docs/internals/ARCHITECTURE.md`: no epoch has two decided views, and no node installs a
/// view that it is not in.
#[derive(Debug, Default)]
pub struct OneView {
    /// The installed views, by cluster and epoch.
    views: BTreeMap<(ClusterId, Epoch), View>,
    /// Views of which no member was left when their cluster was bootstrapped anew. The new epochs
    /// may be lower, by chance.
    over: BTreeSet<(ClusterId, Epoch)>,
}

impl OneView {
    pub fn installed(&mut self, node: &NodeId, view: &View) -> Verdict {
        if !view.contains(node) {
            return Err(format!("V1: {node} installs a view without itself"));
        }
        let at = (view.cluster, view.epoch);
        let first = self.views.entry(at).or_insert_with(|| view.clone());
        if first != view {
            let epoch = view.epoch;
            return Err(format!(
                "V1: two views in epoch {epoch}: {first:?} and {view:?}"
            ));
        }
        Ok(())
    }

    /// A node bootstraps that cluster anew.
    pub fn bootstrapped(&mut self, line: ClusterId) {
        let views = self.views.keys().filter(|(of, _)| *of == line);
        self.over.extend(views);
    }

    /// The latest view of that cluster that any node has installed, except for nodes that continued
    /// alone: they serve no client, and may stop before any other node learns of their view.
    pub fn latest(&self, line: ClusterId) -> Option<&View> {
        let of_line = (line, Epoch(0))..=(line, Epoch(u64::MAX));
        let mut views = self.views.range(of_line).rev();
        let found = views.find(|(at, view)| view.members.len() > 1 && !self.over.contains(at));
        found.map(|(_, view)| view)
    }
}
