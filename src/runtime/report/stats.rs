//! Node statistics for the vitals, the alarms and `wait_safe`. No protocol rule reads them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};

use crate::call::meter::Meters;
use crate::http_stats::HttpStats;
use crate::protocol::types::{Epoch, NodeId};
use crate::protocol::view::View;
use crate::util::advice::Finding;
use crate::util::sync::lock;
use crate::vitals::Alarm;

use super::backups::BackupTracker;
use super::cluster_log::{self, Departure};
use super::config_log;
use super::imports::RunningImports;

/// The statistics of one node.
#[derive(Default)]
pub(crate) struct NodeStats {
    /// Empty until call counting is enabled.
    pub(crate) meters: OnceLock<Meters>,
    /// Empty while the node serves no HTTP.
    pub(crate) http: OnceLock<HttpStats>,
    pub(crate) joined: AtomicU64,
    pub(crate) lost: AtomicU64,
    /// How many backups each actor should have in the latest view.
    pub(crate) backups: AtomicU64,
    /// Describes the members of that view that were started with a different cluster config.
    pub(crate) config_mismatch: Mutex<Option<Finding>>,
    /// True from a change of the members until its repair ends. Only then is an unacknowledged copy
    /// a missing one.
    pub(crate) may_lack_copies: AtomicBool,
    pub(crate) imports: RunningImports,
    pub(crate) backup_status: Mutex<BackupTracker>,
    /// The epoch of the last loss after which old stores were used, and the warning about them.
    pub(crate) old_stores: Mutex<Option<(Epoch, String)>>,
    /// The active alarms.
    pub(crate) alarms: Mutex<Vec<Alarm>>,
}

impl NodeStats {
    /// Records the changes between two views.
    pub(crate) fn record_view_change(
        &self,
        before: &View,
        now: &View,
        ends: &BTreeMap<NodeId, Departure>,
    ) {
        self.backups.store(now.cluster_config.backups, Relaxed);
        *lock(&self.config_mismatch) = config_log::differences(now);
        if before.cluster != now.cluster {
            return;
        }
        let gone = before.ids().filter(|id| !now.contains(id));
        let lost = gone.filter(|id| cluster_log::was_lost(id, before, ends));
        self.lost.fetch_add(lost.count() as u64, Relaxed);
        let joined = now.ids().filter(|id| !before.contains(id));
        self.joined.fetch_add(joined.count() as u64, Relaxed);
    }
}
