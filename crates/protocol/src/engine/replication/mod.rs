//! The owner of an actor and its keepers, from the activation to the passivation.

pub(super) mod actor;
pub(super) mod committed_read;
pub(super) mod delegation;
pub(super) mod disk_need;
pub(super) mod disk_waiters;
pub(super) mod durable;
pub(super) mod keeper;
pub(super) mod leave;
pub(super) mod offers;
pub(super) mod owner;
pub(super) mod passivation;
pub(super) mod patch;
pub(super) mod refresh;
pub(super) mod unsynced;
