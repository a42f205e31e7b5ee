//! Decides which keys are served during an [outage](crate::protocol::outage). A key is served only if the members can prove that they
//! have its latest version, or that it never existed. Any other key is *unavailable*: nobody becomes its owner, so `init` does not run.
//!
//! A copy alone proves nothing. A passivated actor has records on the first `backups + 1` members.
//! If another node activates it, the last of these members is not a keeper, and keeps its outdated
//! record. There are three proofs:
//!
//! - *A witness is left.* In each view, an acknowledged version is on each of the first `backups`
//!   members of the ranking, as owner or keeper. These are the witnesses. No member drops a copy
//!   before a barrier is complete. So the members have the latest version if one witness is left
//!   for each view since the last complete barrier. If they then have no copy, the key does not
//!   exist.
//! - *The owner is left.* An owner has the latest version. When it installs the outage, it gives up each key without a witness, and keeps
//!   it as a record of the new generation.
//! - *The record has a generation from the outage.* Only the other two proofs make such a record. So a proof outlasts passivation,
//!   failover and a cold start.
//!
//! Invariant: nobody writes an unavailable key. So the returning stores can be merged by generation and version, and no write is lost.
//!
//! Rule: **Proof** (durability).
//!
//! [`Proof`] is a function of the installed view.

use crate::protocol::defect::{Defect, Planted};
use crate::protocol::outage::{Outage, Ranking};
use crate::protocol::placement::Placement;
use crate::protocol::types::{ActorKind, Epoch, Key};
use crate::protocol::view::View;

/// The open outages of a view, prepared for lookups by key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Proof {
    /// Each outage, with the placement and the backups of each of its rankings.
    outages: Vec<(Outage, Vec<(Placement, usize)>)>,
    /// The actor types that no disk can restore. Their keys never wait.
    off_disk: Vec<ActorKind>,
    /// Only a planted defect sets this.
    trusts_any_copy: bool,
}

impl Proof {
    /// The proofs that `view` requires.
    pub fn of(view: &View, planted: Planted) -> Self {
        if view.outages().is_empty() || planted.has(Defect::OutageIgnored) {
            return Self::default();
        }
        let place = |it: &Ranking| (Placement::of_ranking(it), it.backups as usize);
        let prepare = |it: &Outage| (it.clone(), it.rankings.iter().map(place).collect());
        let off_disk = view.members.iter().flat_map(|it| &it.off_disk);
        Self {
            outages: view.outages().iter().map(prepare).collect(),
            off_disk: off_disk.copied().collect(),
            trusts_any_copy: planted.has(Defect::AnyCopyProves),
        }
    }

    /// Whether no outage is open, so that no key needs a proof.
    pub fn is_needless(&self) -> bool {
        self.outages.is_empty()
    }

    /// Whether some keys of that actor type may be unavailable.
    pub fn concerns(&self, kind: ActorKind) -> bool {
        !self.is_needless() && !self.off_disk.contains(&kind)
    }

    /// Whether a missing member may have a later version of `key`. `gen_` is the generation of the latest copy that the members have.
    pub fn is_lacking(&self, key: &Key, gen_: Option<Epoch>) -> bool {
        if !self.concerns(key.kind()) || self.trusts_any_copy && gen_.is_some() {
            return false;
        }
        self.outages.iter().any(|(outage, placements)| {
            let has_no_witness = |(placement, backups): &(Placement, usize)| {
                let witnesses = placement.first(key.hash(), *backups);
                witnesses.iter().all(|id| outage.misses(id))
            };
            gen_ < Some(outage.since) && placements.iter().any(has_no_witness)
        })
    }
}

#[cfg(test)]
mod tests;
