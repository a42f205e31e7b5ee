//! A node's log must be enough to reconstruct what happened.

use std::ffi::OsStr;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::Spec;
use statekeeper_harness::programs::ballast;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use super::logging::{LoggingNode, is_node, to_file};

/// A service, whose only output is its log.
fn service(cluster: &Cluster, name: &str) -> Spec {
    let spec = cluster.spec(name).flag("--no-shell");
    spec.option("--connect", "a,b,s")
}

#[test]
#[ignore = "slow"]
fn the_log_of_a_service_has_its_release_and_options_first_and_the_handover_last() {
    let cluster = Cluster::start(2);
    let a = cluster.node("a");
    let log = || cluster.sandbox.log("s");
    let joined = || a.view().members == ["a", "b", "s"];
    let service = cluster.add_as(service(&cluster, "s"));
    wait_until("it has joined", joined);
    cluster.sandbox.wait_started("s");
    service.terminate();
    let text = log();
    let lines: Vec<&str> = text.lines().collect();
    for line in &lines {
        assert!(
            line.starts_with("20") && line.contains("Z  "),
            "no time: {line}"
        );
        assert!(
            line.contains(" INFO ") || line.contains(" WARN "),
            "no level: {line}"
        );
        assert!(line.contains("s@"), "which node? {line}");
    }
    let first = format!(
        "statekeeper {} starts on {}",
        env!("CARGO_PKG_VERSION"),
        service.addr()
    );
    assert!(lines[0].contains(&first), "{text}");
    for option in [
        "--backups 1",
        "--on-possible-loss continue",
        "--connect a,b,s",
    ] {
        assert!(lines[0].contains(option), "no {option}: {text}");
    }
    let last = lines.last().expect("a line");
    assert!(last.contains("has handed everything over to a@"), "{text}");

    // The next process reports how this one ended.
    let service = cluster.restart(&service);
    wait_until("it has joined again", joined);
    assert!(!log().contains("was killed"), "{}", log());
    service.kill9();
    cluster.restart(&service);
    wait_until("it says that it was killed", || {
        log().contains("the last process of this node") && log().contains("was killed, or crashed")
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_could_not_hand_over_says_to_whom() {
    let cluster = Cluster::unguarded(2);
    cluster.stop("b");
    cluster.wait_state("a", "suspended");
    cluster.terminate("a");
    let log = cluster.sandbox.log("a");
    let reported = "without handing over: no answer in time from b@";
    assert!(log.contains(reported), "{log}");
    cluster.cont("b");
}

/// No disk delivers its offloaded records, so neither the handover nor the repair can end.
#[cfg(debug_assertions)]
#[test]
#[ignore = "slow"]
fn a_node_with_much_data_says_why_its_handover_is_cut_short_and_its_return_waits() {
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| {
        let spec = spec.program(ballast()).option("--connect", "a,b,c");
        spec.option("--memory-max", "64MiB")
    });
    for key in 0..300 {
        let put = format!(r#"call item {key} {{"Put": [300000]}}"#);
        wait_until(&put, || cluster.node("a").ask(&put) == "300000");
    }
    assert_eq!(cluster.node("a").ask("wait_safe"), "ok");
    let faults =
        ["a", "b", "c"].map(|name| cluster.sandbox.path(&format!("run/{name}.disk/fault")));
    for fault in &faults {
        std::fs::write(fault, "no descriptors").expect("a file");
    }
    let node = cluster.take("a");
    assert!(!node.terminate().success());
    let log = cluster.sandbox.log("a");
    assert!(
        log.contains("without handing over all its records in time"),
        "{log}"
    );

    std::fs::remove_file(&faults[0]).expect("a file");
    let node = cluster.add_as(node.spec.clone());
    wait_until("its alarm names the repair", || {
        let alarms = node.alarms().concat();
        alarms.contains("waiting to be admitted")
    });
    for fault in &faults[1..] {
        std::fs::remove_file(fault).expect("a file");
    }
    cluster.wait_serving();
}

#[test]
#[ignore = "slow"]
fn a_refused_command_is_not_in_the_log_as_if_it_had_been_carried_out() {
    let cluster = Cluster::start(3);
    let a = cluster.node("a");
    let log = || cluster.sandbox.log("a");
    assert!(
        a.ask("accept_loss")
            .starts_with("error: there is no possible loss")
    );
    assert!(a.ask("forget b").contains("is alive"));
    assert!(!log().contains("an operator"), "{}", log());
    let view = a.lines("view").join(" ");
    let whole = view.split(' ').find(|word| word.starts_with("c@"));
    let forget = format!("forget {}", whole.expect("a member"));
    cluster.kill9("c");
    wait_until("it is gone", || a.ask(&forget) == "ok");
    cluster.sandbox.wait_logged("a", "an operator says that c@");
}

#[test]
#[ignore = "slow"]
fn threads_that_a_handler_blocks_do_not_look_like_a_lost_network() {
    if is_node() {
        return;
    }
    let sandbox = Sandbox::new();
    let envs = [
        ("RUST_LOG", OsStr::new("info")),
        ("TOKIO_WORKER_THREADS", OsStr::new("1")),
    ];
    let start = |name| LoggingNode::start(&sandbox, name, &envs, to_file(&sandbox, name));
    let (mut a, _b) = (start("a"), start("b"));
    wait_until("they serve", || a.ask("key").starts_with("Ok"));
    assert_eq!(a.ask("key 7000 block"), "it blocks");
    for reported in [
        "the threads of this node do not run",
        "the threads of this node run again, after ",
        "a handler of 'sum' blocked its thread for",
    ] {
        sandbox.wait_logged("a", reported);
    }
}

#[test]
#[ignore = "slow"]
fn a_node_whose_process_did_not_run_says_so() {
    let cluster = Cluster::with_short_leases(2);
    cluster.stop("a");
    // This takes longer than the shortest stall that a node logs.
    cluster.wait_state("b", "suspended");
    cluster.cont("a");
    cluster
        .sandbox
        .wait_logged("a", "this process did not run for ");
}
