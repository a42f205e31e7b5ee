//! The shard for the models of one store.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::shard::{Settings, Shard};

use crate::data::harness::net::{Membership, id};

/// The shard of node 1 in a view of two nodes. It has a disk, and patches states of `large_bytes`.
pub(crate) fn with_disk(large_bytes: usize, planted: Planted) -> Shard {
    let members = Membership {
        members: 0b11,
        leaving: 0,
    };
    let settings = Settings {
        has_disk: true,
        large_from: Some(large_bytes),
        planted,
        ..Settings::default()
    };
    Shard::new(id(1), members.view(1, 0, 0, 1), settings)
}
