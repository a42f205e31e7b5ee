//! A graceful shutdown loses nothing.

use std::path::Path;

use statekeeper_harness::programs::{binary, previous_release};
use statekeeper_harness::seeded_rng;

use super::stage::{ABC, Stage, files};

/// Three nodes have stopped one after the other: c, b, and a as the last one.
fn stopped_in_turn() -> Stage {
    let stage = Stage::new();
    assert!(stage.terminate(&["c"]));
    stage.cluster.wait_serving();
    stage.work();
    stage.wait_safe("a");
    assert!(stage.terminate(&["b"]));
    assert!(stage.terminate(&["a"]));
    stage
}

#[test]
#[ignore = "slow"]
fn the_nodes_that_stopped_first_wait_for_the_last_one() {
    let stage = stopped_in_turn();
    stage.start(&["c", "b"]);
    stage.wait_awaited("a");
    stage.come_back(&["a"]);
}

#[test]
#[ignore = "slow"]
fn the_last_node_may_be_forgotten_since_it_answered_nobody_while_it_was_alone() {
    let stage = stopped_in_turn();
    stage.start(&["c", "b"]);
    stage.forget("a");
    stage.cluster.wait_serving();
    stage.check("b");
}

#[test]
#[ignore = "slow"]
fn sigterm_to_one_node_after_the_other_without_a_pause_loses_nothing() {
    let stage = Stage::new();
    for name in ABC {
        assert!(stage.terminate(&[name]), "{name}");
    }
    stage.come_back(&ABC);
}

/// Stops all nodes together, and checks that each comes back with its own share of the players.
fn stop_together(stop: impl Fn(&Stage)) {
    let stage = Stage::new();
    stage.fill("resting", 600);
    stage.work();
    stop(&stage);
    stage.come_back(&ABC);
    let all = stage.export("a").len();
    for name in ABC {
        let line = stage.wait_logged(name, "back from disks");
        assert!(line.contains("had written everything"), "{line}");
        let log = stage.cluster.sandbox.log(name);
        assert!(log.contains("has stopped together with the others"));
        let (_, read) = line.split_once("has read ").expect("a number of actors");
        let read: Option<usize> = read.split(' ').next().and_then(|it| it.parse().ok());
        // A node has two thirds, and would have all after a handover. The import has gone through
        // a, which may have more.
        assert!(
            name == "a" || read.is_some_and(|read| read < all * 9 / 10),
            "{all} players: {line}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn sigterm_to_all_nodes_at_once_loses_nothing_and_moves_nothing() {
    stop_together(|stage| assert!(stage.terminate(&ABC)));
}

#[test]
fn stop_all_loses_nothing_and_moves_nothing() {
    stop_together(Stage::stop_all);
}

#[test]
#[ignore = "slow"]
fn a_power_loss_during_a_rolling_restart_loses_nothing_older_though_a_node_stays_away() {
    let (stage, mut rng) = (Stage::new(), seeded_rng());
    stage.wait_safe("a");
    let steps = ABC
        .iter()
        .flat_map(|name| [0, 1, 2, 3].map(|step| (*name, step)));
    for (name, step) in steps.take(rng.between(1, 13) as usize) {
        eprintln!("step {step} of {name}");
        match step {
            0 => {
                stage.wait_on_disk();
                assert!(stage.terminate(&[name]));
            }
            1 => stage.start(&[name]),
            2 => stage.cluster.wait_serving(),
            _ => stage.wait_safe(name),
        }
    }
    stage.wait_acknowledged(rng.between(0, 10) as usize);
    stage.lose_power_now();

    let mut back = ABC.to_vec();
    let away = back.remove(rng.between(0, 3) as usize);
    eprintln!("{away} stays away");
    stage.start(&back);
    stage.go_on_without(away);
    stage.check(back[0]);
}

#[test]
#[ignore = "slow"]
fn a_node_that_leaves_for_good_sets_its_records_aside_and_nobody_waits_for_it() {
    let stage = Stage::new();
    stage.wait_on_disk();
    stage.cluster.leave("c");
    assert!(!stage.store_dir("c").join("records").exists());
    assert!(!files(&stage.store_dir("c").join("aside-1")).is_empty());
    stage.cluster.wait_serving();
    stage.wait_safe("a");
    stage.lose_power();
    stage.start_as(
        ["a", "b"]
            .map(|name| stage.spec_among(name, &["a", "b"]))
            .into(),
    );
    stage.check_all();
}

#[test]
#[ignore = "builds the previous release"]
fn the_next_release_recovers_from_the_stores_of_the_one_before() {
    let previous = previous_release();
    let stage = Stage::with(&ABC, move |spec| spec.program(previous));
    stage.check("a");
    stage.stop_all();
    stage.start_as(
        ABC.map(|name| stage.spec(name).program(Path::new(binary())))
            .into(),
    );
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn stop_all_is_refused_if_a_disk_has_failed_a_moment_ago() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.break_disk("b", "full");
    let refused = stage.cluster.node("a").ask("stop_all");
    assert!(
        refused.starts_with("error: the disk accepts no writes on b"),
        "{refused}"
    );
    stage.check("a");
}

#[test]
#[ignore = "slow"]
fn stop_all_is_refused_by_a_node_that_still_looks_for_its_cluster() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.stop_all();
    stage.start(&["a", "b"]);
    stage.wait_awaited("c");
    let answer = stage.cluster.node("a").ask("stop_all");
    assert!(answer.contains("send SIGTERM to each node"), "{answer}");
    assert!(stage.terminate(&["a", "b"]));
    stage.come_back(&ABC);
}
