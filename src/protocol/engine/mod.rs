//! The replication engine of a [`Shard`](super::shard::Shard): primary-backup replication of the
//! actors that the shard owns, the records that it keeps, and its share of the directory.
//!
//! ```text
//!            Request                               Put / PutAck
//!   client ──────────▶ owner ── Run ──▶ actor        ▲     │
//!      ▲                 ▲  ◀── Ran ──   │           │     ▼
//!      └──── Answer ─────┴───────────────┴────▶ keeper on another node
//!
//!   not the owner:  Claim ─▶ home ─▶ Grant (be the owner) or OwnerIs (Forward to it)
//!   a new view:     Put, Hold ─▶ acks ─▶ Done ─▶ every member's Done: the barrier is complete
//! ```
//!
//! The shards of a node are independent instances of the data protocol: each has its own barrier.
//!
//! # The files
//!
//! Each rule has a file, and keeps its state in private fields. No rule gets the [`Engine`]: a
//! struct of borrows, or the parameters of a function, list everything that the rule may touch. A
//! row of this table depends only on itself and the rows below it.
//!
//! | subject | files |
//! | --- | --- |
//! | dispatch of inputs, and the order of the rules | `machine` |
//! | the path of a request | `intake`, `routing`, `forwards`, `suspects`, `timers` |
//! | the home of a key | `directory`, `inquiry`, `locate`, `census` |
//! | the owner and its keepers | `owner`, `server`, `keeper`, `patch`, `rest`, `leave` |
//! | the slots, and their missing copies | `slots`, with `fit`, `sweep`, `healing`, `blanks`, `changes`, `retained`, `stock` |
//! | queues and their limits | `books`, `wanted`, `parked`, `moves` |
//! | the view | `layout`, `proof`, `room`, `barrier`, `context`, `checks` |
//! | types and containers, without rules | `messages`, `effect`, `store` |

mod backpressure;
mod barrier;
mod containers;
mod context;
mod directory;
mod effect;
mod forwards;
mod input;
mod keeper;
mod key_recovery;
mod key_scan;
mod layout;
mod leave;
mod locate;
mod machine;
mod messages;
mod moves;
mod owner;
mod parked;
mod passivation;
mod patch;
mod pending;
mod poison;
mod proof;
mod request;
mod room;
mod routing;
mod selection;
mod server;
mod slots;
#[cfg(test)]
mod tests;
mod timers;
mod unrouted;
mod validate;

pub use backpressure::key_max;
pub(super) use containers::bases::Bases;
pub(super) use containers::index::Index;
pub(crate) use containers::queue::Queue;
pub use effect::{BarrierProgress, Effect, Effects};
pub use input::{Input, Ran};
pub(crate) use key_scan::SCANS_MAX;
pub use machine::Engine;
pub use messages::{Copied, Msg, Patch, Record, Report};
pub use pending::Origin;
pub use proof::Proof;
pub use request::{CallAnswer, Located, REQUEST_BYTES, Request};
pub use room::Room;
pub use selection::{ListedBackup, Page, Selection};
pub use slots::{
    CheckpointEnd, CompactionShare, Holdings, PREFETCHED, RecordSink, RecoveredRecords, SLOT_BYTES,
};
pub use timers::Due;
