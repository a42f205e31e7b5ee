//! A disk is full or hangs under the defaults, and nodes stop.

use statekeeper_harness::load::players;
use statekeeper_harness::node::Node;
use statekeeper_harness::wait_until;

use super::stage::{ABC, Stage, disk_line};

/// Enough players that each node owns some, and keeps others.
const COUNT: usize = 30;

/// A cluster, and players with one point that its client does not know.
fn with_players(names: &[&'static str]) -> (Stage, Vec<String>) {
    let (stage, players) = (Stage::with(names, |spec| spec), players("resting", COUNT));
    stage.import(&players, 1);
    stage.wait_safe("a");
    (stage, players)
}

fn status(node: &Node) -> String {
    node.lines("cluster status").join("\n")
}

#[track_caller]
fn wait_for_members(node: &Node, members: &[&str]) {
    wait_until(&format!("the members are {members:?}"), || {
        let view = node.view();
        view.members == members && view.state == "serving"
    });
}

#[track_caller]
fn wait_until_failed(node: &Node, names: &[&str]) {
    let is_failed = |name: &&str| disk_line(node, name).contains("given up");
    wait_until("the disks are given up", || names.iter().all(is_failed));
}

/// Waits until each of the players has been read with these points.
#[track_caller]
fn read_all(node: &Node, players: &[String], points: i64) {
    for player in players {
        wait_until(&format!("{player} is read"), || {
            node.ask(&format!("points {player}")) == points.to_string()
        });
    }
}

/// Gives each player a point, and checks that it then has these.
#[track_caller]
fn reward_all(node: &Node, players: &[String], points: i64) {
    for player in players {
        assert_eq!(node.reward(player, 1), points.to_string());
    }
}

#[track_caller]
fn assert_refused(node: &Node, player: &str) {
    let is_refused = |amount| {
        let answer = node.reward(player, amount);
        answer.starts_with("error: suspended: ") && answer.contains("a disk accepts no writes")
    };
    wait_until("a write is refused", || is_refused(0));
    assert!(is_refused(1));
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_bad_disk_steps_out_and_returns_and_no_write_is_lost() {
    let stage = Stage::new();
    for (name, fault) in [("a", "slow"), ("c", "full")] {
        let (b, others) = (
            stage.cluster.node("b"),
            ABC.map(|it| (it != name).then_some(it)),
        );
        stage.wait_safe("b");
        stage.break_disk(name, fault);
        wait_for_members(&b, &Vec::from_iter(others.into_iter().flatten()));
        assert_eq!(stage.cluster.node(name).view().state, "stepped out");
        wait_until("the status lists the node", || {
            status(&b).contains("since its disk accepted no writes")
        });
        stage.check("b");

        stage.fix_disk(name);
        wait_for_members(&b, &ABC);
        stage.work();
        assert!(!status(&b).contains("stepped out"));
    }
    stage.lose_power_after_durable_calls(&ABC);
    stage.come_back(&ABC);
}

#[test]
#[ignore = "slow"]
fn one_of_two_nodes_stays_and_they_refuse_writes_and_answer_reads() {
    let (stage, players) = with_players(&["a", "b"]);
    let (a, b) = (stage.cluster.node("a"), stage.cluster.node("b"));
    stage.break_disk("a", "full");
    wait_until_failed(&b, &["a"]);
    for node in [&a, &b] {
        assert_refused(node, &players[0]);
        read_all(node, &players, 1);
    }
    assert_eq!(b.view().members, ["a", "b"]);
    assert!(stage.export("b").len() >= COUNT);

    stage.fix_disk("a");
    stage.wait_logged("b", "counts again");
    stage.wait_safe("a");
    reward_all(&b, &players, 2);
}

#[test]
#[ignore = "slow"]
fn all_nodes_stay_if_all_disks_are_full_and_reads_go_on_after_a_restart() {
    let (stage, players) = with_players(&ABC);
    let b = stage.cluster.node("b");
    ABC.iter().for_each(|name| stage.break_disk(name, "full"));
    wait_until_failed(&b, &ABC);
    assert_refused(&b, &players[0]);
    read_all(&b, &players, 1);
    assert_eq!(b.view().members, ABC);
    let refusal = b.ask("node leave");
    assert!(refusal.contains("leave --force"), "{refusal}");

    stage.kill(&["a"]);
    stage.start_serving(&["a"]);
    read_all(&stage.cluster.node("a"), &players, 1);

    ABC.iter().for_each(|name| stage.fix_disk(name));
    stage.wait_safe("a");
    stage.lose_power_after_durable_calls(&ABC);
    stage.start_serving(&ABC);
    read_all(&stage.cluster.node("c"), &players, 1);
}

#[test]
#[ignore = "slow"]
fn a_second_bad_disk_stays_until_the_first_is_back() {
    let (stage, players) = with_players(&ABC);
    let c = stage.cluster.node("c");
    stage.break_disk("a", "full");
    wait_for_members(&c, &["b", "c"]);
    stage.wait_safe("c");
    reward_all(&c, &players, 2);

    stage.break_disk("b", "slow");
    wait_until_failed(&c, &["b"]);
    assert_refused(&c, &players[0]);
    read_all(&c, &players, 2);
    assert_eq!(c.view().members, ["b", "c"]);

    stage.fix_disk("a");
    wait_for_members(&c, &["a", "c"]);
    reward_all(&c, &players, 3);
}

#[test]
#[ignore = "slow"]
fn a_node_that_has_stepped_out_returns_to_serve_reads_when_another_one_stops() {
    let (stage, players) = with_players(&ABC);
    let c = stage.cluster.node("c");
    stage.break_disk("a", "full");
    wait_for_members(&c, &["b", "c"]);
    stage.wait_safe("c");
    assert!(stage.terminate(&["b"]));
    wait_for_members(&c, &["a", "c"]);
    read_all(&c, &players, 1);

    stage.start(&["b"]);
    wait_for_members(&c, &["b", "c"]);
    reward_all(&c, &players, 2);
}

#[test]
#[ignore = "slow"]
fn a_stopped_node_is_listed_until_it_returns_or_is_removed() {
    let stage = Stage::new();
    let a = stage.cluster.node("a");
    let wait_listed = |is_listed: bool| {
        wait_until("the status changes", || {
            let status = status(&a);
            assert!(status.contains("writes are durable"), "{status}");
            status.contains("start it again; if it is gone for good, run") == is_listed
        });
    };
    assert!(stage.terminate(&["c"]));
    wait_listed(true);
    let refusal = a.ask("node leave");
    assert!(refusal.contains("leave --force"), "{refusal}");
    stage.start_serving(&["c"]);
    wait_listed(false);

    stage.wait_safe("a");
    assert!(stage.terminate(&["c"]));
    wait_listed(true);
    a.ask("node forget c");
    wait_listed(false);
    stage.check_all();
}
