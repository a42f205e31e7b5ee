//! Tracks the missing links that keep a newcomer out. Those that last are logged, and recorded for
//! error messages.

use std::collections::BTreeMap;

use crate::log::missing_links::{self, MissingLink};
use crate::log::repeats::Repeats;
use crate::log::warn;
use crate::protocol::membership::Members;
use crate::protocol::types::{Millis, NodeId, NodeName};

use crate::runtime::report::cluster_log;

/// For how many heartbeats a member's hello counts as the announcement of a candidate. The member
/// retransmits it twice within this time.
const ANNOUNCED_HEARTBEATS: u64 = 12;
/// After how many heartbeats a missing link is reported. One announcement alone is too brief.
const LASTING_HEARTBEATS: u64 = 20;

/// The missing links that this node knows of.
#[derive(Debug, Default)]
pub(super) struct BlockedJoins {
    /// The last member that has sent a hello, and when.
    announcer: Option<(NodeId, Millis)>,
    /// How many members the view in the last hello had.
    cluster_size: usize,
    /// Since when each link has been missing, by newcomer and member.
    since: BTreeMap<(NodeName, NodeName), Millis>,
    warnings: Repeats,
}

impl BlockedJoins {
    pub(super) fn on_hello(
        &mut self,
        machine: &Members,
        from: &NodeId,
        cluster_size: Option<usize>,
        now: Millis,
    ) {
        self.cluster_size = cluster_size.unwrap_or(self.cluster_size);
        if machine.view().contains(from) {
            self.announcer = Some((from.clone(), now));
        }
    }

    pub(super) fn update(&mut self, machine: &Members, now: Millis, heartbeat: Millis) {
        let has_passed = |since: Millis, heartbeats| (now - since).0 >= heartbeats * heartbeat.0;
        self.announcer
            .take_if(|(_, at)| has_passed(*at, ANNOUNCED_HEARTBEATS));
        let mut pairs = machine.missing_links(self.announcer.as_ref().map(|(id, _)| id));
        // A newcomer that reaches no majority reports nothing: either the cluster is down, or its
        // members report the links.
        let own = pairs
            .iter()
            .filter(|(newcomer, _)| newcomer.id == machine.me().id);
        if 2 * own.count() > self.cluster_size {
            pairs.clear();
        }
        if pairs.is_empty() && self.since.is_empty() {
            return;
        }
        let (node, before) = (&machine.me().id.name, std::mem::take(&mut self.since));
        let mut links = Vec::new();
        for (newcomer, member) in pairs {
            let names = (newcomer.id.name.clone(), member.id.name.clone());
            let since = before.get(&names).copied().unwrap_or(now);
            self.since.insert(names, since);
            if !has_passed(since, LASTING_HEARTBEATS) {
                continue;
            }
            let link = MissingLink {
                newcomer: newcomer.id.name.to_string(),
                newcomer_addr: newcomer.addr.to_string(),
                member: member.id.name.to_string(),
                member_addr: member.addr.to_string(),
            };
            let text = link.finding().to_string();
            if self.warnings.pass(&text).is_some() {
                warn!(target: cluster_log::TARGET, %node, "{text}");
            }
            links.push(link);
        }
        missing_links::record(node.as_str(), links);
    }
}
