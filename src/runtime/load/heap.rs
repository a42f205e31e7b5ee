//! Returns the free pages of glibc's heap to the kernel while memory is short.
//!
//! By itself, glibc returns only the end of its heap. The gaps that deleted states and delivered
//! sends leave stay resident, and larger values cannot reuse them. A node would then stay full, or
//! exceed its budget.

use std::time::Instant;

use super::budget::unexplained_bytes;
use crate::protocol::memory::{PASSIVATE, Usage};

/// A trim is due when the memory that belongs to no actor has grown by this percentage of the
/// budget.
const GROWTH_PERCENT: u64 = 2;

/// A node that refuses copies or delays activations also trims after this many samples. A buffer
/// that was in use at the last trim may be free now, and no figure shows that.
const THROTTLED_SAMPLES: u32 = 10;

/// A trim blocks all allocations. So the pause after it is this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;

/// Decides when the heap is trimmed.
#[derive(Debug, Default)]
pub(super) struct HeapTrimmer {
    /// The least memory that belonged to no actor since the last trim. None just after a trim.
    least_unexplained: Option<u64>,
    /// In how many samples since the last trim the node has refused or delayed work.
    throttled_samples: u32,
    paused_until: Option<Instant>,
}

impl HeapTrimmer {
    /// Takes a sample, and trims the heap if that is due.
    pub(super) fn sample(&mut self, usage: &Usage) {
        let began = Instant::now();
        if self.is_due(usage) && self.paused_until.is_none_or(|it| it <= began) {
            trim();
            *self = Self {
                paused_until: Some(began + began.elapsed() * PAUSE_FACTOR),
                ..Self::default()
            };
        }
    }

    fn is_due(&mut self, usage: &Usage) -> bool {
        let unexplained = unexplained_bytes(usage);
        let least = self
            .least_unexplained
            .unwrap_or(unexplained)
            .min(unexplained);
        self.least_unexplained = Some(least);
        // A throttled node admits so little work that its figures may never change.
        let is_throttled = usage.refuses_copies
            || usage.offloaded > 0 && usage.pinned() >= usage.watermark(PASSIVATE);
        self.throttled_samples += u32::from(is_throttled);
        // The margin counts for refusals too. With large states it is much of the budget.
        let is_short = usage.resident + usage.margin >= usage.watermark(PASSIVATE);
        is_short && unexplained >= least + usage.watermark(GROWTH_PERCENT)
            || self.throttled_samples >= THROTTLED_SAMPLES
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "no maintained crate wraps this function")]
fn trim() {
    // SAFETY: This is the signature in glibc's `malloc.h`. The function takes no pointer, locks the
    // heap itself, and changes no memory that is in use.
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
    }
    malloc_trim(0);
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn trim() {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trim_is_due_when_memory_is_short_and_some_was_freed() {
        let mut trimmer = HeapTrimmer::default();
        let mut is_due = |resident, stored| {
            trimmer.is_due(&Usage {
                budget: 1_000,
                resident,
                stored,
                margin: 200,
                ..Usage::default()
            })
        };
        assert!(!is_due(200, 100) && !is_due(490, 100));
        assert!(!is_due(600, 490) && is_due(600, 480));
    }

    #[test]
    fn a_node_that_refuses_or_delays_work_trims_although_its_figures_stay_the_same() {
        let first_due = |refuses_copies, offloaded| {
            let usage = Usage {
                budget: 1_000,
                resident: 900,
                used: 900,
                refuses_copies,
                offloaded,
                ..Usage::default()
            };
            let mut trimmer = HeapTrimmer::default();
            (1..100).find(|_| trimmer.is_due(&usage))
        };
        assert_eq!(first_due(true, 0), Some(THROTTLED_SAMPLES));
        assert_eq!(first_due(false, 1), Some(THROTTLED_SAMPLES));
        assert_eq!(first_due(false, 0), None);
    }
}
