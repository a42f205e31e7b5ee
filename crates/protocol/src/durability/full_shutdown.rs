//! Graceful shutdown: decides whether a node that is told to stop hands over, or takes part in a
//! full shutdown of all members.
//!
//! Rule: **Full shutdown** (durability).
//!
//! If all members handed over, the last ones would need memory for everything. So a node first
//! announces that it is stopping, and waits for [`TOGETHER_WINDOW`]. If all members have working
//! disks and announce the same, nobody hands over. They drain their last casts ([`DrainPhases`]),
//! and each writes its final checkpoint. An operator can request a full shutdown on any member.
//!
//! [`FullShutdown`] owns the progress of this node's shutdown. It reads the progress that the
//! members have reported.

use super::drain::{DrainPhases, DrainStep};
use super::interface::{Effect, ShutdownMode};
use super::sync_rounds::SyncRounds;
use crate::defect::Planted;
use crate::types::Millis;
use crate::view::View;

/// Members that are told to stop within this time stop together.
const TOGETHER_WINDOW: Millis = Millis(1_000);

/// The timeout of a full shutdown: a node waits at most this long for the others and for the drain.
const DRAIN_TIMEOUT: Millis = Millis(3_000);

/// The shutdown state of this node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct FullShutdown {
    /// Since when this node has had no clients left.
    since: Option<Millis>,
    /// The drain phases begin at that time. A node that hands over skips them: it starts no cast of
    /// a peer, and may be gone at any moment.
    drain: Option<DrainPhases>,
    is_ordered: bool,
    /// The shutdown mode last reported to the driver.
    reported: Option<ShutdownMode>,
}

impl FullShutdown {
    pub(super) fn begin(&mut self, now: Millis) {
        if self.since.is_none() {
            (self.since, self.drain) = (Some(now), Some(DrainPhases::FIRST));
        }
    }

    pub(super) fn order(&mut self) {
        self.is_ordered = true;
    }

    pub(super) fn on_drained(&mut self) {
        self.drain.iter_mut().for_each(DrainPhases::on_drained);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    pub(super) fn drain_phase(&self) -> u8 {
        self.drain.map_or(0, DrainPhases::phase)
    }

    /// Reports to the driver how this node shuts down, once that is decided. `is_failed` refers
    /// to this node's own disk.
    pub(super) fn drive(
        &mut self,
        now: Millis,
        view: &View,
        is_failed: bool,
        rounds: &SyncRounds,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        let all_work = view.has_stores() && !is_failed && rounds.failed() == 0;
        // The last member may hand over to a node that is about to join.
        let could_stop_together = all_work && view.members.len() > 1;
        let all_stop = self.is_stopping() && rounds.disks().all(|it| it.is_stopping);
        // A member that began to hand over a moment ago also hears of the full shutdown, and stops
        // too.
        self.is_ordered |=
            could_stop_together && all_stop || rounds.disks().any(|it| it.is_full_shutdown);
        let ending = match self.since.map(|since| now - since) {
            None => self.is_ordered.then_some(ShutdownMode::Ordered),
            Some(waited) if self.is_ordered => match self.step(waited, rounds, planted) {
                Some(DrainStep::AwaitDrained) => return out.push(Effect::AwaitDrained),
                Some(DrainStep::Stop) => Some(ShutdownMode::Together),
                None => None,
            },
            Some(waited) if could_stop_together && waited < TOGETHER_WINDOW && !view.waits() => {
                None
            }
            Some(_) => {
                self.drain = None;
                Some(ShutdownMode::HandsOver)
            }
        };
        if ending > self.reported {
            self.reported = ending;
            out.extend(ending.map(Effect::End));
        }
    }

    /// Decides this node's next step in a full shutdown. A member that is in no drain phase stops
    /// at once, and nobody waits for it.
    fn step(&mut self, waited: Millis, rounds: &SyncRounds, planted: Planted) -> Option<DrainStep> {
        let Some(drain) = self.drain.as_mut().filter(|_| waited < DRAIN_TIMEOUT) else {
            return Some(DrainStep::Stop);
        };
        let others = rounds
            .disks()
            .filter(|it| !it.is_stopping || it.drain_phase > 0);
        drain.step(others.map(|it| it.drain_phase), planted)
    }
}
