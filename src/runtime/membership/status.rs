//! Publishes the status of the node, and logs what it waits for.

use std::collections::BTreeMap;

use crate::error::{as_strs, waits_for};
use crate::info::ViewInfo;
use crate::log::unlinked::{self, WayOut, Why};
use crate::log::{info, warn};
use crate::protocol::durability::Absence;
use crate::protocol::membership::{Members, Status, StoreWait};
use crate::protocol::types::{Millis, NodeName};

use super::{MembersActor, MembersState, info_of, storage_driver};
use crate::runtime::report::cluster_log::{self, ClusterState, LogLine};
use crate::runtime::report::{config_log, old_stores};

impl MembersActor {
    /// The node's status. The node counts as suspended only after a whole lease duration without a
    /// lease: a view change revokes the lease briefly, and requests wait meanwhile.
    pub(super) fn status(&self, s: &mut MembersState) -> Status {
        let now = self.shared.lease.now();
        let status = s.machine.status(now);
        if !matches!(status, Status::Suspended | Status::Joining) {
            s.unleased = None;
            return status;
        }
        let since = match s.unleased {
            Some((last, since)) if last == status => since,
            _ => now,
        };
        s.unleased = Some((status, since));
        if status == Status::Joining {
            Status::Joining
        } else if now - since < self.shared.config.timings.lease {
            Status::Syncing
        } else {
            Status::Suspended
        }
    }

    /// Whether the node fails requests fast. While the node joins a cluster, requests wait, but
    /// only for one suspicion timeout: by then the node has usually found its cluster, but it may
    /// never find one. If the node is alone and has a list of peers, requests wait that long after
    /// its start, because the peers may be about to start.
    pub(super) fn refuses(&self, s: &MembersState, status: Status) -> bool {
        let config = &self.shared.config;
        let waited = || {
            let since = s.unleased.map_or(Millis(0), |(_, since)| since);
            self.shared.lease.now() - since >= config.timings.suspicion
        };
        match status {
            Status::Refusing | Status::Suspended => true,
            Status::Alone => config.connect.is_empty() || waited(),
            // A node that steps out forwards requests while it is a leaver.
            Status::Joining if s.machine.has_stepped_out() => s.machine.view().leaving.is_empty(),
            Status::Joining => waited(),
            Status::Serving | Status::Syncing | Status::Leaving => false,
        }
    }

    pub(super) fn publish(&self, s: &mut MembersState) {
        let status = self.status(s);
        let mut now = info_of(&s.machine, status);
        let disk_progress = s.machine.disk_progress(self.shared.lease.now());
        storage_driver::publish(&self.shared, now.epoch, disk_progress);
        self.publish_missing(s, status);
        self.record_waits(s, status, &now.waiting_for);
        let (time, timings) = (self.shared.lease.now(), &self.shared.config.timings);
        s.blocked_joins.update(&s.machine, time, timings.heartbeat);
        if let Some((wanted, there)) = s.machine.begins_later() {
            let me = self.shared.name.as_str();
            let names = now.waiting_for.iter().map(NodeName::as_str);
            names.for_each(|name| unlinked::record_too_few(me, name, there, wanted));
        }
        let waiting = now.waiting_for.iter();
        now.other_cookie = waiting
            .filter(|name| unlinked::has_another_cookie(self.shared.name.as_str(), name.as_str()))
            .cloned()
            .collect();
        let refuses = self.refuses(s, status);
        self.shared.lifecycle.set_refuses(refuses);
        if refuses && !now.has_stepped_out {
            self.log_waits(s, &now);
        }
        if *self.shared.members.info() == now {
            return;
        }
        let now = ClusterState {
            view: s.machine.view().clone(),
            info: now,
        };
        if let Some(text) = config_log::change_line(&s.seen.view, &now.view) {
            info!(target: cluster_log::TARGET, node = %self.shared.name, "{text}");
        }
        for line in cluster_log::lines(&s.seen, &now, &s.ends) {
            match line {
                LogLine::Info(text) => {
                    info!(target: cluster_log::TARGET, node = %self.shared.name, "{text}")
                }
                LogLine::Warning(text) => {
                    warn!(target: cluster_log::TARGET, node = %self.shared.name, "{text}")
                }
            }
        }
        self.shared
            .stats
            .record_view_change(&s.seen.view, &now.view, &s.ends);
        s.ends.retain(|id, _| now.view.contains(id));
        self.shared.members.info.send_replace(now.info.clone());
        s.seen = now;
    }

    /// Records why this node waits for the stores of other nodes, for all messages that name those
    /// nodes.
    fn record_waits(&self, s: &mut MembersState, status: Status, awaited: &[NodeName]) {
        let (me, mut waits) = (self.shared.name.as_str(), s.machine.waits());
        // A node that has just started takes no store for missing: its peers may be serving.
        if status == Status::Joining && !s.machine.view().waits() && !self.refuses(s, status) {
            waits.retain(|(_, wait)| !matches!(wait, StoreWait::Absent(Absence::NotThere)));
        }
        for name in &s.seen.info.waiting_for {
            if waits.iter().all(|(other, _)| other != name) {
                unlinked::end_wait(me, name.as_str());
            }
        }
        let stores = s.machine.old_stores();
        unlinked::record_old_stores(me, old_stores::warning(&stores));
        if !stores.is_empty() {
            s.storage.old_stores = stores;
        }
        unlinked::record_ways_out(me, ways_out(&s.machine, awaited));
        for (name, wait) in waits {
            unlinked::record_wait(me, name.as_str(), why_of(wait));
        }
    }

    /// Logs whom this node waits for, once the reasons are known.
    fn log_waits(&self, s: &MembersState, now: &ViewInfo) {
        let mut names = now.waiting_for.iter().map(NodeName::as_str);
        if names.len() == 0 || !unlinked::are_known(self.shared.name.as_str(), &mut names) {
            return;
        }
        let mut text = waits_for(&now.waiting_for);
        if let Some(warning) = unlinked::old_stores(&as_strs(&now.waiting_for)) {
            text += &format!("; {warning}");
        }
        let text = match now.status {
            Status::Joining if !s.machine.view().waits() => {
                format!("looking for a cluster: {text}")
            }
            _ => text,
        };
        if s.waits.pass(&text).is_some() {
            info!(target: cluster_log::TARGET, node = %self.shared.name, "{text}");
        }
    }
}

/// The way to end the wait for each of these nodes, if that node does not return.
fn ways_out(machine: &Members, awaited: &[NodeName]) -> BTreeMap<String, WayOut> {
    if awaited.is_empty() {
        return BTreeMap::new();
    }
    let needed = machine.needed_stores();
    let way_out = |name| {
        if needed.contains(name) {
            Some(WayOut::Recover)
        } else if machine.waits_run_out() {
            Some(WayOut::Timeout)
        } else {
            (!machine.is_new()).then_some(WayOut::Forget)
        }
    };
    let with_name = |name| Some((NodeName::to_string(name), way_out(name)?));
    awaited.iter().filter_map(with_name).collect()
}

fn why_of(wait: StoreWait) -> Why {
    match wait {
        StoreWait::Absent(Absence::NotThere) => Why::StoreNeeded,
        StoreWait::Absent(Absence::OtherStore) => Why::OtherStore,
        StoreWait::Absent(Absence::OldCopy) => Why::OldStore,
        StoreWait::Absent(Absence::Outdated) => Why::OutdatedStore,
        StoreWait::Absent(Absence::Damaged) => Why::DamagedStore,
        StoreWait::IsForeign => Why::OtherCluster,
        StoreWait::Reads => Why::ReadingStore,
        StoreWait::HasSameStore => Why::ClonedStore,
    }
}
