//! The rules for possible losses, for outages, for a failed disk, and for a cold start.

pub(super) mod cold_start;
pub(super) mod copies;
pub(super) mod loss;
pub(super) mod outages;
pub(super) mod step_out;
