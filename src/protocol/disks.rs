//! The disk behind the memory of one node: when it is written, and what it may forget.
//!
//! ```text
//!   parts ── what has changed ──▶ cut ──▶ the node's folder: records, and a note
//!                                  ▲
//!   Disks ── orders the cuts ──────┘◀── progress, in each ping ──▶ the Disks of the other members
//! ```
//!
//! No answer waits for a disk, unless its client asks for that. Nobody reads a disk while the cluster serves. When the memories have
//! too little, the members go on from their folders: `members/restore.rs` decides when, by the [`Roll`] of the folders.
//!
//! [`Disks`] owns the rules, and calls them in order. The membership drives it, or the driver of a node that serves alone.
//!
//! | question | file |
//! | --- | --- |
//! | What does a folder say of itself? | `note` |
//! | When is the disk written, and when is it given up? | `cuts` |
//! | How does a node learn that the other disks have caught up? | `rounds` |
//! | When may a disk forget a record, and a memory a deleted server? | `settling` |
//! | When may old files go? | `rewrite` |
//! | When is an answer on disk? | `sure` |
//! | When do all members stop together? | `stop` |
//! | When have their last casts arrived? | `waves` |
//! | Whose records count, who is missing, and is something lost? | `roll` |

mod cuts;
mod interface;
mod note;
mod progress;
mod rewrite;
mod roll;
mod rounds;
mod settling;
mod stop;
mod sure;
#[cfg(test)]
mod tests;
mod waves;

use super::defect::{Defect, Planted};
use super::outage::Loss;
use super::types::{Epoch, Millis, NodeId};
use super::view::View;
use cuts::Cuts;
use rounds::Rounds;
use settling::Settling;
use stop::Stop;
use sure::Sure;

pub use cuts::GIVEN_UP_AFTER;
pub use interface::{Cut, Effect, Ending, Input, Standing, Written};
pub use note::{Folder, Found, Note, Seat};
pub use progress::Progress;
pub use rewrite::Rewrite;
pub use roll::{Absence, Roll};
pub use waves::{CHAIN_MAX, Step, Waves};

/// The longest time between two calls of [`Disks::drive`] on a node with a folder.
pub const PACE: Millis = Millis(200);

/// What one node knows of its own disk, and of those of the other members.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Disks {
    /// None if this node has no folder.
    cuts: Option<Cuts>,
    rounds: Rounds,
    settling: Settling,
    sure: Sure,
    stop: Stop,
    /// Whether the last view waited for folders.
    waited: bool,
    /// The view that went on from disks, until all disks know of it.
    unknown: Option<Epoch>,
    planted: Planted,
}

impl Disks {
    /// The disks of a node that is in no cluster yet.
    pub fn new(folder: Option<Folder>, planted: Planted) -> Self {
        Self {
            cuts: folder.map(Cuts::new),
            rounds: Rounds::default(),
            settling: Settling::default(),
            sure: Sure::default(),
            stop: Stop::default(),
            waited: false,
            unknown: None,
            planted,
        }
    }

    /// Takes a view that the node `me` has installed. The effects must reach the parts before the view does.
    pub fn install(&mut self, now: Millis, me: &NodeId, view: &View, out: &mut Vec<Effect>) {
        let waited = std::mem::replace(&mut self.waited, view.waits());
        let restored = view.restored().filter(|_| waited && !view.waits());
        self.rounds.install(me, view);
        self.settling = Settling::default();
        self.sure.install();
        if let Some(restored) = restored {
            self.unknown = Some(restored.epoch).filter(|_| !self.planted.has(Defect::AnswersFirst));
        }
        let Some(cuts) = &mut self.cuts else { return };
        cuts.set_life(me);
        match restored {
            _ if view.waits() && !waited => cuts.wait(now),
            _ if view.waits() => {}
            Some(restored) => cuts.restore(now, me, view, restored, out),
            None => cuts.enter(now, view, self.planted, out),
        }
    }

    /// Notes that all copies of the installed view are in place, in memory.
    pub fn on_synced(&mut self) {
        self.settling.on_synced(self.cuts.as_mut());
    }

    /// Notes that this process has not run for that time.
    pub fn on_pause(&mut self, pause: Millis) {
        self.cuts.iter_mut().for_each(|cuts| cuts.on_pause(pause));
    }

    /// Takes what a member has said in a ping of the installed view.
    pub fn hear(&mut self, now: Millis, from: &NodeId, progress: Progress) {
        if self.rounds.hear(now, from, progress)
            && let Some(cuts) = &mut self.cuts
        {
            cuts.note_mut().hear(from, &progress);
        }
    }

    /// Has the next cuts note these possible losses, if the folder follows the memory of this life.
    pub fn note_losses(&mut self, losses: &[Loss]) {
        if let Some(cuts) = self.cuts.as_mut().filter(|it| it.is_attached()) {
            losses.clone_into(&mut cuts.note_mut().losses);
        }
    }

    /// Takes an input of the driver.
    pub fn handle(&mut self, now: Millis, input: Input) {
        match (input, &mut self.cuts) {
            (Input::Read(found), Some(cuts)) => cuts.on_read(found),
            (Input::Written(written), Some(cuts)) => {
                let cut = cuts.on_written(written.note, written.has_records);
                self.rounds.on_written();
                self.settling
                    .on_written(cut, written.holds_removals, cuts, &mut self.rounds);
            }
            (Input::NotWritten, Some(cuts)) => cuts.on_not_written(),
            (Input::Read(_) | Input::Written(_) | Input::NotWritten, None) => {}
            (Input::Sure { since }, _) => self.sure.begin(since),
            (Input::Stopping, _) => self.stop.begin(now),
            (Input::Quiet, _) => self.stop.on_quiet(),
            (Input::StopAll, _) => self.stop.order(),
        }
    }

    /// Lets the rules act that wait for a condition. Returns the members that must hear of this node's progress at once.
    pub fn drive(&mut self, now: Millis, view: &View, out: &mut Vec<Effect>) -> Vec<NodeId> {
        let (rounds, planted) = (&mut self.rounds, self.planted);
        if let Some(cuts) = &mut self.cuts {
            cuts.look_at_clock(now, out);
            self.settling.drive(view, cuts, rounds, planted, out);
        }
        let is_synced = self.settling.is_synced();
        self.sure
            .drive(view, is_synced, self.cuts.as_mut(), rounds, planted, out);
        if let Some(cuts) = &mut self.cuts
            && cuts.order(now, rounds.is_hurried(), out)
        {
            rounds.on_ordered();
        }
        let is_given_up = self.cuts.as_ref().is_some_and(Cuts::is_given_up);
        self.stop
            .drive(now, view, is_given_up, rounds, planted, out);
        if self
            .unknown
            .is_some_and(|epoch| self.all(now, |it| it.noted >= epoch))
        {
            self.unknown = None;
        }
        let own = self.own_progress(now);
        self.rounds.take_untold(own)
    }

    /// What a ping tells a member. None if no member has a folder.
    pub fn progress_for(&mut self, now: Millis, to: &NodeId) -> Option<Progress> {
        let own = self.is_on().then(|| self.own_progress(now))?;
        Some(self.rounds.progress_for(to, own))
    }

    /// Hurries a cut that has all that the memory has now. Returns its number, unless the disk takes no cut.
    pub fn flush(&mut self) -> Option<u64> {
        let cuts = self.cuts.as_mut().filter(|_| !self.waited)?;
        (cuts.is_attached() && !cuts.is_given_up()).then(|| cuts.hurry())
    }

    /// Whether the cut of that number is on disk.
    pub fn has_written(&self, cut: u64) -> bool {
        self.cuts.as_ref().is_some_and(|cuts| cuts.has_written(cut))
    }

    /// Keeps the folder for the next life of this node. Its memory is gone, so nothing is written until it is a member again.
    #[must_use]
    pub fn next_life(&mut self, out: &mut Vec<Effect>) -> Self {
        self.sure.fail(out);
        let mut cuts = self.cuts.take();
        cuts.iter_mut().for_each(Cuts::detach);
        Self {
            cuts,
            stop: self.stop.clone(),
            ..Self::new(None, self.planted)
        }
    }

    pub(super) fn plant(&mut self, planted: Planted) {
        self.planted = planted;
    }
}

// What drivers and other rules ask.
impl Disks {
    /// What this node's folder has.
    pub fn folder(&self) -> Option<&Folder> {
        self.cuts.as_ref().map(Cuts::folder)
    }

    /// Whether this node must not answer yet: the view waits for folders, or the disks do not know that it has gone on from them.
    ///
    /// After the next power cut, the cluster jumps beyond the epochs that the disks know. A version that a client has seen must not
    /// have a later one. If all disks are given up, the cluster answers all the same, and only the clock sees to that.
    pub fn holds_answers(&self) -> bool {
        self.waited || self.unknown.is_some()
    }

    /// Whether all members are about to stop, so that no view must change.
    pub fn stops_all(&self) -> bool {
        self.stop.is_ordered()
    }

    /// Whether the disks have all copies of the installed `view`, so that a newcomer may replace its store. None while that is to come.
    /// It never comes if too many disks are given up.
    pub fn have_all(&self, now: Millis, view: &View) -> Option<bool> {
        let own = self.attached_progress(now);
        let (given_up, working): (Vec<&Progress>, _) = self
            .rounds
            .disks()
            .chain(&own)
            .partition(|it| it.is_given_up);
        if given_up.len() as u64 > view.terms.backups || working.is_empty() && !given_up.is_empty()
        {
            return Some(false);
        }
        (self.waited || working.iter().all(|it| it.base == view.epoch)).then_some(true)
    }

    /// How far the disks of the members are, that of the node `me` included. Empty if no member has a folder.
    pub fn standings(&self, now: Millis, me: &NodeId, epoch: Epoch) -> Vec<Standing> {
        let own = (me, self.attached_progress(now).map(|it| (it, now)));
        let all = self.rounds.members().chain([own]);
        let standing = |(id, heard): (&NodeId, Option<(Progress, Millis)>)| Standing {
            node: id.name.clone(),
            behind: heard.map(|(progress, at)| progress.behind + (now - at)),
            at: now,
            has_all: heard.is_some_and(|(progress, _)| progress.base == epoch),
            is_given_up: heard.is_some_and(|(progress, _)| progress.is_given_up),
        };
        let mut standings: Vec<Standing> = all.map(standing).collect();
        standings.sort_by(|a, b| a.node.cmp(&b.node));
        if self.waited || standings.iter().all(|it| it.behind.is_none()) {
            standings.clear();
        }
        standings
    }

    fn is_on(&self) -> bool {
        self.cuts.is_some() || self.rounds.disks().next().is_some()
    }

    /// Whether all disks of the view that are not given up are that far.
    fn all(&self, now: Millis, is_far: impl Fn(&Progress) -> bool) -> bool {
        let own = self.cuts.as_ref().map(|_| self.own_progress(now));
        let mut all = self.rounds.disks().chain(&own);
        all.all(|it| it.is_given_up || is_far(it))
    }

    /// The progress of this node's disk, if that follows the memory of this life.
    fn attached_progress(&self, now: Millis) -> Option<Progress> {
        let is_attached = self.cuts.as_ref().is_some_and(Cuts::is_attached);
        is_attached.then(|| self.own_progress(now))
    }

    fn own_progress(&self, now: Millis) -> Progress {
        let of_disk = self.cuts.as_ref().map(|cuts| cuts.progress(now));
        Progress {
            is_stopping: self.stop.is_stopping(),
            stops_all: self.stop.is_ordered(),
            wave: self.stop.wave(),
            ..of_disk.unwrap_or_default()
        }
    }
}
