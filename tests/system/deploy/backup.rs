//! The backup service of each platform, and the metric and the alert that watch it.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, with_http};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{has, wait_for, wait_until};

use super::prometheus::assert_rules_pass;
use super::systemd::Systemd;
use super::{Platform, all_serve, answer, files, succeeds};

const METRIC: &str = "statekeeper_restore_point_age_seconds";

#[test]
#[ignore = "slow"]
fn systemd_writes_a_restore_point_that_another_machine_shows() {
    let Some(machines) = &Systemd::new("") else {
        return;
    };
    (0..3).for_each(|_| machines.start());
    all_serve(machines);
    assert_eq!(answer(machines, "host1", "reward_player ann 7"), "7\n");
    let started = machines.systemctl("host1", &["start", "statekeeper-backup"]);
    started.expect("the unit starts");
    wait_until("the status has the point", || {
        answer(machines, "host2", "cluster status").contains("\nlast restore point: ")
    });
    let export = "backup export /var/lib/statekeeper-backup -";
    assert!(succeeds(machines, "host1", export).contains(r#"{"points":7}"#));
}

#[test]
#[ignore = "slow"]
fn the_first_sidecar_writes_a_point_whose_age_all_members_learn() {
    if !has("busybox") || !has("rclone") {
        return;
    }
    let cluster = Cluster::start_in(Sandbox::new(), 3, with_http);
    let sandbox = &cluster.sandbox;
    let age = |node: &str| {
        let response = Request::new("GET /metrics").send(http_addr(sandbox, node));
        let metrics = response.expect("a response").text().expect("text");
        let line = metrics.lines().find(|line| line.starts_with(METRIC))?;
        line.rsplit(' ').next()?.parse::<f64>().ok()
    };
    assert_eq!(cluster.node("a").reward("ann", 7), "7");
    assert_eq!(age("a"), None);
    let mut sidecars = ["app-1", "app-0"].map(|pod| start_sidecar(sandbox, pod));
    for node in ["a", "b", "c"] {
        let first = wait_for("the member learns of the point", || age(node));
        wait_until("the point gets older", || age(node) > Some(first));
    }
    assert!(sandbox.path("app-0").exists() && !sandbox.path("app-1").exists());
    let status = sandbox.run(&["cluster", "status", "--json"], "").stdout;
    let status: Value = serde_json::from_str(&status).expect("JSON");
    assert!(status["restore_point_age_ms"].is_u64(), "{status}");

    // A pod is not ready while one of its containers has ended.
    let shell = sidecars[1].0.0.id();
    let child =
        || fs::read_to_string(format!("/proc/{shell}/task/{shell}/children")).expect("a list");
    let command = child();
    let pid = Pid::from_raw(command.trim().parse().expect("one child"));
    kill(pid, Signal::SIGKILL).expect("a command to kill");
    wait_until("the shell goes on", || !["", &command].contains(&&*child()));
    for Sidecar(shell) in &mut sidecars {
        shell.signal(Signal::SIGTERM);
        assert!(shell.wait_for_end().success());
    }
}

#[test]
#[ignore = "slow"]
fn the_alert_fires_for_an_old_or_absent_restore_point_in_any_repository() {
    if !has("promtool") {
        return;
    }
    // Each series has one sample a minute.
    let case = |job: &str, values: &str, alerts: Value| {
        json!({
            "interval": "1m",
            "input_series": [{"series": format!(r#"{METRIC}{{job="{job}"}}"#), "values": values}],
            "alert_rule_test": [
                {"eval_time": "25m", "alertname": "StatekeeperTicket", "exp_alerts": alerts},
            ],
        })
    };
    let fires = || json!([{"exp_labels": {"job": "statekeeper", "severity": "ticket"}}]);
    let series = |repository: &str, values: &str| {
        let labels = format!(r#"job="statekeeper", repository="{repository}", id="1""#);
        json!({"series": format!("{METRIC}{{{labels}}}"), "values": values})
    };
    let labels =
        json!({"job": "statekeeper", "repository": "far", "id": "1", "severity": "ticket"});
    let mut one_of_two = case("statekeeper", "", json!([{"exp_labels": labels}]));
    one_of_two["input_series"] = json!([series("near", "1+0x25"), series("far", "600+60x25")]);
    assert_rules_pass(&[
        one_of_two,
        case("statekeeper", "59+0x25", json!([])),
        case("statekeeper", "59+0x22 stale", json!([])),
        case("statekeeper", "59+0x5 stale", fires()),
        case("statekeeper", "600+60x25", fires()),
        case("another", "59+0x25", fires()),
    ]);
}

#[test]
fn the_sidecar_finds_its_node_and_never_holds_up_its_pod() {
    let node = files::pod();
    let sidecar = files::sidecar();
    for (list, name) in [
        ("env", "STATEKEEPER_DATA"),
        ("env", "POD"),
        ("volumeMounts", "data"),
    ] {
        let mut item = files::named(&sidecar[list], &json!(name)).clone();
        item.as_object_mut().expect("a map").remove("readOnly");
        assert_eq!(item, *files::named(&node[list], &json!(name)));
    }
    assert_eq!(sidecar["securityContext"], node["securityContext"]);
    let resources = &sidecar["resources"];
    assert_eq!(
        resources["requests"]["memory"],
        resources["limits"]["memory"]
    );
    assert!(!sidecar.to_string().contains("Probe"));
    let volumes = &files::pod_spec()["volumes"];
    assert_eq!(
        files::named(volumes, &json!("backup"))["secret"]["optional"],
        true
    );
    // An existing StatefulSet cannot get another claim.
    let claims = &files::resource("StatefulSet", "app")["spec"]["volumeClaimTemplates"];
    assert_eq!(claims.as_array().map(Vec::len), Some(1));
}

/// The shell of a sidecar. Dropping it also kills its children, as the end of a container does.
struct Sidecar(KillOnDrop);

impl Drop for Sidecar {
    fn drop(&mut self) {
        if self.0.exit_status().is_none() {
            // The shell may end just now.
            let _ = killpg(Pid::from_raw(self.0.0.id().cast_signed()), Signal::SIGKILL);
        }
    }
}

/// Runs the sidecar's command. Its remote is the directory with the name of the pod.
fn start_sidecar(sandbox: &Sandbox, pod: &str) -> Sidecar {
    let config = sandbox.path(&format!("{pod}.conf"));
    let remote = format!(
        "[backup]\ntype = alias\nremote = {}\n",
        sandbox.path(pod).display()
    );
    fs::write(&config, remote).expect("a file");
    let programs = Path::new(binary()).parent().expect("a directory");
    let path = std::env::var("PATH").expect("a path");
    let line = files::words(&files::sidecar()["command"]);
    let mut command = sandbox.command(&line[0]);
    command
        .args(&line[1..])
        .env("POD", pod)
        .env("RCLONE_CONFIG", config);
    command.env("PATH", format!("{}:{path}", programs.display()));
    command
        .stdout(sandbox.open_log(pod))
        .stderr(sandbox.open_log(pod));
    Sidecar(KillOnDrop::spawn(command.process_group(0)))
}
