//! A disk is full or hangs while its node runs with write-behind.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use statekeeper_harness::node::Spec;
use statekeeper_harness::wait_until;

use super::stage::{ABC, Stage, awaited_by, disk_line};

#[test]
#[ignore = "slow"]
fn answers_go_on_while_a_disk_is_full_and_its_old_records_do_not_count_after_a_power_loss() {
    let stage = Stage::write_behind();
    stage.wait_safe("a");
    stage.wait_on_disk();
    stage.break_disk("a", "full");
    let alarm = stage.wait_logged("a", "alarm disk_full");
    assert!(alarm.contains("make room on that disk"), "{alarm}");
    stage.work();
    let b = stage.cluster.node("b");
    wait_until("the disk is given up", || {
        disk_line(&b, "a").contains("given up")
    });
    stage.wait_logged("c", "has accepted no writes for 10 s");
    let refused = b.ask("stop_all");
    assert!(
        refused.starts_with("error: the disk accepts no writes on a"),
        "{refused}"
    );
    stage.work();
    stage.wait_on_disks_of(&stage.others("a"));
    stage.lose_power_now();

    // The disk is still full.
    stage.come_back(&ABC);
    let line = stage.wait_logged("b", "back from disks");
    assert!(line.contains("without a@"), "{line}");
}

#[test]
#[ignore = "slow"]
fn a_failed_disk_counts_again_when_it_has_caught_up() {
    let stage = Stage::write_behind();
    stage.break_disk("a", "slow");
    stage.wait_logged("b", "has accepted no writes for 10 s");
    stage.work();
    stage.fix_disk("a");
    stage.wait_logged("b", "counts again");
    stage.wait_safe("a");
    stage.lose_power();
    stage.start(&["a", "c"]);
    stage.forget("b");
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn at_the_limit_of_its_store_a_node_goes_on_and_says_so() {
    const LIMIT: u64 = 1 << 20;
    let stage = Stage::with(&["a", "b"], |spec| match spec.short() {
        "a" => spec
            .flag("--write-behind")
            .option("--disk-max", &LIMIT.to_string()),
        _ => spec.flag("--write-behind"),
    });
    // Each of the two nodes has all players, and their names alone exceed the limit.
    stage.fill(&"long".repeat(50), 5_500);
    let line = stage.wait_logged("a", "reached their limit");
    assert!(
        line.contains("--disk-max") && line.contains("restart this node"),
        "{line}"
    );
    stage.work();
    let a = stage.cluster.node("a");
    assert!(disk_line(&a, "a").contains("reached their limit"));
    assert!(a.counter("disk_bytes").is_some_and(|bytes| bytes <= LIMIT));
    let records = fs::read_dir(stage.store_dir("a").join("records")).expect("its records");
    let bytes: u64 = records
        .flatten()
        .flat_map(|it| it.metadata())
        .map(|it| it.len())
        .sum();
    assert!(bytes <= LIMIT, "{bytes}");
    stage.check("a");
}

/// The manifests of a and b both list the members a, b and c, and two of three would continue by
/// themselves.
#[test]
#[ignore = "slow"]
fn a_full_disk_and_a_former_member_know_that_the_cluster_may_have_gone_on() {
    let stage = Stage::write_behind();
    stage.wait_safe("a");
    stage.break_disk("a", "full");
    stage.wait_logged("a", "the disk of this node accepts no writes");
    stage.kill(&["b"]);
    stage.work();
    stage.wait_on_disks_of(&stage.others("a"));
    stage.lose_power_now();

    stage.fix_disk("a");
    stage.start(&["a", "b"]);
    stage.abandon("c");
    stage.wait_logged("b", "possible loss");
}

#[test]
#[ignore = "slow"]
fn a_slow_disk_gets_the_last_view_of_its_node_when_that_stops() {
    let stage = Stage::write_behind();
    stage.wait_safe("a");
    stage.break_disk("a", "slow");
    stage.wait_logged("b", "has accepted no writes for 10 s");
    stage.start_as(vec![stage.spec_among("d", &["a", "b", "c", "d"])]);
    stage.cluster.wait_serving();
    let a = stage.cluster.take("a");
    a.signal(Signal::SIGTERM);
    stage.cluster.wait_serving();
    stage.fix_disk("a");
    a.wait_for_end();
    stage.lose_power_now();

    stage.start(&["a"]);
    wait_until("a waits for d, too", || {
        awaited_by(&stage.cluster.node("a")) == ["b", "c", "d"]
    });
}

fn with_short_lease(spec: Spec) -> Spec {
    spec.flag("--write-behind")
        .option("--lease", "2000")
        .option("--suspicion", "3000")
}

/// Makes the disk of a hang, freezes the node until it is evicted, and lets it rejoin. Returns the
/// file that marks its store as incomplete.
fn evict_a_while_its_disk_hangs(stage: &Stage) -> PathBuf {
    stage.break_disk("a", "slow");
    let marker = stage.store_dir("a").join("records/refused");
    wait_until("a checkpoint hangs", || marker.exists());
    stage.cluster.stop("a");
    let b = stage.cluster.node("b");
    wait_until("a is evicted", || b.view().members == ["b", "c"]);
    stage.cluster.cont("a");
    wait_until("a is back", || b.view().members == ABC);
    marker
}

#[test]
#[ignore = "slow"]
fn a_slow_disk_gets_the_final_checkpoint_of_a_node_that_was_evicted_and_has_rejoined() {
    let stage = Stage::with(&ABC, with_short_lease);
    stage.fill("imported", 60);
    stage.wait_safe("a");
    stage.without_client(|| {
        let marker = evict_a_while_its_disk_hangs(&stage);
        stage.cluster.wait_serving();
        let a = stage.cluster.take("a");
        a.signal(Signal::SIGTERM);
        stage.cluster.wait_serving();
        stage.fix_disk("a");
        assert!(a.wait_for_end().success());
        assert!(!marker.exists(), "the store lacks its final checkpoint");
    });
}

#[test]
#[ignore = "slow"]
fn a_disk_that_hangs_across_an_eviction_is_marked_failed_and_blocks_no_newcomer() {
    let stage = Stage::with(&ABC, with_short_lease);
    stage.wait_safe("a");
    evict_a_while_its_disk_hangs(&stage);
    let b = stage.cluster.node("b");
    wait_until("the disk is given up", || {
        disk_line(&b, "a").contains("given up")
    });
    stage.restart("c");
    stage.fix_disk("a");
    stage.wait_safe("a");
    stage.check_all();
}

/// The stores of a and b have no record of the last incarnation of c, which has everything.
#[test]
#[ignore = "slow"]
fn two_full_disks_wait_for_a_later_store_that_is_in_sight_and_report_a_loss_without_it() {
    let stage = Stage::write_behind();
    assert!(stage.terminate(&["c"]));
    stage.wait_safe("a");
    for name in ["a", "b"] {
        stage.break_disk(name, "full");
        stage.wait_logged(name, "the disk of this node accepts no writes");
    }
    stage.start_serving(&["c"]);
    stage.work();
    for name in ABC {
        stage.terminate(&[name]);
    }
    stage.fix_disk("a");
    stage.fix_disk("b");
    stage.back_up(&ABC);

    stage.start(&["a", "b"]);
    stage.wait_awaited("c");
    stage.start_serving(&["c"]);
    stage.check("a");

    stage.lose_power_now();
    stage.restore(&ABC);
    stage.start(&["a", "b"]);
    stage.forget("c");
    stage.wait_logged("a", "possible loss");
}
