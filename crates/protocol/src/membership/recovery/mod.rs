//! What may be lost when members vanish, and how a cluster restores from its stores.

pub(super) mod cold_start;
pub(super) mod copies;
pub(super) mod loss;
pub(super) mod outages;
