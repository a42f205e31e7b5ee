//! Membership, failover and the guarantees for actors.

mod bootstrap;
mod drills;
mod failover;
mod forgetting;
mod frontends;
mod guardian;
mod ids;
mod late_deletes;
mod leaving;
mod nemesis;
mod partitions;
mod passivation;
mod players;
mod poison_messages;
mod two_clusters;
