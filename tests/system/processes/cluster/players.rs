//! Players in a healthy cluster: each has one actor in the whole cluster, which restarts after a
//! crash.

use std::fs;
use std::time::{Duration, Instant};

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::load::{self, Load, check_totals, failures};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

#[test]
fn a_killed_player_goes_on_from_its_backup() {
    let cluster = Cluster::start(2);
    for (here, there) in [("a", "b"), ("b", "a")] {
        let (node, other) = (cluster.node(here), cluster.node(there));
        let player = format!("player_{here}");
        let kill = format!("kill {player}");
        assert_eq!(node.reward(&player, 5), "5");
        for total in [7, 9, 11] {
            assert_eq!(node.ask(&kill), "killed");
            assert_eq!(node.reward(&player, 2), total.to_string());
        }
        let refused = other.ask(&kill);
        assert!(
            refused.starts_with("error: ") && refused.contains("not on this node"),
            "{refused}"
        );
        assert_eq!(other.reward(&player, 1), "12");
    }
}

#[test]
#[ignore = "slow"]
fn a_deleted_player_is_gone_everywhere_and_stays_so_after_a_loss() {
    let cluster = Cluster::start(3);
    let [a, b] = ["a", "b"].map(|name| cluster.node(name));
    let is_gone = |player: &str| {
        let found = ["a", "b"].map(|name| cluster.node(name).ask(&format!("whereis {player}")));
        found.iter().all(|answer| answer.contains("no player"))
    };
    let players = load::players("player", 12);
    for player in &players {
        assert_eq!(a.reward(player, 5), "5");
        assert_eq!(b.ask(&format!("delete_player {player}")), "deleted");
        assert!(is_gone(player), "{player}");
        let again = a.ask(&format!("delete_player {player}"));
        assert!(again.starts_with("error: there is no player"), "{again}");
    }
    assert_eq!(a.ask("local_players"), "(none)");
    let (again, gone) = players.split_at(6);
    for player in again {
        assert_eq!(b.reward(player, 1), "1", "it begins anew");
    }
    cluster.kill9("c");
    cluster.wait_members(&["a", "b"]);
    for player in gone {
        assert!(is_gone(player), "{player}");
        assert_eq!(a.reward(player, 2), "2", "no old copy comes back");
    }
    for player in again {
        assert_eq!(a.reward(player, 1), "2", "{player}");
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_can_happen_again() {
    let cluster = Cluster::start(2);
    let a = cluster.node("a");
    assert_eq!(a.reward("player1", 5), "5");
    assert!(a.ask("reward_player player1 x").starts_with("** CRASH "));
    let dir = cluster.sandbox.path("run").join("crashes");
    let file = wait_for("a file", || {
        Some(fs::read_dir(&dir).ok()?.next()?.ok()?.path())
    });
    wait_until("it is written", || {
        fs::metadata(&file).is_ok_and(|file| file.len() > 0)
    });
    let replayed = cluster
        .sandbox
        .run(&["replay", &file.to_string_lossy()], "");
    assert_eq!(replayed.code, Some(1));
    assert!(replayed.stderr.contains("5 + x"), "{replayed:?}");
    let other = cluster.sandbox.run(&["replay", "Cargo.toml"], "");
    assert!(other.stderr.contains("no crash file"), "{other:?}");
}

#[test]
fn a_crash_is_reported_to_the_node_that_asked() {
    let cluster = Cluster::start(2);
    for (here, there) in [("a", "b"), ("b", "a")] {
        let (node, other) = (cluster.node(here), cluster.node(there));
        let [player, newborn] = ["player", "newborn"].map(|name| format!("{name}_{here}"));
        assert_eq!(node.reward(&player, 5), "5");
        let crash = other.ask(&format!("reward_player {player} {{1,2}}"));
        assert!(
            crash.starts_with("** CRASH ") && crash.contains("5 + {1,2}"),
            "{crash}"
        );
        assert_eq!(other.reward(&player, 1), "6");
        // The very first request crashes, so there is no earlier state to restart from.
        let crash = node.ask(&format!("reward_player {newborn} x"));
        assert!(
            crash.starts_with("** CRASH ") && crash.contains("0 + x"),
            "{crash}"
        );
        assert_eq!(other.reward(&newborn, 3), "3");
    }
}

#[test]
#[ignore = "slow"]
fn a_player_that_crashes_again_and_again_disturbs_nobody() {
    let cluster = Cluster::start(3);
    for here in ["a", "b"] {
        let node = cluster.node(here);
        let bad = format!("bad_{here}");
        assert_eq!(node.reward(&bad, 5), "5");
        let neighbours = load::players(&format!("good_{here}"), 20);
        node.create_players(&neighbours, 0);
        let history = Load::run(&cluster, &["b", "c"], &neighbours, |_| {
            let begun = Instant::now();
            for _ in 0..40 {
                let crash = node.ask(&format!("reward_player {bad} x"));
                assert!(crash.starts_with("** CRASH "), "{crash}");
            }
            // With a backoff before each restart, this would take minutes.
            assert!(begun.elapsed() < Duration::from_secs(10));
        });
        assert!(failures(&history).is_empty(), "{:?}", failures(&history));
        check_totals(&history, &node);
        assert_eq!(node.reward(&bad, 2), "7");
    }
}

#[test]
#[ignore = "slow"]
fn every_node_answers_the_same_whichever_is_asked() {
    let cluster = Cluster::start(3);
    let names = ["a", "b", "c"];
    let players = load::players("player", 15);
    for (number, player) in players.iter().enumerate() {
        let mut order = names;
        order.rotate_left(number % 3);
        for (name, total) in order.into_iter().zip(1..) {
            assert_eq!(
                cluster.node(name).reward(player, 1),
                total.to_string(),
                "{player} on {name}"
            );
        }
        let at = cluster.whereis("a", player);
        assert_eq!(
            at.node, order[0],
            "{player} is created on the node that is asked first"
        );
        assert_ne!(
            at.node, at.keeper,
            "{player} and its keeper are on different nodes"
        );
        assert_eq!(at.version, 3);
        for name in names {
            assert_eq!(
                cluster.whereis(name, player),
                at,
                "{player} as {name} sees it"
            );
        }
    }
    let mut all: Vec<(String, i64)> = Vec::new();
    for node in cluster.nodes() {
        let local = node.local_players();
        assert!(local.is_sorted(), "{local:?}");
        assert_eq!(local.len(), 5, "{local:?}");
        all.extend(local);
    }
    all.sort();
    let mut expected: Vec<(String, i64)> = players.into_iter().map(|player| (player, 3)).collect();
    expected.sort();
    assert_eq!(all, expected, "every player lives on exactly one node");
}

#[test]
#[ignore = "slow"]
fn clients_of_all_nodes_at_once_see_one_order_of_rewards() {
    let cluster = Cluster::start(3);
    let history = Load::run(
        &cluster,
        &["a", "b", "c", "a", "b", "c"],
        &load::players("player", 3),
        |load| {
            load.wait_acknowledged(1_000, |_| true);
        },
    );
    assert!(failures(&history).is_empty(), "{:?}", failures(&history));
    for node in cluster.nodes() {
        check_totals(&history, &node);
    }
}

#[test]
#[ignore = "slow"]
fn with_two_backups_a_player_survives_two_nodes_at_once() {
    let cluster = Cluster::start_with(Sandbox::new(), 5, |spec| spec.option("--backups", "2"));
    let players = load::players("player", 30);
    cluster.node("a").create_players(&players, 5);
    // Both fail at the same moment, so neither helps to replace the other.
    cluster.kill_at_once(&["a", "b"]);
    for player in &players {
        assert_eq!(cluster.node("c").reward(player, 1), "6");
    }
    cluster.wait_serving();
    assert!(!cluster.node("c").view().possible_loss);
}

#[test]
#[ignore = "slow"]
fn a_reward_that_is_asked_again_under_its_id_is_given_once() {
    let cluster = Cluster::start(3);
    for node in cluster.nodes() {
        assert_eq!(node.ask("reward_player player1 5 --id 17"), "5");
    }
    assert_eq!(
        cluster.node("b").ask("reward_player player1 5 --id 18"),
        "10"
    );
}

#[test]
#[ignore = "slow"]
fn lines_that_are_carried_out_side_by_side_get_numbered_answers() {
    let cluster = Cluster::start(2);
    let input = "reward_player player1 1\nreward_player player1 2\nhelp view\n";
    let ended = cluster
        .sandbox
        .run(&["c", "--connect", "a", "--concurrent"], input);
    let mut answers: Vec<&str> = ended.stdout.lines().collect();
    answers.sort_unstable();
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(
        answers.contains(&"1: 1") || answers.contains(&"2: 2"),
        "{answers:?}"
    );
    assert!(
        answers.contains(&"1: 3") || answers.contains(&"2: 3"),
        "{answers:?}"
    );
    let help = answers.iter().filter(|answer| answer.starts_with('3'));
    assert_eq!(
        help.clone()
            .filter(|answer| answer.starts_with("3: "))
            .count(),
        1
    );
    assert!(
        help.clone().any(|answer| answer.starts_with("3- Shows ")),
        "{answers:?}"
    );

    let arguments = ["--remsh", "a", "--concurrent"];
    let ended = cluster.sandbox.run(&arguments, "reward\nhelp\n");
    assert!(ended.stdout.contains("1: error: unknown"), "{ended:?}");
    assert_eq!(ended.code, Some(0), "an error is an answer: {ended:?}");
}
