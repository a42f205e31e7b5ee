//! The header `Retry-After`. Clients such as curl and urllib3 prefer it to their own backoff, so it
//! grows with the outage.
//!
//! An outage is a series of refusals with one code, those of the readiness probe included. So a
//! client above its rate does not delay those that meet a failover. The series belong to the
//! process, since a [`CallError`](crate::CallError) becomes a response without its node.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use axum::http::HeaderValue;

use crate::util::sync::lock;

const WAIT_MIN: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(15);

/// An outage ends once the latest refused client is overdue by this much.
const GRACE: Duration = Duration::from_secs(5);

static OUTAGES: Mutex<RefusalSeries> = Mutex::new(RefusalSeries(BTreeMap::new()));

/// For each code: the time of the first refusal, and when the series ends without a further one.
#[derive(Default)]
struct RefusalSeries(BTreeMap<&'static str, (Instant, Instant)>);

/// Records a response with the status 429 or 503, and returns the value of its header.
pub(crate) fn of_refusal(code: &'static str) -> HeaderValue {
    lock(&OUTAGES).refuse(code, Instant::now()).as_secs().into()
}

/// Ends the outage with this code, whose cause is known to be gone.
pub(super) fn end_outage(code: &str) {
    lock(&OUTAGES).0.remove(code);
}

impl RefusalSeries {
    /// Returns how long the client should wait.
    fn refuse(&mut self, code: &'static str, now: Instant) -> Duration {
        let ongoing = self.0.get(code).filter(|(_, end)| now <= *end);
        let began = ongoing.map_or(now, |(began, _)| *began);
        let wait = (WAIT_MIN + (now - began)).min(WAIT_MAX);
        self.0.insert(code, (began, now + wait + GRACE));
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn six_retries_outlast_30_seconds_and_another_outage_begins_anew() {
        let (mut series, mut now) = (RefusalSeries::default(), Instant::now());
        let waits = [(); 6].map(|()| {
            let wait = series.refuse("not_serving", now);
            now += wait;
            wait.as_secs()
        });
        assert_eq!(waits, [1, 2, 4, 8, 15, 15]);
        assert_eq!(series.refuse("overloaded", now), WAIT_MIN);
        assert_eq!(series.refuse("not_serving", now + 2 * GRACE), WAIT_MIN);
    }
}
