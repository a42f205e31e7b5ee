//! Drains the outstanding casts in phases, before a full shutdown.
//!
//! ```text
//!   no clients ─▶ phase 1 ─▶ all are in it ─▶ this node is drained ─▶ phase 2 ─▶ …
//!   … ─▶ all are in the last phase ─▶ this node stops
//! ```
//!
//! Rule: **Drain** (durability).
//!
//! A node stops firing timers, and waits until it is *drained*: none of its casts is outstanding. A
//! cast is outstanding until its handler has ended. By then the casts of that handler are
//! outstanding, perhaps on a node that was drained a moment ago. So a node drains again when it
//! hears that all have been drained. When all are in phase 2, no handler of a client or a timer is
//! left. Each further phase completes one more link of every chain of casts. A chain longer than
//! [`CHAIN_MAX`] may be cut short, because it may never end.
//!
//! [`DrainPhases`] owns the drain phase of this node. It reads the phases of the other members.

use crate::defect::{Defect, Planted};

/// The longest chain of casts that is drained completely. In a chain, the handler of each cast
/// sends the next.
pub const CHAIN_MAX: u8 = 16;

const LAST: u8 = CHAIN_MAX + 2;

/// The drain progress of one node in a full shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct DrainPhases {
    phase: u8,
    is_draining: bool,
}

/// The next step of a node in a full shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum DrainStep {
    /// The node waits until none of its casts is outstanding, and then calls
    /// [`DrainPhases::on_drained`].
    AwaitDrained,
    /// All members are in the last phase, so the node stops.
    Stop,
}

impl DrainPhases {
    /// The state of a node that has answered all its clients.
    pub const FIRST: Self = Self {
        phase: 1,
        is_draining: false,
    };

    /// The phase to report to the other members.
    pub fn phase(self) -> u8 {
        self.phase
    }

    /// Decides the next step from the phases that the other members have reported. None while this
    /// node has to wait.
    pub fn step(
        &mut self,
        mut others: impl Iterator<Item = u8>,
        planted: Planted,
    ) -> Option<DrainStep> {
        let runs_ahead = self.phase < LAST && planted.has(Defect::DrainsAlone);
        if self.is_draining || !runs_ahead && others.any(|phase| phase < self.phase) {
            return None;
        }
        self.is_draining = self.phase < LAST;
        Some(match self.is_draining {
            true => DrainStep::AwaitDrained,
            false => DrainStep::Stop,
        })
    }

    /// Records that this node had no outstanding cast at some moment after the last
    /// [`DrainStep::AwaitDrained`].
    pub fn on_drained(&mut self) {
        self.phase += u8::from(std::mem::take(&mut self.is_draining));
    }
}
