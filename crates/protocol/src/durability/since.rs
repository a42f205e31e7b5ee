//! Decides how a durable call gets its proof: from the disks that hold the actor, or from a sync
//! round with all members.
//!
//! Rule: **Durable calls** (durability).
//!
//! A call is durable *by copies* (`engine/replication/durable.rs`) if its view was the base when it
//! began, and is still installed when the reply has arrived. Any other call waits for a sync round.
//!
//! - *The reply was held.* All shards of all members have installed a base. A shard accepts a
//!   reply only in its own epoch, and its node records a view before the shards get it. So the
//!   owner has released the reply in the base, and not because of a new view.
//! - *A failover loses nothing.* The version is then on `backups + 1` disks, as after a sync round.
//!   These disks keep it until a later view has become the base (`gc.rs`).
//! - *The recovery plan knows these disks.* Each working disk has recorded the base and its
//!   members. So a cold start waits for them, or reports a loss. Before the base, the other disks
//!   may know nothing of a newcomer, and would not miss it.
//!
//! [`DurableSince`] is a value that the client's node keeps from the request to the reply.

use super::interface::DiskStatus;
use crate::conditions::ClusterConditions;
use crate::defect::{Defect, Planted};
use crate::engine::Request;
use crate::types::{DurableSince, Epoch};

impl DurableSince {
    /// A call that begins now. `disks` are the statuses in the epoch of the conditions.
    pub fn of(conditions: &ClusterConditions, disks: &[DiskStatus], planted: Planted) -> Self {
        let is_base = disks.iter().any(|it| it.has_all) || planted.has(Defect::DurableBeforeBase);
        Self {
            epoch: conditions.epoch,
            is_by_copies: is_base && conditions.has_stores,
        }
    }

    /// A call in that epoch that waits for a sync round in any case.
    pub fn by_sync_round(epoch: Epoch) -> Self {
        let is_by_copies = false;
        Self {
            epoch,
            is_by_copies,
        }
    }

    /// Makes a request one of this call.
    pub fn mark(self, mut request: Request) -> Request {
        request.is_durable = self.is_by_copies;
        request
    }

    /// Whether the reply to a [marked](Self::mark) request still needs a sync round. `now` is the
    /// node's epoch after the reply has arrived.
    pub fn needs_sync_round(self, now: Epoch, planted: Planted) -> bool {
        !self.is_by_copies || self.epoch != now && !planted.has(Defect::DurableAcrossViews)
    }
}
