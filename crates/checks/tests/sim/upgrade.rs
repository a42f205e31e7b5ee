//! Rolling upgrades. Some clusters form at the oldest supported level. While the clients work, an
//! operator restarts some or all of their nodes at the next level, one at a time. Then the scenario
//! of the run begins, and each further start of a node may upgrade it. So faults hit mixed views,
//! and also the view that completes the upgrade.

use std::collections::BTreeSet;

use statekeeper_harness::rng::Rng;
use statekeeper_protocol::types::{Member, OLDEST_LEVEL};
use statekeeper_protocol::view::View;

use super::cluster::{Cluster, Event, FaultEnd};
use super::network::Place;
use super::run::describe;

/// The level of an upgraded node. Until a rule waits for it, an upgrade only restarts the nodes.
const NEXT_LEVEL: u8 = OLDEST_LEVEL + 1;

/// The percentage of runs with an upgrade.
const RUNS_PERCENT: u64 = 25;

/// The time limit for the restart of one node, until all copies are in place.
const RESTART_MAX_MS: u64 = 60_000;

/// The interval at which the operator looks at the cluster.
pub const POLL_MS: u64 = 100;

/// The cases that must occur in each kind of run.
pub const CASES: [&str; 2] = ["mixed views", "completed upgrades"];

/// The upgrade of one cluster.
#[derive(Debug)]
pub struct Upgrade {
    /// An RNG of its own makes the upgrade independent of the plan and the scenario.
    rng: Rng,
    /// The places that are upgraded.
    installed: BTreeSet<Place>,
    /// The place of the node that the operator has restarted last, and when.
    restart: Option<(Place, u64)>,
    is_complete: bool,
}

impl Upgrade {
    /// The upgrade in the run of this seed, if it has one.
    pub fn draw(seed: u64) -> Option<Self> {
        let mut rng = Rng::new(Rng::new(!seed).next_u64());
        rng.percent(RUNS_PERCENT).then_some(Self {
            rng,
            installed: BTreeSet::new(),
            restart: None,
            is_complete: false,
        })
    }

    /// The level of a process that starts at this place now.
    pub fn level_at_boot(&mut self, place: Place) -> u8 {
        let has_begun = !self.installed.is_empty();
        if has_begun && self.rng.percent(50) {
            self.installed.insert(place);
        }
        match self.installed.contains(&place) {
            true => NEXT_LEVEL,
            false => OLDEST_LEVEL,
        }
    }
}

impl Cluster {
    /// Restarts the next node once the previous one is back. Returns false when the operator stops.
    pub fn continue_upgrade(&mut self) -> Result<bool, String> {
        if let Some(violation) = self.checker.violations.first() {
            return Err(violation.clone());
        }
        if let Some((place, since)) = self.upgrade.as_ref().and_then(|upgrade| upgrade.restart) {
            let member = self.at(place).map(|process| process.members.me());
            if !(member.is_some_and(is_new) && self.is_healed()) {
                return match self.now < since + RESTART_MAX_MS {
                    true => Ok(true),
                    false => Err(format!("the upgrade is stuck: {}", describe(self))),
                };
            }
        }
        let Some(upgrade) = &mut self.upgrade else {
            return Ok(false);
        };
        let processes = self.processes.values();
        let old = Vec::from_iter(processes.filter(|process| !is_new(process.members.me())));
        // Each number of restarts is equally likely, from one to all.
        if upgrade.restart.is_some() && upgrade.rng.between(0, old.len() as u64 + 1) == 0 {
            return Ok(false);
        }
        let next = upgrade.rng.pick(&old).expect("an old node is left");
        let p = next.number;
        let place = next.place;
        upgrade.installed.insert(place);
        upgrade.restart = Some((place, self.now));
        if self.plan.has_workflows {
            // Such a node restarts by itself.
            self.terminate(p);
        } else {
            let delay = upgrade.rng.between(600, 1_200);
            self.leave(p);
            self.after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
        }
        Ok(true)
    }

    /// Counts what a newly installed view shows of the upgrade.
    pub(super) fn count_levels(&mut self, view: &View) {
        if is_mixed(view) {
            self.count("mixed views");
        } else if let Some(upgrade) = &mut self.upgrade
            && !upgrade.is_complete
            && view.has_level(NEXT_LEVEL)
            && view.members.len() >= self.plan.nodes
        {
            upgrade.is_complete = true;
            self.count("completed upgrades");
        }
    }
}

/// Whether a view has members of both levels.
pub fn is_mixed(view: &View) -> bool {
    view.members.iter().any(is_new) && !view.has_level(NEXT_LEVEL)
}

fn is_new(member: &Member) -> bool {
    member.level == NEXT_LEVEL
}
