//! Where nodes run: which of them are lost together, with their machine or their zone.
//!
//! Rule: **Sites** (placement).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Where a node runs. Both numbers are hashes, since nodes only compare them.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Site {
    /// The zone that an operator has named; the same for all nodes for which nobody has.
    pub zone: u64,
    /// The machine in that zone. Who names two zones on one machine means two machines.
    pub machine: u64,
}

/// How far two nodes are apart. The greater, the less is lost with both of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Distance {
    /// The two share a machine.
    SameMachine,
    /// The two share a zone.
    SameZone,
    /// The two share nothing that we know of.
    Apart,
}

impl Site {
    /// The place of a node, from the names of its machine and its zone.
    pub fn of(machine: &str, zone: &str) -> Self {
        let hash = |name: &str| xxhash_rust::xxh3::xxh3_64(name.as_bytes());
        Self {
            zone: hash(zone),
            machine: hash(machine),
        }
    }

    /// How far the two are apart.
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

/// Whether each server has a copy left, if those at `gone` are lost of the nodes at `all`, each of which had its copies.
///
/// A server has `backups + 1` copies at least, on as many machines and zones as possible: see `placement.rs`. So it stands the loss of
/// whole machines, or whole zones, as long as these are no more than `backups`, and not all.
pub fn stands(backups: usize, gone: &[Site], all: &[Site]) -> bool {
    let stands = |part: fn(&Site) -> Site| {
        let count = |sites: &[Site]| sites.iter().map(part).collect::<BTreeSet<_>>().len();
        count(gone) <= backups && count(gone) < count(all)
    };
    let zone = |site: &Site| Site {
        machine: 0,
        ..*site
    };
    stands(|site| *site) || stands(zone)
}
