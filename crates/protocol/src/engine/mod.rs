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
//! | the path of a request | `calls/` |
//! | the home of a key | `home/` |
//! | the owner and its keepers | `replication/` |
//! | the slots, and their missing copies | `slots/` |
//! | queues and their limits | `queues/` |
//! | the inputs from the driver | `input.rs` |
//! | the view | `epoch/` |
//! | types and containers, without rules | `effect.rs`, `messages.rs`, `request.rs`, `selection.rs`, `containers/` |

mod calls;
mod containers;
mod effect;
mod epoch;
mod home;
mod input;
mod machine;
mod messages;
mod queues;
mod replication;
mod request;
mod selection;
mod slots;
#[cfg(test)]
mod tests;

pub use calls::backpressure::key_max;
pub(super) use containers::bases::Bases;
pub use containers::offloaded::{FileUse, FileUses, OffloadCounts};
pub use containers::queue::Queue;
pub use effect::{BarrierProgress, Effect, Effects, ReadPriority};
pub use epoch::headroom::{ActivationCredit, Headroom};
pub use epoch::proof::Proof;
pub use epoch::readers::{DELETE, IMPORT, MAINTENANCE, SENDS, discard_id};
pub use home::key_scan::SCANS_MAX;
pub use input::{Input, Offloaded, Ran, TICK_MS};
pub use machine::{Engine, SlotInfo};
pub use messages::{Copied, DelegatedReply, KeyVersion, Msg, Patch, Record, Report};
pub use queues::activations::WorkLag;
pub use queues::mailboxes::{MailboxReport, SLOW_HANDLER, time_limit};
pub use queues::pending::Origin;
pub use replication::committed_read::{COMMITTED_READ, HISTORY_READ, history_reply};
pub(super) use replication::durable::OutputWait;
pub(super) use replication::patch::LARGE_BYTES;
pub use replication::refresh::RefreshedRecord;
pub use request::{
    CallAnswer, Located, MailboxQueue, REQUEST_BYTES, Request, RequestKind, WorkClass,
};
pub use selection::{
    Capture, CapturePage, ChangeCursor, FETCH_HASHES_MAX, ListedBackup, ListedVersion, Page,
    Selection,
};
pub use slots::{
    CheckpointEnd, CompactionShare, Holdings, LogReplay, PREFETCHED, RecordSink, RecoveredRecords,
    SLOT_BYTES, WindowUpdate,
};
