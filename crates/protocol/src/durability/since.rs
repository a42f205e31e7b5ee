//! Decides how a call that must be durable gets its proof: from the disks that hold the actor, or
//! from a sync round with all members.
//!
//! Rule: **Durable calls** (durability).
//!
//! A call is durable *by copies* (`engine/replication/durable.rs`) if its owner has held the reply.
//! A shard accepts a reply only in its own epoch, and its node records a view before the shards get
//! it. So the client's node knows the views in which the owner can have released the reply.
//!
//! - *If these views all hold durable replies,* the reply is its own proof.
//! - *Otherwise an owner releases the replies at an install,* and may not wait until the disks have
//!   recorded the view. The call is then durable by copies only if its view was the base when it
//!   began, and is still installed when the reply has arrived.
//! - *Any other call waits for a sync round.*
//!
//! [`DurableSince`] is a value that the client's node keeps from the request to the reply.

use super::interface::DiskStatus;
use crate::conditions::ClusterConditions;
use crate::engine::Request;
use crate::types::{DurabilityMode, DurableSince, Epoch};

impl DurableSince {
    /// A call that begins now. `disks` are the statuses in the epoch of the conditions.
    pub fn of(conditions: &ClusterConditions, disks: &[DiskStatus]) -> Self {
        let is_held = conditions.released_early_at < conditions.epoch;
        let is_base = disks.iter().any(|it| it.has_all);
        Self {
            epoch: conditions.epoch,
            is_by_copies: (is_held || is_base) && conditions.has_stores,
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

    /// Makes a request one of this call. A sync round replaces the owner's wait for the disks.
    pub fn mark(self, mut request: Request) -> Request {
        request.set_durability(if self.is_by_copies {
            DurabilityMode::Durable
        } else {
            DurabilityMode::WriteBehind
        });
        request
    }

    /// Whether the reply to a [marked](Self::mark) request still needs a sync round. `now` has the
    /// node's conditions after the reply has arrived.
    pub fn needs_sync_round(self, now: &ClusterConditions) -> bool {
        !self.is_by_copies || self.epoch != now.epoch && now.released_early_at >= self.epoch
    }
}
