//! The runtime: drives the pure protocol with real tasks, clocks, links and disks. A node has one
//! ractor actor for the membership, one for each shard, and one for each active actor whose type
//! does not share that of its shard.
//!
//! | module | job |
//! | --- | --- |
//! | `client/` | the entry point of a call: routes it to the shard of its key |
//! | `handle/` | what a shard shares with its clients and actors: inbox, backpressure, lease |
//! | `server/` | one actor: schedules and runs its handler |
//! | `shard/` | the event loop of a shard: feeds the protocol, and executes its effects |
//! | `courier.rs` | drives the courier, which delivers sends |
//! | `job_task.rs` | runs the attempts of a job |
//! | `imports.rs` | tracks whether an import runs in the cluster |
//! | `membership/` | drives the membership and the durability rules |
//! | `disk_writer/` | the thread that reads, writes and fsyncs the store |
//! | `events/` | the cluster log, and statistics |
//! | `memory.rs` | memory admission control |
//! | `rebalancer.rs` | decides when actors move, and how many |
//! | `shared.rs` | the state that all tasks of a node share |
//!
//! `docs/ARCHITECTURE.md` follows a call through these modules, step by step.

pub(crate) mod client;
pub(crate) mod courier;
pub(crate) mod disk_writer;
pub(crate) mod events;
pub(crate) mod handle;
pub(crate) mod imports;
pub(crate) mod job_task;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod rebalancer;
pub(crate) mod server;
pub(crate) mod shard;
pub(crate) mod shared;
