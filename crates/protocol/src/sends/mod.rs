//! Reliable sends: a call from one actor to another that leaves with the sender's change, and takes
//! effect exactly once and in order (a transactional outbox with an idempotent receiver).
//!
//! ```text
//!   sender                      courier, on the sender's node                 receiver
//!   commit: state, outbox ─────▶ stable? ── deliver ─────────▶ commit: state, mark
//!   commit: remove the send ◀─── settle ─── stable? ◀───────── outcome
//!   "I no longer have it" ─────▶ stable? ── forget ──────────▶ commit: remove the mark
//! ```
//!
//! Rule: **Sends** (casts, timers, sends and jobs).
//!
//! A fact about an actor is *stable* if every state from which the cluster can continue contains
//! it: it is backed up, it is durable if the members have disks, and no running export can have
//! missed it. Each of the three steps acts only on a stable fact. So whichever versions of the two
//! actors a failover, a cold start or an export brings together:
//!
//! - *No effect lacks its cause.* A send is delivered only when its entry is stable.
//! - *No send is lost.* The entry is removed only when the receiver's high-water mark is stable.
//! - *No send is repeated.* The mark is removed only when the removal of the entry is stable.
//!
//! A courier has no state that matters. If it is lost, the home of the actor's key wakes another,
//! and two couriers may work for one actor at the same time.
//!
//! | file | job |
//! | --- | --- |
//! | `outbox.rs` | what an actor stores: its outbox and its high-water marks |
//! | `screening.rs` | what a receiver does with a delivery |
//! | `courier.rs` | the three steps |
//! | `backlog.rs` | the courier's batches and receipts for one actor |
//! | `needless_marks.rs` | the high-water marks that wait to be forgotten |
//! | `window.rs` | limits the courier's requests in flight |
//! | `held_bytes.rs` | limits the memory of the courier's batches |
//! | `messages.rs` | what a courier asks an actor, and the replies |
//! | `pause.rs` | stops the couriers during an export |
//! | `report.rs` | what a courier tells operators |

mod backlog;
mod courier;
mod held_bytes;
mod messages;
mod needless_marks;
mod outbox;
pub mod pause;
mod report;
mod screening;
#[cfg(test)]
mod tests;
mod window;

pub use courier::{Courier, CourierEffect, CourierInput, Purpose};
pub use messages::{
    Collect, Collected, Delivery, HighWaterMarkId, Receipt, ReceiptOutcome, SendBatch, SendOptions,
    SendReply, SendRequest,
};
pub use outbox::{
    ByteRange, Committed, HighWaterMark, NUMBERS_PER_MS, QueuedSend, RECEIVER_BYTES_MAX,
    RESULT_BYTES_MAX, SendChange, SendOutcome, SendState, Settlement,
};
pub use report::{CourierReport, SendCounts, WaitingPair};
pub use screening::Screening;
