//! Calls, independent of actor types: the payload of a request, the outcome that its client
//! receives, and the transport between them.
//!
//! | file | job |
//! | --- | --- |
//! | `payload.rs` | the format of a request |
//! | `outcome.rs` | the format of an answer |
//! | `failure.rs` | the format of a failure, and how a handler's error becomes one |
//! | `timers.rs` | the answer to a request for an actor's timers |
//! | `id.rs` | call ids (idempotency keys) |
//! | `version.rs` | the version of a state |
//! | `transport.rs` | the traits that carry calls, in a real node or in the simulator |
//! | `stub.rs` | a stub transport for an actor in isolation |
//! | `handler.rs` | what a running handler needs to call other actors |
//! | `mode.rs` | the options of a call from outside, such as read-only |
//! | `feeds.rs` | the buffers of events that the live readers of a node share |
//! | `shared_reads.rs` | the reads that the followers of an actor share |
//! | `later_waits.rs` | the callers of a node that wait for later replies |
//! | `reads.rs` | the limit on the memory of reads in progress |
//! | `tables.rs` | the cache of loaded tables, and the limit on their memory |
//! | `unreadable.rs` | the registry of what this release cannot read |
//! | `meter.rs` | call counts and latency histograms |
//! | `method_meter.rs` | the counts, times and errors of each method |
//! | `key_privacy.rs` | how logs, alarms and errors show keys |

pub(crate) mod failure;
pub(crate) mod feeds;
mod handler;
mod id;
pub(crate) mod key_privacy;
pub(crate) mod later_waits;
pub(crate) mod meter;
pub(crate) mod method_meter;
pub(crate) mod mode;
mod outcome;
mod payload;
pub(crate) mod reads;
pub(crate) mod shared_reads;
mod stub;
pub(crate) mod tables;
mod timers;
mod transport;
pub(crate) mod unreadable;
mod version;

pub(crate) use failure::{REASON_MAX, of_handler_error};
pub(crate) use handler::Handler;
pub use id::CallId;
pub(crate) use id::id_stamp;
pub(crate) use outcome::json_in;
pub(crate) use outcome::{
    answered, deferral_in, deferred, failed, failure, is_refusal, is_unit, name_of_refusal,
    read_history_slice, read_outcome, read_send_reply, refused, reused, with_json,
    with_shared_mark, without_shared_mark,
};
#[cfg(test)]
pub(crate) use payload::sample_request;
pub(crate) use payload::{
    CALL_CHAIN_MAX, CallChain, DeadlockProbe, ExistenceProbe, HandlersCall, Maintenance, Operation,
    arrival, asked_by, class_of, committed_state, delete, end_hold, hold, import, is_arrival,
    is_plain, job_request, later_query, of_encoded, of_handler, of_job, request, request_kind,
    resume, running, set_running, state, timers, without_id,
};
pub(crate) use stub::StubTransport;
pub(crate) use timers::ListedTimer;
pub(crate) use transport::{
    CallTransport, Calls, Changes, Commits, Confirmation, Executor, ScannedActor, StartedCall,
};
pub use version::Version;
