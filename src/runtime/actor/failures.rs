//! Counts and logs the errors and the panics of handlers. Clients can cause both at will, so each
//! method has its own rate limits.

use crate::call::REASON_MAX;
use crate::call::method_meter::{MethodLog, TARGET};
use crate::error::{CallError, Crash};
use crate::inspect::MethodFailure;
use crate::log::{one_line, warn};
use crate::util::clock;

use super::activation::Instance;
use crate::runtime::this_node::ThisNode;

/// Reports the error of the running handler, if there is one.
#[cold]
pub(super) fn report_error(instance: &Instance, this_node: &ThisNode, failure: &CallError) {
    let meter = instance
        .usage
        .meter
        .as_ref()
        .filter(|meter| !meter.spec.is_built_in());
    let Some((meter, method)) = meter.zip(instance.usage.running()) else {
        return;
    };
    let error: String = failure.reason().chars().take(REASON_MAX).collect();
    let log = record(instance, this_node, error.clone());
    if let Some(suppressed) = log.and_then(|log| log.errors.pass()) {
        let actor_type = meter.spec.name;
        let key = one_line(&instance.logged_key());
        let error = one_line(&instance.logged_text(&error));
        warn!(target: TARGET, node = %this_node.name, %actor_type, %key, %method, suppressed, "the method {method} of {actor_type} '{key}' has failed, and has changed nothing: {error}");
    }
}

/// Reports a panic in one line.
pub(super) fn report_crash(instance: &Instance, this_node: &ThisNode, crash: &Crash) {
    // The node's throttle counts all crashes, and limits the lines of those outside of handlers.
    let passed = this_node.throttles.crashes.pass();
    let log = record(instance, this_node, format!("panic: {}", crash.reason));
    if let Some(suppressed) = log.map_or(passed, |log| log.panics.pass()) {
        let method = instance.usage.running();
        let key = one_line(&instance.logged_key());
        let text = one_line(&crash.to_string());
        warn!(target: "statekeeper::crash", method, node = %this_node.name, %key, suppressed, "{text}");
    }
}

fn record<'a>(
    instance: &'a Instance,
    this_node: &ThisNode,
    error: String,
) -> Option<&'a MethodLog> {
    instance.usage.record_failure(MethodFailure {
        key: instance.operator_key().into_owned(),
        error,
        node: this_node.name.to_string(),
        at_ms: clock::now_ms(),
    })
}
