//! Stores that are old copies, damaged, or being replaced. The newest copy of each player comes
//! back, or the nodes report why not.

use std::fs;

use statekeeper_harness::load::players;
use statekeeper_harness::{wait_for, wait_until};

use super::stage::{ABC, POWER_CUTS, Stage, copy, disk_line, files};

const COUNT: usize = 120;

/// Imports players that never change, and runs the scenario while the client is paused.
fn with_players(stage: Stage, scenario: impl FnOnce(&Stage)) {
    stage.without_client(|| {
        stage.import(&players("kept", COUNT), 7);
        stage.wait_safe("a");
        scenario(&stage);
    });
}

/// How many of these players the cluster has, once all running nodes serve.
fn kept(stage: &Stage) -> usize {
    stage.cluster.wait_serving();
    let export = stage.export(stage.cluster.nodes()[0].name());
    let is_kept =
        |(name, (points, _)): &(&String, &(i64, _))| name.starts_with("kept") && *points == 7;
    export.iter().filter(is_kept).count()
}

fn all_report_a_loss(stage: &Stage) -> bool {
    let nodes = stage.cluster.nodes();
    nodes.iter().all(|it| it.view().possible_loss)
}

/// Copies the data directory of a node while it is frozen.
fn snapshot(stage: &Stage, name: &str) {
    stage.cluster.stop(name);
    stage.back_up(&[name]);
    stage.cluster.cont(name);
}

/// Starts the stopped nodes from copies of different ages. All players are back once the loss is
/// accepted.
#[track_caller]
fn restore_copies_of_different_ages(stage: &Stage) {
    stage.restore(&ABC);
    stage.start(&ABC);
    accept(stage, "older than the others");
    assert_eq!(kept(stage), COUNT);
}

fn restart(stage: &Stage, name: &str, meanwhile: impl FnOnce()) {
    assert!(stage.terminate(&[name]));
    meanwhile();
    stage.start_serving(&[name]);
}

/// Waits until all nodes are in one view that waits and names the `cause`, and follows its advice.
#[track_caller]
fn accept(stage: &Stage, cause: &str) {
    let (nodes, last) = (stage.cluster.nodes(), stage.cluster.node("c"));
    wait_until("the nodes name the cause", || {
        let view = last.view();
        assert_ne!(view.state, "serving");
        view.members.len() == nodes.len() && last.lines("view").concat().contains(cause)
    });
    wait_until("the advice is given", || {
        last.reward("kept1", 0).contains("'cluster accept-loss'")
    });
    assert_eq!(last.ask("accept_loss"), "ok");
}

#[test]
#[ignore = "slow"]
fn a_backup_that_was_taken_node_by_node_has_all_players() {
    with_players(Stage::new(), |stage| {
        for name in ABC {
            restart(stage, name, || stage.back_up(&[name]));
            stage.wait_safe(name);
            stage.wait_on_disk();
        }
        stage.stop_all();
        restore_copies_of_different_ages(stage);
    });
}

#[test]
#[ignore = "slow"]
fn snapshots_from_different_moments_have_all_players() {
    with_players(Stage::new(), |stage| {
        snapshot(stage, "a");
        snapshot(stage, "b");
        stage.restart("c");
        stage.wait_safe("c");
        stage.wait_on_disk();
        stage.wait_on_disk();
        snapshot(stage, "c");
        stage.kill(&ABC);
        restore_copies_of_different_ages(stage);
    });
}

#[test]
#[ignore = "slow"]
fn snapshots_of_one_view_ask_for_accept_loss_and_not_for_forget() {
    with_players(Stage::new(), |stage| {
        for name in ABC {
            // The next snapshot knows of changes that the earlier ones lack.
            for player in players("later", 20) {
                stage.cluster.node(name).reward(&player, 1);
            }
            stage.wait_on_disk();
            stage.wait_on_disk();
            snapshot(stage, name);
        }
        stage.kill(&ABC);
        stage.restore(&ABC);
        stage.start(&ABC);
        for node in stage.cluster.nodes() {
            wait_until("the error and the alarm give the advice", || {
                let texts = [node.reward("kept1", 0), node.alarms().concat()];
                let is_right = |it: &String| {
                    it.contains("'cluster accept-loss'") && !it.contains("'node forget")
                };
                texts.iter().all(is_right)
            });
        }
        accept(stage, "the store is an old copy");
        assert_eq!(kept(stage), COUNT);
    });
}

#[test]
#[ignore = "slow"]
fn two_stores_with_one_wrong_bit_each_have_all_players_together() {
    with_players(Stage::new(), |stage| {
        stage.stop_all();
        let place = |name: &str, player: &str| {
            let wanted = [&[player.len() as u8], player.as_bytes()].concat();
            files(&stage.store_dir(name).join("records"))
                .into_iter()
                .find_map(|(path, bytes)| {
                    let at = bytes.windows(wanted.len()).position(|it| it == wanted)?;
                    Some((
                        stage.store_dir(name).join("records").join(path),
                        bytes,
                        at + wanted.len(),
                    ))
                })
        };
        // The bits hit two different players, so each has an intact copy.
        let mut kept_players = players("kept", COUNT).into_iter().rev();
        for name in ["a", "b"] {
            let found = kept_players.find_map(|it| place(name, &it));
            let (path, mut bytes, at) = found.expect("a record");
            bytes[at + 8] ^= 1;
            fs::write(path, bytes).expect("a file");
        }
        stage.start(&ABC);
        accept(stage, "the store is damaged");
        assert_eq!(kept(stage), COUNT);
        // The damaged files are compacted away, so the next start needs no operator.
        stage.wait_safe("a");
        stage.stop_all();
        stage.start(&ABC);
        assert_eq!(kept(stage), COUNT);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_joins_keeps_its_records_until_the_new_ones_are_durable() {
    with_players(Stage::with(&["a", "b"], |spec| spec), |stage| {
        restart(stage, "b", || stage.break_disk("b", "full"));
        stage.kill(&["a", "b"]);
        fs::remove_dir_all(stage.data("a")).expect("its data");
        stage.fix_disk("b");
        stage.start(&["a", "b"]);
        stage.abandon("a");
        assert_eq!(kept(stage), COUNT);
    });
}

#[test]
#[ignore = "slow"]
fn a_previous_store_is_deleted_when_the_new_one_has_all_its_copies() {
    with_players(Stage::new(), |stage| {
        stage.kill(&["b"]);
        stage.cluster.wait_serving();
        // The new store of b cannot supersede the old one while the disk of a lags.
        stage.wait_safe("a");
        stage.break_disk("a", "slow");
        stage.start(&["b"]);
        let previous = stage.store_dir("b").join("previous-1");
        wait_until("b keeps its old records", || previous.exists());
        stage.fix_disk("a");
        wait_until("b deletes them", || !previous.exists());
        assert!(!stage.store_dir("b").join("aside-1").exists());
    });
}

#[test]
#[ignore = "slow"]
fn restarts_on_full_disks_leave_the_old_records_for_the_next_cold_start() {
    with_players(Stage::new(), |stage| {
        ABC.iter().for_each(|name| stage.break_disk(name, "full"));
        for name in ABC {
            wait_until("the disks are given up", || {
                let is_failed =
                    |of: &&str| disk_line(&stage.cluster.node(name), of).contains("given up");
                ABC.iter().all(is_failed)
            });
            stage.kill(&[name]);
            stage.start_serving(&[name]);
        }
        stage.kill(&ABC);
        ABC.iter().for_each(|name| stage.fix_disk(name));
        stage.start(&ABC);
        assert_eq!(kept(stage), COUNT);
        assert!(stage.cluster.node("a").view().possible_loss);
    });
}

#[test]
#[ignore = "slow"]
fn changes_that_are_lost_behind_hanging_disks_are_reported() {
    with_players(Stage::write_behind(), |stage| {
        ABC.iter().for_each(|name| stage.break_disk(name, "slow"));
        let is_marked = |name: &&str| stage.store_dir(name).join("records/refused").exists();
        wait_until("the stores are marked", || ABC.iter().all(is_marked));
        assert_eq!(stage.cluster.node("a").reward("late", 1), "1");
        stage.kill(&ABC);
        ABC.iter().for_each(|name| stage.fix_disk(name));
        stage.start(&ABC);
        assert_eq!(kept(stage), COUNT);
        assert!(all_report_a_loss(stage));
    });
}

#[test]
#[ignore = "slow"]
fn a_store_that_is_newer_than_its_restored_cluster_is_set_aside_and_reported() {
    let stage = Stage::with(&ABC, |spec| spec.env(POWER_CUTS, "500"));
    with_players(stage, |stage| {
        stage.stop_all();
        let two = ["a", "b"];
        stage.back_up(&two);
        stage.start_serving(&ABC);
        stage.wait_safe("a");
        stage.wait_on_disk();
        stage.stop_all();
        stage.restore(&two);
        stage.start_serving(&two);
        assert!(!stage.cluster.node("a").view().possible_loss);
        stage.start_serving(&["c"]);
        assert!(all_report_a_loss(stage));
        let line = stage.wait_logged("c", "set aside");
        assert!(line.contains("--export-stores"), "{line}");
    });
}

#[test]
#[ignore = "slow"]
fn two_nodes_that_have_everything_need_no_operator_for_one_that_died_before() {
    let stage = Stage::with(&ABC, |spec| spec.env(POWER_CUTS, "500"));
    stage.kill(&["c"]);
    stage.cluster.wait_serving();
    stage.wait_safe("a");
    stage.lose_power();
    stage.come_back(&["a", "b"]);
}

#[test]
#[ignore = "slow"]
fn nodes_that_begin_by_number_do_not_abandon_the_disks_of_replaced_ones() {
    let options = |spec: statekeeper_harness::node::Spec| {
        spec.option("--bootstrap-expect", "3").env(POWER_CUTS, "1")
    };
    with_players(Stage::with(&ABC, options), |stage| {
        stage.kill(&ABC);
        let all = ["a", "b", "c", "d", "e"];
        stage.start_as(["a", "d", "e"].map(|it| stage.spec_among(it, &all)).into());
        let a = stage.cluster.node("a");
        // The alarm comes later than the nodes would stop waiting for a store that is not needed.
        let alarms = wait_for("the alarm is raised", || {
            Some(a.alarms().concat()).filter(|it| it.contains("run 'backup recover'"))
        });
        assert!(!alarms.contains("by itself"), "{alarms}");
        stage.start(&["b", "c"]);
        assert_eq!(kept(stage), COUNT);
    });
}

#[test]
#[ignore = "slow"]
fn clones_of_a_node_with_records_say_that_their_stores_are_copies() {
    with_players(Stage::new(), |stage| {
        stage.stop_all();
        for name in ["b", "c"] {
            copy(&stage.store_dir("a"), &stage.store_dir(name));
        }
        stage.start(&ABC);
        for name in ABC {
            let node = stage.cluster.node(name);
            wait_until("the cause is named", || {
                node.lines("view")
                    .concat()
                    .contains("a copy of this node's data directory")
            });
        }
    });
}
