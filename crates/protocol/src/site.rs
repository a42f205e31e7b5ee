//! Failure domains: the machine and the availability zone of each node, which determine the nodes
//! that can be lost together.
//!
//! Rule: **Sites** (placement).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Where a node runs. Both numbers are hashes, since nodes only compare them.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Site {
    /// The zone that an operator has configured. All nodes without one share a default zone.
    pub zone: u64,
    /// The machine within the zone. One machine name in two zones counts as two machines.
    pub machine: u64,
}

/// How far apart two nodes are. The greater the distance, the less likely they fail together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Distance {
    /// The two share a machine.
    SameMachine,
    /// The two share a zone.
    SameZone,
    /// The two share no known failure domain.
    Apart,
}

impl Site {
    /// The site of a node, from the names of its machine and its zone.
    pub fn of(machine: &str, zone: &str) -> Self {
        let hash = |name: &str| xxhash_rust::xxh3::xxh3_64(name.as_bytes());
        Self {
            zone: hash(zone),
            machine: hash(machine),
        }
    }

    /// How far apart the two sites are.
    pub fn distance(self, other: Self) -> Distance {
        if self == other {
            Distance::SameMachine
        } else if self.zone == other.zone {
            Distance::SameZone
        } else {
            Distance::Apart
        }
    }
}

/// Whether every actor still has a copy if, of the nodes at `all`, those at `gone` are lost. Each
/// node is assumed to have had its copies.
///
/// An actor has at least `backups + 1` copies, spread over as many machines and zones as possible:
/// see `placement.rs`. So it survives the loss of up to `backups` whole machines or whole zones, as
/// long as one remains.
pub fn survives(backups: usize, gone: &[Site], all: &[Site]) -> bool {
    let survives = |domain: fn(&Site) -> Site| {
        let count = |sites: &[Site]| sites.iter().map(domain).collect::<BTreeSet<_>>().len();
        count(gone) <= backups && count(gone) < count(all)
    };
    let zone = |site: &Site| Site {
        machine: 0,
        ..*site
    };
    survives(|site| *site) || survives(zone)
}
