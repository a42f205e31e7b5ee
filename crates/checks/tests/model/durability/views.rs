//! The steps that lead from one view to the next. They abstract the membership and the barrier, and
//! use the shipped [`RecoveryPlan`].

use std::rc::Rc;

use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::durability::RecoveryPlan;
use statekeeper_protocol::types::{Epoch, NodeId};
use statekeeper_protocol::view::View;

use super::Config;
use super::node::{NAMES, NodeIndex, Process, Version, index_of};
use super::promise::Violation;
use super::world::{ALL, CLUSTER, Cluster, NodeSet, Tombstone, World, bit, each, places};

impl World {
    /// Bootstraps the first view, in which one member has x.
    pub(super) fn bootstrap(&mut self, config: &Config) {
        let initial_members = if config.a_joins { ALL & !bit(0) } else { ALL };
        each(initial_members).for_each(|place| self.start(config, place));
        self.begin(config, self.view_with(initial_members, Epoch(1)));
        self.at(1).0.keep(Some(Version::Old));
    }

    /// Puts the newest copy of x on its homes, and drops all others.
    pub(super) fn barrier(&mut self, config: &Config) {
        let cluster = self.cluster_mut();
        (cluster.is_synced, cluster.holders, cluster.vanished) = (true, cluster.living, 0);
        cluster.backups = config.backups;
        let (living, homes, tombstone) = (cluster.living, cluster.homes(), cluster.tombstone);
        let newest = self.newest(living).filter(|_| tombstone != Tombstone::Due);
        let is_tombstone = config.deletes && newest == Some(Version::New);
        self.cluster_mut().tombstone = if is_tombstone {
            Tombstone::Marked
        } else {
            Tombstone::Unmarked
        };
        for place in each(living) {
            let (process, _) = self.at(place);
            process.keep(newest.filter(|_| homes & bit(place) != 0));
            process.on_synced();
        }
    }

    pub(super) fn renew(&mut self, config: &Config) {
        let next = self.cluster_mut().view.next(&[], None, &[]);
        self.install(config, next);
    }

    /// Admits a newcomer, as `Members::admit` does.
    pub(super) fn join(&mut self, config: &Config, place: NodeIndex) {
        self.start(config, place);
        let joiner = self.process(place).me.clone();
        let mut next = self.cluster_mut().view.next(&[], Some(&joiner), &[]);
        let disk = &self.nodes[place].disk;
        if disk.x.is_some() && disk.manifest.is_ahead_of(&next) {
            next.report_loss((next.epoch, vec![joiner.id]));
            self.wrong = (self.harmed == 0).then_some(Violation::FalseAlarm);
        }
        self.install(config, next);
    }

    /// Installs the view of the live members, as `Losses::judge` would propose it.
    pub(super) fn vote_out(&mut self, config: &Config) {
        let random_jump = self.random_jump(config);
        let cluster = self.cluster_mut();
        let members = cluster.view.members.iter();
        let dead = members.filter(|it| cluster.living & bit(index_of(it.store)) == 0);
        let dead: Vec<NodeId> = dead.map(|member| member.id.clone()).collect();
        let mut next = cluster.view.next(&dead, None, &[]);
        if dead.len() > next.members.len() {
            next.epoch = next.epoch.after_loss(random_jump);
        }
        cluster.vanished += dead.len() as u32;
        cluster.holders &= cluster.living;
        // With three nodes, the survivors of a possible loss never outnumber the vanished members.
        // So the view waits, whatever the cluster config says.
        if cluster.vanished > cluster.backups || cluster.holders == 0 {
            let goes_on = config.planted.has(Defect::SurvivorsGoOn);
            next = if goes_on {
                next.after_loss()
            } else {
                next.waiting()
            };
            self.promise.is_reported |= goes_on;
        }
        self.install(config, next);
    }

    /// None if these nodes have to wait for others.
    pub(super) fn restore(&mut self, config: &Config, there: NodeSet) -> Option<()> {
        each(there & !self.running()).for_each(|place| self.start(config, place));
        let known = each(there).map(|place| self.process(place).store().manifest().epoch);
        let own = self.cluster.as_ref().map(|cluster| cluster.view.epoch);
        let epoch = known.chain(own).max().filter(|it| *it > Epoch(0))?;
        let waiting = self.view_with(there, epoch.next()).waiting();
        self.begin(config, waiting.clone());
        for place in each(there) {
            let (process, disk) = self.at(place);
            process.finish_reading(disk, &waiting);
        }
        let (next, is_excused) = self.plan_recovery(config, there, &waiting)?;
        let restored = next.restored()?.clone();
        let read = each(there).map(|place| self.process(place));
        let newest = read
            .map(|it| it.x.max(it.recovered).max(it.recovered_previous))
            .max()?;
        self.promise.is_restored = true;
        self.promise.is_reported |= restored.is_lossy;
        self.promise.lacks_store |= is_excused;
        let holders = each(there).filter(|it| restored.holders.contains(&self.process(*it).me.id));
        let holders = holders.map(bit).sum();
        let cluster = self.cluster_mut();
        (cluster.holders, cluster.vanished) = (holders, restored.missing.len() as u32);
        if restored.follows_small_view {
            cluster.backups = 1;
        }
        self.install(config, next);
        if restored.is_lossy && self.newest(there) < newest {
            self.wrong = Some(Violation::LeftOut);
        }
        Some(())
    }

    /// Decides as `ColdStart::next_view` does. Also returns whether the nodes continue without a
    /// store after their one-minute timeout, or an operator allows an outdated store. Then the
    /// promise for all stores does not hold.
    fn plan_recovery(
        &self,
        config: &Config,
        there: NodeSet,
        waiting: &View,
    ) -> Option<(View, bool)> {
        let processes = each(there).map(|place| self.process(place));
        let stores = processes.map(|it| (&it.me.id, it.store())).collect();
        let plan = RecoveryPlan::of(CLUSTER, stores, config.planted);
        let awaited = plan.awaited().into_iter();
        let awaited = awaited.map(|(entry, _)| bit(index_of(entry.store)));
        let awaited = awaited.fold(0, |all, one| all | one) & !self.harmed;
        let has_timed_out = config.has_timeout && plan.has_enough() && awaited.count_ones() == 1;
        let waits =
            awaited != 0 && !has_timed_out && !config.planted.has(Defect::FirstStoresRestore);
        // An operator accepts a loss when all nodes that can come are present. With intact stores
        // and disks, that must never be needed.
        let has_reason = self.harmed != 0 || config.fills;
        let is_accepted = has_reason && there == ALL & !self.gone;
        let is_harmed = |incarnation: &NodeId| {
            each(self.harmed).any(|it| incarnation.name.as_str() == NAMES[it])
        };
        let is_forgotten = plan.left_out().iter().any(is_harmed);
        let has_outdated = !plan.outdated().is_empty() && !is_forgotten;
        if waits || (config.refuses && plan.is_lossy() || has_outdated) && !is_accepted {
            return None;
        }
        let epoch = plan.last_epoch().max(waiting.epoch);
        let next = plan.restore(waiting, epoch.after_loss(self.random_jump(config)));
        Some((next, has_timed_out || !plan.outdated().is_empty()))
    }

    /// The random number for an epoch jump. Without a clock it is the worst case: a later jump is
    /// shorter than an earlier one. `model/start_epoch.rs` checks the shipped rule.
    fn random_jump(&self, config: &Config) -> u64 {
        let happened = config.faults - self.faults;
        1_000
            * u64::from(if config.has_clock {
                happened
            } else {
                self.faults
            })
    }

    fn start(&mut self, config: &Config, place: NodeIndex) {
        self.incarnations += 1;
        let disk = &self.nodes[place].disk;
        let mut process = Process::start(disk, self.incarnations, config.planted);
        process.me.cluster_config.backups = config.backups.into();
        self.node_mut(place).process = Some(process);
    }

    fn view_with(&self, there: NodeSet, epoch: Epoch) -> View {
        let members = Vec::from_iter(each(there).map(|it| self.process(it).me.clone()));
        let alone = View::alone(CLUSTER, members[0].clone());
        View {
            epoch,
            members,
            ..alone
        }
    }

    /// Installs a view in which nobody knows who has copies.
    fn begin(&mut self, config: &Config, view: View) {
        self.cluster = Some(Cluster {
            view: Rc::new(view.clone()),
            living: 0,
            is_synced: false,
            holders: 0,
            vanished: 0,
            backups: config.backups,
            tombstone: Tombstone::Unmarked,
        });
        self.install(config, view);
    }

    /// All members install the view at once.
    fn install(&mut self, config: &Config, view: View) {
        let living = places(|place| view.members.iter().any(|it| index_of(it.store) == place));
        let before = self.cluster_mut().clone();
        let is_clean = before.is_synced && self.is_purged(config, before.living & living);
        let has_tombstone = self.newest(before.living & living) == Some(Version::New);
        let is_due =
            before.tombstone == Tombstone::Marked && is_clean && has_tombstone && !view.waits();
        for place in each(living) {
            self.node_mut(place).stale_view = None;
            let (process, disk) = self.at(place);
            process.install(disk, &view);
        }
        self.cluster = Some(Cluster {
            view: Rc::new(view),
            living,
            is_synced: false,
            tombstone: if is_due {
                Tombstone::Due
            } else {
                Tombstone::Unmarked
            },
            ..before
        });
    }
}
