//! What the tests, the checks of the protocol and the benchmarks share.

#![allow(
    missing_docs,
    missing_debug_implementations,
    reason = "it is not published"
)]

pub mod depth;
pub mod rng;
pub mod skipped;
