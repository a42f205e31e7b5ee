//! The runtime: drives the pure protocol with real tasks, clocks, links and disks. A node has one
//! ractor actor for the membership, one for each shard, and one for each active actor whose type
//! does not share that of its shard.
//!
//! | module | job |
//! | --- | --- |
//! | `client/` | the entry point of a call: routes it to the shard of its key, and awaits the reply |
//! | `shard/` | one shard: admits calls, feeds the protocol, and executes its effects |
//! | `actor/` | one actor: schedules and runs its handler, and commits the result |
//! | `sends/` | fills the outboxes, and drives the courier that delivers from them |
//! | `jobs/` | runs the jobs of the active actors |
//! | `membership/` | drives the membership and the durability rules |
//! | `disk_writer/` | the thread that reads, writes and fsyncs the store |
//! | `erasure.rs` | the status of the erasures of this node |
//! | `load/` | memory admission control, and rebalancing |
//! | `report/` | the cluster log, and statistics |
//! | `inbox/` | carries messages to the shards and the membership |
//! | `network.rs` | sends the membership's messages, and instructs the guardian |
//! | `lifecycle.rs` | whether the node accepts requests, and how far its shutdown has come |
//! | `ticker.rs` | the periodic work of the node |
//! | `shared.rs`, `this_node.rs` | the state that all tasks share, and the subset that actors see |
//!
//! The folders are subjects, not layers. Most have state that `shared.rs` or `this_node.rs` holds,
//! and a driver that uses those two. No files import each other in a cycle.
//!
//! `docs/internals/ARCHITECTURE.md` follows a call through these modules, step by step.

pub(crate) mod actor;
pub(crate) mod client;
pub(crate) mod disk_writer;
pub(crate) mod erasure;
pub(crate) mod inbox;
pub(crate) mod jobs;
pub(crate) mod lifecycle;
pub(crate) mod load;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod report;
pub(crate) mod sends;
pub(crate) mod shard;
pub(crate) mod shared;
pub(crate) mod this_node;
pub(crate) mod ticker;
