//! The log lines about failed requests and reloaded secrets.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex};

use crate::call::key_privacy::KeyPrivacy;
use crate::error::CallError;
use crate::http_stats::{LOG_INTERVAL, TARGET};
use crate::log::throttle::Throttle;
use crate::log::{info, one_line, warn};
use crate::util::sync::lock;

/// A request as the log may show it.
pub(super) struct LoggedRoute {
    path: String,
    /// The key of its actor, if that is known.
    key: Option<(String, KeyPrivacy)>,
}

impl LoggedRoute {
    /// `path` must have the key in its logged form.
    pub(super) fn new(path: String, key: String, privacy: KeyPrivacy) -> Self {
        let key = Some((key, privacy));
        Self { path, key }
    }

    pub(super) fn without_key(path: &str) -> Self {
        let path = path.to_owned();
        Self { path, key: None }
    }

    /// Whether the key of the actor can be removed from a text of its handler.
    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }
}

/// The text of an error, for a log line that does not know the actor's key. A handler's error may
/// quote that key, which only the actor's node can replace by its hash.
pub(super) fn without_handlers_text(error: &CallError) -> String {
    match error {
        CallError::Failed(_) => "a method has failed; its actor's node logs the error".to_owned(),
        _ => error.to_string(),
    }
}

/// Logs why a request to `route` has failed, if its response does not say so. Clients can cause
/// failures, so further ones in the same second are only counted.
pub(super) fn log_failure(route: &LoggedRoute, reason: &str) {
    static THROTTLE: LazyLock<Throttle> = LazyLock::new(Throttle::default);
    if let Some(suppressed) = THROTTLE.pass() {
        let reason = match &route.key {
            Some((key, privacy)) => one_line(&privacy.logged_text(reason, key)),
            None => one_line(reason),
        };
        let route = one_line(&route.path);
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
