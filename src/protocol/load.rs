//! The load that a member reports in each ping. No rule of the membership reads it, and a release up to 0.2.8 sends none.

use serde::{Deserialize, Serialize};

use super::memory::Usage;
use super::types::Kind;

/// The load of one member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Its memory.
    pub memory: Usage,
    /// Its actors.
    pub actors: Activity,
}

/// The inputs that one member gives to rebalancing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    /// How many busy actors of each type it owns.
    pub busy: Vec<(Kind, u64)>,
    /// Whether it serves with all copies in place, and has not been told to leave.
    pub is_available: bool,
    /// Whether it rebalances by itself, and has seen the same members for long enough.
    pub is_stable: bool,
    /// A hash of the releases of its program and of this crate. They differ between the members during an upgrade.
    pub release: u64,
    /// How many actors it has moved.
    pub moves: u64,
    /// The number of the operator's request to rebalance for which it waits; 0 if there is none.
    pub asks: u64,
    /// The latest such request for which it has nothing to move.
    pub answers: u64,
}
