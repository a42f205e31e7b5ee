//! Decides which keys are served during an [outage](crate::outage). A key is served only
//! if the members can prove that they have its latest version, or that it never existed. Any other
//! key is *unavailable*: nobody becomes its owner, so `init` does not run.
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
//! - *The owner is left.* An owner has the latest version. When it installs the outage, it releases
//!   each key without a witness, and keeps it as a record of the new generation.
//! - *The record has a generation from the outage.* Only the other two proofs make such a record.
//!   So a proof outlasts passivation, failover and a cold start.
//!
//! With two of five members missing and one backup, about 16 % of the active actors are
//! unavailable, and 40 % of the passivated ones and of new keys.
//!
//! Invariant: nobody writes an unavailable key. So the returning stores can be merged by generation
//! and version, and no write is lost.
//!
//! Rule: **Proof** (durability).
//!
//! [`Proof`] is a function of the installed view.

use crate::defect::{Defect, Planted};
use crate::outage::{Outage, Ranking};
use crate::placement::Placement;
use crate::types::{ActorKind, Epoch, Key};
use crate::view::View;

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

    /// Whether a missing member may have a later version of `key`. `gen_` is the generation of the
    /// latest copy that the members have.
    pub fn is_lacking(&self, key: &Key, gen_: Option<Epoch>) -> bool {
        if !self.concerns(key.kind()) || self.trusts_any_copy && gen_.is_some() {
            return false;
        }
        self.is_lacking_for_hash(key.hash(), gen_)
    }

    /// The same for a key with this hash whose actor type is on the disks.
    pub(crate) fn is_lacking_for_hash(&self, hash: u64, gen_: Option<Epoch>) -> bool {
        self.outages.iter().any(|(outage, placements)| {
            let has_no_witness = |(placement, backups): &(Placement, usize)| {
                let witnesses = placement.first(hash, *backups);
                witnesses.iter().all(|id| outage.misses(id))
            };
            gen_ < Some(outage.since) && placements.iter().any(has_no_witness)
        })
    }
}

#[cfg(test)]
mod tests {
    //! Tests which keys an engine serves during an outage. Of five members, d and e are missing.

    use super::Proof;
    use crate::defect::{Defect, Planted};
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Input, Msg};
    use crate::outage::{Absent, Outage};
    use crate::types::Epoch;
    use crate::view::View;

    const FIVE: [&str; 5] = ["a@h", "b@h", "c@h", "d@h", "e@h"];

    /// The ranking of a key whose first two members go missing.
    const ON_THE_MISSING: [&str; 5] = ["d@h", "e@h", "a@h", "b@h", "c@h"];

    /// The view that follows the view of all five members.
    fn outage() -> View {
        let absent = |name| Absent {
            incarnation: id(name),
            store: None,
            changes: 1,
            until: Epoch(1),
            is_forgotten: false,
            back: None,
            has_all: false,
        };
        let outage = Outage {
            since: Epoch(2),
            base: Epoch(1),
            rankings: vec![view(1, &FIVE).ranking()],
            absent: ["d@h", "e@h"].map(absent).into(),
        };
        let mut next = view(2, &FIVE[..3]);
        next.continue_outage(outage.since, Some(outage));
        next
    }

    fn one_of_five(me: &str, ranking: [&str; 5]) -> Fixture {
        let mut shard = Fixture::in_view(me, view(1, &FIVE), ranked(&ranking));
        shard.engine = shard.engine.with_disk();
        shard
    }

    /// c owns a key whose first two members go missing. Its keeper has the latest version.
    fn owner() -> Fixture {
        let mut shard = one_of_five("c@h", ON_THE_MISSING);
        shard.ask(1, request(1));
        let key = shard.key.clone();
        shard.hear(
            "d@h",
            Msg::Grant {
                key,
                gen_: Epoch(1),
                ver: 0,
                data: data(""),
                passivations: 0,
            },
        );
        shard.ran("one", Some("1"));
        shard.acked("d@h", 1);
        shard
    }

    /// c has passivated the actor, and has dropped its record.
    fn former_owner() -> Fixture {
        let mut shard = owner();
        shard.passivate();
        shard.held_by("d@h", 2);
        shard.held_by("e@h", 2);
        assert_eq!(version(&shard), None);
        shard
    }

    fn version(shard: &Fixture) -> Option<(Epoch, u64)> {
        shard
            .engine
            .record(&shard.key)
            .map(|(gen_, ver, ..)| (gen_, ver))
    }

    /// a installs the outage, completes its barrier, and gets a request.
    fn ask_in_outage(mut shard: Fixture) -> Vec<Effect> {
        shard.step(Input::Install(outage()));
        if let Some((_, ver)) = version(&shard) {
            shard.held_by("b@h", ver);
        }
        shard.done_by(&["b@h", "c@h"]);
        shard.ask(1, request(1))
    }

    fn is_rejected(effects: &[Effect]) -> bool {
        answers(effects) == [(1, CallAnswer::Unavailable)] && starts(effects).is_empty()
    }

    #[test]
    fn a_key_without_a_witness_is_turned_away_and_init_does_not_run() {
        let ask = |planted: Planted| {
            let mut shard = one_of_five("a@h", ON_THE_MISSING);
            shard.engine.plant(planted);
            ask_in_outage(shard)
        };
        assert!(is_rejected(&ask(Planted::NONE)));
        #[cfg(debug_assertions)]
        assert_eq!(starts(&ask(Defect::OutageIgnored.into())), [&data("")]);
    }

    /// The actor was passivated on d and a. Then e may have activated it, with d as its keeper.
    #[test]
    fn a_copy_from_before_the_outage_proves_nothing() {
        let ask = |planted: Planted| {
            let mut shard = one_of_five("a@h", ["d@h", "a@h", "e@h", "b@h", "c@h"]);
            shard.engine.plant(planted);
            shard.hear("d@h", shard.hold(1, 2, "old"));
            ask_in_outage(shard)
        };
        assert!(is_rejected(&ask(Planted::NONE)));
        #[cfg(debug_assertions)]
        assert_eq!(starts(&ask(Defect::AnyCopyProves.into())), [&data("old")]);
    }

    #[test]
    fn a_witness_without_a_copy_proves_that_the_key_does_not_exist() {
        let shard = one_of_five("a@h", ["a@h", "d@h", "e@h", "b@h", "c@h"]);
        assert_eq!(starts(&ask_in_outage(shard)), [&data("")]);
    }

    #[test]
    fn an_owner_keeps_its_key_as_a_record_of_the_new_generation() {
        let mut shard = owner();
        shard.step(Input::Install(outage()));
        assert_eq!(shard.engine.owns(&shard.key), None);
        assert_eq!(version(&shard), Some((Epoch(2), 1)));
        let proof = Proof::of(&outage(), Planted::NONE);
        assert!(proof.is_lacking(&shard.key, Some(Epoch(1))));
        assert!(!proof.is_lacking(&shard.key, Some(Epoch(2))));
    }

    #[test]
    fn a_key_that_stays_off_the_disks_does_not_wait() {
        let (mut view, key) = (outage(), ranked(&ON_THE_MISSING));
        view.members[0].off_disk.push(key.kind());
        assert!(!Proof::of(&view, Planted::NONE).is_lacking(&key, None));
    }

    /// The disk of e may lack the record. If e comes back and d does not, only c has it.
    #[test]
    fn a_former_owner_takes_a_record_back_that_the_missing_disks_may_lack() {
        let mut shard = former_owner();
        shard.engine.begin_checkpoint((1, 0), None, &[]);
        shard.step(Input::Install(outage()));
        assert_eq!(version(&shard), Some((Epoch(1), 2)));
    }

    #[test]
    fn a_former_owner_forgets_the_record_when_the_other_disks_have_it() {
        let mut shard = former_owner();
        shard.engine.begin_checkpoint((1, 0), None, &[]);
        shard.engine.begin_checkpoint((2, 1), None, &[]);
        shard.step(Input::Install(outage()));
        assert_eq!(version(&shard), None);
    }

    #[test]
    fn a_former_owner_forgets_the_record_before_tombstones_go() {
        let mut shard = former_owner();
        shard.engine.record_purged(Epoch(2));
        shard.step(Input::Install(outage()));
        assert_eq!(version(&shard), None);
    }
}
