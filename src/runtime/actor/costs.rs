//! Times the handlers of an actor type, and finds its methods that compute: see `compute.rs`.
//!
//! The CPU time of a thread takes a system call. So a method is measured only after it has held a
//! thread for long, and until its calls are quick again. The CPU time tells a method that computes
//! from one that was preempted, or that blocks.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::call::Operation;
use crate::protocol::engine::{Request, SLOW_HANDLER};
use crate::protocol::sends::SendRequest;
use crate::protocol::shard::requests;
use crate::trace::variants::VariantOf;
use crate::util::sync::lock;

/// A method that has held a thread for so long counts as computing before it is measured. A second
/// such call on each worker could cost the lease.
const LONG: Duration = Duration::from_millis(100);

/// A method is measured at least this often, since only some of its calls may be slow.
const SAMPLES_MIN: u32 = 4;

/// The moving averages span about this many calls.
const SAMPLES_MAX: u32 = 16;

/// A method counts as blocking if it holds a thread for this multiple of its CPU time. Beyond
/// [`LONG`], the CPU time alone decides, since a busy machine delays any thread.
const BLOCKING_FACTOR: u32 = 16;

/// The measured methods of one actor type.
#[derive(Default)]
pub(super) struct MethodCosts {
    has_any: AtomicBool,
    by_method: Mutex<BTreeMap<HandlerKind, MethodCost>>,
}

/// The handlers that are measured together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HandlerKind {
    /// The calls of a variant, or all calls if they are no enum.
    Call(Option<&'static str>),
    Timer,
    Send,
    Job,
}

/// The mean cost of a call.
#[derive(Clone, Copy)]
pub(super) struct MethodCost {
    /// How long the call holds a thread.
    pub(super) on_thread: Duration,
    /// The most CPU time between two awaits.
    cpu: Duration,
    samples: u32,
}

/// The times of one handler.
pub(super) struct Stopwatch {
    /// None for a direct call.
    queued_at: Option<Instant>,
    began: Option<Instant>,
    /// The time until the end of the last poll.
    pub(super) elapsed: Duration,
    on_thread: Duration,
    cpu: Option<Duration>,
}

impl MethodCosts {
    /// The cost of a request, if its method is measured.
    #[inline]
    pub(super) fn of(&self, variant_of: VariantOf, request: &Request) -> Option<MethodCost> {
        if !self.has_any.load(Relaxed) {
            return None;
        }
        let method = HandlerKind::of(variant_of, request)?;
        lock(&self.by_method).get(&method).copied()
    }

    #[inline]
    pub(super) fn record(&self, variant_of: VariantOf, request: &Request, times: &Stopwatch) {
        if (times.cpu.is_some() || times.on_thread >= SLOW_HANDLER)
            && let Some(method) = HandlerKind::of(variant_of, request)
        {
            self.add(method, times.on_thread, times.cpu);
        }
    }

    fn add(&self, method: HandlerKind, on_thread: Duration, cpu: Option<Duration>) {
        let mut by_method = lock(&self.by_method);
        let cost = by_method.entry(method).or_insert(MethodCost {
            on_thread,
            cpu: if on_thread >= LONG {
                on_thread
            } else {
                Duration::ZERO
            },
            samples: 0,
        });
        if let Some(cpu) = cpu {
            let samples = SAMPLES_MAX.min(cost.samples + 1);
            let moved = |mean: Duration, sample| (mean * (samples - 1) + sample) / samples;
            *cost = MethodCost {
                on_thread: moved(cost.on_thread, on_thread),
                cpu: moved(cost.cpu, cpu),
                samples,
            };
        }
        if cost.samples >= SAMPLES_MIN && cost.on_thread < SLOW_HANDLER / 4 {
            by_method.remove(&method);
        }
        self.has_any.store(!by_method.is_empty(), Relaxed);
    }
}

impl HandlerKind {
    /// None for a request that runs no handler.
    fn of(variant_of: VariantOf, request: &Request) -> Option<Self> {
        match Operation::read(request.call())? {
            Operation::Call { call, .. } => Some(Self::Call(variant_of(call))),
            Operation::Timer => Some(Self::Timer),
            Operation::Sends => match requests::send_request_of(request.call())? {
                SendRequest::Deliver(_) => Some(Self::Send),
                _ => None,
            },
            Operation::Job(_) => Some(Self::Job),
            _ => None,
        }
    }
}

impl MethodCost {
    pub(super) fn computes(&self) -> bool {
        self.cpu >= SLOW_HANDLER && self.cpu * BLOCKING_FACTOR >= self.on_thread.min(LONG)
    }
}

impl Stopwatch {
    /// For a measured method it starts now, since the wait for a thread occupies the actor too.
    #[inline]
    pub(super) fn new(is_measured: bool, queued_at: Option<Instant>) -> Self {
        Self {
            queued_at,
            began: is_measured.then(Instant::now),
            elapsed: Duration::ZERO,
            on_thread: Duration::ZERO,
            cpu: is_measured.then_some(Duration::ZERO),
        }
    }

    /// The time in the mailbox.
    #[inline]
    pub(super) fn waited(&self) -> Duration {
        let times = self.queued_at.zip(self.began);
        times.map_or(Duration::ZERO, |(queued_at, began)| began - queued_at)
    }

    /// Runs a handler. The caller pins it, so that it is not stored twice.
    pub(super) fn time<F: Future>(
        &mut self,
        mut handler: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let cpu_before = self.cpu.map(|_| cpu_time());
            let before = Instant::now();
            let polled = handler.as_mut().poll(cx);
            let took = before.elapsed();
            self.on_thread += took;
            self.elapsed = self.began.map_or(took, |began| before - began + took);
            self.began.get_or_insert(before);
            if let Some((cpu, before)) = self.cpu.as_mut().zip(cpu_before) {
                *cpu = cpu_time().saturating_sub(before).max(*cpu);
            }
            polled
        })
    }
}

/// The CPU time of this thread.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a method computes after calls with these times on a thread and on the CPU. None if
    /// it is not measured any more.
    fn computes_after(calls_ms: &[(u64, Option<u64>)]) -> Option<bool> {
        let costs = MethodCosts::default();
        for (on_thread, cpu) in calls_ms {
            let on_thread = Duration::from_millis(*on_thread);
            costs.add(
                HandlerKind::Timer,
                on_thread,
                cpu.map(Duration::from_millis),
            );
        }
        let cost = lock(&costs.by_method).get(&HandlerKind::Timer).copied();
        assert_eq!(costs.has_any.load(Relaxed), cost.is_some());
        cost.map(|cost| cost.computes())
    }

    #[test]
    fn only_cpu_time_makes_a_method_compute() {
        assert_eq!(computes_after(&[(20, None), (20, Some(5))]), Some(true));
        assert_eq!(computes_after(&[(50, None), (50, Some(2))]), Some(false));
        assert_eq!(computes_after(&[(20, None)]), Some(false));
    }

    #[test]
    fn a_long_handler_counts_as_computing_until_it_is_measured() {
        assert_eq!(computes_after(&[(500, None)]), Some(true));
        let quick = (0, Some(0));
        assert_eq!(computes_after(&[(500, None), quick]), Some(false));
        assert_eq!(
            computes_after(&[(500, None), quick, (50, Some(50))]),
            Some(true)
        );
        assert_eq!(
            computes_after(&[(500, None), quick, quick, quick, quick]),
            None
        );
    }
}
