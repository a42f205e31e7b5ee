//! The state that every rule may read. Rules get only a shared reference, so the view, the barrier
//! and the time cannot change while a rule runs.

use super::barrier::Barrier;
use super::headroom::{Headroom, Lost};
use super::layout::Layout;
use super::proof::Proof;
use crate::defect::Planted;
use crate::types::TypeModes;

/// The read-only context of a step.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct StepContext {
    pub(crate) layout: Layout,
    pub(crate) barrier: Barrier,
    pub(crate) proof: Proof,
    pub(crate) headroom: Headroom,
    pub(crate) lost: Lost,
    pub(crate) type_modes: TypeModes,
    /// How many ticks have passed.
    pub(crate) tick: u64,
    pub(crate) planted: Planted,
}
