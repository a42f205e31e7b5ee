//! The data that the shell and the dashboard show about the whole cluster. `node/inspect/` collects
//! it.
//!
//! The serialized form of each type is the output of `--json` and of the HTTP API, and nodes of
//! adjacent releases read it by name. So a field keeps its name, and a further one needs a default.
//!
//! | file | data |
//! | --- | --- |
//! | `listing.rs` | a list, and the nodes that it lacks |
//! | `status.rs` | the health of the cluster and its nodes |
//! | `methods.rs` | the figures of methods, and the top actors |
//! | `actors.rs` | one actor, and the actor types |
//! | `work.rs` | jobs and waiting sends |

mod actors;
mod listing;
mod methods;
mod status;
pub(crate) mod work;

pub use self::actors::{
    ActorDetails, ActorResidency, ActorTimer, MethodInfo, RunningHandler, TypeInfo,
};
pub use self::listing::{Listing, OnNode, UnansweredNode};
pub use self::methods::{MethodFailure, MethodFigures, MethodStats, TopActor, TopOrder};
pub use self::status::{ClusterStatus, NodeFigures, NodeSummary};

/// Serializes a time as milliseconds since 1970.
pub(crate) mod unix_ms {
    use std::time::SystemTime;

    use serde::{Deserialize, Deserializer, Serializer};

    use crate::util::clock;

    pub(crate) fn serialize<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(clock::to_ms(*time))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SystemTime, D::Error> {
        u64::deserialize(from).map(clock::from_ms)
    }
}
