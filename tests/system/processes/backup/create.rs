//! `backup create`: the content of a restore point, its upload, and its marks.

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, actor_lines, balance, total};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

const CREATE: &str = "backup create repo";
const CREATE_AND_EXPIRE: &str = "backup create repo --keep-minutes 0 --keep-hours 0 --keep-days 1";

/// The first point of an hour repeats the changes since its parent, so it has other counts.
#[track_caller]
fn assert_counts(line: &str, counts: &str) {
    let begins_hour = line.contains("level hour") || line.contains("level day");
    assert!(begins_hour || line.contains(counts), "{line}");
}

#[test]
#[ignore = "slow"]
fn a_point_equals_an_export_after_changes_and_deletions() {
    let bank = Accounts::start(3);
    bank.call_each("k", 0..50, json!({"Deposit": 10}));
    bank.call_each("k", 0..2, json!({"Emit": 20}));
    bank.call("k2", json!({"DepositIn": 3_600_000}));
    bank.call("k3", json!("StartJob"));
    bank.call("k4", json!({"PayNobody": 7}));
    let before = bank.settled_export();
    assert!(bank.output(CREATE).contains("level full"));
    let text = bank.output("backup export repo -");
    for field in ["timers\":[{", "sends\":[{", "jobs\":[{", "statekeeper.page"] {
        assert!(text.contains(field), "no {field} in {text}");
    }
    assert_eq!(actor_lines(&text), before);

    bank.call("k0", json!({"Close": "heir"}));
    bank.call("k1", json!({"Emit": 20}));
    bank.call("k4", json!({"Close": "heir"}));
    bank.call("k5", json!({"DepositIn": 3_600_000}));
    let after = bank.settled_export();
    assert_eq!((total(&after), balance(&after, "k0")), (500, None));
    assert!(!bank.output(CREATE).contains("level full"));
    let points = bank.points("repo");
    assert_eq!(bank.export_point("repo", &points[0]), before);
    assert_eq!(bank.export_point("repo", &points[1]), after);
}

#[test]
#[ignore = "slow"]
fn no_state_is_uploaded_after_reads_a_rolling_restart_and_a_cold_start() {
    let bank = Accounts::start_with(Sandbox::new(), 3, |spec| spec.option("--idle", "1s"));
    bank.call_each("k", 0..100, json!({"Write": 5_000}));
    assert_counts(&bank.output(CREATE), "actors 100, changed 100,");
    let assert_no_upload = || {
        bank.call_each("k", 0..50, json!("Read"));
        assert_counts(&bank.output(CREATE), "actors 100, changed 0, removed 0,");
        let point = bank.points("repo").pop().expect("a point");
        assert!(point["bytes"].as_u64().expect("a size") < 10_000, "{point}");
    };
    assert_no_upload();
    for name in bank.cluster.names() {
        bank.cluster.restart(&bank.cluster.terminate(&name));
        bank.wait_safe();
    }
    assert_no_upload();
    bank.cluster.add_all(bank.stop_all());
    bank.wait_safe();
    assert_no_upload();

    bank.call("k0", json!({"Deposit": 1}));
    bank.call("k1", json!({"Close": "k0"}));
    assert_counts(&bank.output(CREATE), "actors 99, changed 1, removed 1,");
    assert_eq!(
        actor_lines(&bank.output("backup export repo -")),
        bank.export()
    );
}

#[test]
#[ignore = "slow"]
fn an_outage_and_a_possible_loss_give_marked_points_that_replace_no_good_one() {
    let bank = Accounts::start(5);
    for number in 0..100 {
        let node = ["a", "d", "e"][number % 3];
        let reply = bank.try_call(node, &format!("k{number}"), &json!({"Deposit": 10}));
        assert_eq!(reply, Ok(10));
    }
    bank.wait_safe();
    bank.output(CREATE);
    let whole = bank.export();

    bank.cluster.kill_at_once(&["d", "e"]);
    bank.cluster.wait_serving();
    assert!(actor_lines(&bank.run("cluster export -").stdout).len() < whole.len());
    for flag in ["", "--full"] {
        let ended = bank.run(&format!("{CREATE_AND_EXPIRE} {flag}"));
        ended.assert_stderr(1, "marked incomplete");
        let point = bank.points("repo").pop().expect("a point");
        assert_eq!(point["marks"][0], "incomplete");
        assert_eq!(bank.export_point("repo", &point), whole);
    }

    let survivor = bank.cluster.node("a");
    survivor.lines("forget d --accept-loss");
    survivor.lines("forget e --accept-loss");
    let left = actor_lines(&super::commands::export_after_loss(&bank).stdout);
    bank.run(CREATE_AND_EXPIRE)
        .assert_stderr(1, "marked possible_loss");
    let point = bank.points("repo").pop().expect("a point");
    assert_eq!(bank.export_point("repo", &point), left);
    assert_eq!(actor_lines(&bank.output("backup export repo -")), whole);
}

#[test]
#[ignore = "slow"]
fn a_service_waits_for_its_nodes_and_a_new_cluster_begins_anew_only_if_it_is_told() {
    let bank = Accounts::start_with(Sandbox::new(), 2, |spec| spec.flag("--no-disk"));
    let sandbox = &bank.cluster.sandbox;
    let specs = ["a", "b"].map(|name| bank.cluster.node(name).spec.clone());
    bank.cluster.kill_at_once(&["a", "b"]);
    let mut service = bank.spawn("service", &format!("{CREATE_AND_EXPIRE} --every 1s"));
    sandbox.wait_logged("service", "no restore point was made");
    bank.cluster.add_all(specs.clone());
    bank.cluster.wait_serving();
    bank.call_each("k", 0..20, json!({"Deposit": 10}));
    sandbox.wait_logged("service", "actors 20,");
    bank.cluster.kill_at_once(&["a", "b"]);

    let old_cluster = bank.points("repo")[0]["cluster"].clone();
    let is_old = |point: &Value| point["cluster"] == old_cluster;
    let has_new_point = |actors: u64| {
        let points = bank.points("repo");
        points
            .iter()
            .any(|point| !is_old(point) && point["actors"] == actors)
    };
    bank.cluster.add_all(specs);
    bank.cluster.wait_serving();
    bank.wait_for_alarm("backup_failing", "--begin-anew");
    assert!(!has_new_point(0));
    bank.output("backup create repo --begin-anew");
    assert!(has_new_point(0));
    assert_eq!(
        total(&actor_lines(&bank.output("backup export repo -"))),
        200
    );

    // These actors get the same versions as in the old cluster.
    bank.call_each("k", 0..20, json!({"Deposit": 1}));
    wait_until("the new actors have a point", || has_new_point(20));
    service.signal(Signal::SIGTERM);
    assert!(service.wait_for_end().success());
    let (old, new): (Vec<_>, Vec<_>) = bank.points("repo").into_iter().partition(is_old);
    let last_total =
        |points: Vec<_>| total(&bank.export_point("repo", points.last().expect("one")));
    assert_eq!([old, new].map(last_total), [200, 20]);
}
