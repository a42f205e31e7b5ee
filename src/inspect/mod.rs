//! The data that the shell and the dashboard show about the whole cluster. `node/inspect/` collects
//! it.
//!
//! The serialized form of each type is the output of `--json`, and nodes of adjacent releases read
//! it by name. So a field keeps its name, and a further one needs a default.
//!
//! | file | data |
//! | --- | --- |
//! | `listing.rs` | a list, and the nodes that it lacks |
//! | `status.rs` | the health of the cluster and its nodes |
//! | `problems.rs` | the problems that may have no alarm, and the rules that find them |
//! | `methods.rs` | the figures of methods, and the top actors |
//! | `actors.rs` | one actor, and the actor types |
//! | `work.rs` | jobs, waiting sends, dead letters and slow handlers |

mod actors;
mod listing;
mod methods;
mod problems;
mod status;
pub(crate) mod work;

pub use self::actors::{
    ActorDetails, ActorPendingReply, ActorResidency, ActorTable, ActorTimer, MethodInfo,
    RunningHandler, TypeInfo,
};
pub(crate) use self::listing::LISTED_MAX;
pub use self::listing::{Listing, OnNode, UnansweredNode};
pub use self::methods::{MethodFailure, MethodFigures, MethodStats, TopActor, TopOrder};
pub use self::problems::{ClusterActivity, ClusterProblem, Diagnosis, ProblemKind};
pub use self::status::{ClusterStatus, NodeFigures, NodeSummary};
