//! Tracks since when the cluster is quiescent: no fault, view change or link failure has disturbed
//! it, and no member refuses copies. Some guarantees hold only in such periods.

use statekeeper_protocol::membership::Status;
use statekeeper_protocol::types::Hosts;

use super::cluster::{Cluster, Event};
use super::process::{LATENCY_MAX, Leaving, Process};

/// The interval between two checks for quiescence.
const CHECK_INTERVAL_MS: u64 = 200;

impl Cluster {
    /// Records a fault, a new view or the end of a link.
    pub(super) fn disturb(&mut self) {
        self.quiescent_since = None;
    }

    /// Records whether the cluster is quiescent, and if so checks the guarantees that hold then.
    pub(super) fn check_quiescence(&mut self) {
        self.quiescent_since = self
            .is_quiescent()
            .then(|| self.quiescent_since.unwrap_or(self.now));
        if let Some(since) = self.quiescent_since {
            self.checker.is_quiescent(since, self.now);
        }
        self.after(CHECK_INTERVAL_MS, Event::CheckQuiescence);
    }

    fn is_quiescent(&self) -> bool {
        let is_well = |p: &Process| {
            let links = p.links.values().filter(|link| self.network.has(**link));
            p.paused_until < self.now
                && p.passed.max(self.now + p.latency) <= self.now + LATENCY_MAX
                && p.leaving == Leaving::No
                && !p.pressure.is_degraded()
                && links.count() + 1 == self.processes.len()
        };
        self.network.is_quiescent(self.now)
            && self.processes.values().all(is_well)
            && self.is_healed()
    }

    /// Whether all processes are in one view, which has no other members, and all its copies are in
    /// place.
    pub fn is_healed(&self) -> bool {
        let Some(view) = self.processes.values().next().map(|p| p.members.view()) else {
            return false;
        };
        let has_host = view.members.iter().any(|m| m.hosts == Hosts::ALL);
        has_host
            && view.members.len() == self.processes.len()
            && view.members.len() > 1
            && self.processes.values().all(|p| {
                p.members.view() == view
                    && p.members.status(p.clock(self.now)) == Status::Serving
                    && p.is_whole()
            })
    }
}
