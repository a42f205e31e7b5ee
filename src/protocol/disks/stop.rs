//! Decides whether a node that is told to stop hands over, or stops together with all other members.
//!
//! Rule: **Stop of all** (disks).
//!
//! If all members handed over, the last ones would need the memory for everything. So a node first says that it stops, and waits for
//! [`TOGETHER`]. If all members have disks that work, and say the same, nobody hands over. They let their last casts arrive, in
//! [`Waves`], and each writes its last cut. An operator can order that on any member.
//!
//! [`Stop`] owns how far the end of this node is. It reads what the members have said.

use super::interface::{Effect, Ending};
use super::rounds::Rounds;
use super::waves::{Step, Waves};
use crate::protocol::defect::Planted;
use crate::protocol::types::Millis;
use crate::protocol::view::View;

/// Members that are told to stop within this time stop together.
const TOGETHER: Millis = Millis(1_000);

/// A node that stops with all members waits so long at most, for the others and for the casts.
const ORDERED_MAX: Millis = Millis(3_000);

/// The end of this node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Stop {
    /// Since when this node has no clients any more, and how far it is.
    stopping: Option<(Millis, Waves)>,
    is_ordered: bool,
    /// What the driver was told last.
    told: Option<Ending>,
}

impl Stop {
    pub(super) fn begin(&mut self, now: Millis) {
        self.stopping.get_or_insert((now, Waves::FIRST));
    }

    pub(super) fn order(&mut self) {
        self.is_ordered = true;
    }

    pub(super) fn on_quiet(&mut self) {
        if let Some((_, waves)) = &mut self.stopping {
            waves.on_quiet();
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    /// A node that hands over is in no wave: it starts no cast of a peer any more, and may be gone at any moment.
    pub(super) fn wave(&self) -> u8 {
        let stopping = self
            .stopping
            .filter(|_| self.told != Some(Ending::HandsOver));
        stopping.map_or(0, |(_, waves)| waves.wave())
    }

    /// Tells the driver how this node ends, when that is decided. `is_given_up`: whether this node's own disk is.
    pub(super) fn drive(
        &mut self,
        now: Millis,
        view: &View,
        is_given_up: bool,
        rounds: &Rounds,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        let all_work = view.has_folders() && !is_given_up && rounds.given_up() == 0;
        // The last member may hand over to a node that is about to join.
        let could_stop_together = all_work && view.members.len() > 1;
        let all_stop = self.is_stopping() && rounds.disks().all(|it| it.is_stopping);
        // A member that has begun to hand over a moment ago hears of this, and stops as well.
        self.is_ordered |= could_stop_together && all_stop || rounds.disks().any(|it| it.stops_all);
        let ending = match &mut self.stopping {
            None => self.is_ordered.then_some(Ending::Ordered),
            Some((since, waves)) if self.is_ordered => {
                // A member that is in no wave stops at once.
                let others = rounds.disks().filter(|it| !it.is_stopping || it.wave > 0);
                let step = match now - *since < ORDERED_MAX && self.told != Some(Ending::HandsOver)
                {
                    true => waves.step(others.map(|it| it.wave), planted),
                    false => Some(Step::Stop),
                };
                out.extend((step == Some(Step::AwaitQuiet)).then_some(Effect::AwaitQuiet));
                (step == Some(Step::Stop)).then_some(Ending::Together)
            }
            Some((since, _)) => {
                let waits = could_stop_together && now - *since < TOGETHER && !view.waits();
                (!waits).then_some(Ending::HandsOver)
            }
        };
        if ending > self.told {
            self.told = ending;
            out.extend(ending.map(Effect::End));
        }
    }
}
