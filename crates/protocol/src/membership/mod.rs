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
//! | When does a node ping and pong? | `heartbeat.rs` |
//! | Until when does it answer clients? | `serving.rs` |
//! | Which members are suspected, and which are known dead? | `failure_detector.rs`, `dead.rs` |
//! | Which view comes next, and when does a node propose it? | `desired_view.rs`, `turn.rs` |
//! | When does a node vote? | `vote.rs` |
//! | How does a node learn of a view, or of its eviction? | `gossip.rs` |
//! | Which cluster config is in force? | `cluster_config.rs` |
//! | What may be lost with members that vanish? | `loss.rs`, `copies.rs` |
//! | When does an outage begin and end? | `outages.rs` |
//! | When does a cluster restore from its members' stores? | `cold_start.rs` |
//! | Which nodes does a node discover, dial and persist? | `discovery.rs`, `record.rs` |
//! | What do nodes without a common view exchange? | `hello.rs` |
//! | Which nodes belong to another cluster? | `foreign.rs` |
//! | When may a node bootstrap a cluster, or continue without a majority? | `bootstrap.rs` |
//! | Whom does a node ask to join, and whom does a member admit? | `join.rs`, `admission.rs` |
//! | What do an operator's commands do? | `connect.rs`, `forget.rs`, `leave.rs` |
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
    CommandFailure, Effect, Input, MembershipRecord, Neighbour, Status, StoreWait,
};
pub use machine::Members;
pub use messages::{Hello, JoinRefusal, Msg, Pong, Role};

mod admission;
mod bootstrap;
mod cluster_config;
mod cold_start;
mod commands;
mod connect;
mod copies;
mod dead;
mod desired_view;
mod discovery;
mod facts;
mod failure_detector;
mod foreign;
mod forget;
mod gossip;
mod heartbeat;
mod hello;
mod interface;
mod join;
mod leave;
mod links;
mod loss;
mod machine;
mod messages;
mod outages;
mod record;
mod rng;
mod serving;
#[cfg(test)]
mod tests;
mod turn;
mod validate;
mod vote;
