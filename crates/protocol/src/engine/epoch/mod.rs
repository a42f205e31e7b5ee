//! The installed view, and what follows from it for a shard until the next one.

pub(super) mod barrier;
pub(super) mod context;
pub(super) mod headroom;
pub(super) mod layout;
pub(super) mod proof;
pub(super) mod readers;
pub(super) mod resident;
pub(super) mod validate;
