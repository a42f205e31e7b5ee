//! Power losses: nodes lose everything that they have not fsynced.

use std::fs;

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::ledger::Version;
use statekeeper_harness::load::{Outcome, reward};
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::run;
use statekeeper_harness::wait_until;

use super::stage::{ABC, FIVE, POWER_CUTS, Stage, awaited_by, disk_line};

const BY_ITSELF: &str = "this wait ends by itself";

#[test]
fn after_a_power_loss_all_is_there_that_the_disks_had_and_the_log_says_what_may_be_missing() {
    let stage = Stage::new();
    stage.lose_power();
    stage.come_back(&ABC);
    for name in ABC {
        let line = stage.wait_logged(name, "back from disks");
        assert!(line.contains("its disk was last written at"), "{line}");
        assert!(!line.contains("without"), "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn the_disks_take_the_last_change_of_an_idle_cluster_by_themselves() {
    let stage = Stage::new();
    stage.without_client(|| {
        stage.wait_safe("a");
        stage.wait_on_disk();
        let a = stage.cluster.node("a");
        assert!(a.counter("disk_bytes") > Some(0));
        for name in ABC {
            assert!(disk_line(&a, name).contains(" s behind"));
        }
        stage.kill(&ABC);
    });
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_away_brings_no_old_state_and_no_deleted_player() {
    let stage = Stage::new();
    stage.fill("early", 60);
    assert!(stage.terminate(&["c"]));
    stage.cluster.wait_serving();
    stage.wait_acknowledged(100);
    // After a view change, the nodes may drop the tombstones of the deleted players.
    stage.kill(&["b"]);
    stage.come_back(&["b"]);
    stage.wait_safe("b");
    stage.lose_power();

    stage.start(&["c"]);
    let c = stage.cluster.node("c");
    wait_until("c waits", || !awaited_by(&c).is_empty());
    stage.come_back(&["a", "b"]);
}

#[test]
#[ignore = "slow"]
fn a_second_power_loss_right_after_the_first_answer_loses_nothing_older() {
    let stage = Stage::new();
    stage.lose_power();
    for has_membership_records in [true, false] {
        stage.start(&ABC);
        stage.wait_acknowledged(1);
        stage.lose_power_now();
        if !has_membership_records {
            ABC.iter()
                .for_each(|name| stage.empty_membership_record(name));
        }
    }
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn players_that_have_moved_to_a_new_node_stay_on_the_old_disks_until_its_disk_has_them() {
    let stage = Stage::write_behind();
    stage.fill("resting", at_depth(1_000, 5_000, 100_000));
    stage.wait_safe("a");
    stage.wait_on_disk();
    stage.break_disk("d", "slow");
    stage.start_serving(&["d"]);
    // The old disks get the time to remove what has moved. The ledger asks only for what they had
    // before.
    stage.work();
    stage.work();
    assert!(stage.cluster.node("d").counter("actors") > Some(0));
    stage.lose_power_now();
    stage.fix_disk("d");

    // On a slow machine the disk of d may have been marked failed. Then d is the one node that may
    // be missing.
    if ABC
        .iter()
        .any(|name| stage.log(name).contains("has accepted no writes for"))
    {
        stage.start(&ABC);
        stage.go_on_without("d");
    } else {
        stage.start(&["b", "c", "d"]);
        stage.go_on_without("a");
    }
    stage.check("b");
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_a_power_loss_and_the_loss_of_a_store() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.work();
    stage.kill(&ABC);
    fs::remove_dir_all(stage.data("a")).expect("its data");
    stage.start(&ABC);
    stage.forget("a");
    stage.check_all();
}

/// Five nodes that refuse after a possible loss. Two of them have lost their power at once.
fn without_two_of_five() -> Stage {
    let stage = Stage::five(200, |spec| spec.option("--on-possible-loss", "refuse"));
    stage.lose_power_of(&["d", "e"]);
    for name in ABC {
        let node = stage.cluster.node(name);
        wait_until("the node refuses", || {
            node.view().state.starts_with("refusing")
        });
    }
    let answer = stage.cluster.node("a").reward("nobody", 1);
    assert!(answer.starts_with("error: refused, "), "{answer}");
    stage
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_refuses_goes_on_without_an_operator_when_the_stores_are_back() {
    let stage = without_two_of_five();
    stage.come_back(&["d", "e"]);
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_refuses_goes_on_without_the_stores_when_the_loss_is_accepted() {
    let stage = without_two_of_five();
    let a = stage.cluster.node("a");
    let answer = a.ask("accept_loss");
    assert!(!answer.starts_with("error: "), "{answer}");
    stage.cluster.wait_serving();
    stage.work();
    // Each pair of the five nodes has about a tenth of the players.
    let export = stage.export("a");
    let left = export
        .keys()
        .filter(|name| name.starts_with("resting"))
        .count();
    assert!(left > 100, "{left} players are left");
}

/// A row of an external database that accepts only greater versions (fencing).
#[derive(Debug, Default)]
struct Row(Version);

impl Row {
    /// Changes a player, and writes its new state to the row.
    #[track_caller]
    fn follow(&mut self, stage: &Stage) {
        let a = stage.cluster.node("a");
        wait_until("a answers", || {
            matches!(reward(&a, "row", 1).outcome, Outcome::Total(_))
        });
        let (points, version) = stage.export("a")["row"];
        assert!(
            version > self.0,
            "{self:?} refuses {points} points in {version:?}"
        );
        self.0 = version;
    }
}

#[test]
#[ignore = "slow"]
fn a_database_that_takes_only_greater_versions_never_refuses_a_state_after_a_power_loss() {
    let (stage, mut row) = (Stage::write_behind(), Row::default());
    stage.without_client(|| {
        row.follow(&stage);
        stage.wait_safe("a");
        stage.wait_on_disk();
        // The database gets ahead of the disks.
        ABC.iter().for_each(|name| stage.break_disk(name, "slow"));
        (0..5).for_each(|_| row.follow(&stage));
        stage.kill(&ABC);
        ABC.iter().for_each(|name| stage.fix_disk(name));
        for _ in 0..3 {
            stage.start(&ABC);
            row.follow(&stage);
            stage.kill(&ABC);
        }
    });
}

#[test]
#[ignore = "slow"]
fn nodes_that_have_everything_go_on_by_themselves_after_a_wait() {
    let stage = Stage::with(&ABC, |spec| spec.env(POWER_CUTS, "1000"));
    stage.wait_safe("a");
    stage.lose_power();
    stage.come_back(&["b", "c"]);
    let line = stage.wait_logged("b", "back from disks");
    assert!(line.contains("without a@"), "{line}");
    stage.come_back(&["a"]);
}

/// The seed list has the names of services, while the nodes have those of their containers.
#[test]
#[ignore = "slow"]
fn the_wait_ends_by_itself_also_if_the_list_calls_the_nodes_by_other_hosts() {
    let stage = Stage::with(&ABC, |mut spec| {
        spec.name = spec.short().to_owned();
        spec.env(POWER_CUTS, "1000")
    });
    stage.wait_safe("a");
    stage.lose_power();
    stage.come_back(&["b", "c"]);
}

#[test]
#[ignore = "slow"]
fn nodes_that_may_lack_something_go_on_waiting() {
    let stage = Stage::with(&FIVE, |spec| spec.env(POWER_CUTS, "1"));
    stage.wait_safe("a");
    stage.lose_power();
    stage.start(&ABC);
    let a = stage.cluster.node("a");
    wait_until("a waits for both", || awaited_by(&a) == ["d", "e"]);
    // These polls take many times the timeout of the nodes.
    let mut looks = 0;
    wait_until("a has been asked often", || {
        assert_ne!(a.view().state, "serving");
        looks += 1;
        looks == 100
    });
    assert!(!a.ask("points nobody").contains(BY_ITSELF));
    stage.start_serving(&["d", "e"]);
    stage.check("a");
}

#[test]
#[ignore = "slow"]
fn a_script_learns_that_the_wait_ends_and_forget_ends_it_sooner() {
    let stage = Stage::new();
    stage.wait_safe("a");
    stage.lose_power();
    stage.start(&["b", "c"]);
    let eval = |line: &str| {
        let mut command = stage.cluster.sandbox.command(binary());
        command.env("STATEKEEPER_DATA", stage.data("b"));
        command.args(["--remsh", "b", "--eval", line]);
        run(command, "")
    };
    // At first calls wait, because the missing node may be about to start. They wait again when the
    // two nodes have found each other.
    wait_until("the error says that the wait ends", || {
        let failed = eval("points nobody");
        assert_eq!(failed.code, Some(1), "{failed:?}");
        failed.stderr.contains(BY_ITSELF)
    });
    stage.wait_logged("b", BY_ITSELF);
    let done = eval("node forget a");
    assert_eq!(done.code, Some(0), "{done:?}");
    stage.check_all();
}
