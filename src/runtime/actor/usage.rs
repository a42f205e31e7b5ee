//! Records the handlers of one activation: in the meter of its type, and in counters that its shard
//! samples for the ranking of `shard/top.rs`.
//!
//! Only the task that holds the actor records. A reader may see fields of two different moments,
//! which can only blur the ranking.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::call::method_meter::{MethodLog, PERIOD, PERIODS, TypeMeter, micros};
use crate::inspect::MethodFailure;
use crate::util::sync::lock;

/// The time that the ranking covers. A longer handler counts only for so long.
pub(crate) const WINDOW: Duration = PERIOD.saturating_mul(PERIODS as u32);

/// The recent handlers of one activation.
#[derive(Default, Debug)]
pub(crate) struct ActorUsage {
    /// None in a simulation.
    pub(crate) meter: Option<Arc<TypeMeter>>,
    /// A [`UsageSample`], with the calls in the high half. One addition counts a handler.
    unsampled: AtomicU64,
    /// The index of the running method plus one, or 0.
    running: AtomicU16,
    /// The method with most of the handler time, and its lead in the [`vote`].
    busiest: AtomicU16,
    lead_us: AtomicU32,
}

/// The handlers that have ended in some period.
#[derive(Clone, Copy, Default)]
pub(crate) struct UsageSample {
    pub(crate) calls: u32,
    pub(crate) handler_us: u32,
}

impl ActorUsage {
    /// Records that the handler of this serialized call begins.
    #[inline]
    pub(super) fn begin(&self, call: &[u8]) {
        if let Some(meter) = &self.meter {
            self.running
                .store(meter.index_of_call(call) as u16 + 1, Relaxed);
        }
    }

    /// Records the end of a request, if it has run a handler.
    #[inline]
    pub(super) fn end(&self, took: Duration, waited: Duration) {
        let Some((meter, index)) = self.current() else {
            return;
        };
        self.running.store(0, Relaxed);
        meter.record_call(index, took, waited);
        let took_us = micros(took.min(WINDOW)) as u32;
        let lead_us = self.lead_us.load(Relaxed);
        let (busiest, lead_us) = vote(self.busiest.load(Relaxed), lead_us, index as u16, took_us);
        self.busiest.store(busiest, Relaxed);
        self.lead_us.store(lead_us, Relaxed);
        self.unsampled
            .fetch_add(1 << 32 | u64::from(took_us), Relaxed);
    }

    /// Counts a refusal of the running method.
    pub(super) fn record_refusal(&self) {
        if let Some((meter, index)) = self.current() {
            meter.update(index, |figures| figures.refusals += 1);
        }
    }

    /// Counts a failure of the running method, and returns its log limits.
    pub(super) fn record_failure(&self, failure: MethodFailure) -> Option<&MethodLog> {
        let (meter, index) = self.current()?;
        meter.update(index, |figures| figures.failures += 1);
        *lock(&meter.logs[index].last_error) = Some(failure);
        Some(&meter.logs[index])
    }

    /// The method whose handler is running.
    pub(crate) fn running(&self) -> Option<&'static str> {
        self.current().map(|(meter, index)| meter.name_of(index))
    }

    /// The running method, if no handler has ended since the last sample.
    pub(crate) fn running_since_sample(&self) -> Option<&'static str> {
        self.running().filter(|_| self.unsampled().calls == 0)
    }

    /// The method with most of the handler time since the last sample, or else the running one.
    pub(crate) fn busiest_method(&self) -> Option<&'static str> {
        if self.unsampled().calls == 0 {
            return self.running();
        }
        Some(
            self.meter
                .as_ref()?
                .name_of(self.busiest.load(Relaxed).into()),
        )
    }

    pub(crate) fn unsampled(&self) -> UsageSample {
        UsageSample::unpack(self.unsampled.load(Relaxed))
    }

    pub(crate) fn take_sample(&self) -> UsageSample {
        self.lead_us.store(0, Relaxed);
        UsageSample::unpack(self.unsampled.swap(0, Relaxed))
    }

    #[inline]
    fn current(&self) -> Option<(&TypeMeter, usize)> {
        let index = self.running.load(Relaxed).checked_sub(1)?;
        Some((self.meter.as_ref()?, index.into()))
    }
}

impl UsageSample {
    fn unpack(packed: u64) -> Self {
        Self {
            calls: (packed >> 32) as u32,
            handler_us: packed as u32,
        }
    }
}

/// One step of a weighted majority vote (Boyer and Moore). Returns the new leader and its lead. A
/// method with more than half of the weight wins.
#[inline]
pub(crate) fn vote<M: PartialEq>(leader: M, lead: u32, method: M, weight: u32) -> (M, u32) {
    if method == leader {
        (leader, lead.saturating_add(weight))
    } else if weight >= lead {
        (method, weight - lead)
    } else {
        (leader, lead - weight)
    }
}
