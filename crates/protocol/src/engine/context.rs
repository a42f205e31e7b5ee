//! The state that every rule may read. Rules get only a shared reference, so the view, the barrier
//! and the time cannot change while a rule runs.

use super::barrier::Barrier;
use super::layout::Layout;
use super::proof::Proof;
use super::room::{Lost, Room};
use crate::defect::Planted;

/// The read-only context of a step.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct StepContext {
    pub(super) layout: Layout,
    pub(super) barrier: Barrier,
    pub(super) proof: Proof,
    pub(super) room: Room,
    pub(super) lost: Lost,
    /// How many ticks have passed.
    pub(super) tick: u64,
    pub(super) planted: Planted,
}
