//! `forget`: an operator declares a node permanently dead.

use std::fs;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

#[test]
#[ignore = "slow"]
fn after_the_loss_of_the_majority_the_last_node_goes_on_with_a_new_one() {
    let cluster = Cluster::start(3);
    let a = cluster.node("a");
    let kept = [
        cluster.player_on("a", "b"),
        cluster.player_on("b", "a"),
        cluster.player_on("c", "a"),
    ];
    let before = a.view();
    // Neither helps to evict the other.
    cluster.kill_at_once(&["b", "c"]);
    // Their stores hold players that a lacks.
    wait_until("a waits for the stores", || {
        let refused = a.ask("points player1");
        refused.contains("for b@") && refused.contains(" c@")
    });
    assert_eq!(a.ask("forget b c --accept-loss"), "ok");
    cluster.wait_state("a", "alone");
    assert_eq!(a.view().cluster, before.cluster);
    assert!(a.view().possible_loss, "two nodes vanished at once");
    let d = cluster.add("d");
    cluster.connect("d", "a");
    for player in &kept {
        assert_eq!(
            d.reward(player, 1),
            "2",
            "{player} had its actor or its backup on a"
        );
    }
}

#[test]
#[ignore = "slow"]
fn only_a_lost_node_can_be_forgotten() {
    let cluster = Cluster::start(2);
    let a = cluster.node("a");
    for (line, reason) in [
        ("forget b", "alive"),
        ("forget a", "itself"),
        ("forget nobody", "knows nobody"),
    ] {
        let refused = a.ask(line);
        assert!(
            refused.starts_with("error: ") && refused.contains(reason),
            "{line}: {refused}"
        );
    }
    assert_eq!(a.reward("player1", 5), "5");
}

#[test]
#[ignore = "slow"]
fn two_silent_nodes_are_forgotten_only_with_their_loss() {
    let cluster = Cluster::unguarded(3);
    let a = cluster.node("a");
    // Nothing proves that a stopped process is dead.
    cluster.stop("b");
    cluster.stop("c");
    wait_until("the view advises a recovery", || {
        let advice = a.value("view", "advice: ").unwrap_or_default();
        advice.ends_with("run 'backup recover'")
    });
    for line in ["forget b", "forget c", "forget b c"] {
        let refusal = a.ask(line);
        assert!(refusal.starts_with("error: nothing was done"), "{refusal}");
    }
    let first = a.lines("forget b --accept-loss");
    assert_eq!(first[0], "ok");
    assert!(first[1].starts_with("still waiting for c@"), "{first:?}");
    assert!(a.ask("forget c").starts_with("error: nothing was done"));
    assert_eq!(a.ask("forget c --accept-loss"), "ok");
    assert_eq!(a.value("view", "missing: "), None);
}

#[test]
#[ignore = "slow"]
fn after_the_loss_of_two_disks_the_advice_brings_all_players_back() {
    let cluster = Cluster::start(3);
    let (a, sandbox) = (cluster.node("a"), &cluster.sandbox);
    let players: Vec<String> = (0..30).map(|number| format!("p{number}")).collect();
    for (player, node) in players.iter().zip(["a", "b", "c"].iter().cycle()) {
        assert_eq!(cluster.node(node).reward(player, 50), "50");
    }
    let repository = sandbox.path("repository").display().to_string();
    let backup = |arguments: &[&str]| {
        let ended = sandbox.run(&[&["backup"], arguments].concat(), "");
        assert_eq!(ended.code, Some(0), "{ended:?}");
    };
    backup(&["create", &repository]);
    cluster.kill_at_once(&["b", "c"]);
    for name in ["b", "c"] {
        fs::remove_dir_all(sandbox.path(&format!("run/{name}.disk"))).expect("a store");
        cluster.add(name);
    }
    let alarm = wait_for("the alarm names the empty disks", || {
        let mut alarms = a.alarms().into_iter();
        alarms.find(|alarm| alarm.contains("directory is empty"))
    });
    assert!(alarm.ends_with("run 'backup recover'"), "{alarm}");
    assert!(!a.alarms().concat().contains("forget"), "{:?}", a.alarms());
    for node in ["a", "b", "c"] {
        let refusal = cluster.node(node).ask("forget b c");
        assert!(refusal.contains("run 'backup recover'"), "{refusal}");
    }
    backup(&["recover", &repository, "--merge"]);
    for player in &players {
        assert_eq!(a.reward(player, 1), "51");
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_have_handed_over_can_all_be_forgotten() {
    let cluster = Cluster::start(5);
    let a = cluster.node("a");
    assert_eq!(a.reward("p", 5), "5");
    for name in ["e", "d"] {
        assert_eq!(a.ask(&format!("node ok-to-stop {name} --wait 1m")), "ok");
        cluster.terminate(name);
    }
    assert_eq!(a.ask("forget d e"), "ok");
    assert_eq!(a.reward("p", 1), "6");
}

#[test]
#[ignore = "slow"]
fn a_first_start_advises_nothing_that_gives_up_data() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add_as(cluster.spec_among("a", &["a", "b", "c"]));
    let alarm = wait_for("the node raises its alarm", || a.alarms().pop());
    assert!(alarm.contains("start them"), "{alarm}");
    let texts = [
        alarm,
        a.lines("view").concat(),
        a.ask("points p"),
        cluster.sandbox.log("a"),
    ]
    .concat();
    for command in ["forget", "recover", "accept-loss"] {
        assert!(!texts.contains(command), "{texts}");
    }
}
