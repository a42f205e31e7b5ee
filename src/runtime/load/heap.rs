//! Returns the free pages of glibc's heap to the kernel while memory is short.
//!
//! By itself, glibc returns only the end of its heap. The gaps that deleted states and delivered
//! sends leave stay resident, and larger values cannot reuse them. A node would then stay full, or
//! exceed its budget.
//!
//! A trim stops the heartbeats, on whichever thread it runs. So a heap that is large for the lease
//! is swept instead.
//!
//! Gaps that are smaller than a page stay resident, as between the stubs of offloaded records. The
//! gauge counts them as reusable, but with each trim it mistakes more of them for memory in use. So
//! from time to time a sweep measures them, also in a small heap.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::budget::unexplained_bytes;
use super::glibc;
use crate::protocol::memory::{PASSIVATE, Usage};

/// A trim is due when the memory that belongs to no actor has grown by this percentage of the
/// budget.
const GROWTH_PERCENT: u64 = 2;

/// The gaps are measured when the memory in use that belongs to no actor has grown by this
/// percentage of the budget.
const MEASUREMENT_PERCENT: u64 = 5;

/// A node that refuses copies or delays activations also trims after this many samples. A buffer
/// that was in use at the last trim may be free now, and no figure shows that.
const THROTTLED_SAMPLES: u32 = 10;

/// The pause after a trim or a sweep is this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;

/// The largest heap that is trimmed, for each millisecond of the lease. At about 200 ms for each
/// GiB, a trim then takes a tenth of the lease.
const TRIMMED_BYTES_PER_LEASE_MS: u128 = 512 << 10;

/// Decides when the heap is trimmed.
#[derive(Debug, Default)]
pub(super) struct HeapTrimmer {
    /// The least memory that belonged to no actor since the last trim. None just after a trim.
    least_unexplained: Option<u64>,
    /// In how many samples since the last trim the node has refused or delayed work.
    throttled_samples: u32,
    paused_until: Option<Instant>,
    /// The largest resident size so far. A trim also visits the gaps that are no longer resident.
    peak_bytes: u64,
    /// The least memory in use that belonged to no actor since the last measurement.
    least_uncounted: Option<u64>,
    /// The running sweep, which returns its measurement and the end of its pause.
    sweep: Option<JoinHandle<(Option<u64>, Instant)>>,
}

impl HeapTrimmer {
    /// Takes a sample, and trims the heap or begins a sweep if that is due. After a sweep that has
    /// measured the gaps, returns their resident bytes.
    pub(super) fn sample(&mut self, usage: &Usage, lease: Duration) -> Option<u64> {
        self.peak_bytes = self.peak_bytes.max(usage.resident);
        if let Some(sweep) = self.sweep.take_if(|sweep| sweep.is_finished()) {
            let (reusable, paused_until) = sweep.join().ok()?;
            self.paused_until = Some(paused_until);
            self.least_uncounted.take_if(|_| reusable.is_some());
            return reusable;
        }
        let needs_measurement = self.needs_measurement(usage);
        let is_paused = self.paused_until.is_some_and(|end| Instant::now() < end);
        if !self.is_due(usage) || is_paused || self.sweep.is_some() {
            return None;
        }
        self.least_unexplained = None;
        self.throttled_samples = 0;
        let is_small =
            u128::from(self.peak_bytes) <= lease.as_millis() * TRIMMED_BYTES_PER_LEASE_MS;
        if is_small && !needs_measurement {
            self.paused_until = Some(run_paced(glibc::trim).1);
            return None;
        }
        let release = move || {
            let reusable = glibc::sweep(needs_measurement);
            if is_small || reusable.is_none() {
                glibc::trim();
            }
            needs_measurement.then_some(reusable.unwrap_or(0))
        };
        // If no thread starts, the pages stay until the next sweep is due.
        let thread = thread::Builder::new().name("heap-sweep".into());
        self.sweep = thread.spawn(move || run_paced(release)).ok();
        None
    }

    fn needs_measurement(&mut self, usage: &Usage) -> bool {
        let uncounted = usage.used.saturating_sub(usage.stored + usage.active);
        let least = self.least_uncounted.unwrap_or(uncounted).min(uncounted);
        self.least_uncounted = Some(least);
        uncounted >= least + usage.watermark(MEASUREMENT_PERCENT)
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

/// Runs a trim or a sweep. Returns its result, and when the next one may begin.
fn run_paced<T>(release: impl FnOnce() -> T) -> (T, Instant) {
    let began = Instant::now();
    let result = release();
    (result, began + began.elapsed() * PAUSE_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples a throttled node that once had this size, until its free pages are due.
    fn sweep_after(peak_mib: u64, lease_ms: u64) -> Option<JoinHandle<(Option<u64>, Instant)>> {
        let mut trimmer = HeapTrimmer::default();
        let mut usage = Usage {
            budget: 1 << 40,
            resident: peak_mib << 20,
            refuses_copies: true,
            ..Usage::default()
        };
        for _ in 0..THROTTLED_SAMPLES {
            trimmer.sample(&usage, Duration::from_millis(lease_ms));
            usage.resident = 1 << 20;
        }
        assert_ne!(trimmer.paused_until.is_some(), trimmer.sweep.is_some());
        trimmer.sweep
    }

    #[test]
    fn a_heap_that_was_ever_large_for_the_lease_is_swept_and_not_trimmed() {
        assert!(sweep_after(400, 1_000).is_none());
        assert!(sweep_after(600, 1_000).is_some());
        assert!(sweep_after(600, 2_000).is_none());
    }

    /// Runs the named test again, alone in a process with one arena. Returns whether this is that
    /// process.
    #[cfg(all(target_os = "linux", target_env = "gnu", not(feature = "mimalloc")))]
    fn is_alone(test: &str) -> bool {
        const INSIDE: &str = "STATEKEEPER_TEST_INSIDE";
        if std::env::var_os(INSIDE).is_some() {
            return true;
        }
        let ended = std::process::Command::new(std::env::current_exe().expect("this program"))
            .arg(test)
            .envs([(INSIDE, "1"), ("MALLOC_ARENA_MAX", "1")])
            .output()
            .expect("it starts");
        let stdout = String::from_utf8_lossy(&ended.stdout);
        assert!(stdout.contains("1 passed"), "{ended:?}");
        false
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu", not(feature = "mimalloc")))]
    fn small_gaps_are_measured_when_the_memory_of_no_actor_has_grown() {
        if !is_alone("small_gaps_are_measured") {
            return;
        }
        let mut blocks = vec![vec![7_u8; 2_500]; 16_000];
        for freed in blocks.iter_mut().step_by(2) {
            *freed = Vec::new();
        }
        let mut trimmer = HeapTrimmer::default();
        let mut measured_at = |used| {
            let usage = Usage {
                budget: 1_000,
                used,
                refuses_copies: true,
                ..Usage::default()
            };
            trimmer.paused_until = None;
            let lease = Duration::from_secs(1);
            let early = (0..THROTTLED_SAMPLES).find_map(|_| trimmer.sample(&usage, lease));
            while trimmer.sweep.as_ref().is_some_and(|it| !it.is_finished()) {
                thread::yield_now();
            }
            early.or_else(|| trimmer.sample(&usage, lease))
        };
        assert_eq!([measured_at(100), measured_at(149)], [None, None]);
        let gaps = measured_at(150).expect("a measurement");
        assert!((18_000_000..22_000_000).contains(&gaps), "{gaps}");
        assert_eq!(measured_at(150), None);
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu", not(feature = "mimalloc")))]
    fn a_sweep_returns_the_gaps_and_keeps_the_blocks_between_them() {
        if !is_alone("a_sweep_returns_the_gaps") {
            return;
        }
        let block = vec![7_u8; 50_000];
        let mut blocks = vec![block.clone(); 1_000];
        for freed in blocks.iter_mut().step_by(2) {
            *freed = Vec::new();
        }
        let process = crate::config::memory::RssReader::open().expect("Linux");
        let before = process.bytes().expect("a size");
        let sweep = sweep_after(600, 1_000).expect("a sweep");
        sweep.join().expect("it ends");
        let after = process.bytes().expect("a size");
        assert!(after + 15_000_000 < before, "from {before} to {after}");
        assert!(blocks.iter().skip(1).step_by(2).all(|kept| *kept == block));
    }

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
