//! Decides when a disk may forget a record that its node has dropped, and when the memories may forget a deleted server.
//!
//! ```text
//!   barrier complete ─▶ cut ─▶ round ─▶ base: all copies of the view are on disk; this disk removes what has moved away: purged
//!                                       all disks are purged ─▶ horizon ─▶ on this disk ─▶ the parts may drop blanks
//! ```
//!
//! Rule: **Settling** (disks).
//!
//! - *A disk forgets last.* A node drops a record when other memories have it, and their disks may lag. So its own disk keeps the
//!   record until a round that began after the drop is answered.
//! - *A deleted server does not come back.* A blank is dropped only when each disk has written a horizon after the blank. A folder that
//!   was not purged since may have an older copy, and `roll.rs` does not count it.
//! - *The horizon stays during an outage*, so that the missing stores count when they come back.
//! - *A newcomer is admitted only after the base.* Until then its store may have the only copy on disk. Also, with one newcomer since the
//!   base, each key keeps a member that has it on disk, which an outage relies on.
//! - *Nobody waits for a disk that is given up*, unless there are more such disks than backups. Then the others do not have everything,
//!   and all disks keep what they have.
//!
//! [`Settling`] owns how far the installed view is. It changes the epochs of the note, and begins rounds.

use super::cuts::Cuts;
use super::interface::Effect;
use super::rounds::Rounds;
use crate::protocol::defect::{Defect, Planted};
use crate::protocol::view::View;

/// How far the disks are with the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Settling {
    /// Whether the barrier is complete.
    is_synced: bool,
    /// The first cut after that. None on a node without a folder.
    first_cut: Option<u64>,
    /// The round that is under way, and the cut that it has followed.
    round: Option<(u64, u64)>,
    has_told_parts: bool,
}

impl Settling {
    pub(super) fn on_synced(&mut self, cuts: Option<&mut Cuts>) {
        if !std::mem::replace(&mut self.is_synced, true) {
            self.first_cut = cuts.map(Cuts::hurry);
        }
    }

    pub(super) fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Begins a round after a cut, if the view has no base yet, or the disk has records to remove.
    pub(super) fn on_written(&mut self, cut: u64, holds: bool, cuts: &Cuts, rounds: &mut Rounds) {
        let follows_barrier = self.first_cut.is_some_and(|first| cut >= first);
        let lacks_base = cuts.note().base < cuts.note().epoch;
        if follows_barrier && self.round.is_none() && (lacks_base || holds) {
            self.round = Some((rounds.ask(lacks_base), cut));
        }
    }

    /// Takes the steps whose conditions hold.
    pub(super) fn drive(
        &mut self,
        view: &View,
        cuts: &mut Cuts,
        rounds: &Rounds,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        if planted.has(Defect::RemovedAtOnce) {
            cuts.release(u64::MAX);
        }
        let given_up = rounds.given_up() + usize::from(cuts.is_given_up());
        if !self.is_synced || given_up as u64 > view.terms.backups {
            return;
        }
        let is_answered = |(round, _): &mut (u64, u64)| {
            rounds.is_answered(*round) || planted.has(Defect::BaseWithoutRound)
        };
        if let Some((_, cut)) = self.round.take_if(is_answered) {
            cuts.release(cut);
            if cuts.note().base < view.epoch {
                cuts.note_mut().settle();
                cuts.note_mut().purged = view.epoch;
                cuts.hurry();
            }
        }
        // A node that is alone may be lost with its folder. Then the folders of the members before it have to count.
        let mut working = rounds.disks().filter(|it| !it.is_given_up).peekable();
        let has_company = view.members.len() > 1;
        let misses_nobody = view.outages().is_empty() || planted.has(Defect::HorizonMovesInOutage);
        let is_purged = if cuts.is_given_up() {
            working.peek().is_some() && working.all(|it| it.horizon == view.epoch)
        } else {
            let are_purged = working.all(|it| it.purged == view.epoch);
            if has_company && misses_nobody && are_purged && cuts.written().base == view.epoch {
                cuts.note_mut().horizon = view.epoch;
            }
            cuts.written().horizon == view.epoch
        };
        if is_purged && !std::mem::replace(&mut self.has_told_parts, true) {
            out.push(Effect::Purged(view.epoch));
        }
    }
}
