//! Changes the cluster config through a rolling restart: the members are restarted with the new
//! settings, one after the other.
//!
//! The view carries the [`ClusterConfig`] in force, and each member carries the config that it was started
//! with. When all active members were started with the same new config, the next view adopts it.
//! That view changes nothing else, and is proposed only when all copies are in place. By then every
//! member has installed the previous view, and knows how long its promises under the old config
//! last (see [`Lease::install`](crate::protocol::lease::Lease::install)). A newcomer knows only the
//! view that admits it, so that view must not change the config.
//!
//! Rule: **Cluster config** (views).
//!
//! [`EffectiveConfig`] owns the settings that this node applies. It touches nothing else.

use serde::{Deserialize, Serialize};

use crate::protocol::defect::{Defect, Planted};
use crate::protocol::types::{ClusterConfig, Millis, OnPossibleLoss};
use crate::protocol::view::View;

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

    /// Applies the cluster config of the newly installed view. `same_cluster`: whether it belongs to
    /// the same cluster as the previous view.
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
mod tests;
