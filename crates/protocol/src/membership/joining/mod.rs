//! The rules by which nodes find each other, and form or join a cluster.

pub(super) mod admission;
pub(super) mod bootstrap;
pub(super) mod discovery;
pub(super) mod disk_choice;
pub(super) mod foreign;
pub(super) mod hello;
pub(super) mod join;
pub(super) mod record;
