//! Call metrics: counts and latency histograms for the calls of a node's clients, by actor type.
//!
//! A call costs one increment of a striped counter that is mostly private to its thread. Two clock
//! reads would cost three times as much, so only every eighth call is timed. A reader sums the
//! stripes.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::error::{CallError, Outcome};
use crate::protocol::types::ActorKind;
use crate::vitals::CallCounts;

/// The most actor types that are counted. Calls to further types are not.
const TYPES_MAX: usize = 256;

/// The number of counter stripes. Further threads share the stripes of the first ones.
pub(super) const STRIPES: usize = 16;

/// Latency sampling: one in this many calls is timed.
const TIMED_EVERY: u64 = 8;

/// The meters of all types. A type gets its entry on its first call.
pub(crate) struct Meters(Box<[OnceLock<Box<Meter>>]>);

/// The meter of one actor type.
pub(crate) struct Meter {
    kind: ActorKind,
    name: &'static str,
    stripes: [Stripe; STRIPES],
}

/// Aligned against false sharing: a processor fetches two cache lines at a time.
#[derive(Default)]
#[repr(align(128))]
struct Stripe {
    calls: AtomicU64,
    not_done: AtomicU64,
    unknown: AtomicU64,
    timed_us: AtomicU64,
    timed: [AtomicU64; CallCounts::TIMES.len() + 1],
}

/// A call that was counted, and has not ended.
pub(crate) struct Reading<'a> {
    stripe: &'a Stripe,
    /// None if the call is not timed.
    began: Option<Instant>,
}

impl Meters {
    pub(crate) fn new() -> Self {
        Self((0..TYPES_MAX).map(|_| OnceLock::new()).collect())
    }

    /// The meter of that type. None if there are too many types.
    pub(crate) fn of(&self, kind: ActorKind, name: &'static str) -> Option<&Meter> {
        let new = || {
            let stripes = Default::default();
            Box::new(Meter {
                kind,
                name,
                stripes,
            })
        };
        let places = (0..TYPES_MAX).map(|step| (kind.0 as usize % TYPES_MAX + step) % TYPES_MAX);
        let mut meters = places.map(|place| &**self.0[place].get_or_init(new));
        meters.find(|meter| meter.kind == kind)
    }

    /// The counts of all types, sorted by name.
    pub(crate) fn counts(&self) -> Vec<CallCounts> {
        let meters = self.0.iter().filter_map(OnceLock::get);
        let mut counts = Vec::from_iter(meters.map(|meter| meter.counts()));
        counts.sort_by(|a, b| a.server_type.cmp(&b.server_type));
        counts
    }
}

impl Meter {
    /// Counts a call that begins now.
    pub(crate) fn begin(&self) -> Reading<'_> {
        let stripe = &self.stripes[own_stripe()];
        let is_timed = stripe
            .calls
            .fetch_add(1, Relaxed)
            .is_multiple_of(TIMED_EVERY);
        Reading {
            stripe,
            began: is_timed.then(Instant::now),
        }
    }

    fn counts(&self) -> CallCounts {
        let sum = |counter: &dyn Fn(&Stripe) -> &AtomicU64| -> u64 {
            let stripes = self.stripes.iter();
            stripes.map(|stripe| counter(stripe).load(Relaxed)).sum()
        };
        let timed = (0..=CallCounts::TIMES.len()).map(|at| sum(&|it| &it.timed[at]));
        CallCounts {
            server_type: self.name.to_owned(),
            calls: sum(&|it| &it.calls),
            not_done: sum(&|it| &it.not_done),
            unknown: sum(&|it| &it.unknown),
            timed: timed.collect(),
            timed_us: sum(&|it| &it.timed_us),
        }
    }
}

impl Reading<'_> {
    /// Records how the call ended.
    pub(crate) fn end(self, error: Option<&CallError>) {
        let Self { stripe, began } = self;
        let failures = match error.map(CallError::outcome) {
            Some(Outcome::NotDone) => Some(&stripe.not_done),
            Some(Outcome::Unknown) => Some(&stripe.unknown),
            Some(Outcome::Done) | None => None,
        };
        if let Some(failures) = failures {
            failures.fetch_add(1, Relaxed);
        }
        if let Some(time) = began.map(|began| began.elapsed()) {
            stripe.timed[bucket_of(time)].fetch_add(1, Relaxed);
            stripe.timed_us.fetch_add(time.as_micros() as u64, Relaxed);
        }
    }
}

/// The stripe of this thread.
#[inline]
pub(super) fn own_stripe() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Relaxed) % STRIPES);
    STRIPE.with(|stripe| *stripe)
}

/// The histogram bucket of a time. The search is linear, since most times are short.
#[inline]
pub(super) fn bucket_of(time: Duration) -> usize {
    CallCounts::TIMES
        .iter()
        .take_while(|bound| **bound < time)
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_counts_and_every_eighth_is_timed() {
        let meters = Meters::new();
        let meter = meters.of(ActorKind::of("a"), "a").expect("there is room");
        (0..14).for_each(|_| meter.begin().end(None));
        meter.begin().end(Some(&CallError::Lost));
        meter.begin().end(Some(&CallError::Alone));
        let [counts] = &meters.counts()[..] else {
            panic!("one type");
        };
        assert_eq!((counts.calls, counts.unknown, counts.not_done), (16, 1, 1));
        assert_eq!(counts.timed.iter().sum::<u64>(), 2);
    }

    #[test]
    fn types_that_want_the_same_place_have_a_meter_each_until_all_places_are_taken() {
        let meters = Meters::new();
        let kind = |number: usize| ActorKind((number * TYPES_MAX) as u32);
        for number in 0..TYPES_MAX {
            let meter = meters.of(kind(number), "a").expect("there is room");
            assert_eq!(meter.kind, kind(number));
        }
        assert!(meters.of(kind(TYPES_MAX), "a").is_none());
    }
}
