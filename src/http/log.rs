//! The log lines about failed requests and reloaded secrets.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex};

use crate::http_stats::{LOG_INTERVAL, TARGET};
use crate::log::throttle::Throttle;
use crate::log::{info, one_line, warn};
use crate::util::sync::lock;

/// Logs why a request to `route` has failed, if its response does not say so. Clients can cause
/// failures, so further ones in the same second are only counted.
pub(super) fn log_failure(route: &str, reason: &str) {
    static THROTTLE: LazyLock<Throttle> = LazyLock::new(Throttle::default);
    if let Some(suppressed) = THROTTLE.pass() {
        let (route, reason) = (one_line(route), one_line(reason));
        warn!(target: TARGET, suppressed, "a request to {route} has failed: {reason}");
    }
}

/// Logs which limit has refused a request, since a typed API does not tell its users. Each text
/// has a throttle of its own, so it must have nothing from the request.
pub(super) fn log_limit(limit: &'static str) {
    static THROTTLES: Mutex<BTreeMap<&str, Throttle>> = Mutex::new(BTreeMap::new());
    let throttle = || Throttle::every(LOG_INTERVAL);
    let passed = lock(&THROTTLES)
        .entry(limit)
        .or_insert_with(throttle)
        .pass();
    if let Some(suppressed) = passed {
        warn!(target: TARGET, suppressed, "a typed API has refused a request: too many {limit}");
    }
}

/// Logs whether a file with a secret was read again. `what` names it.
pub(crate) fn log_reload(what: &str, result: Result<(), &str>) {
    match result {
        // The default filter shows this target, so an operator can confirm a rotation.
        Ok(()) => info!(target: "statekeeper::journal", "{what} has changed, and is in use now"),
        Err(reason) => warn!(target: TARGET, "{reason}; until then, the previous one stays in use"),
    }
}
