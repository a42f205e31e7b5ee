//! What the driver of a node with a disk asks of the engine.

use super::Engine;
use crate::protocol::engine::effect::Effects;
use crate::protocol::engine::slots::{CutEnd, Records, Stock, Walk};
use crate::protocol::types::{Epoch, Kind};
use crate::protocol::view::View;

impl Engine {
    /// Makes this part remember what its disk lacks.
    #[must_use]
    pub fn with_disk(mut self) -> Self {
        self.slots.follow_changes();
        self
    }

    /// Whether the cut of that number is under way. A restore voids it.
    pub fn is_cutting(&self, number: u64) -> bool {
        self.slots.is_cutting(number)
    }

    /// Begins a cut. `numbers` are its own, and that of the last cut whose dropped records may go.
    pub(crate) fn begin_cut(&mut self, numbers: (u64, u64), walk: Option<Walk>, off_disk: &[Kind]) {
        self.slots.begin_cut(numbers, walk, off_disk);
    }

    /// Copies the next records of the cut. Returns how it has ended, if nothing is left of it.
    pub(crate) fn copy_next(&mut self, to: &mut impl Records) -> Option<CutEnd> {
        self.slots.copy_next(to)
    }

    /// Notes that no disk can bring back a copy from before this epoch.
    pub(crate) fn note_purged(&mut self, epoch: Epoch) {
        self.purged = epoch;
        self.slots.note_purged(epoch);
    }

    /// Installs a view that goes on from the disks, with the records of this node's disk.
    pub(crate) fn restore(
        &mut self,
        leased: bool,
        view: View,
        stock: Stock,
        out: &mut dyn Effects,
    ) {
        self.install(leased, view, Some(stock), out);
        self.follow_up(out);
    }
}
