//! The rules by which members propose the next view, vote on it, and learn of it.

pub(super) mod desired_view;
pub(super) mod gossip;
pub(super) mod turn;
pub(super) mod vote;
