//! The version of an actor's state.

use serde::{Deserialize, Serialize};

/// The version of an actor's state. It grows with each change, whichever node makes it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Version {
    /// The epoch in which the actor's node became the owner. This must be the first field, since
    /// versions are ordered by it first.
    pub generation: u64,
    /// Counts the changes.
    pub number: u64,
}
