//! Outages: two of five nodes are down. Only the players that need their disks wait, and nothing is
//! lost when the nodes come back.

use std::fs;

use nix::sys::signal::Signal;
use statekeeper_harness::load::players;
use statekeeper_harness::node::Spec;
use statekeeper_harness::{wait_for, wait_until};

use super::stage::{ABC, FIVE, POWER_CUTS, Stage, awaited_by};

const REFUSED: &str = "error: refused, something may be lost";

/// How many players the tests count. About a tenth of them have both their copies on d and e.
const COUNT: usize = 200;

/// Waits until a, b and c serve, and wait for the disks of d and e.
#[track_caller]
fn wait_outage(stage: &Stage) {
    stage.cluster.wait_members(&ABC);
    for node in ABC.map(|name| stage.cluster.node(name)) {
        wait_until("d and e are missing", || awaited_by(&node) == ["d", "e"]);
    }
}

/// Five nodes, of which d and e have lost their power at once.
fn without_two(options: impl Fn(Spec) -> Spec + 'static) -> Stage {
    let stage = Stage::five(COUNT, options);
    stage.lose_power_of(&["d", "e"]);
    wait_outage(&stage);
    stage
}

/// Rewards a player. None if it is unavailable.
fn reward(stage: &Stage, node: &str, player: &str, amount: i64) -> Option<i64> {
    wait_for(&format!("{node} decides about {player}"), || {
        let answer = stage.cluster.node(node).reward(player, amount);
        let is_refused = answer.starts_with(REFUSED);
        (answer.parse().ok().map(Some)).or(is_refused.then_some(None))
    })
}

/// The imported players that are unavailable. The client of the stage must be paused.
fn unavailable(stage: &Stage) -> Vec<String> {
    let waits = |player: &String| {
        let ask = || stage.cluster.node("b").ask(&format!("points {player}"));
        let is_clear = |it: &String| it.starts_with(REFUSED) || !it.contains("try again");
        wait_for("b decides", || Some(ask()).filter(is_clear)).starts_with(REFUSED)
    };
    players("resting", COUNT)
        .into_iter()
        .filter(waits)
        .collect()
}

fn all_report(stage: &Stage) -> bool {
    let nodes = stage.cluster.nodes();
    nodes
        .iter()
        .all(|node| node.view().possible_loss && node.alarms().concat().contains("possible_loss"))
}

#[test]
#[ignore = "slow"]
fn while_two_nodes_are_silent_only_their_players_wait_and_then_all_are_back() {
    let stage = Stage::five(COUNT, |spec| spec);
    stage.without_client(|| {
        // These players are active all over the cluster, and the disks of d and e lack their last
        // rewards.
        let active = players("active", 100);
        for (player, node) in active.iter().zip(FIVE.iter().cycle()) {
            assert_eq!(reward(&stage, node, player, 7), Some(7));
        }
        stage.cluster.stop("d");
        stage.cluster.stop("e");
        wait_outage(&stage);

        let totals = Vec::from_iter(active.iter().map(|it| reward(&stage, "a", it, 1)));
        let served = totals
            .iter()
            .flatten()
            .inspect(|it| assert_eq!(**it, 8))
            .count();
        assert!((70..100).contains(&served), "{served} of 100 are served");
        let new = players("new", 50);
        let created = Vec::from_iter(
            new.iter()
                .filter(|it| reward(&stage, "c", it, 1) == Some(1)),
        );
        assert!((15..50).contains(&created.len()), "{created:?}");

        let a = stage.cluster.node("a");
        let (waiting, _) = active
            .iter()
            .zip(&totals)
            .find(|(_, it)| it.is_none())
            .expect("one");
        assert!(a.ask(&format!("whereis {waiting}")).starts_with(REFUSED));
        let listed = a.lines("players active");
        assert!(
            listed[0].starts_with("error: this list is incomplete"),
            "{listed:?}"
        );
        assert!(listed.len() > 70 && !listed.contains(waiting), "{listed:?}");
        let file = stage.cluster.sandbox.path("part.jsonl");
        let exported = a.ask(&format!("export {}", file.display()));
        assert!(
            exported.starts_with("error: ") && exported.contains("incomplete"),
            "{exported}"
        );
        assert!(
            exported.contains("d@") && exported.contains("e@"),
            "{exported}"
        );
        let lines = fs::read_to_string(&file).expect("it is written");
        assert!(lines.lines().count() > 100 && !lines.contains(&format!("\"{waiting}\"")));
        wait_until("the alarm names both", || {
            let alarms = a.alarms().concat();
            alarms.contains("possible_loss") && alarms.contains("d@") && alarms.contains("e@")
        });

        stage.cluster.cont("d");
        stage.cluster.cont("e");
        stage.cluster.wait_serving();
        for (player, total) in active.iter().zip(totals) {
            assert_eq!(
                reward(&stage, "d", player, 0),
                total.or(Some(7)),
                "{player}"
            );
        }
        for player in active.iter().chain(created) {
            assert_eq!(a.ask(&format!("delete_player {player}")), "deleted");
        }
    });
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn a_power_loss_that_reaches_two_nodes_first_loses_nothing_older() {
    let stage = without_two(|spec| spec);
    stage.work();
    stage.lose_power_now();
    stage.come_back(&FIVE);
}

#[test]
#[ignore = "slow"]
fn two_nodes_in_a_crash_loop_lose_nothing_and_set_nothing_aside() {
    let stage = Stage::five(COUNT, |spec| spec);
    for _ in 0..4 {
        stage.lose_power_of(&["d", "e"]);
        stage.start_serving(&["d", "e"]);
    }
    stage.check_all();
    assert!(!stage.store_dir("d").join("aside-1").exists());
}

#[test]
#[ignore = "slow"]
fn two_nodes_that_end_before_they_have_handed_over_lose_nothing() {
    let stage = Stage::five(COUNT, |spec| spec);
    // The barrier of the hand-over needs c.
    stage.cluster.stop("c");
    for name in ["d", "e"] {
        stage.cluster.node(name).signal(Signal::SIGTERM);
    }
    stage.wait_logged("d", "this node leaves");
    stage.kill(&["d", "e"]);
    // The client may hold the ledger while it waits for c, so c must run before the ledger is used.
    stage.cluster.cont("c");
    stage.allow_loss();
    stage.lose_power_now();
    stage.come_back(&FIVE);
}

#[test]
#[ignore = "slow"]
fn the_same_players_wait_through_restarts_and_a_cold_start_of_the_others() {
    let stage = without_two(|spec| spec.env(POWER_CUTS, "300"));
    stage.without_client(|| {
        let waiting = unavailable(&stage);
        assert!((10..COUNT * 3 / 5).contains(&waiting.len()), "{waiting:?}");
        assert!(stage.terminate(&["b"]));
        stage.start(&["b"]);
        wait_outage(&stage);
        stage.stop_all();
        stage.start(&ABC);
        wait_outage(&stage);
        wait_until("all report it", || all_report(&stage));
        assert_eq!(unavailable(&stage), waiting);
    });
    stage.come_back(&["d", "e"]);
}

#[test]
#[ignore = "slow"]
fn one_of_the_two_nodes_is_enough_when_the_other_has_been_waited_for() {
    let stage = without_two(|spec| spec.env(POWER_CUTS, "2000"));
    stage.start(&["d"]);
    stage.wait_logged("a", "no actor waits for a missing node any more");
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_back_with_an_empty_disk_is_forgotten_and_the_other_brings_everything() {
    let stage = without_two(|spec| spec);
    fs::remove_dir_all(stage.data("e")).expect("its data");
    stage.start_serving(&["d", "e"]);
    let a = stage.cluster.node("a");
    wait_until("a waits for the disk of e", || awaited_by(&a) == ["e"]);
    assert_eq!(a.ask("forget e"), "ok");
    stage.wait_logged("a", "no actor waits for a missing node any more");
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn a_loss_is_reported_by_every_node_until_an_operator_accepts_it() {
    let stage = without_two(|spec| spec);
    stage.without_client(|| {
        let waiting = unavailable(&stage);
        let forget = |node, line| stage.cluster.node(node).ask(line);
        assert!(forget("a", "forget d").starts_with("error: nothing was done"));
        assert_eq!(forget("a", "forget d --accept-loss"), "ok");
        assert_eq!(unavailable(&stage), waiting, "e alone has all of them");
        assert!(forget("c", "forget e").starts_with("error: nothing was done"));
        assert_eq!(forget("c", "forget e --accept-loss"), "ok");
        wait_until("none waits", || unavailable(&stage).is_empty());
        stage.start_serving(&["d", "e"]);
        stage.wait_logged("d", "set aside");
        for name in ABC {
            stage.wait_safe("d");
            stage.restart(name);
        }
        wait_until("all report it", || all_report(&stage));
        stage.stop_all();
        stage.start_serving(&FIVE);
        wait_until("all report it", || all_report(&stage));

        assert_eq!(stage.cluster.node("e").ask("accept_loss"), "ok");
        stage.stop_all();
        stage.start_serving(&FIVE);
        stage.cluster.assert_no_loss();
        assert!(stage.store_dir("d").join("aside-1").exists());
    });
}

#[test]
#[ignore = "slow"]
fn accept_loss_ends_the_wait_and_the_alarm() {
    let stage = without_two(|spec| spec);
    stage.without_client(|| {
        assert_eq!(stage.cluster.node("b").ask("accept_loss"), "ok");
        assert!(!stage.cluster.node("b").view().possible_loss);
        assert_eq!(unavailable(&stage), [""; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn an_option_gives_the_missing_disks_up_after_its_time() {
    let stage = Stage::five(COUNT, |spec| spec.option("--give-up-after", "1500"));
    stage.without_client(|| {
        stage.kill(&["d", "e"]);
        stage.wait_logged("b", "are given up");
        assert_eq!(unavailable(&stage), [""; 0]);
        wait_until("all report it", || all_report(&stage));
        // The option also ends the wait of a cold start that has a majority.
        stage.start_serving(&["d", "e"]);
        stage.wait_safe("a");
        stage.stop_all();
        stage.start_serving(&ABC);
    });
}
