//! Lets the last casts arrive before all members stop.
//!
//! ```text
//!   no clients ─▶ wave 1 ─▶ all are in it ─▶ this node is quiet ─▶ wave 2 ─▶ … ─▶ all are in the last wave ─▶ this node stops
//! ```
//!
//! Rule: **Waves** (disks).
//!
//! A node rings no more timers, and waits until it is *quiet*: none of its casts is open. A cast is open until its handler has ended, and
//! by then the casts of that handler are open, perhaps on a node that was quiet a moment ago. So a node waits again when it hears that all
//! have been quiet. When all are in wave 2, no handler of a client or a timer is left. Each further wave ends one more link of every chain
//! of casts. A longer chain than [`CHAIN_MAX`] may be cut, since it may never end.
//!
//! [`Waves`] owns the wave of this node. It reads those of the other members.

use crate::protocol::defect::{Defect, Planted};

/// A chain of so many casts arrives whole, if the handler of each one makes the next.
pub const CHAIN_MAX: u8 = 16;

const LAST: u8 = CHAIN_MAX + 2;

/// The progress of one node in a stop of all.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Waves {
    wave: u8,
    awaits_quiet: bool,
}

/// The next step of a node in a stop of all.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Step {
    /// The node waits until none of its casts is open, and then calls [`Waves::on_quiet`].
    AwaitQuiet,
    /// All members are in the last wave, so the node stops.
    Stop,
}

impl Waves {
    /// A node whose clients have their answers.
    pub const FIRST: Self = Self {
        wave: 1,
        awaits_quiet: false,
    };

    /// The number that the other members must hear.
    pub fn wave(self) -> u8 {
        self.wave
    }

    /// Takes the waves that the other members have told. None while this node waits.
    pub fn step(&mut self, mut others: impl Iterator<Item = u8>, planted: Planted) -> Option<Step> {
        let runs_ahead = self.wave < LAST && planted.has(Defect::WavesAlone);
        if self.awaits_quiet || !runs_ahead && others.any(|wave| wave < self.wave) {
            return None;
        }
        self.awaits_quiet = self.wave < LAST;
        Some(match self.awaits_quiet {
            true => Step::AwaitQuiet,
            false => Step::Stop,
        })
    }

    /// Notes that no cast of this node was open, at some moment after the last [`Step::AwaitQuiet`].
    pub fn on_quiet(&mut self) {
        self.wave += u8::from(std::mem::take(&mut self.awaits_quiet));
    }
}
