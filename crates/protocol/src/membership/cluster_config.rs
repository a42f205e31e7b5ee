//! Changes the cluster config through a rolling restart: the members are restarted with the new
//! settings, one after the other.
//!
//! The view carries the [`ClusterConfig`] in force, and each member carries the config that it was
//! started with. When all active members were started with the same new config, the next view
//! adopts it. That view changes nothing else, and is proposed only when all copies are in place. By
//! then every member has installed the previous view, and knows how long its promises under the old
//! config last (see [`Lease::install`](crate::lease::Lease::install)). A newcomer knows
//! only the view that admits it, so that view must not change the config.
//!
//! Rule: **Cluster config** (views).
//!
//! [`EffectiveConfig`] owns the settings that this node applies. It touches nothing else.

use serde::{Deserialize, Serialize};

use crate::defect::{Defect, Planted};
use crate::types::{ClusterConfig, Millis, OnPossibleLoss};
use crate::view::View;

/// The heartbeat, lease and failure detection timings of one node, in milliseconds. `lease` and
/// `promise` are cluster-wide: new values take effect once all members have been started with them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Timings {
    /// The interval at which every member is pinged.
    pub heartbeat: Millis,
    /// How long a pong counts for the pinger, from when its ping was sent.
    pub lease: Millis,
    /// How long the ponger promises not to vote the pinger out. Longer than `lease`, to allow for
    /// clock drift.
    pub promise: Millis,
    /// The failure detector's timeout: how long a member may be silent before it is suspected.
    pub suspicion: Millis,
    /// How long a proposer waits for answers before it retries. Random jitter adds up to two thirds
    /// of this time.
    pub retry: Millis,
}

impl Default for Timings {
    fn default() -> Self {
        let ClusterConfig { lease, promise, .. } = ClusterConfig::default();
        Self {
            heartbeat: Millis(200),
            lease,
            promise,
            suspicion: Millis(2_000),
            retry: Millis(300),
        }
    }
}

/// The settings that this node applies.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct EffectiveConfig {
    started: Timings,
    timings: Timings,
    backups: usize,
    on_possible_loss: OnPossibleLoss,
}

impl EffectiveConfig {
    /// The settings of a node that is in no cluster, which uses its `own` config.
    pub(super) fn new(started: Timings, own: ClusterConfig) -> Self {
        Self {
            started,
            timings: started,
            backups: own.backups as usize,
            on_possible_loss: own.on_possible_loss,
        }
    }

    /// The timings that this node was started with.
    pub(super) fn started(&self) -> Timings {
        self.started
    }

    pub(super) fn timings(&self) -> &Timings {
        &self.timings
    }

    /// How many backups of every actor are in place.
    pub(super) fn backups(&self) -> usize {
        self.backups
    }

    pub(super) fn on_possible_loss(&self) -> OnPossibleLoss {
        self.on_possible_loss
    }

    /// Applies the cluster config of the newly installed view. `same_cluster`: whether it belongs
    /// to the same cluster as the previous view.
    pub(super) fn install(
        &mut self,
        view: &View,
        same_cluster: bool,
        own: ClusterConfig,
        planted: Planted,
    ) {
        let cluster_config = match planted.has(Defect::OwnConfig) {
            true => own,
            false => view.cluster_config,
        };
        let started = self.started;
        // Whatever this node was started with, a lease must span three heartbeats, and no member is
        // suspected before its lease ends.
        self.timings = Timings {
            heartbeat: started
                .heartbeat
                .min(Millis(cluster_config.lease.0.div_ceil(3))),
            lease: cluster_config.lease,
            promise: cluster_config.promise,
            suspicion: started.suspicion.max(cluster_config.lease),
            ..started
        };
        self.on_possible_loss = cluster_config.on_possible_loss;
        let backups = cluster_config.backups as usize;
        self.backups = match same_cluster {
            true => self.backups.min(backups),
            false => backups,
        };
    }

    /// Adopts the number of backups of `view`, now that they are in place.
    pub(super) fn on_synced(&mut self, view: &View) {
        self.backups = view.cluster_config.backups as usize;
    }
}

/// The next view, if the cluster config is due to change.
pub(super) fn next_view(view: &View, synced: bool) -> Option<View> {
    let cluster_config = view.wanted_config().filter(|_| synced)?;
    Some(View {
        cluster_config,
        ..view.next(&[], None, &[])
    })
}

#[cfg(test)]
mod tests {
    //! Tests how a cluster adopts a new cluster config.

    use crate::membership::tests::*;

    /// The config with which an operator restarts the nodes.
    const NEW_CONFIG: ClusterConfig = ClusterConfig {
        lease: Millis(2_000),
        promise: Millis(2_500),
        backups: 2,
        on_possible_loss: OnPossibleLoss::Refuse,
    };

    impl Net {
        /// Kills the process at `place`, and restarts it with the given config, and perhaps a
        /// defect.
        fn restart_with(
            &mut self,
            place: usize,
            config: ClusterConfig,
            planted: impl Into<Planted>,
        ) {
            self.kill(place);
            let me = member(place, self.sims[place].node.me().id.incarnation + 1);
            self.restart(place, me.id.incarnation);
            let timings = Timings {
                lease: config.lease,
                promise: config.promise,
                ..Timings::default()
            };
            let node = Members::new(me, ClusterId(self.now), timings, config.backups as usize, 1);
            let mut node = node.with_on_possible_loss(config.on_possible_loss);
            node.plant(planted);
            node.handle(Millis(1), Input::Tick, &mut Vec::new());
            self.sims[place].node = node;
            let (other, token) = ((place + 1) % self.sims.len(), self.now);
            self.connect(place, other, token);
            self.until(20_000, "the node is back", |net| {
                (0..net.sims.len()).all(|p| net.status(p) == Status::Serving)
                    && net.seen_by(place).len() == net.sims.len()
            });
        }

        fn in_force(&self) -> Vec<ClusterConfig> {
            let views = self.sims.iter().map(|sim| sim.node.view());
            views.map(|view| view.cluster_config).collect()
        }
    }

    #[test]
    fn the_cluster_takes_other_settings_over_when_all_members_have_them() {
        let mut net = Net::cluster(3);
        for place in 0..3 {
            assert_eq!(net.in_force(), [CONFIG; 3], "{place} were restarted");
            net.restart_with(place, NEW_CONFIG, Planted::NONE);
        }
        net.until(1_000, "the last one brings them", |net| {
            net.in_force() == [NEW_CONFIG; 3]
        });
        assert_eq!(net.losses, []);
        for sim in &net.sims {
            let node = &sim.node;
            assert_eq!(node.facts().config.on_possible_loss, OnPossibleLoss::Refuse);
            assert_eq!(
                (
                    node.facts().config.backups,
                    node.facts().config.timings.lease
                ),
                (2, NEW_CONFIG.lease)
            );
        }
    }

    #[test]
    fn members_that_differ_for_good_keep_to_the_settings_in_force() {
        let mut net = Net::cluster(3);
        net.restart_with(0, NEW_CONFIG, Planted::NONE);
        let refuses =
            |net: &Net| net.sims[0].node.facts().config.on_possible_loss == OnPossibleLoss::Refuse;
        assert!(!refuses(&net));
        net.run(10_000);
        assert_eq!(net.in_force(), [CONFIG; 3]);
        assert!((0..3).all(|place| net.status(place) == Status::Serving));
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_node_that_keeps_to_its_own_settings_answers_nobody_where_the_others_do() {
        let after_a_loss = |planted: Planted| {
            let mut net = Net::cluster(4);
            net.restart_with(0, NEW_CONFIG, planted);
            // Two nodes vanish at once, and return without their copies.
            [2, 3].iter().for_each(|place| net.kill(*place));
            for place in [2, 3] {
                net.restart(place, 5);
                net.link(place, 0);
                net.connect(place, 1, 100 + place as u64);
            }
            net.run(20_000);
            (net.status(0), net.status(1))
        };
        assert_eq!(
            after_a_loss(Planted::NONE),
            (Status::Serving, Status::Serving)
        );
        let (own, _) = after_a_loss(Defect::OwnConfig.into());
        assert_eq!(own, Status::Refusing);
    }

    #[test]
    fn a_backup_counts_when_it_is_in_place() {
        let mut net = Net::cluster(3);
        for place in 0..2 {
            net.restart_with(place, NEW_CONFIG, Planted::NONE);
        }
        net.sync = false;
        net.kill(2);
        net.until(10_000, "the others go on", |net| net.seen_by(0) == [0, 1]);
        assert_eq!(net.sims[0].node.facts().config.backups, 1);
        net.sync = true;
        net.until(1_000, "all have the same", |net| {
            net.in_force()[0] == NEW_CONFIG
        });
        net.until(1_000, "and the copies are there", |net| {
            net.sims[0].node.facts().config.backups == 2
        });
    }
}
