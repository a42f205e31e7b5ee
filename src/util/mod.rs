//! Small helpers that depend on nothing else in this crate.
//!
//! | file | job |
//! | --- | --- |
//! | `advice.rs` | the commands and remedies in messages about files |
//! | `blocking.rs` | the node's own threads for blocking work |
//! | `clock.rs` | the wall clock |
//! | `cork.rs` | defers the packets and the wake-ups of a thread, so that they leave together |
//! | `discard.rs` | drops the values of application code on a dedicated thread |
//! | `duration.rs` | parses durations with units |
//! | `file_lock.rs` | a file lock that ends when it is dropped |
//! | `panics.rs` | isolates the panics of application code |
//! | `sync.rs` | locks and atomics, which the interleaving tests replace |
//! | `text.rs` | decodes UTF-8, and UTF-16 with a byte order mark |

pub(crate) mod advice;
pub(crate) mod blocking;
pub(crate) mod clock;
pub(crate) mod cork;
pub(crate) mod discard;
pub(crate) mod duration;
pub(crate) mod file_lock;
pub(crate) mod panics;
pub(crate) mod sync;
pub(crate) mod temp_dir;
pub(crate) mod text;
