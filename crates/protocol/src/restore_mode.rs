//! *Restore mode*: a cluster serves only the imports of a restore, and key scans. The view carries
//! the mode, and the manifests persist it, so it outlasts failovers, cold starts and the command.
//!
//! ```text
//!   view: begun ─▶ each shard ends its work ─▶ barrier, base ─▶ imports ─▶ durable ─▶ view: ended
//! ```
//!
//! Rule: **Restore mode** (durability).
//!
//! Invariant: B2.
//!
//! - *No other request runs.* A shard that installs the mode releases all its actors, and ends all
//!   its pending requests. A request that may have run ends as unknown. The shard then admits only
//!   imports and resumptions, and fires no timer or wake-up.
//! - *No old request arrives later.* Messages of earlier epochs are void, and only a pending
//!   request is retransmitted. The first import follows a barrier, so no member has skipped the
//!   mode. A release drops the actor's casts, and stops its handler and its jobs.
//! - *Only one command imports.* A command takes the mode over in a view of its own, which ends the
//!   pending requests again. The epoch of that view is a fencing token: the imports and the end of
//!   an earlier command are refused.
//! - *No courier acts on an old fact.* A courier drops all that it knows when the latest restore
//!   changes. The view keeps that restore after its end, for a node that was evicted meanwhile.
//! - *Only the restore raises a generation.* A release keeps the generation, as a passivation does.
//!   A grant needs an admitted request.
//! - *Stored work continues.* The end of the mode releases all actors again. So each actor with
//!   sends or jobs lacks an owner, and gets a wake-up as after a cold start.
//!
//! This file has the data. `membership/operator/restore.rs` begins and ends the mode, and
//! `engine/machine/restore_mode.rs` has the part of the shards.

use serde::{Deserialize, Serialize};

use crate::defect::{Defect, Planted};
use crate::types::Epoch;

/// The latest restore of a cluster. The greater of two values is the later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct LatestRestore {
    /// The epoch of the first view in restore mode.
    pub since: Epoch,
    /// The epoch in which a command last took the mode over, and the random id of that command.
    pub taken: Option<(Epoch, u64)>,
    /// None while the cluster is in restore mode.
    pub end: Option<RestoreEnd>,
}

/// How restore mode has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum RestoreEnd {
    /// All imports were durable.
    Finished,
    /// An operator has ended the mode early.
    Aborted,
}

impl LatestRestore {
    /// A restore that begins in this epoch.
    pub fn new(since: Epoch) -> Self {
        Self {
            since,
            taken: None,
            end: None,
        }
    }

    /// Gives the mode to the command with this id, in the view of this epoch.
    pub fn take_over(&mut self, epoch: Epoch, command: u64, planted: Planted) {
        let taken_at = match planted.has(Defect::RestoreNotFenced) {
            true => self.since,
            false => epoch,
        };
        self.taken = Some((taken_at, command));
    }

    /// Whether a command that had the mode in this epoch has lost it to another.
    pub fn fences(self, epoch: Epoch) -> bool {
        epoch < self.taken.map_or(self.since, |(taken_at, _)| taken_at)
    }

    /// Whether the command with this id has taken the mode over last.
    pub fn is_taken_by(self, command: u64) -> bool {
        self.taken.is_some_and(|(_, id)| id == command)
    }

    /// The epoch in which restore mode began, unless it has ended.
    pub fn open_since(self) -> Option<Epoch> {
        self.end.is_none().then_some(self.since)
    }
}

/// A command that changes restore mode. It has no answer: the driver repeats it until a view has
/// carried it out.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RestoreModeCommand {
    /// Begin restore mode.
    Begin,
    /// Begin restore mode, and continue without the awaited nodes and stores.
    Recover,
    /// Give the mode to the command with this id, and so fence any other.
    TakeOver(u64),
    /// End restore mode in the view after this epoch, and in no later one: a later view may have
    /// lost imports.
    End(Epoch, RestoreEnd),
}
