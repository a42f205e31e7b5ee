//! Decides whether a node that is told to stop hands over, or stops together with all other members.
//!
//! Rule: **Stop of all** (disks).
//!
//! If all members handed over, the last ones would need the memory for everything. So a node first says that it stops, and waits for
//! [`TOGETHER`]. If all members have disks that work, and say the same, nobody hands over, and each writes its last cut. An operator
//! can order that on any member.
//!
//! [`Stop`] owns how far the end of this node is. It reads what the members have said.

use super::interface::{Effect, Ending};
use super::rounds::Rounds;
use crate::protocol::types::Millis;
use crate::protocol::view::View;

/// Members that are told to stop within this time stop together.
const TOGETHER: Millis = Millis(1_000);

/// After an order, a node waits so long for the others at most.
const ORDERED_MAX: Millis = Millis(3_000);

/// The end of this node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Stop {
    /// Since when this node has no clients any more.
    since: Option<Millis>,
    is_ordered: bool,
    /// What the driver was told last.
    told: Option<Ending>,
}

impl Stop {
    pub(super) fn begin(&mut self, now: Millis) {
        self.since.get_or_insert(now);
    }

    pub(super) fn order(&mut self) {
        self.is_ordered = true;
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    /// Tells the driver how this node ends, when that is decided. `is_given_up`: whether this node's own disk is.
    pub(super) fn drive(
        &mut self,
        now: Millis,
        view: &View,
        is_given_up: bool,
        rounds: &Rounds,
        out: &mut Vec<Effect>,
    ) {
        self.is_ordered |= rounds.disks().any(|it| it.stops_all);
        let ending = match self.since.map(|since| now - since) {
            None => self.is_ordered.then_some(Ending::Ordered),
            Some(waited) => self.ending_after(waited, view, is_given_up, rounds),
        };
        if ending > self.told {
            // A member that has begun to hand over a moment ago hears of this, and stops as well.
            self.is_ordered |= ending == Some(Ending::Together);
            self.told = ending;
            out.extend(ending.map(Effect::End));
        }
    }

    fn ending_after(
        &self,
        waited: Millis,
        view: &View,
        is_given_up: bool,
        rounds: &Rounds,
    ) -> Option<Ending> {
        let all_stop = rounds.disks().all(|it| it.is_stopping);
        if self.is_ordered {
            return (all_stop || waited >= ORDERED_MAX).then_some(Ending::Together);
        }
        let all_work = view.has_folders() && !is_given_up && rounds.given_up() == 0;
        // The last member may hand over to a node that is about to join.
        let could_stop_together = all_work && view.members.len() > 1;
        match could_stop_together {
            true if all_stop => Some(Ending::Together),
            true if waited < TOGETHER && !view.waits() => None,
            true | false => Some(Ending::HandsOver),
        }
    }
}
