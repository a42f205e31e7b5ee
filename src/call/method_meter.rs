//! Counts and times the handlers of each method, and limits the log lines about its failures.
//!
//! A handler costs one lock that is mostly private to its thread. A reader sums the stripes. The
//! names are those of the compiled call type, so no client can add one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::key_privacy::{KeyPolicy, KeyPrivacy};
use super::meter::{STRIPES, bucket_of, own_stripe};
use super::payload::{Operation, job_request};
use crate::encoding;
use crate::inspect::{MethodFailure, MethodFigures, MethodStats};
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};
use crate::protocol::jobs::JobRequest;
use crate::protocol::types::{ActorKind, NodeName};
use crate::util::panics::caught;
use crate::util::sync::lock;

/// The recent figures cover this many periods, including the current one.
pub(crate) const PERIODS: usize = 6;
pub(crate) const PERIOD: Duration = Duration::from_secs(10);

/// The log target of failed handlers and timeouts, for filters.
pub(crate) const TARGET: &str = "statekeeper::method";

/// A method logs one error and one timeout in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The method of a call that is no variant of its type, or whose type is no enum.
const OTHER: &str = "other";

/// The constants of an actor type that its meter and its clients need.
#[derive(Debug)]
pub(crate) struct TypeSpec {
    pub(crate) name: &'static str,
    pub(crate) key_privacy: KeyPrivacy,
    pub(crate) id_window: Duration,
    pub(crate) methods: fn() -> &'static [&'static str],
}

/// The meters of the types that a node hosts, or whose calls it has seen go unanswered.
#[derive(Default)]
pub(crate) struct TypeMeters(Mutex<BTreeMap<ActorKind, Arc<TypeMeter>>>);

/// The meter of one actor type. A method is known by its index, and [`OTHER`] is the last.
#[derive(Debug)]
pub(crate) struct TypeMeter {
    pub(crate) spec: &'static TypeSpec,
    pub(crate) names: &'static [&'static str],
    pub(crate) logs: Box<[MethodLog]>,
    stripes: [FiguresStripe; STRIPES],
    /// The totals at the start of each recent period.
    earlier: Mutex<VecDeque<Vec<MethodFigures>>>,
}

/// The log limits and the last error of one method.
#[derive(Debug)]
pub(crate) struct MethodLog {
    pub(crate) errors: Throttle,
    pub(crate) panics: Throttle,
    timeouts: Throttle,
    pub(crate) last_error: Mutex<Option<MethodFailure>>,
}

/// A stripe is empty until its first use, and aligned against false sharing.
#[derive(Default, Debug)]
#[repr(align(128))]
struct FiguresStripe(Mutex<Vec<MethodFigures>>);

/// A request that has timed out, or was refused for overload.
pub(crate) struct UnansweredCall<'a> {
    pub(crate) spec: &'static TypeSpec,
    pub(crate) key: &'a str,
    pub(crate) operation: &'a [u8],
    pub(crate) cause: UnansweredCause,
}

/// Why a request has no answer.
pub(crate) enum UnansweredCause {
    Overloaded,
    /// The timeout, in milliseconds.
    TimedOut(u64),
}

impl TypeSpec {
    /// Whether the type is the library's own. Operators see no figures of those.
    pub(crate) fn is_built_in(&self) -> bool {
        self.name.starts_with("statekeeper.")
    }
}

impl TypeMeters {
    pub(crate) fn new(meters: BTreeMap<ActorKind, Arc<TypeMeter>>) -> Self {
        Self(Mutex::new(meters))
    }

    /// The name of a type that this node hosts or has counted.
    pub(crate) fn type_name(&self, kind: ActorKind) -> Option<&'static str> {
        lock(&self.0).get(&kind).map(|meter| meter.spec.name)
    }

    /// Counts the call of a method, and logs a timeout. Other requests are ignored.
    pub(crate) fn record_unanswered(
        &self,
        node: &NodeName,
        policy: &KeyPolicy,
        call: UnansweredCall<'_>,
    ) {
        let spec = call.spec;
        let meter = Arc::clone(
            lock(&self.0)
                .entry(ActorKind::of(spec.name))
                .or_insert_with(|| Arc::new(TypeMeter::new(spec))),
        );
        let Some(index) = meter.index_of_operation(call.operation) else {
            return;
        };
        let UnansweredCause::TimedOut(timeout_ms) = call.cause else {
            return meter.update(index, |figures| figures.overloads += 1);
        };
        meter.update(index, |figures| figures.timeouts += 1);
        if let Some(suppressed) = meter.logs[index].timeouts.pass() {
            let actor_type = spec.name;
            let key = one_line(&policy.apply(spec.key_privacy).logged_key(call.key));
            let method = meter.name_of(index);
            warn!(target: TARGET, %node, %actor_type, %key, %method, suppressed, "a call of {method} to {actor_type} '{key}' has timed out after {timeout_ms} ms, and may still run; 'actor top' shows the busiest actors");
        }
    }

    /// Ends a [`PERIOD`].
    pub(crate) fn end_period(&self) {
        for meter in self.all() {
            let mut earlier = lock(&meter.earlier);
            earlier.push_front(meter.totals());
            earlier.truncate(PERIODS);
        }
    }

    /// The figures of all methods, sorted by type and method.
    pub(crate) fn stats(&self) -> Vec<MethodStats> {
        MethodStats::merge(self.all().iter().flat_map(|meter| meter.stats()))
    }

    fn all(&self) -> Vec<Arc<TypeMeter>> {
        let meters = lock(&self.0);
        let listed = meters.values().filter(|meter| !meter.spec.is_built_in());
        listed.cloned().collect()
    }
}

impl TypeMeter {
    pub(crate) fn new(spec: &'static TypeSpec) -> Self {
        let names = caught(spec.methods).unwrap_or_default();
        let log = |_| MethodLog {
            errors: Throttle::every(LOG_INTERVAL),
            panics: Throttle::default(),
            timeouts: Throttle::every(LOG_INTERVAL),
            last_error: Mutex::default(),
        };
        Self {
            spec,
            names,
            logs: (0..=names.len()).map(log).collect(),
            stripes: Default::default(),
            earlier: Mutex::default(),
        }
    }

    /// The method of a serialized call.
    #[inline]
    pub(crate) fn index_of_call(&self, call: &[u8]) -> usize {
        let variant = encoding::variant_bytes(call);
        let index = self
            .names
            .iter()
            .position(|name| Some(name.as_bytes()) == variant);
        index.unwrap_or(self.names.len())
    }

    /// The method that the operation of a client or a job calls.
    pub(crate) fn index_of_operation(&self, operation: &[u8]) -> Option<usize> {
        match Operation::read(operation)? {
            Operation::Call { call, .. } => Some(self.index_of_call(call)),
            Operation::Job(asked) => match job_request(asked)? {
                JobRequest::Call(_, call) | JobRequest::End(_, call) => {
                    Some(self.index_of_call(&call))
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// The name of the method of a serialized call, unless that is [`OTHER`].
    pub(crate) fn method_of(&self, call: &[u8]) -> Option<&'static str> {
        self.names.get(self.index_of_call(call)).copied()
    }

    pub(crate) fn name_of(&self, index: usize) -> &'static str {
        self.names.get(index).unwrap_or(&OTHER)
    }

    /// Counts a handler that has ended.
    #[inline]
    pub(crate) fn record_call(&self, index: usize, took: Duration, waited: Duration) {
        self.update(index, |figures| {
            figures.calls += 1;
            figures.handler_us += micros(took);
            figures.handler_buckets[bucket_of(took)] += 1;
            figures.mailbox_us += micros(waited);
            figures.mailbox_buckets[bucket_of(waited)] += 1;
        });
    }

    #[inline]
    pub(crate) fn update(&self, index: usize, change: impl FnOnce(&mut MethodFigures)) {
        let mut stripe = lock(&self.stripes[own_stripe()].0);
        if stripe.is_empty() {
            *stripe = self.zeros();
        }
        change(&mut stripe[index]);
    }

    fn stats(&self) -> Vec<MethodStats> {
        let earlier = lock(&self.earlier);
        let mut rows = Vec::new();
        for (index, total) in self.totals().into_iter().enumerate() {
            let mut recent = total.clone();
            if let Some(oldest) = earlier.get(PERIODS - 1) {
                recent.combine(&oldest[index], u64::saturating_sub);
            }
            rows.push(MethodStats {
                actor_type: self.spec.name.to_owned(),
                method: self.name_of(index).to_owned(),
                recent,
                total,
                last_error: lock(&self.logs[index].last_error).clone(),
            });
        }
        rows.pop_if(|other| !self.names.is_empty() && other.total == MethodFigures::default());
        rows
    }

    fn totals(&self) -> Vec<MethodFigures> {
        let mut totals = self.zeros();
        for stripe in &self.stripes {
            for (total, figures) in totals.iter_mut().zip(lock(&stripe.0).iter()) {
                total.combine(figures, u64::saturating_add);
            }
        }
        totals
    }

    #[cold]
    fn zeros(&self) -> Vec<MethodFigures> {
        vec![MethodFigures::default(); self.logs.len()]
    }
}

/// Rounds up, since many handlers take less than a microsecond.
#[inline]
pub(crate) fn micros(time: Duration) -> u64 {
    time.as_secs() * 1_000_000 + u64::from(time.subsec_nanos().div_ceil(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meters() -> TypeMeters {
        let meter = TypeMeter::new(&TypeSpec {
            name: "account",
            key_privacy: KeyPrivacy::Hashed,
            id_window: Duration::ZERO,
            methods: || &["pay"],
        });
        TypeMeters::new([(ActorKind(1), Arc::new(meter))].into())
    }

    #[test]
    fn a_call_is_recent_for_a_minute_and_stays_in_the_total() {
        let meters = meters();
        meters.all()[0].record_call(0, Duration::ZERO, Duration::ZERO);
        for _ in 0..PERIODS {
            assert_eq!(meters.stats()[0].recent.calls, 1);
            meters.end_period();
        }
        assert_eq!(meters.stats()[0].recent, MethodFigures::default());
        assert_eq!(meters.stats()[0].total.calls, 1);
    }
}
