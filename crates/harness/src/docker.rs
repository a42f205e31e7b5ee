//! Access to the Docker engine of this machine.

use std::process::Command;

use crate::skipped::skipped;

/// A unique name for what a test creates in the engine. None if `docker` fails with these
/// arguments: the test is then reported as skipped.
pub fn unique_name(probe: &[&str]) -> Option<String> {
    let engine = Command::new("docker").args(probe).output();
    if !engine.is_ok_and(|it| it.status.success()) {
        skipped(
            "real containers",
            &format!("'docker {}' fails", probe.join(" ")),
        );
        return None;
    }
    Some(format!("statekeeper-test-{:08x}", rand::random::<u32>()))
}
