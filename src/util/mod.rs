//! Small helpers that depend on nothing else in this crate.

pub(crate) mod clock;
pub(crate) mod panics;
pub(crate) mod sync;
