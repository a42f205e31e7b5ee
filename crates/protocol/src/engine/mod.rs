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
//! A `Put` carries an owner's state to a keeper. A `Hold` carries an ownerless record to its
//! *holders*, the first `backups + 1` members of its ranking. The shards of a node are independent
//! instances of this protocol: each has its own barrier.
//!
//! # The files
//!
//! Each rule has a file, and keeps its state in private fields. No rule gets the [`Engine`]: a
//! struct of borrows, or the parameters of a function, list everything that the rule may touch. A
//! row of this table depends only on itself and the rows below it. `tests.rs` is the fixture of all
//! unit tests.
//!
//! | subject | files |
//! | --- | --- |
//! | dispatch of inputs, and the order of the rules | `machine/` |
//! | the path of a request | `backpressure.rs`, `routing.rs`, `forwards.rs`, `poison.rs`, `timers.rs` |
//! | the home of a key | `directory.rs`, `key_recovery.rs`, `locate.rs`, `key_scan.rs` |
//! | the owner and its keepers | `owner.rs`, `delegation.rs`, `committed_read.rs`, `server.rs`, `keeper.rs`, `patch.rs`, `passivation.rs`, `leave.rs` |
//! | the slots, and their missing copies | `slots/` |
//! | queues and their limits | `pending.rs`, `reply_cache.rs`, `unrouted.rs`, `parked.rs`, `moves.rs` |
//! | the inputs from the driver | `input.rs` |
//! | the view | `layout.rs`, `proof.rs`, `room.rs`, `barrier.rs`, `context.rs`, `validate.rs` |
//! | types and containers, without rules | `effect.rs`, `messages.rs`, `request.rs`, `selection.rs`, `containers/` |

mod backpressure;
mod barrier;
mod committed_read;
mod containers;
mod context;
mod delegation;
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
mod reply_cache;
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
pub(crate) use committed_read::{COMMITTED_READ, HISTORY_READ, history_reply};
pub(super) use containers::bases::Bases;
pub(super) use containers::index::Index;
pub(crate) use containers::queue::Queue;
pub use effect::{BarrierProgress, Effect, Effects};
pub use input::{Input, Ran};
pub(crate) use key_scan::SCANS_MAX;
pub use machine::Engine;
pub use messages::{Copied, DelegatedReply, Msg, Patch, Record, Report};
pub use pending::Origin;
pub use proof::Proof;
pub use request::{CallAnswer, Located, REQUEST_BYTES, Request};
pub use room::Room;
pub use selection::{ListedBackup, Page, Selection};
pub use slots::{
    CheckpointEnd, CompactionShare, Holdings, PREFETCHED, RecordSink, RecoveredRecords, SLOT_BYTES,
};
pub use timers::Due;
