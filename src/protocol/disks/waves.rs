//! Lets the last casts arrive before all members stop.
//!
//! ```text
//!   no clients ─▶ wave 1 ─▶ all are in it ─▶ this node drains ─▶ wave 2 ─▶ … ─▶ all are in the last wave ─▶ this node stops
//! ```
//!
//! Rule: **Waves** (disks).
//!
//! A node *drains* when it rings no more timers, and waits until none of its casts is open. A cast is open until its handler has ended,
//! and by then the casts of that handler are open, perhaps on a node that has just drained. So a node drains again when it hears that all
//! have drained. When all are in wave 2, no handler of a client or a timer is left. Each further wave ends one more link of every chain of
//! casts. A longer chain than [`CHAIN_MAX`] may be cut, since it may never end.
//!
//! [`Waves`] owns the wave of this node. It reads those of the other members.

use crate::protocol::defect::{Defect, Planted};

/// A chain of so many casts arrives whole, if the handler of each one makes the next.
pub const CHAIN_MAX: u8 = 16;

const LAST: u8 = CHAIN_MAX + 2;

/// How far a node is that stops together with all members.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Waves {
    wave: u8,
    is_draining: bool,
}

/// What such a node does next.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Step {
    /// It drains, and then calls [`Waves::on_drained`].
    Drain,
    /// It stops.
    Stop,
}

impl Waves {
    /// A node whose clients have their answers.
    pub const FIRST: Self = Self {
        wave: 1,
        is_draining: false,
    };

    /// The number that the other members must hear.
    pub fn wave(self) -> u8 {
        self.wave
    }

    /// Takes the waves that the other members have told. None while this node waits.
    pub fn step(&mut self, mut others: impl Iterator<Item = u8>, planted: Planted) -> Option<Step> {
        let runs_ahead = self.wave < LAST && planted.has(Defect::DrainsAlone);
        if self.is_draining || !runs_ahead && others.any(|wave| wave < self.wave) {
            return None;
        }
        self.is_draining = self.wave < LAST;
        Some(match self.is_draining {
            true => Step::Drain,
            false => Step::Stop,
        })
    }

    /// Notes that no cast of this node was open, at some moment after the last [`Step::Drain`].
    pub fn on_drained(&mut self) {
        self.wave += u8::from(std::mem::take(&mut self.is_draining));
    }
}
