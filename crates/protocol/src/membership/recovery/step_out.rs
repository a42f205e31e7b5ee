//! A member whose disk has failed steps out of a durable view, so that its actors can be written
//! again. It returns once its disk works.
//!
//! ```text
//!   member ── disk marked failed ──▶ leaving ── barrier, next view ──▶ outside
//!     ▲                                                                  │
//!     └────────────── joins, when its probes have been good for a while ─┘
//! ```
//!
//! Rule: **Step out** (durability).
//!
//! - *It loses nothing.* The node is marked as leaving, and hands over as in a graceful stop. It
//!   keeps its store, and begins a new incarnation as after any eviction.
//! - *It fails no client.* The node is no longer ready, but stays a leaver until its load balancer
//!   has noticed that. Meanwhile it forwards the requests of its clients.
//! - *A failed disk does not hold the handover up,* although it may have offloaded records. After a
//!   while the node goes as in a crash, if no member has gone since all copies were in place.
//! - *It does not spread the trouble.* Equal disks fill together. So the node goes only if the
//!   others have capacity for its copies and host its types, and two of their disks keep up. They
//!   must be a majority of the members and of the nodes that have stepped out.
//! - *One node goes at a time.* The view must have no other leaver, and only one view follows it.
//! - *It does not flap.* Its probes must have been good for a time that doubles with each step out
//!   that soon follows a return.
//! - *It keeps no cluster from serving.* If the members cannot serve without it, the node joins
//!   them with its failed disk.
//!
//! [`StepOut`] owns the probes and their backoff, which outlive an incarnation. It reads the facts,
//! the failure detector and the statuses of the disks.

use crate::defect::Defect;
use crate::durability::{DiskStatus, Durability};
use crate::membership::facts::Facts;
use crate::membership::messages::Hello;
use crate::types::{ActorKind, Epoch, Member, Millis, NodeId};
use crate::view::{SERVING_MIN, View};

/// A disk with more lag may be about to fail too.
const LAG_MAX: Millis = Millis(3_000);

/// For how long a node that steps out stays a leaver, even if it has handed over.
const DRAIN: Millis = Millis(5_000);

/// The timeout of the handover.
const HANDOVER_MAX: Millis = Millis(10_000);

/// The pause between two probes.
const PROBE_INTERVAL: Millis = Millis(1_000);

/// For how long the probes must be good before the first return.
const GOOD_MIN: Millis = Millis(5_000);

/// The most times that this doubles.
const STREAK_MAX: u32 = 6;

/// The backoff resets once the node has been back for this long.
const STREAK_ENDS_AFTER: Millis = Millis(10 * 60 * 1_000);

/// Whether this node is out, and what lets it go or return.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct StepOut {
    /// The epoch in which the others have capacity.
    capacity_in: Option<Epoch>,
    /// How many other nodes had stepped out then.
    stepped_out: usize,
    /// All members since the last complete barrier. Empty once one of them has gone.
    holders: Vec<NodeId>,
    /// Until when the member that steps out stays a leaver. It may be another one.
    drains_until: Option<Millis>,
    /// Set from the view that marks this node until it is a member again.
    probes: Option<Probes>,
    streak: u32,
    returned_at: Option<Millis>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Probes {
    /// When the next one is due. None while one is under way, which may hang.
    due: Option<Millis>,
    /// Since when all of them have been good.
    good_since: Option<Millis>,
}

impl StepOut {
    /// Whether this node is stepping out, or has done so.
    pub(crate) fn is_out(&self) -> bool {
        self.probes.is_some()
    }

    /// See [`Input::Capacity`](crate::membership::Input::Capacity).
    pub(crate) fn set_capacity(&mut self, epoch: Epoch, has_capacity: bool, stepped_out: usize) {
        self.capacity_in = has_capacity.then_some(epoch);
        self.stepped_out = stepped_out;
    }

    /// Records whether all copies are in place. Due at each tick.
    pub(crate) fn record_barrier(&mut self, facts: &Facts) {
        if facts.synced && self.holders.is_empty() {
            self.holders.extend(facts.view.ids().cloned());
        }
    }

    /// Whether this incarnation should end, since the handover takes too long.
    pub(crate) fn abandons_handover(&self, facts: &Facts) -> bool {
        let view = &facts.view;
        self.is_out()
            && view.leaving.contains(&facts.me.id)
            && self.holders.contains(&facts.me.id)
            && facts.config.backups() > 0
            && facts.now - facts.installed >= HANDOVER_MAX
    }

    /// Whether this node, whose disk is marked failed, should propose to be marked as leaving.
    pub(crate) fn wants_to_be_marked(&self, facts: &Facts, disks: &[DiskStatus]) -> bool {
        let (view, me) = (&facts.view, &facts.me);
        let is_settled = view.leaving.is_empty() && !view.waits() && view.outages().is_empty();
        if self.capacity_in != Some(view.epoch) {
            return false;
        }
        let keeps_up = |disk: &&DiskStatus| !disk.is_failed && disk.behind < Some(LAG_MAX);
        let remaining = view.members.len() - 1;
        let is_safe = disks.iter().filter(keeps_up).count() >= SERVING_MIN
            && 2 * remaining > view.members.len() + self.stepped_out
            && others_host_its_types(view, me);
        view.is_durable() && is_settled && (is_safe || facts.planted.has(Defect::StepsOutAnyway))
    }

    /// Whether a leaver that steps out must stay in the view, since it may still get requests.
    pub(crate) fn is_draining(&self, now: Millis) -> bool {
        self.drains_until.is_some_and(|until| now < until)
    }

    /// Records a view of which this node is a member. `is_stopping`: whether it was told to leave.
    pub(crate) fn install(&mut self, facts: &Facts, disks: &Durability, is_stopping: bool) {
        let (now, view) = (facts.now, &facts.view);
        let has_holders =
            !self.holders.is_empty() && self.holders.iter().all(|id| view.contains(id));
        self.holders = view.ids().filter(|_| has_holders).cloned().collect();
        let is_marked = view.leaving.contains(&facts.me.id);
        if is_marked && !is_stopping && self.probes.is_none() {
            let is_soon = self
                .returned_at
                .is_some_and(|at| now - at < STREAK_ENDS_AFTER);
            self.streak = if is_soon {
                STREAK_MAX.min(self.streak + 1)
            } else {
                0
            };
            self.probes = Some(Probes {
                due: Some(now),
                good_since: None,
            });
        } else if !is_marked && self.probes.take().is_some() {
            self.returned_at = Some(now);
        }
        let steps_out = self.is_out() || view.leaving.iter().any(|id| disks.has_failed(id));
        if view.leaving.is_empty() {
            self.drains_until = None;
        } else if steps_out && view.is_durable() {
            self.drains_until.get_or_insert(now + DRAIN);
        }
    }

    /// Begins the next probe if it is due, and returns whether it is.
    pub(crate) fn begin_probe(&mut self, now: Millis) -> bool {
        let probes = self.probes.as_mut();
        probes.is_some_and(|probes| probes.due.take_if(|due| *due <= now).is_some())
    }

    pub(crate) fn on_probed(&mut self, now: Millis, is_good: bool) {
        if let Some(probes) = &mut self.probes {
            probes.due = Some(now + PROBE_INTERVAL);
            probes.good_since = is_good.then(|| probes.good_since.unwrap_or(now));
        }
    }

    /// Whether this node must not yet ask the sender of that hello to admit it.
    pub(crate) fn stays_out(&self, facts: &Facts, leader: &Hello) -> bool {
        let Some(probes) = &self.probes else {
            return false;
        };
        let serves = |view: &View| {
            view.is_durable() && !view.waits() && view.active().count() >= SERVING_MIN
        };
        // A probe that is under way proves nothing about the time since the last one.
        let is_good =
            |since| probes.due.is_some() && facts.now - since >= Millis(GOOD_MIN.0 << self.streak);
        let works =
            probes.good_since.is_some_and(is_good) || facts.planted.has(Defect::ReturnsUnprobed);
        !works && !leader.leads && leader.view.as_ref().is_some_and(serves)
    }
}

fn others_host_its_types(view: &View, me: &Member) -> bool {
    let others = || view.members.iter().filter(|member| member.id != me.id);
    let mut kinds = me.hosts.names().map(ActorKind::of);
    kinds.all(|kind| others().any(|member| member.hosts.has(kind)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durability;
    use crate::membership::tests::stores::Cluster;
    use crate::membership::tests::*;

    /// Lets time pass, while the shards want checkpoints and each driver reports capacity.
    fn run(cluster: &mut Cluster, ms: u64) {
        for _ in 0..ms / 100 {
            let sims = cluster.net.sims.iter();
            let stepped_out = sims.filter(|sim| sim.node.has_stepped_out()).count();
            for place in 0..5 {
                let capacity = Input::Capacity {
                    epoch: cluster.net.sims[place].node.view().epoch,
                    has_capacity: true,
                    stepped_out,
                };
                cluster.net.input(place, capacity);
                cluster
                    .net
                    .input(place, Input::Disk(durability::Input::Expedite));
            }
            cluster.run(100);
        }
    }

    /// The fewest members that node 1 sees after these disks have filled up.
    fn members_with_full_disks(nodes: usize, full: &[usize], planted: Planted) -> usize {
        let mut cluster = Cluster::planted(nodes, planted);
        cluster.full = full.to_vec();
        let mut fewest = nodes;
        for _ in 0..30 {
            run(&mut cluster, 1_000);
            fewest = fewest.min(cluster.net.seen_by(1).len());
        }
        fewest
    }

    #[test]
    fn a_node_with_a_failed_disk_stays_out_until_the_disk_works() {
        breaks(Defect::ReturnsUnprobed, |planted| {
            let mut cluster = Cluster::planted(3, planted);
            cluster.hung = Some(0);
            run(&mut cluster, 20_000);
            let without = cluster.net.sims[1].node.view().clone();
            run(&mut cluster, 20_000);
            let stays_out =
                without.members.len() == 2 && *cluster.net.sims[1].node.view() == without;
            cluster.hung = None;
            run(&mut cluster, 10_000);
            stays_out && cluster.is_whole(&[0, 1, 2])
        });
    }

    #[test]
    fn a_node_stays_unless_a_majority_and_two_working_disks_remain() {
        breaks(Defect::StepsOutAnyway, |planted| {
            members_with_full_disks(3, &[0, 2], planted) == 3
        });
        assert_eq!(members_with_full_disks(2, &[0], Planted::NONE), 2);
        assert_eq!(members_with_full_disks(3, &[0, 1, 2], Planted::NONE), 3);
        assert_eq!(members_with_full_disks(4, &[0, 2], Planted::NONE), 3);
        assert_eq!(members_with_full_disks(5, &[0, 2, 3], Planted::NONE), 3);
    }

    #[test]
    fn a_node_that_has_handed_over_stays_until_it_has_drained() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        cluster.full = vec![2];
        while cluster.view().leaving.is_empty() {
            run(&mut cluster, 100);
        }
        run(&mut cluster, DRAIN.0 - 500);
        assert_eq!(cluster.net.seen_by(0), [0, 1, 2]);
        run(&mut cluster, 3_500);
        assert_eq!(cluster.net.seen_by(0), [0, 1]);
    }

    #[test]
    fn a_disk_that_recovers_during_the_drain_does_not_keep_its_node_a_leaver() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        cluster.full = vec![2];
        while cluster.view().leaving.is_empty() {
            run(&mut cluster, 100);
        }
        cluster.full.clear();
        run(&mut cluster, 20_000);
        assert!(cluster.is_whole(&[0, 1, 2]), "{:#?}", cluster.view());
    }

    #[test]
    fn a_node_goes_although_its_handover_does_not_end() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        (cluster.hung, cluster.net.sync) = (Some(2), false);
        run(&mut cluster, 15_000);
        assert_eq!(cluster.view().leaving.len(), 1);
        run(&mut cluster, 15_000);
        assert_eq!(cluster.net.seen_by(0), [0, 1]);
        assert!(cluster.net.sims[2].node.has_stepped_out() && !cluster.has_outage());
    }

    #[test]
    fn a_join_during_the_handover_does_not_keep_the_node() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        (cluster.hung, cluster.net.sync) = (Some(2), false);
        run(&mut cluster, 5_000);
        cluster.net.connect(3, 0, 99);
        run(&mut cluster, 40_000);
        assert_eq!(cluster.net.seen_by(0), [0, 1, 3]);
    }

    #[test]
    fn a_probe_that_hangs_does_not_hold_up_a_cold_start() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        cluster.full = vec![2];
        run(&mut cluster, 20_000);
        cluster.hung = Some(2);
        run(&mut cluster, 15_000);
        for place in [0, 1] {
            cluster.net.kill(place);
            cluster.net.sims[place].disk_orders.clear();
        }
        for place in [0, 1] {
            cluster.net.start_again(place, &[0, 1, 2], Planted::NONE);
            cluster.give_store(place);
        }
        run(&mut cluster, 90_000);
        assert!(cluster.net.serving(&[0, 1]), "{:#?}", cluster.view());
    }

    #[test]
    fn a_disk_that_fails_again_must_work_for_twice_as_long() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        let mut seconds_to_return = || {
            cluster.full = vec![2];
            run(&mut cluster, 20_000);
            cluster.full.clear();
            let mut seconds = 0;
            while !cluster.is_whole(&[0, 1, 2]) && seconds < 60 {
                run(&mut cluster, 1_000);
                seconds += 1;
            }
            seconds
        };
        for good in [5, 10, 20] {
            let seconds = seconds_to_return();
            assert!((good..good + 4).contains(&seconds), "{seconds} s");
        }
    }

    #[test]
    fn a_node_returns_with_its_failed_disk_if_the_others_cannot_serve() {
        let mut cluster = Cluster::planted(3, Planted::NONE);
        cluster.full = vec![2];
        run(&mut cluster, 20_000);
        assert_eq!(cluster.net.seen_by(0), [0, 1]);
        cluster.net.input(
            1,
            Input::Leave {
                for_good: false,
                token: 7,
            },
        );
        run(&mut cluster, 1_000);
        let (epoch, complete) = (cluster.view().epoch, true);
        cluster.net.input(0, Input::Synced { epoch, complete });
        run(&mut cluster, 5_000);
        assert!(cluster.net.serving(&[0, 2]), "{:#?}", cluster.view());
    }
}
