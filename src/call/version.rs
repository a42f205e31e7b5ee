//! The version of an actor's state.

use serde::{Deserialize, Serialize};

/// The version of an actor's state. It grows with each change, whichever node makes it.
///
/// A new cluster counts from the beginning, unless its nodes have the old data directories.
///
/// Versions are ordered by `generation`, then by `number`. If a database stores them as fencing
/// tokens, reset them there before you start a new cluster, or its writes would be rejected.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::shard::requests::watch_reply;
    use crate::protocol::types::Epoch;

    #[test]
    fn the_reply_of_a_home_is_a_version() {
        let reply = watch_reply((Epoch(3), 1 << 40));
        let answer = crate::call::read_outcome(&reply).expect("an answer");
        assert_eq!(
            crate::encoding::read(answer),
            Ok(Version {
                generation: 3,
                number: 1 << 40
            })
        );
    }
}
