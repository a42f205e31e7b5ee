//! The requests of one node to another: queries, and the steps of an erasure.

use serde::{Deserialize, Serialize};

use crate::inspect::TopOrder;
use crate::protocol::engine::RefreshedRecord;
use crate::protocol::types::NodeId;
use crate::saved::SavedState;

/// A query to one node. Its answer is serialized by name.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum NodeQuery {
    Vitals,
    Identity,
    Methods,
    Top(TopOrder, usize),
    Jobs,
    Sends,
    SlowHandlers,
    Unreadable,
    Types,
    /// Asks for the member's copy of the actor with this type and key.
    Actor(String, String),
    /// Let the tasks of that actor's jobs ask it for their next attempt.
    WakeJobs(String, String),
    /// Asks why the member cannot read each of these imported states.
    CheckStates(Vec<SavedState>),
    /// Asks what the member cannot read of the records with these hashes.
    ReadSample(Vec<u64>),
}

/// A request of an erasure to one member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ErasureRequest {
    /// Take this step, and fail if these are not the members.
    Step(ErasureStep, Vec<NodeId>),
    /// Say what the current step does.
    Progress,
    /// List the nodes that are not members, and may return.
    Absent,
    /// Replace the older records of these keys.
    Refresh(Vec<RefreshedRecord>),
}

/// A step that all members take at the same time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum ErasureStep {
    Rewrite,
    Sends,
    SendsOfPages,
    Replies,
    Passivations,
    OutdatedRecords,
    Tombstones,
    ListOldFiles,
    /// Crash files from after this Unix time stay.
    DeleteOldFiles(u64),
}
