//! `forget`: an operator declares a node permanently dead.

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::wait_until;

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
        refused.contains("forget b@") && refused.contains(" c@")
    });
    assert_eq!(a.ask("forget b c"), "ok");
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
fn view_advises_forget_in_an_outage_and_each_forget_succeeds() {
    let cluster = Cluster::unguarded(3);
    let a = cluster.node("a");
    // Nothing proves that a stopped process is dead.
    cluster.stop("b");
    cluster.stop("c");
    wait_until("the view has the command", || {
        let advice = a.value("view", "advice: ").unwrap_or_default();
        ["'node forget ", " b@", " c@"]
            .iter()
            .all(|word| advice.contains(word))
    });
    let first = a.lines("forget b");
    assert_eq!(first[0], "ok");
    assert!(first[1].starts_with("still waiting for c@"), "{first:?}");
    assert_eq!(a.ask("forget c"), "ok");
    assert_eq!(a.value("view", "missing: "), None);
}
