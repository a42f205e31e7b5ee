//! An *outage*: more members with disks are missing than the backups cover, and a majority
//! continues. The view carries the outage, so every member knows it, and the manifests persist it.
//!
//! ```text
//!   open ─▶ all missing stores are back ─────────────────────────────▶ ends, nothing is lost
//!        ─▶ some are back, backups cover the others ─▶ a minute ─────▶ ends, as a cold start
//!                                                                      does without one store
//!        ─▶ an operator or an option abandons the missing stores ────▶ ends as a possible loss
//! ```
//!
//! This file has the data. `membership/recovery/outages.rs` opens and ends an outage,
//! `engine/epoch/proof.rs` decides which keys wait meanwhile, and `durability/recovery_plan.rs`
//! judges the stores that come back.

use serde::{Deserialize, Serialize};

use super::site::Site;
use super::types::{Epoch, NodeId, StoreId};

/// The maximum number of open outages. For a further one, the whole cluster waits.
pub(super) const OUTAGES_MAX: usize = 4;

/// The maximum number of rankings in an outage. If there were more since the last complete barrier,
/// the whole cluster waits.
pub(super) const RANKINGS_MAX: usize = 8;

/// A possible loss: the epoch in which it was detected, and the members whose data may be missing.
pub type ReportedLoss = (Epoch, Vec<NodeId>);

/// The members that are missing, and what is needed to find the keys that may have their latest
/// version only there.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Outage {
    /// The first view without the missing members.
    pub since: Epoch,
    /// The last earlier view whose barrier was complete.
    pub base: Epoch,
    /// The rankings from the base on in which more members are missing than there are backups.
    pub rankings: Vec<Ranking>,
    /// The members that have vanished since the base.
    pub absent: Vec<Absent>,
}

/// The fields of a view that determine the placement of copies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Ranking {
    /// How many backups each actor had.
    pub backups: u64,
    /// The active members in the order of the view, each with its site if the view ranked by sites.
    pub members: Vec<(NodeId, Option<Site>)>,
}

/// A member that has vanished.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Absent {
    /// The incarnation that has vanished.
    pub incarnation: NodeId,
    /// Its store.
    pub store: Option<StoreId>,
    /// The store is up to date only if the change counter in its manifest is at least this.
    pub changes: u64,
    /// The store still has its records unless it was replaced after this epoch.
    pub until: Epoch,
    /// Whether an operator has declared that the store will not come back.
    pub is_forgotten: bool,
    /// The incarnation that has brought the store back. This holds only while it is a member: its
    /// records may have no other copy.
    pub back: Option<NodeId>,
    /// Whether the store that came back has all copies of the [`Outage::base`]. If not, it cannot
    /// stand in for another one.
    pub has_all: bool,
}

impl Outage {
    /// Whether that incarnation is one of the missing members.
    pub fn misses(&self, id: &NodeId) -> bool {
        self.absent.iter().any(|it| it.incarnation == *id)
    }

    /// The outage without the rankings whose backups cover the missing members. None if no ranking
    /// is left, so that no key waits.
    pub fn narrowed(mut self) -> Option<Self> {
        let mut rankings = std::mem::take(&mut self.rankings);
        rankings.retain(|ranking| {
            let missing = ranking.members.iter().filter(|(id, _)| self.misses(id));
            missing.count() as u64 > ranking.backups
        });
        self.rankings = rankings;
        (!self.rankings.is_empty()).then_some(self)
    }
}
