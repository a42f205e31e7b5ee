//! The membership state machine of one node: failure detection, consensus on views, the lease,
//! discovery, bootstrap, join and leave.
//!
//! ```text
//!   Input: Tick, LinkUp, LinkDown, Message, Connect, Leave, Synced, …
//!        │
//!        ▼
//!   Members ── Agreement (one Paxos instance per epoch)
//!        │  └─ Lease     (who may answer, who may vote)
//!        ▼
//!   Effect: Send, Remember, Install, Lease, Dial, Hangup, Rejoin, Answer, …
//! ```
//!
//! Each rule has its own file, and keeps its state in private fields there. A rule never sees the
//! whole of [`Members`]: its parameters show what else it may read or change, and it returns its
//! decisions. `machine/` owns the rules, calls them in order, and carries out their decisions. It
//! alone changes the *facts* (`facts.rs`), the shared state that all rules read.
//!
//! | question | file |
//! | --- | --- |
//! | When does a node ping and pong? | `liveness/heartbeat.rs` |
//! | Until when does it answer clients? | `liveness/serving.rs` |
//! | Which members are suspected, and which are known dead? | `liveness/failure_detector.rs`, `dead.rs` |
//! | Which view comes next, and when does a node propose it? | `views/desired_view.rs`, `views/turn.rs` |
//! | When does a node vote? | `views/vote.rs` |
//! | How does a node learn of a view, or of its eviction? | `views/gossip.rs` |
//! | Which cluster config is in force? | `cluster_config.rs` |
//! | What may be lost with members that vanish? | `recovery/loss.rs`, `recovery/copies.rs` |
//! | When does an outage begin and end? | `recovery/outages.rs` |
//! | When does a cluster restore from its members' stores? | `recovery/cold_start.rs` |
//! | When does a node with a failed disk step out, and return? | `recovery/step_out.rs` |
//! | Which nodes does a node discover, dial and persist? | `joining/discovery.rs`, `joining/record.rs` |
//! | What do nodes without a common view exchange? | `joining/hello.rs` |
//! | Which nodes belong to another cluster? | `joining/foreign.rs` |
//! | When may a node bootstrap a cluster, or continue without a majority? | `joining/bootstrap.rs` |
//! | Whom does a node ask to join, and whom does a member admit? | `joining/join.rs`, `joining/admission.rs` |
//! | When does a node refuse to join, because only one side has disks? | `joining/disk_choice.rs` |
//! | What do an operator's commands do? | `operator/connect.rs`, `operator/forget.rs`, `operator/leave.rs`, `operator/restore.rs` |
//! | Which messages are invalid? | `validate.rs` |
//!
//! The other files have no rule: `interface.rs` defines the inputs and effects, `messages.rs` the
//! wire messages, `links.rs` the connected peers, `commands.rs` the pending commands, and `rng.rs`
//! the seeded RNG.
//!
//! Every collection is bounded, and the comment on each limit says what happens when it is reached.
//! Input from peers never causes a panic: messages are validated, and those that no correct node
//! sends are refused.

pub use super::types::{ClusterConfig, OnPossibleLoss};
pub use cluster_config::Timings;
pub use interface::{
    CommandFailure, DiskMismatch, Effect, Input, MembershipRecord, Neighbour, Status, StoreWait,
};
pub use machine::Members;
pub use messages::{Hello, JoinRefusal, Msg, Pong, Role};
pub use recovery::outages::open as open_outage;

mod cluster_config;
mod commands;
mod dead;
mod facts;
mod interface;
mod joining;
mod links;
mod liveness;
mod machine;
mod messages;
mod operator;
mod recovery;
mod rng;
#[cfg(test)]
mod tests;
mod validate;
mod views;
