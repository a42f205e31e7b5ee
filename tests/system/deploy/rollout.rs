//! Runs `rollout.sh` against a mock of `kubectl` that models three pods. Each run also checks that
//! no pod was deleted while another one was down.

use std::fs;

use statekeeper_harness::sandbox::{Ended, Sandbox, run};

use super::files;

const ROLLOUT: &str = include_str!("../../../examples/deploy/rollout.sh");
const KUBECTL: &str = include_str!("kubectl.sh");

struct Rollout {
    ended: Ended,
    /// The events that the mock has recorded, one in each line.
    events: String,
}

impl Rollout {
    /// Updates three pods that are ready and outdated, unless the shell code `setup` changes that.
    fn run(setup: &str) -> Self {
        let sandbox = Sandbox::new();
        let pods = "for n in 0 1 2; do pod app-$n old ready; done";
        let script = [KUBECTL, pods, setup, ROLLOUT].join("\n");
        let mut sh = sandbox.command("sh");
        sh.current_dir(sandbox.path("")).env("TIMEOUT", "30");
        sh.args(["-c", &script, "rollout.sh", "--namespace", "games"]);
        let ended = run(sh, "");
        let events = fs::read_to_string(sandbox.path("events")).expect("the events");
        let is_fine = |line: &str| line.starts_with("safe ") || line.starts_with("delete ");
        assert!(events.lines().all(is_fine), "{events}{ended:?}");
        Self { ended, events }
    }

    fn deleted(&self) -> Vec<&str> {
        let events = self.events.lines();
        events.filter_map(|it| it.strip_prefix("delete ")).collect()
    }

    #[track_caller]
    fn completes(&self, deleted: &[&str]) {
        assert_eq!(self.ended.code, Some(0), "{:?}", self.ended);
        assert_eq!(self.deleted(), deleted);
    }

    #[track_caller]
    fn aborts(&self, deleted: &[&str], reason: &str) {
        assert_eq!(self.ended.code, Some(1), "{:?}", self.ended);
        assert!(self.ended.stderr.contains(reason), "{:?}", self.ended);
        assert_eq!(self.deleted(), deleted);
    }
}

#[test]
#[ignore = "slow"]
fn kubernetes_leaves_the_update_to_the_script() {
    let set = files::resource("StatefulSet", "app");
    assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");
    assert_eq!(set["spec"]["selector"]["matchLabels"]["app"], "game");
    assert_eq!(files::pod()["name"], "node");
}

#[test]
#[ignore = "slow"]
fn each_pod_is_replaced_after_all_have_confirmed_that_it_is_safe() {
    let rollout = Rollout::run("");
    rollout.completes(&["app-2", "app-1", "app-0"]);
    let safe = "safe app-0\nsafe app-1\nsafe app-2\n";
    let steps = [2, 1, 0].map(|pod| format!("{safe}safe to stop app-{pod}\ndelete app-{pod}\n"));
    assert_eq!(rollout.events, steps.concat() + safe);
}

#[test]
#[ignore = "slow"]
fn a_pod_that_is_not_ok_to_stop_stays() {
    let rollout = Rollout::run("on_ok_to_stop() { echo 'no quorum' >&2; false; }");
    rollout.aborts(&[], "app-2 may not stop: no quorum");
}

#[test]
#[ignore = "slow"]
fn a_release_that_cannot_read_a_value_stops_at_one_pod_unless_that_is_allowed() {
    let setup = "on_ok_to_stop() { grep -q old app-2 || { echo 'cannot read' >&2; false; }; }";
    Rollout::run(setup).aborts(&["app-2"], "app-1 may not stop: cannot read");
    Rollout::run(&format!("{setup}; ALLOW_UNREADABLE=1")).completes(&["app-2", "app-1", "app-0"]);
}

#[test]
#[ignore = "slow"]
fn an_interrupted_update_continues_when_the_pod_that_is_down_is_back() {
    for state in ["terminating", "missing", "starting"] {
        Rollout::run(&format!("pod app-0 new {state}")).completes(&["app-2", "app-1"]);
    }
}

#[test]
#[ignore = "slow"]
fn an_outdated_pod_that_is_down_goes_first() {
    for state in ["crashed", "stuck"] {
        Rollout::run(&format!("pod app-0 old {state}")).completes(&["app-0", "app-2", "app-1"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_bad_release_stops_at_one_pod() {
    Rollout::run("wanted_revision=bad").aborts(&["app-2"], "app-2 is not ready");
}

#[test]
#[ignore = "slow"]
fn a_bad_release_is_undone_even_if_the_other_pods_are_too_few_to_be_safe() {
    let setup = "wanted_revision=old; pod app-2 bad crashed
        on_wait_safe() { grep -q ready app-2; }";
    Rollout::run(setup).completes(&["app-2"]);
}

#[test]
#[ignore = "slow"]
fn no_pod_is_replaced_while_two_are_down() {
    let rollout = Rollout::run("pod app-0 old stuck; pod app-1 old crashed");
    rollout.aborts(&[], "app-0 and app-1 are not ready");
}

#[test]
#[ignore = "slow"]
fn no_pod_with_a_process_is_replaced_while_copies_are_missing() {
    for state in ["ready", "stuck"] {
        let unsafe_cluster = "on_wait_safe() { echo 'not safe yet' >&2; false; }";
        let rollout = Rollout::run(&format!("pod app-2 old {state}; {unsafe_cluster}"));
        rollout.aborts(&[], "not safe yet");
    }
}

/// The other nodes repair the loss within seconds, long before Kubernetes notices it.
#[test]
#[ignore = "slow"]
fn no_pod_is_replaced_while_a_lost_one_is_still_listed_as_ready() {
    Rollout::run("pod app-1 old lost").aborts(&[], "wait_safe has failed on app-1");
}

#[test]
#[ignore = "slow"]
fn a_pod_that_fails_during_wait_safe_is_noticed() {
    let setup = "on_wait_safe() { [ $(now) != 0 ] || pod app-0 new crashed; }";
    Rollout::run(setup).aborts(&[], "app-0 is not ready");
}

#[test]
#[ignore = "slow"]
fn the_update_waits_for_the_controller_and_for_the_api_server() {
    for setup in [
        "is_observed() { [ $(now) -ge 6 ]; }",
        "on_get() { [ $(now) != 2 ]; }",
    ] {
        Rollout::run(setup).completes(&["app-2", "app-1", "app-0"]);
    }
}
