//! The rules for possible losses, for outages, and for a cold start from the stores.

pub(super) mod cold_start;
pub(super) mod copies;
pub(super) mod loss;
pub(super) mod outages;
