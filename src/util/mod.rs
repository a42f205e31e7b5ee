//! Small helpers that depend on nothing else in this crate.
//!
//! | file | job |
//! | --- | --- |
//! | `advice.rs` | the commands and remedies in messages about files |
//! | `clock.rs` | the wall clock |
//! | `panics.rs` | isolates the panics of application code |
//! | `sync.rs` | locks and atomics, which the interleaving tests replace |

pub(crate) mod advice;
pub(crate) mod clock;
pub(crate) mod panics;
pub(crate) mod sync;
